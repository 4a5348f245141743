//! The acceptors' memory of the requests whose receipts a busy item has dropped.

use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::ring::Ring;
use starling_core::strict::Recollection::{CannotTell, NeverSeen, Seen};
use starling_core::strict::{
    Attempt, Ballot, BusyState, MAX_RECEIPTS, Outcome, Recollection, Register, RequestMemory, Write,
};
use starling_core::token::Token;

use crate::support::programs::{interpret, program};
use crate::support::rings::ring_of;
use crate::support::strict_model::MOMENT;
use crate::support::strict_model::scenarios::write;

const WINDOW: Duration = Duration::from_secs(600);
const START: Duration = Duration::ZERO;

fn key() -> ObjectKey {
    ObjectKey::new("pets".parse::<BucketName>().unwrap().with_type(BucketType::Tables), "rex/").unwrap()
}

fn open(object: &Object) -> Register {
    Register::open(BucketType::Tables, object, MOMENT).unwrap().with_interpreter(interpret)
}

/// Applies requests 0 to `count`, 64 in each round. The acceptor accepts each state.
fn busy_item(memory: &mut RequestMemory, count: u128, is_chosen: bool, capacity: usize) -> Object {
    let mut object = Object::default();
    for first in (0..count).step_by(64) {
        let mut register = open(&object).with_chosen_base(is_chosen);
        for request in first..first + 64 {
            register.apply(&Write { attempt: Attempt::First, ..write(request, program(".")) });
        }
        object = register.into_object(Ballot::of(&object).plus(1));
        BusyState::of(&key(), &object)
            .into_iter()
            .for_each(|state| memory.remember(Token::of(&key()), state, START, capacity));
    }
    object
}

fn retry(request: u128, attempt: Attempt) -> Write {
    Write { attempt, date: MOMENT.now.after(Duration::from_millis(1)), ..write(request, program(".")) }
}

fn founder(ring: &Ring, mut memory: RequestMemory) -> RequestMemory {
    memory.note_ring(ring, NodeId(1), ring.directory_of(NodeId(1)).unwrap(), START);
    memory
}

fn recall(memory: &RequestMemory, item: &Object, request: u128, now: Duration) -> Recollection {
    let hash = open(item).doubt_about(&retry(request, Attempt::UndatedRetry)).unwrap();
    memory.recall(&key(), &[hash], now, WINDOW)[0]
}

#[test]
fn an_acceptor_has_seen_each_dropped_request_and_no_other() {
    let mut memory = founder(&ring_of(1..=3), RequestMemory::default());
    let item = busy_item(&mut memory, 4096, true, usize::MAX);
    assert!((0..4096 - MAX_RECEIPTS as u128).all(|request| recall(&memory, &item, request, START) == Seen));
    assert_eq!(recall(&memory, &item, 5000, START), NeverSeen);
    memory.expire(WINDOW, WINDOW);
    assert_eq!(recall(&memory, &item, 0, WINDOW), NeverSeen);
}

#[test]
fn an_acceptor_cannot_tell_for_a_window_after_a_crash_or_an_eviction() {
    for (memory, capacity) in [(RequestMemory::after_crash(), usize::MAX), (RequestMemory::default(), 700)] {
        let mut memory = founder(&ring_of(1..=3), memory);
        let item = busy_item(&mut memory, 1024, true, capacity);
        assert_eq!([START, WINDOW].map(|now| recall(&memory, &item, 5000, now)), [CannotTell, NeverSeen]);
    }
}

#[test]
fn an_item_drops_no_receipt_of_a_state_that_may_not_be_chosen() {
    let item = busy_item(&mut RequestMemory::default(), 1024, false, usize::MAX);
    assert!(open(&item).apply(&retry(0, Attempt::UndatedRetry)).repeated);
    assert!(open(&item).is_overfull() && !open(&item).with_chosen_base(true).is_overfull());
}

#[test]
fn a_retry_needs_a_majority_that_has_never_seen_it_but_an_unnumbered_write_is_refused_only_if_seen() {
    let item = busy_item(&mut RequestMemory::default(), 1024, true, usize::MAX);
    let primaries = ring_of(1..=3).primaries(&key());
    let is_applied = |attempt, answers: [Recollection; 3]| {
        let (mut register, write) = (open(&item), retry(5000, attempt));
        let known = Recollection::of_all(&primaries, (1..=3).map(NodeId).zip(answers));
        register.note_recalled([(register.doubt_about(&write).unwrap(), known)]);
        matches!(register.apply(&write).outcome, Outcome::Done { .. })
    };
    let answers = [[NeverSeen, NeverSeen, Seen], [NeverSeen, CannotTell, CannotTell], [NeverSeen, Seen, CannotTell]];
    assert_eq!(answers.map(|answers| is_applied(Attempt::UndatedRetry, answers)), [true, false, false]);
    assert_eq!(answers.map(|answers| is_applied(Attempt::Unnumbered, answers)), [true, true, false]);
}
