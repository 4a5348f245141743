//! A strict key keeps the entries of replaced values until they are released (R42).

use std::time::Duration;

use starling_core::ids::RequestId;
use starling_core::object::Value;
use starling_core::strict::{Attempt, Ballot, Change, Moment, Precondition, Register, Vote, Write};

use super::*;
use crate::driven;
use crate::support::{US, queue};

const FIRST: Ballot = Ballot(1 << 44);

fn strict() -> BucketName {
    bucket(BucketType::Strict)
}

fn our_key() -> ObjectKey {
    let mut keys = (0..100).map(|number| ObjectKey::new(strict(), number.to_string()).unwrap());
    keys.find(|key| primaries(key).contains(&US)).unwrap()
}

/// A store that has accepted `red` with ballot 1, and `blue` with ballot 2.
pub fn with_replaced_red(engine: Arc<dyn Engine>) -> Store {
    let store = open(engine);
    define(&store, &strict(), &[ID]);
    build(&store, &strict(), ID);
    block_on(accept(&store, 1, "red"));
    block_on(accept(&store, 2, "blue"));
    store
}

async fn accept(store: &Store, n: u64, colour: &str) {
    let vote = Vote { ballot: Ballot(FIRST.0 + n), needed: 2 };
    assert_eq!(store.accept_proposal(EPOCH, our_key(), state(n, colour), vote).await, Ok(Ok(())));
}

fn state(n: u64, colour: &str) -> Object {
    let moment = Moment { now: NOW, retry_window: Duration::from_secs(10), lapsed: None };
    let mut register = Register::open(BucketType::Strict, &Object::default(), moment).unwrap();
    let (request, change) = (RequestId(n.into()), Change::Set(Value::live(json(colour).into())));
    register.apply(&Write {
        request,
        date: NOW,
        attempt: Attempt::First,
        precondition: Precondition::default(),
        change,
    });
    register.into_object(Ballot(FIRST.0 + n))
}

pub fn release(store: &Store, n: u64, colour: &str) {
    let work = vec![(our_key(), IndexWork::Release(term(colour), Ballot(FIRST.0 + n)))];
    assert_eq!(block_on(store.index_many(EPOCH, ID, work)), [Ok(())]);
}

fn markers(store: &Store) -> Vec<(Term, u64)> {
    let retained = store.retained_entries(&strict(), ID, None).unwrap();
    retained.into_iter().map(|retained| (retained.term, retained.ballot.0.saturating_sub(FIRST.0))).collect()
}

#[test]
fn a_replaced_entry_stays_with_a_marker_of_a_fixed_format_until_it_is_released() {
    let (engine, key) = (engine(), our_key());
    let store = with_replaced_red(engine.clone());
    assert_entries(&store, &[("blue", &key), ("red", &key)]);
    let marker = [b"\x04\0\0\0\0\0\0\0\x07\x01\x40red\0\x01\0".as_slice(), key.key()].concat();
    assert_eq!(raw_entries(&*engine).pop(), Some((marker, vec![0, 0, 0x10, 0, 0, 0, 0, 1])));
    release(&store, 1, "red");
    assert_entries(&store, &[("blue", &key)]);
    assert!(markers(&store).is_empty());
}

#[test]
fn a_build_retains_a_term_that_the_record_lacks_and_lowers_no_marker() {
    let (store, key) = (with_replaced_red(engine()), our_key());
    let work = ["green", "red"].map(|colour| (key.clone(), IndexWork::Retain(term(colour))));
    assert_eq!(block_on(store.index_many(EPOCH, ID, work.into())), [Ok(()), Ok(())]);
    assert_entries(&store, &["blue", "green", "red"].map(|colour| (colour, &key)));
    assert_eq!(markers(&store), [(term("green"), 0), (term("red"), 1)]);
}

#[test]
fn a_release_keeps_the_entry_of_a_term_that_has_come_back() {
    let (store, key) = (with_replaced_red(engine()), our_key());
    block_on(accept(&store, 3, "red"));
    release(&store, 1, "red");
    assert_entries(&store, &[("blue", &key), ("red", &key)]);
    assert_eq!(markers(&store), [(term("blue"), 2)]);
}

#[test]
fn a_release_does_nothing_after_the_marker_has_changed() {
    let (store, key) = (with_replaced_red(engine()), our_key());
    block_on(accept(&store, 3, "red"));
    block_on(accept(&store, 4, "blue"));
    release(&store, 1, "red");
    assert_entries(&store, &[("blue", &key), ("red", &key)]);
    assert!(markers(&store).contains(&(term("red"), 3)));
}

#[test]
fn a_state_that_is_accepted_and_replaced_in_one_batch_is_retained() {
    let (machine, key) = (MemoryMachine::default(), our_key());
    drop(with_replaced_red(machine.engine()));
    let (store, mut writers) = driven::open(&machine);
    let mut accepts = [queue(accept(&store, 3, "green")), queue(accept(&store, 4, "white"))];
    driven::drive(&mut writers);
    assert!(accepts.iter_mut().all(|accept| accept.is_answered()));
    assert_entries(&store, &["blue", "green", "red", "white"].map(|colour| (colour, &key)));
    assert_eq!(markers(&store), [(term("blue"), 2), (term("green"), 3), (term("red"), 1)]);
}

#[test]
fn a_ring_change_and_a_rebuild_retain_the_terms_of_a_copy_that_is_older_than_the_record() {
    let (store, key) = (with_replaced_red(engine()), our_key());
    block_on(accept(&store, 9, "blue"));
    let copy = |n, colour| vec![(key.clone(), state(n, colour))];
    for (n, colour) in [(3, "green"), (4, "blue")] {
        assert_eq!(block_on(store.copy_many(EPOCH, copy(n, colour))), [Ok(())]);
    }
    assert_eq!(block_on(store.merge_many(EPOCH, NONE_OVER, copy(5, "white"), Arrival::BulkCopy)), [Ok(())]);
    assert_entries(&store, &["blue", "green", "red", "white"].map(|colour| (colour, &key)));
    assert_eq!(markers(&store), [(term("green"), 0), (term("red"), 1), (term("white"), 0)]);
}
