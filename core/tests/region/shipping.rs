//! What a node sends, and when an object has arrived.

use std::collections::BTreeSet;

use starling_core::coordinate::{Mutation, coordinate};
use starling_core::hlc::Hlc;
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::object::{Object, Value};
use starling_core::region::{
    Descent, Duty, Holding, OfferKind, Ticket, Undelivered, author_of, delivery, is_current, is_due, is_wanted,
};
use starling_core::report::{Failure, Refusal};
use starling_core::ring::LogDecree;
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcFence;
use starling_core::tree::{Branch, Position, Sum};
use starling_core::wall::WallTime;

use super::{after, clock, key};
use crate::support::reachable::minter;
use crate::support::rings::{ring_of, successor};
use crate::support::versions::deletion;
use crate::support::{NOW, UNLIMITED, ms};

#[test]
fn a_node_sends_its_own_writes_and_offers_all_others_except_back_to_their_region() {
    let (own, theirs) = (DirectoryId(2), BTreeSet::from([DirectoryId(1)]));
    let duty = |after: [u64; 3]| Duty::of(author_of(&clock(&[1, 1]), &clock(&after), own), own, &theirs);
    assert_eq!([[1, 2, 0], [2, 2, 1]].map(duty), [Some(Duty::Send); 2]);
    assert_eq!([[1, 1, 1], [2, 1, 1], [1, 1, 0]].map(duty), [Some(Duty::Offer); 3]);
    assert_eq!(duty([2, 1, 0]), None);
}

#[test]
fn a_shipment_cannot_raise_a_fence() {
    assert_eq!([1, 9].map(|shipped| Ticket::capped_fence(GcFence(shipped), GcFence(2))), [1, 2].map(GcFence));
}

#[test]
fn a_node_is_current_if_the_silent_members_are_no_majority() {
    for (members, needed) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
        let confirmed_by = |count| is_current(&ring_of(1..=members), &(1..=count).chain([9]).map(NodeId).collect());
        assert!(confirmed_by(needed) && !confirmed_by(needed - 1), "{members} members");
    }
}

#[test]
fn old_or_future_tombstones_and_long_expired_values_are_due_for_gc() {
    let due = |value| {
        let (mut object, write) = (Object::default(), Mutation { value, wall: Hlc::from_millis(NOW.0), ..deletion() });
        coordinate(&mut object, &mut None, write, &minter(1), &UNLIMITED).unwrap();
        [NOW.0 - 10, NOW.0 + 9, NOW.0 + 10].map(|now| is_due(&object, WallTime(now), ms(10)))
    };
    assert_eq!(due(Value::Tombstone), [true, false, true]);
    assert_eq!(due(Value::live("v".into()).expiring_at(NOW)), [false, false, true]);
    assert_eq!(due(Value::live("v".into())), [false; 3]);
}

#[test]
fn only_a_first_offer_brings_a_due_tombstone_to_an_empty_region() {
    let sends = |kind: OfferKind, answer| is_wanted(kind.assumes(answer), true);
    assert!(sends(OfferKind::First, Holding::Nothing));
    assert!(!sends(OfferKind::First, Holding::Covers));
    assert!(!sends(OfferKind::Later, Holding::Nothing));
}

#[test]
fn delivery_needs_a_majority_of_the_primaries_in_each_layout() {
    let ring = ring_of(1..=3);
    let dual = after(&ring, LogDecree::Begin { layout: successor(&ring, 2..=4), dead: [].into() });
    let stored_on = |nodes: [u64; 2]| delivery(&dual.primaries(&key(0)), &nodes.map(|node| (NodeId(node), Ok(()))));
    assert_eq!([[2, 3], [1, 2], [3, 4], [2, 9]].map(stored_on), [Some(Ok(())), None, None, None]);
}

#[test]
fn a_failed_delivery_reports_the_failure_that_a_retry_is_most_likely_to_overcome() {
    let primaries = ring_of(1..=3).primaries(&key(0));
    let [reaped, damaged] = [Refusal::Reaped, Refusal::Damaged].map(Failure::Refused);
    for (better, worse) in [(reaped, Failure::NoAnswer), (Failure::NoAnswer, damaged)] {
        let answers = [(NodeId(1), Ok(())), (NodeId(2), Err(better)), (NodeId(3), Err(worse))];
        assert_eq!(delivery(&primaries, &answers[..2]), None);
        assert_eq!(delivery(&primaries, &answers), Some(Err(Undelivered::Receiver(better))));
    }
}

#[test]
fn a_comparison_descends_until_few_keys_are_left_or_most_are_missing() {
    let (root, deepest) = (Branch::root(Partition(0)), Branch::around(Partition(0), Branch::DEEPEST, Position(0)));
    let at = |branch, own, theirs| Descent::at(branch, Sum { keys: own, hash: 1 }, Sum { keys: theirs, hash: 2 });
    let same = Sum { keys: 99, hash: 1 };
    assert_eq!([Descent::at(root, same, same), at(root, 0, 99)], [Descent::Done; 2]);
    assert_eq!([at(root, 24, 24), at(root, 4096, 2048), at(deepest, 9999, 9999)], [Descent::OfferKeys; 3]);
    assert_eq!([at(root, 25, 25), at(root, 4096, 2049), at(root, 4097, 0)], [Descent::CompareChildren; 3]);
}
