//! Checks that each acknowledged write is on enough disks.

use starling_core::ids::RequestId;
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;

use super::{Invariant, Witness};
use crate::names;

impl Witness {
    pub(super) fn check_acknowledged_writes(&mut self, key: &ObjectKey) {
        for (request, disks) in self.acknowledged.get(key).cloned().unwrap_or_default() {
            self.count_check(Invariant::AcknowledgedWritesKept);
            let holders = self.holders(key, request).map_or(usize::MAX, |holders| holders.len());
            // Expect no more disks than the key's smallest layout had primaries.
            let expected = disks.min(self.ring_log.min_primaries(key));
            if holders < expected {
                let what = format!(
                    "{}: {} was acknowledged by {expected} disks, and {holders} have it",
                    names::key(key),
                    self.ledger().label(request)
                );
                self.report_violation(Invariant::AcknowledgedWritesKept, what);
            }
        }
    }

    /// The nodes that have synced a write, including those that have lost the disk since. None if the witness cannot
    /// tell.
    pub(super) fn holders(&self, key: &ObjectKey, request: RequestId) -> Option<Vec<usize>> {
        let kind = self.fixed_kind(key);
        let ledger = self.ledger();
        // In these cases a write can be superseded within the batch that adds it, so its dot may never appear on a
        // disk.
        let may_leave_no_dot = kind != Some(ValueKind::Siblings) || ledger.had_blind_delete(key);
        let dots = match ledger.dots_of(key, request) {
            Some(dots) if !(may_leave_no_dot && ledger.was_repeated(request)) => dots,
            None if !may_leave_no_dot => return Some(Vec::new()),
            Some(_) | None => return None,
        };
        let removed = ledger.removed_tombstones(key);
        if dots.iter().any(|dot| removed.covers(dot)) {
            return None;
        }
        let lost_by = ledger.lost_by(key, &dots);
        let holds = |index: &usize| {
            let record = self.disks[*index].record(key);
            let has_dot = |dot| record.is_some_and(|record| record.object.clock().covers(dot));
            lost_by.contains(&self.public_id(*index)) || dots.iter().any(has_dot)
        };
        Some((0..self.disks.len()).filter(holds).collect())
    }
}
