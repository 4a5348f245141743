//! The configurations that the model checks.

use starling_core::ids::RequestId;
use starling_core::object::Value;
use starling_core::strict::{Attempt, Change, Operation, Precondition, Write};

use super::Scenario;
use super::events::Event::{
    self, Begin, Collect, End, HandOff, LoseDisk, Mark, Remove, Restart, RestoreCopies, Switch, Transfer,
};
use crate::support::NOW;

const RING_CHANGE: [Event; 6] = [Begin, Transfer(4, 1), Transfer(4, 2), Transfer(4, 3), Switch, End];
const REBUILD_AFTER_CHANGE: [Event; 3] = [LoseDisk(2), Transfer(2, 3), Transfer(2, 4)];

pub fn write(request: u128, change: Change) -> Write {
    Write {
        request: RequestId(request),
        date: NOW,
        attempt: Attempt::First,
        precondition: Precondition::default(),
        change,
    }
}

pub fn add(request: u128) -> Write {
    write(request, Change::Apply { operation: Operation::Add { by: 1, min: None, max: None }, until: None })
}

pub fn delete(request: u128) -> Write {
    write(request, Change::Set(Value::Tombstone))
}

/// Two writers and a slow reader, with anti-entropy.
pub fn copies() -> Scenario {
    Scenario { clients: vec![Some((1, add(1))), Some((2, add(2))), None], script: Vec::new(), copies: 2 }
}

/// The second writer's ballot has this counter. The counter of the first writer is 1.
pub fn restart(counter: u64) -> Scenario {
    Scenario {
        clients: vec![Some((1, add(1))), Some((counter, add(2)))],
        script: vec![Restart(1), Restart(2)],
        copies: 1,
    }
}

/// A write, a rival, and a retry of the write.
pub fn retry() -> Scenario {
    let retry = Write { attempt: Attempt::Retry, ..add(1) };
    Scenario { clients: vec![Some((1, add(1))), Some((2, add(2))), Some((3, retry))], script: Vec::new(), copies: 0 }
}

pub fn lost_disk() -> Scenario {
    Scenario { script: vec![LoseDisk(1), Transfer(1, 2), Transfer(1, 3)], ..restart(2) }
}

pub fn two_lost_disks() -> Scenario {
    let script = vec![LoseDisk(1), LoseDisk(2), Transfer(1, 2), Transfer(1, 3), Transfer(2, 1), Transfer(2, 3)];
    Scenario { script, ..restart(2) }
}

/// A delete with the counter 2 and a write with this counter, while tombstone GC runs.
pub fn gc(counter: u64) -> Scenario {
    Scenario { clients: vec![Some((2, delete(1))), Some((counter, add(2)))], script: gc_round([1, 2, 3]), copies: 2 }
}

/// A delete and a write, at any points of a ring change, a lost disk and a GC round.
pub fn ring_change_lost_disk_and_gc() -> Scenario {
    let script = [&RING_CHANGE[..], &REBUILD_AFTER_CHANGE, &[HandOff], &gc_round([2, 3, 4])].concat();
    Scenario { script, copies: 0, ..gc(3) }
}

pub fn restored_copies() -> Scenario {
    let script = [&RING_CHANGE[..], &REBUILD_AFTER_CHANGE, &[RestoreCopies]].concat();
    Scenario { clients: vec![Some((1, add(1)))], script, copies: 0 }
}

fn gc_round(primaries: [u64; 3]) -> Vec<Event> {
    [&[Collect][..], &primaries.map(Mark), &primaries.map(Remove)].concat()
}
