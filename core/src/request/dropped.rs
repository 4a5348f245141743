//! A replica keeps in memory the request ids that its busy keys have dropped (R66).
//!
//! When a node freezes, all writes that wait for it are retried at once. On a busy key, these retries and newer writes pass
//! through the ring buffer within milliseconds. The object alone would then have to refuse the remaining retries.
//!
//! The memory of a key is only complete if the replica has seen each of the key's writes. So each change of the object is
//! counted: every new dot must come with a new trace or a new receipt. If the count fails, or the object has changed
//! unobserved, the memory knows no more about earlier writes than the object does.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash as _, Hasher as _};
use std::time::Duration;

use smallvec::SmallVec;
use xxhash_rust::xxh3::Xxh3Default;

use super::{RING_SIZE, RequestTrace, ValueHash};
use crate::coordinate::{Mutation, ObjectLimits, WriteRefused};
use crate::fault::{self, Fault};
use crate::ids::RequestId;
use crate::name::ObjectKey;
use crate::object::{Object, Sibling};
use crate::replica::{BatchContext, Minted, Rejected, Replica};
use crate::tree::Fingerprint;
use crate::wall::WallTime;

/// The number of ids to keep. They take between 1 and 8 MiB. The id that was dropped first is forgotten first.
const CAPACITY: usize = 32_768;
/// A key is busy if its ring buffer covers less than this time. Clients retry sooner.
const BUSY_WITHIN: Duration = Duration::from_secs(10);

/// The dated ids that the busy plain keys of one writer have dropped.
#[derive(Debug, Default)]
pub struct DroppedRequests {
    keys: BTreeMap<KeyHash, KeyMemory>,
    /// The key of each kept id, the oldest first. A key whose memory has started again occurs too often, which only makes
    /// it forget earlier.
    order: VecDeque<KeyHash>,
}

/// Two keys with the same hash have different clocks, so they only restart each other's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeyHash(u64);

/// The dated id of each write that the object covers is in the object, is in `dropped`, or is not after `forgotten_up_to`.
#[derive(Debug)]
struct KeyMemory {
    object: Fingerprint,
    /// Never empty.
    dropped: VecDeque<(RequestId, ValueHash)>,
    forgotten_up_to: Option<WallTime>,
}

/// What a replica knows of a request that its object may have forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recalled {
    Applied(ValueHash),
    NeverApplied,
    Unknown,
}

type Traces = SmallVec<RequestTrace, { 2 * RING_SIZE }>;

impl DroppedRequests {
    /// [`Replica::coordinate`], which also judges the retries that the object alone would refuse.
    ///
    /// # Errors
    /// [`Rejected`], with nothing changed.
    pub fn coordinate(
        &mut self,
        key: &ObjectKey,
        replica: &mut Replica,
        batch: &mut BatchContext,
        mut write: Mutation,
        limits: &ObjectLimits,
    ) -> Result<Minted, Rejected> {
        let is_young = write.remembered_since.is_some_and(|since| write.request.date() >= Some(since));
        // The retry of a conditional write needs the trace of its earlier attempt for new verdicts (R65).
        if is_young && write.condition.is_none() && !write.receipt_only {
            match self.recall(KeyHash::of(key), replica.object(), write.request) {
                Recalled::Applied(hash) if hash == write.value.hash() => return Ok(replica.repeat(batch)),
                Recalled::Applied(_) => return Err(WriteRefused::RequestReused(write.request).into()),
                Recalled::NeverApplied => write.remembered_since = None,
                Recalled::Unknown => {}
            }
        }
        self.observe(key, replica, |replica| replica.coordinate(batch, write, limits))
    }

    /// Makes a change of the replica, and keeps the ids that the change drops.
    pub fn observe<T>(&mut self, key: &ObjectKey, replica: &mut Replica, change: impl FnOnce(&mut Replica) -> T) -> T {
        if !is_busy(replica.object()) || key.bucket().properties().has_entries() {
            return change(replica);
        }
        let before = replica.object().clone();
        let result = change(replica);
        self.note_change(KeyHash::of(key), &before, replica.object());
        while self.order.len() > CAPACITY {
            self.forget_oldest();
        }
        result
    }

    fn recall(&self, key: KeyHash, object: &Object, request: RequestId) -> Recalled {
        let is_current = |memory: &&KeyMemory| memory.object == Fingerprint::of(object.clock());
        let memory = self.keys.get(&key).filter(is_current).filter(|_| object.may_have_forgotten(request));
        let Some(memory) = memory else { return Recalled::Unknown };
        match memory.dropped.iter().rev().find(|(dropped, _)| *dropped == request) {
            Some((_, hash)) => Recalled::Applied(*hash),
            None if request.date() > memory.forgotten_up_to => Recalled::NeverApplied,
            None => Recalled::Unknown,
        }
    }

    fn note_change(&mut self, key: KeyHash, before: &Object, after: &Object) {
        if before.clock() == after.clock() {
            return;
        }
        let memory = self.keys.entry(key).or_insert_with(|| KeyMemory::starting_at(before));
        if memory.object != Fingerprint::of(before.clock()) {
            *memory = KeyMemory::starting_at(before);
        }
        let added = memory.advance(before, after);
        self.order.extend(std::iter::repeat_n(key, added));
        if memory.dropped.is_empty() {
            self.keys.remove(&key);
        }
    }

    fn forget_oldest(&mut self) {
        let Some(key) = self.order.pop_front() else { return };
        let Some(memory) = self.keys.get_mut(&key) else { return };
        let date = memory.dropped.pop_front().and_then(|(request, _)| request.date());
        memory.forgotten_up_to = memory.forgotten_up_to.max(date);
        if memory.dropped.is_empty() {
            self.keys.remove(&key);
        } else if memory.dropped.len() < memory.dropped.capacity() / 4 {
            // A key that was hot once would otherwise keep its allocation for as long as it has any id.
            memory.dropped.shrink_to(2 * memory.dropped.len());
        }
    }
}

impl KeyHash {
    fn of(key: &ObjectKey) -> KeyHash {
        let mut hasher = Xxh3Default::new();
        key.hash(&mut hasher);
        KeyHash(hasher.finish())
    }
}

impl KeyMemory {
    fn starting_at(object: &Object) -> KeyMemory {
        KeyMemory {
            object: Fingerprint::of(object.clock()),
            dropped: VecDeque::new(),
            forgotten_up_to: object.requests().dropped_up_to(),
        }
    }

    /// Returns the number of ids that the change has dropped.
    fn advance(&mut self, before: &Object, after: &Object) -> usize {
        let old = kept_traces(before);
        let new = kept_traces(after);
        let is_late_receipt =
            |trace: &RequestTrace| after.requests().has_receipt(trace) && !before.requests().has_receipt(trace);
        let seen_writes = new.iter().filter(|trace| old.binary_search(trace).is_err() || is_late_receipt(trace));
        if (seen_writes.count() as u64) < new_dots(before, after) && !fault::is_on(Fault::OverlookMissedWrites) {
            self.forgotten_up_to = self.forgotten_up_to.max(after.requests().dropped_up_to());
        }
        let known = self.dropped.len();
        let dropped = old.iter().filter(|trace| trace.request.date().is_some() && new.binary_search(trace).is_err());
        self.dropped.extend(dropped.map(|trace| (trace.request, trace.value_hash)));
        self.object = Fingerprint::of(after.clock());
        self.dropped.len() - known
    }
}

fn is_busy(object: &Object) -> bool {
    let newest = object.requests().newest();
    newest.len() == RING_SIZE - 1 && newest[newest.len() - 1].stamp.ahead_of(newest[0].stamp) < BUSY_WITHIN
}

/// Sorted. The first slot of a full ring buffer counts as dropped, because the object already doubts its date.
fn kept_traces(object: &Object) -> Traces {
    let superseded = object.requests().newest().iter().copied();
    let mut traces: Traces =
        object.siblings().iter().map(Sibling::trace).chain(superseded).chain(object.receipts()).collect();
    traces.sort_unstable();
    traces.dedup();
    traces
}

fn new_dots(before: &Object, after: &Object) -> u64 {
    after.clock().entries().map(|(history, counter)| counter.saturating_sub(before.clock().counter(history))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_has_cooled_down_frees_its_memory() {
        let key = KeyHash(1);
        let dropped = VecDeque::from(vec![(RequestId(1), ValueHash::of_tombstone()); CAPACITY]);
        let memory = KeyMemory { dropped, ..KeyMemory::starting_at(&Object::default()) };
        let mut requests = DroppedRequests { keys: [(key, memory)].into(), order: vec![key; CAPACITY].into() };
        (1..CAPACITY).for_each(|_| requests.forget_oldest());
        assert!(requests.keys[&key].dropped.capacity() < 8);
    }
}
