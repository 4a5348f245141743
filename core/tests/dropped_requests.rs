//! How a replica judges the retries that a busy key has forgotten (R66).
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::BTreeMap;

use proptest::prelude::*;
use starling_core::clock::Dot;
use starling_core::coordinate::{Coordinated, Mutation, WriteRefused};
use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Value};
use starling_core::replica::{Rejected, Replica};
use starling_core::report::Role;
use starling_core::request::DroppedRequests;
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcFences};
use starling_core::wall::WallTime;

use crate::support::UNLIMITED;
use crate::support::replica::{batch, owners};

const FORGOTTEN: Result<Coordinated, Rejected> = Err(Rejected::Write(WriteRefused::Forgotten));

/// One primary of the key.
struct Primary {
    minter: DotGenerator,
    replica: Replica,
    dropped: DroppedRequests,
    now: u64,
}

impl Primary {
    fn new(number: u64) -> Primary {
        let owners = owners(NodeId(number), [0, 1, 2].map(NodeId).into(), Epoch(1), Partition(0));
        let minter = DotGenerator { directory: DirectoryId(number), run: 1, trusted: TrustedCounters::OfThisRun };
        Primary { minter, replica: Replica::missing(owners, None), dropped: DroppedRequests::default(), now: 0 }
    }

    /// A write that replaces all that this primary holds. Its number is its date.
    fn first_attempt(&mut self, number: u64) -> Mutation {
        self.now += 1;
        Mutation {
            value: Value::live(number.to_string().into()),
            seen: self.replica.object().seen(),
            request: id(number),
            condition: None,
            kind: ValueKind::Siblings,
            wall: Hlc::from_millis(self.now),
            typed: None,
            exceeds_limits: false,
            is_retry: false,
            remembered_since: None,
            receipt_only: false,
            fresh_birth: Birth(1),
        }
    }

    fn marked_attempt(&mut self, number: u64) -> Mutation {
        Mutation { is_retry: true, remembered_since: Some(WallTime(0)), ..self.first_attempt(number) }
    }

    fn coordinate(&mut self, write: Mutation) -> Result<Coordinated, Rejected> {
        let fences = GcFences::default();
        let mut batch = batch(self.minter, &fences);
        self.dropped.coordinate(&key(), &mut self.replica, &mut batch, write, &UNLIMITED).map(|minted| minted.how)
    }

    fn write(&mut self, number: u64) {
        let write = self.first_attempt(number);
        assert_eq!(self.coordinate(write), Ok(Coordinated::Minted));
    }

    fn retry(&mut self, number: u64) -> Result<Coordinated, Rejected> {
        let write = self.marked_attempt(number);
        self.coordinate(write)
    }

    fn merge(&mut self, object: &Object) {
        let fences = GcFences::default();
        let mut batch = batch(self.minter, &fences);
        let merge = |replica: &mut Replica| replica.merge(&mut batch, GcFence(0), object, Role::Primary);
        self.dropped.observe(&key(), &mut self.replica, merge).unwrap();
    }
}

fn key() -> ObjectKey {
    ObjectKey::new("carts".parse().unwrap(), "alice").unwrap()
}

fn id(number: u64) -> RequestId {
    RequestId::dated(WallTime(number), number)
}

/// A primary that has replicated all writes from 10 to 99 but 20 and 21.
fn after_many_writes() -> Primary {
    let mut coordinator = Primary::new(0);
    let mut other = Primary::new(1);
    for number in (10..100).filter(|number| ![20, 21].contains(number)) {
        coordinator.write(number);
        other.merge(coordinator.replica.object());
    }
    other
}

#[test]
fn an_overtaken_retry_is_applied_once() {
    let mut primary = after_many_writes();
    assert_eq!(primary.retry(20), Ok(Coordinated::Minted));
    (100..200).for_each(|number| primary.write(number));
    assert_eq!(primary.retry(20), Ok(Coordinated::Repeated));
}

#[test]
fn the_retry_of_a_dropped_write_succeeds_and_changes_nothing() {
    let mut primary = after_many_writes();
    let before = primary.replica.object().clone();
    assert_eq!(primary.retry(30), Ok(Coordinated::Repeated));
    let other_value = Mutation { value: Value::Tombstone, ..primary.marked_attempt(30) };
    assert_eq!(primary.coordinate(other_value), Err(WriteRefused::RequestReused(id(30)).into()));
    assert_eq!(primary.replica.object(), &before);
}

#[test]
fn a_late_receipt_leaves_the_memory_complete() {
    let mut primary = after_many_writes();
    assert_eq!(primary.retry(98), Ok(Coordinated::Repeated));
    assert_eq!(primary.retry(21), Ok(Coordinated::Minted));
}

#[test]
fn a_replica_that_has_missed_writes_refuses_only_the_retries_from_before() {
    let mut primary = after_many_writes();
    let mut other = Primary::new(2);
    other.merge(primary.replica.object());
    (100..120).for_each(|number| other.write(number));
    primary.merge(other.replica.object());
    (130..150).for_each(|number| primary.write(number));
    assert_eq!(primary.retry(105), FORGOTTEN);
    assert_eq!(primary.retry(125), Ok(Coordinated::Minted));
}

#[test]
fn a_change_that_was_not_observed_ends_the_memory() {
    let mut primary = after_many_writes();
    let memory = std::mem::take(&mut primary.dropped);
    (100..120).for_each(|number| primary.write(number));
    primary.dropped = memory;
    assert_eq!(primary.retry(105), FORGOTTEN);
    primary.write(120);
    assert_eq!(primary.retry(105), FORGOTTEN);
}

#[test]
fn a_retry_is_refused_if_tombstone_gc_may_have_removed_its_write() {
    let mut primary = after_many_writes();
    let old = Mutation { remembered_since: Some(WallTime(50)), ..primary.marked_attempt(20) };
    assert_eq!(primary.coordinate(old), FORGOTTEN);
}

#[test]
fn a_full_memory_forgets_the_oldest_ids() {
    let mut primary = after_many_writes();
    (100..40_000).filter(|number| *number != 10_000).for_each(|number| primary.write(number));
    assert_eq!([30, 20, 10_001].map(|number| primary.retry(number)), [FORGOTTEN, FORGOTTEN, Ok(Coordinated::Repeated)]);
    assert_eq!(primary.retry(10_000), Ok(Coordinated::Minted));
}

#[derive(Debug, Clone)]
enum Step {
    Write { at: usize, times: u64 },
    Retry { at: usize, age: u64 },
    Merge { from: usize, to: usize },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..3_usize, 1..12_u64).prop_map(|(at, times)| Step::Write { at, times }),
        (0..3_usize, 0..60_u64).prop_map(|(at, age)| Step::Retry { at, age }),
        (0..3_usize, 0..3_usize).prop_map(|(from, to)| Step::Merge { from, to }),
    ]
}

proptest! {
    /// First attempts have even numbers, so a retry with an odd number is one whose first attempt was lost.
    #[test]
    fn a_retry_is_repeated_if_the_copy_covers_an_attempt_and_else_applied_unless_it_is_refused(
        steps in proptest::collection::vec(step(), 0..80),
    ) {
        let mut primaries = [0, 1, 2].map(Primary::new);
        let mut attempts = BTreeMap::<u64, Vec<Dot>>::new();
        let mut latest = 100;
        let dot_of = |primary: &Primary, number| {
            primary.replica.object().siblings().iter().find(|sibling| sibling.request == id(number)).unwrap().dot
        };
        for step in steps {
            match step {
                Step::Write { at, times } => for _ in 0..times {
                    latest += 2;
                    primaries[at].write(latest);
                    attempts.insert(latest, vec![dot_of(&primaries[at], latest)]);
                },
                Step::Retry { at, age } => {
                    let number = latest - age;
                    let dots = attempts.entry(number).or_default();
                    let is_covered = dots.iter().any(|dot| primaries[at].replica.clock().covers(dot));
                    let result = primaries[at].retry(number);
                    let expected = Ok(if is_covered { Coordinated::Repeated } else { Coordinated::Minted });
                    prop_assert!(result == expected || result == FORGOTTEN, "{result:?}");
                    if result == Ok(Coordinated::Minted) {
                        dots.push(dot_of(&primaries[at], number));
                    }
                }
                Step::Merge { from, to } => {
                    let object = primaries[from].replica.object().clone();
                    primaries[to].merge(&object);
                }
            }
        }
    }
}
