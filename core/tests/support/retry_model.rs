//! Three primaries write one busy key, miss each other's writes, and judge retries (R66).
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

use super::UNLIMITED;
use super::replica::{batch, owners};

pub const FORGOTTEN: Result<Coordinated, Rejected> = Err(Rejected::Write(WriteRefused::Forgotten));

/// One primary of the key.
pub struct Primary {
    minter: DotGenerator,
    pub replica: Replica,
    pub dropped: DroppedRequests,
    now: u64,
}

impl Primary {
    pub fn new(number: u64) -> Primary {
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

    pub fn marked_attempt(&mut self, number: u64) -> Mutation {
        Mutation { is_retry: true, remembered_since: Some(WallTime(0)), ..self.first_attempt(number) }
    }

    pub fn coordinate(&mut self, write: Mutation) -> Result<Coordinated, Rejected> {
        let fences = GcFences::default();
        let mut batch = batch(self.minter, &fences);
        self.dropped.coordinate(&key(), &mut self.replica, &mut batch, write, &UNLIMITED).map(|minted| minted.how)
    }

    pub fn write(&mut self, number: u64) {
        let write = self.first_attempt(number);
        assert_eq!(self.coordinate(write), Ok(Coordinated::Minted));
    }

    pub fn retry(&mut self, number: u64) -> Result<Coordinated, Rejected> {
        let write = self.marked_attempt(number);
        self.coordinate(write)
    }

    pub fn merge(&mut self, object: &Object) {
        let fences = GcFences::default();
        let mut batch = batch(self.minter, &fences);
        let merge = |replica: &mut Replica| replica.merge(&mut batch, GcFence(0), object, Role::Primary);
        self.dropped.observe(&key(), &mut self.replica, merge).unwrap();
    }
}

fn key() -> ObjectKey {
    ObjectKey::new("carts".parse().unwrap(), "alice").unwrap()
}

pub fn id(number: u64) -> RequestId {
    RequestId::dated(WallTime(number), number)
}

#[derive(Debug, Clone)]
pub struct Scenario(Vec<Step>);

#[derive(Debug, Clone, Copy)]
enum Step {
    Write { at: usize, times: u64 },
    Retry { at: usize, age: u64 },
    Merge { from: usize, to: usize },
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    let step = prop_oneof![
        (0..3_usize, 1..12_u64).prop_map(|(at, times)| Step::Write { at, times }),
        (0..3_usize, 0..60_u64).prop_map(|(at, age)| Step::Retry { at, age }),
        (0..3_usize, 0..3_usize).prop_map(|(from, to)| Step::Merge { from, to }),
    ];
    proptest::collection::vec(step, 0..80).prop_map(Scenario)
}

impl Scenario {
    /// First attempts have even numbers, so a retry with an odd number is one whose first attempt was lost.
    pub fn run(&self) -> Result<(), String> {
        let mut primaries = [0, 1, 2].map(Primary::new);
        let mut attempts = BTreeMap::<u64, Vec<Dot>>::new();
        let mut latest = 100;
        for step in &self.0 {
            match *step {
                Step::Write { at, times } => {
                    for _ in 0..times {
                        latest += 2;
                        primaries[at].write(latest);
                        attempts.insert(latest, vec![dot_of(&primaries[at], latest)]);
                    }
                }
                Step::Retry { at, age } => {
                    let number = latest - age;
                    check_retry(&mut primaries[at], number, attempts.entry(number).or_default())?;
                }
                Step::Merge { from, to } => {
                    let object = primaries[from].replica.object().clone();
                    primaries[to].merge(&object);
                }
            }
        }
        Ok(())
    }
}

/// `attempts` are the dots that the write has got so far.
fn check_retry(primary: &mut Primary, number: u64, attempts: &mut Vec<Dot>) -> Result<(), String> {
    let is_covered = attempts.iter().any(|dot| primary.replica.clock().covers(dot));
    let expected = Ok(if is_covered { Coordinated::Repeated } else { Coordinated::Minted });
    let result = primary.retry(number);
    if result != expected && result != FORGOTTEN {
        return Err(format!("the retry of write {number} gets {result:?} instead of {expected:?}"));
    }
    if result == Ok(Coordinated::Minted) {
        attempts.push(dot_of(primary, number));
    }
    Ok(())
}

fn dot_of(primary: &Primary, number: u64) -> Dot {
    primary.replica.object().siblings().iter().find(|sibling| sibling.request == id(number)).unwrap().dot
}
