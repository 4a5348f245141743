//! Objects that can occur: all states of a key's replicas during a random history of writes, merges and deletions of
//! copies. The laws of merging hold for these objects, but not for every object that can be constructed.

use std::time::Duration;

use proptest::prelude::*;
use starling_core::coordinate::{Mutation, coordinate};
use starling_core::dot_generator::{DotGenerator, OwnCounter, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::object::{Object, Value};

use super::{NOW, UNLIMITED};

const REPLICAS: usize = 4;

/// A step of such a history.
#[derive(Debug, Clone)]
pub enum Step {
    /// A client writes. `seen` selects an earlier state as its context.
    Write {
        at: usize,
        seen: Option<usize>,
        request: u64,
        wall: u64,
    },
    Merge {
        from: usize,
        to: usize,
    },
    /// A fallback deletes its record after a handoff.
    Drop {
        at: usize,
    },
}

/// Histories long enough to overflow the ring of requests, with retries.
pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let replica = || 0..REPLICAS;
    let step = prop_oneof![
        6 => (replica(), prop::option::weighted(0.7, 0usize..64), 0u64..40, 0u64..30)
            .prop_map(|(at, seen, request, wall)| Step::Write { at, seen, request, wall }),
        4 => (replica(), replica()).prop_map(|(from, to)| Step::Merge { from, to }),
        1 => replica().prop_map(|at| Step::Drop { at }),
    ];
    prop::collection::vec(step, 1..48)
}

/// All states of all replicas in their order. The first is that of an unwritten key.
pub fn states(steps: &[Step], kind: ValueKind) -> Vec<Object> {
    let mut replicas: Vec<(Object, Option<OwnCounter>)> = vec![Default::default(); REPLICAS];
    let mut states = vec![Object::default()];
    for (number, step) in steps.iter().enumerate() {
        let at = match *step {
            Step::Write { at, seen, request, wall } => {
                let seen = seen.map(|seen| states[seen % states.len()].seen()).unwrap_or_default();
                let value = value_of(request);
                let fresh_birth = Birth(number as u64);
                let (wall, request) = (Hlc::from_millis(wall), RequestId(request.into()));
                let write = Mutation {
                    value,
                    seen,
                    request,
                    condition: None,
                    kind,
                    wall,
                    typed: None,
                    exceeds_limits: false,
                    is_retry: false,
                    remembered_since: None,
                    receipt_only: false,
                    fresh_birth,
                };
                let (object, own_counter) = &mut replicas[at];
                coordinate(object, own_counter, write, &minter(at), &UNLIMITED)
                    .expect("without limits no write is refused");
                at
            }
            Step::Merge { from, to } => {
                let object = replicas[from].0.clone();
                replicas[to].0.merge(&object);
                to
            }
            Step::Drop { at } => {
                replicas[at] = Default::default();
                at
            }
        };
        states.push(replicas[at].0.clone());
    }
    states
}

pub fn minter(at: usize) -> DotGenerator {
    DotGenerator { directory: DirectoryId(at as u64), run: 1, trusted: TrustedCounters::OfThisRun }
}

/// The value of a request, which is the same for every attempt. Some values are tombstones, and some expire at [`NOW`]
/// or later.
fn value_of(request: u64) -> Value {
    let bytes = vec![b'v'; request as usize].into();
    match (request.is_multiple_of(7), request % 6) {
        (true, _) => Value::Tombstone,
        (false, 4) => Value::live(bytes).expiring_at(NOW),
        (false, 5) => Value::live(bytes).expiring_at(NOW.after(Duration::from_millis(1))),
        (false, _) => Value::live(bytes),
    }
}
