//! Checks that a conditional write is not acknowledged if too many primaries held a rival when they stored it (R65).
//!
//! The checker needs two acknowledged conditional writes. For the witness, any value that the writer has not seen is a rival.

use std::collections::BTreeSet;

use starling_core::clock::Clock;
use starling_core::ids::{NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};

use super::messages::{QuorumIn, QuorumRequest};
use super::{Invariant, Witness};
use crate::kernel::network::HostId;
use crate::names;
use crate::workload::MAJORITY;

pub struct ConditionalWrite {
    /// The clock in the writer's context.
    seen: Clock,
    /// The nodes that held a rival when they stored the write.
    opposed_by: BTreeSet<NodeId>,
}

impl Witness {
    pub(super) fn conditional_write_sent(&mut self, request: RequestId, seen: Clock) {
        self.conditional_writes.entry(request).or_insert(ConditionalWrite { seen, opposed_by: BTreeSet::new() });
    }

    /// Notes the conditional writes that this change of a record has added beside a rival.
    pub(super) fn note_rivals(&mut self, host: HostId, key: &ObjectKey, before: &Object, after: &Object) {
        let node = self.names.identity(host).node;
        // Expiry, or a receipt of another attempt, can hide a value from a condition.
        let is_visible = |old: &&Sibling| {
            let is_lasting = old.value.bytes().is_some() && old.value.until().is_none();
            is_lasting && after.has(&old.dot) && self.times_applied(key, old.request) == 1
        };
        let held: Vec<&Sibling> = before.siblings().iter().filter(is_visible).collect();
        for added in after.siblings().iter().filter(|sibling| !before.has(&sibling.dot)) {
            if let Some(write) = self.conditional_writes.get_mut(&added.request)
                && held.iter().any(|old| old.request != added.request && !write.seen.covers(&old.dot))
            {
                write.opposed_by.insert(node);
            }
        }
    }

    /// Checks an acknowledged write. A rival can be lost with a disk, and a write with several dots has had several verdicts.
    pub(super) fn check_verdicts(&mut self, quorum: &QuorumRequest, request: RequestId) {
        let key = &quorum.key;
        let Some(write) = self.conditional_writes.get(&request) else { return };
        let is_judged = self.needs_majority(quorum) && self.fixed_kind(key) == Some(ValueKind::Siblings);
        if !is_judged || self.last_lost_copies.contains_key(key) || self.times_applied(key, request) > 1 {
            return;
        }
        let others: BTreeSet<NodeId> =
            self.node_indexes.keys().copied().filter(|node| !write.opposed_by.contains(node)).collect();
        let majority = QuorumRequest { key: key.clone(), levels: MAJORITY, since: quorum.since };
        self.count_check(Invariant::QuorumMet);
        if !self.is_met(&majority, &others, QuorumIn::ReadLayout) {
            let label = self.ledger().label(request);
            let what = format!("{}: {label} was acknowledged, but no majority had met its condition", names::key(key));
            self.report_violation(Invariant::QuorumMet, what);
        }
    }
}
