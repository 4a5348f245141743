//! The store as an acceptor of strict keys, and the formats of its state.

use std::sync::Arc;
use std::time::Duration;

use starling_core::ids::{NodeId, RequestId};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::ring::LogDecree;
use starling_core::strict::{
    Attempt, Ballot, Change, Declined, Moment, Operation, Precondition, Register, Vote, Write,
};
use starling_core::token::Token;
use starling_core::tombstone_gc::{ExpiryCutoff, Round};
use starling_core::transaction::{AttemptId, Step};
use starling_core::transition::Pull;
use starling_storage::{Engine, MemoryDisk, MemoryEngine, Space, Store, StoreError, inspect};

use crate::driven;
use crate::record_formats::fixture;
use crate::support::machine::{Machine as _, MemoryMachine};
use crate::support::{EPOCH, NOW, US, block_on, layout, open, open_as_it_is, primaries, queue, successor};
use crate::tombstone_gc::{end, mark_by, round};

const BALLOT: Ballot = Ballot(1 << 44 | 5);
const MOMENT: Moment = Moment { now: NOW, retry_window: Duration::from_secs(10), lapsed: None };

fn our_lock() -> ObjectKey {
    let bucket = "b".parse::<BucketName>().unwrap().with_type(BucketType::Locks);
    let mut keys = (0..100).map(|number| ObjectKey::new(bucket.clone(), number.to_string()).unwrap());
    keys.find(|key| primaries(key).contains(&US)).unwrap()
}

fn acquire() -> Write {
    let operation = Operation::Acquire { holder: "worker".into(), duration: Duration::from_secs(1) };
    let change = Change::Apply { operation, until: None };
    Write { request: RequestId(1), date: NOW, attempt: Attempt::First, precondition: Precondition::default(), change }
}

async fn accept(store: &Store, ballot: Ballot) -> Result<Result<(), Declined>, StoreError> {
    let mut register = Register::open(BucketType::Locks, &Object::default(), MOMENT).unwrap();
    register.apply(&acquire());
    store.accept_proposal(EPOCH, our_lock(), register.into_object(ballot), Vote { ballot, needed: 2 }).await
}

async fn promise(store: &Store, ballot: Ballot) -> Result<(), Declined> {
    store.raise_ballot_ceiling(ballot).unwrap();
    store.promise_ballot(layout().partition_of(&our_lock()), Token::of(&our_lock()), ballot).await
}

/// Accepts a tombstone with [`BALLOT`], and marks it in a GC round.
fn mark_tombstone(store: &Store) -> Round {
    let tombstone = Register::open(BucketType::Locks, &Object::default(), MOMENT).unwrap().into_object(BALLOT);
    let round = round(1, &our_lock(), &tombstone);
    block_on(store.accept_proposal(EPOCH, our_lock(), tombstone, Vote { ballot: BALLOT, needed: 2 })).unwrap().unwrap();
    store.promise_gc(&round).unwrap();
    assert!(mark_by(ExpiryCutoff::By(NOW), store, &round, &our_lock()));
    round
}

#[test]
fn a_promise_waits_for_a_proposal_that_is_being_synced() {
    let (store, mut writers) = driven::open(&MemoryMachine::default());
    let accepted = queue(accept(&store, BALLOT));
    let (writer, prepared) = driven::prepare(&mut writers).remove(0);
    let mut promised = queue(promise(&store, BALLOT.plus(1)));
    assert!(!promised.is_answered());
    writer.commit(prepared);
    assert_eq!((accepted.wait(), promised.wait()), (Ok(Ok(())), Ok(())));
}

#[test]
fn a_promise_leaves_no_record_and_survives_a_restart() {
    let machine = MemoryMachine::default();
    block_on(promise(&driven::open(&machine).0, BALLOT.plus(1))).unwrap();
    let store = open_as_it_is(&machine);
    assert!(matches!(block_on(accept(&store, BALLOT)), Ok(Err(Declined::Overtaken(_)))));
    assert!(store.is_empty().unwrap());
}

#[test]
fn a_store_remembers_its_first_transaction_after_a_restart() {
    let machine = MemoryMachine::default();
    let engine = machine.engine();
    let store = open(engine.clone());
    assert_eq!((block_on(accept(&store, BALLOT)), store.has_seen_transactions()), (Ok(Ok(())), false));
    let (mut home, ballot) = (Register::open(BucketType::Locks, &Object::default(), MOMENT).unwrap(), BALLOT.plus(1));
    home.take_step(&Step::Abort { attempt: AttemptId { date: NOW, nonce: 1 }, key: our_lock() }, ballot);
    block_on(store.accept_proposal(EPOCH, our_lock(), home.into_object(ballot), Vote { ballot, needed: 2 }))
        .unwrap()
        .unwrap();
    assert_eq!(engine.get(Space::Meta, b"transactions").unwrap().as_deref(), Some(&[1][..]), "the stored format");
    drop((store, engine));
    assert!(open_as_it_is(&machine).has_seen_transactions());
}

#[test]
fn a_key_that_is_created_again_over_its_marked_tombstone_is_kept() {
    let machine = MemoryMachine::default();
    let store = open(machine.engine());
    let round = mark_tombstone(&store);
    assert_eq!(block_on(accept(&store, BALLOT.plus(2))), Ok(Ok(())));
    assert!(!end(&store, &round, &our_lock()));
    assert!(Register::value_of(&store.get(&our_lock()).unwrap().unwrap()).is_some());
}

/// Another primary may still have the tombstone, which would outrank a new value with a lower ballot.
#[test]
fn ballots_below_a_removed_tombstone_are_refused_even_after_a_restart() {
    let assert_refuses = |store: &Store| {
        assert!(matches!(block_on(accept(store, Ballot(BALLOT.0 - 1))), Ok(Err(Declined::Overtaken(_)))));
        assert!(store.get(&our_lock()).unwrap().is_none());
    };
    let machine = MemoryMachine::default();
    let store = open(machine.engine());
    assert!(end(&store, &mark_tombstone(&store), &our_lock()));
    assert_refuses(&store);
    drop(store);
    assert_refuses(&open_as_it_is(&machine));
}

#[test]
fn a_partition_stays_closed_across_a_restart() {
    let machine = MemoryMachine::default();
    let closed = {
        let (store, _writers) = driven::open(&machine);
        remove(&store, &[3, 4, 5]);
        store.closed_partitions()
    };
    assert_eq!(open_as_it_is(&machine).check_vote(*closed.first().unwrap()), Err(Declined::Closed));
}

#[test]
fn the_formats_of_strict_keys_have_not_changed() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let store = open(engine.clone());
    block_on(promise(&store, BALLOT)).unwrap();
    block_on(accept(&store, BALLOT)).unwrap().unwrap();
    remove(&store, &[5]);
    let pull: Pull = *store.ring().unwrap().pulls_of(US).first().unwrap();
    store.note_abstained(pull).unwrap();

    let (key, record) = engine.scan(Space::Objects, &[], None, 1).unwrap().remove(0);
    let meta = |name: &str| engine.get(Space::Meta, name.as_bytes()).unwrap().unwrap();
    let stored = [record, meta("ballot-ceiling"), meta("losses")].map(Vec::from);
    assert_eq!(stored, ["lock", "ballot-ceiling", "losses"].map(fixture));
    let object = inspect::record(&key, &fixture("lock")).unwrap().record.object;
    assert!(Register::open(BucketType::Locks, &object, MOMENT).unwrap().apply(&acquire()).repeated);
}

fn remove(store: &Store, dead: &[u64]) {
    let ring = store.ring().unwrap();
    let layout = successor(&ring, (1..=5).filter(|node| !dead.contains(node)));
    store
        .append(&ring.entry(LogDecree::Begin { layout, dead: dead.iter().copied().map(NodeId).collect() }), None)
        .unwrap();
}
