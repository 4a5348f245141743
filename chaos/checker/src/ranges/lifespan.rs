//! When a value must be visible, and when it must be gone.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use starling_core::name::ObjectKey;

use super::RangeHistory;
use crate::final_state::{FinalState, Span};
use crate::operation::{Operation, OperationKind, Read, ReadOutcome, ValueId, Write};

const NEVER: u64 = u64::MAX;

/// Whether lost disks and late attempts excuse a wrong result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Excuses {
    Accepted,
    Refused,
}

/// The value of a put that was acknowledged, or has an unknown outcome.
#[derive(Clone, Copy)]
pub(super) struct Lifespan<'a> {
    pub id: ValueId,
    pub key: &'a [u8],
    pub term: Option<u32>,
    pub invoked: u64,
    /// Later reads must see this value, or a write that has replaced it.
    pub required_after: u64,
    /// The first time at which a write may have replaced the value.
    pub stays_until: u64,
    /// Until this time, the value and its successors all have the same term.
    pub term_stays_until: u64,
    /// Until this time, neither the value nor a successor is deleted.
    pub key_stays_until: u64,
    /// Later reads must not show the value.
    pub gone_after: u64,
    /// A late attempt of the put may bring the value back.
    may_return: bool,
}

/// The writes that can make a key forget a request id. Failed writes do not count.
#[derive(Default)]
struct KeyWrites {
    attempts: u64,
    has_delete: bool,
}

pub(super) fn lifespans(history: &RangeHistory, excuses: Excuses) -> BTreeMap<ValueId, Lifespan<'_>> {
    let (mut values, mut shown, mut writes) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    let mut by_key: BTreeMap<&ObjectKey, KeyWrites> = BTreeMap::new();
    for operation in &history.operations {
        match &operation.kind {
            OperationKind::Read(Read { outcome: ReadOutcome::Found(found), .. }) => {
                shown.insert((&operation.key, found.context), found.values.as_slice());
            }
            OperationKind::Write(write) if !write.is_failed() => {
                let of_key = by_key.entry(&operation.key).or_default();
                of_key.attempts += u64::from(write.attempts);
                of_key.has_delete |= write.change.is_delete();
                writes.push((operation, write));
            }
            OperationKind::Read(_) | OperationKind::Write(_) => {}
        }
    }
    for &(operation, write) in &writes {
        if let Some(id) = write.change.value() {
            values.insert(id, Lifespan::new(id, operation, write, &by_key[&operation.key], history, excuses));
        }
    }
    // The latest write comes first, so a successor's times are final before its predecessors inherit them.
    writes.sort_by_key(|(operation, _)| Reverse(operation.invoked));
    for (operation, write) in writes {
        let successor = write.change.value().and_then(|id| values.get(&id).copied());
        for id in shown.get(&(&operation.key, write.change.context())).copied().unwrap_or_default() {
            if let Some(value) = values.get_mut(id) {
                value.replace(operation.invoked, required_after(operation, write, &history.end, excuses), successor);
            }
        }
    }
    values
}

impl<'a> Lifespan<'a> {
    fn new(
        id: ValueId,
        operation: &'a Operation,
        put: &Write,
        of_key: &KeyWrites,
        history: &RangeHistory,
        excuses: Excuses,
    ) -> Lifespan<'a> {
        // Tombstone GC removes a key together with its request ids and receipts.
        let may_repeat_after_gc = put.attempts > 1 && history.has_tombstone_gc && of_key.has_delete;
        Lifespan {
            id,
            key: operation.key.key(),
            term: history.terms.get(&id).copied(),
            invoked: operation.invoked,
            required_after: required_after(operation, put, &history.end, excuses),
            stays_until: NEVER,
            term_stays_until: NEVER,
            key_stays_until: NEVER,
            gone_after: NEVER,
            may_return: excuses == Excuses::Accepted
                && (put.may_be_repeated(of_key.attempts) || may_repeat_after_gc)
                && !operation.key.bucket().properties().uses_paxos(),
        }
    }

    /// Notes a write that has this value in its context. A delete has no successor.
    fn replace(&mut self, invoked: u64, required_after: u64, successor: Option<Lifespan<'_>>) {
        let with_same_term = successor.filter(|next| next.term == self.term);
        self.stays_until = self.stays_until.min(invoked);
        self.term_stays_until = self.term_stays_until.min(with_same_term.map_or(invoked, |next| next.term_stays_until));
        self.key_stays_until = self.key_stays_until.min(successor.map_or(invoked, |next| next.key_stays_until));
        if !self.may_return {
            self.gone_after = self.gone_after.min(required_after);
        }
    }
}

/// The time after which every majority of the primaries knows of the write.
fn required_after(operation: &Operation, write: &Write, end: &FinalState, excuses: Excuses) -> u64 {
    let (span, quorum) = (Span { invoked: operation.invoked, ended: operation.ended }, write.quorum);
    let is_lost = |disks: u8| excuses == Excuses::Accepted && end.lost_anywhere(span, disks);
    let is_on_majority = quorum.primaries > quorum.copies / 2 && !is_lost(quorum.primaries);
    match () {
        () if !write.is_acknowledged() => NEVER,
        () if is_on_majority || operation.key.bucket().properties().uses_paxos() => operation.ended,
        () if is_lost(quorum.replicas) => NEVER,
        () => end.at,
    }
}
