//! Trims this node's log of [dropped receipts](DroppedReceipt).
//!
//! An absent member may hold the first attempt of a retried write, however old that write is. So the log is trimmed
//! only after all members have been up for long enough to repair each other (R38).

use std::time::Duration;

use starling_core::object::DroppedReceipt;

use super::TombstoneGc;

/// How long all members must have been up. Handoff and anti-entropy need far less.
const REPAIR_TIME: Duration = Duration::from_hours(6);

/// The time since which all members have been up. Times count from the start of this node.
#[derive(Debug, Default)]
pub(super) struct Attendance {
    complete_since: Option<Duration>,
}

impl Attendance {
    fn note(&mut self, is_complete: bool, now: Duration) {
        self.complete_since = is_complete.then(|| self.complete_since.unwrap_or(now));
    }

    fn allows_trimming(&self, now: Duration) -> bool {
        self.complete_since.is_some_and(|since| since + REPAIR_TIME <= now)
    }
}

impl TombstoneGc {
    pub(super) async fn trim_receipt_log(&self, attendance: &mut Attendance) {
        let now = self.started.elapsed();
        attendance.note(self.are_all_members_up(), now);
        if !attendance.allows_trimming(now) {
            return;
        }
        let before = self.cluster.expiry_time().now.before(DroppedReceipt::AGE);
        loop {
            match self.cluster.store.change(move |store| store.trim_receipt_log(before)).await {
                Ok(0) => return,
                Ok(_) => {}
                Err(error) => return tracing::debug!(%error, "cannot trim the log of dropped receipts"),
            }
        }
    }

    /// A former member that has not handed off its data counts as absent.
    fn are_all_members_up(&self) -> bool {
        let Ok(ring) = self.cluster.serving_ring() else { return false };
        let view = self.cluster.view();
        let is_up = |member| member == self.cluster.id() || view.is_alive(member);
        ring.allows_tombstone_gc() && ring.members().into_keys().all(is_up)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_kept_until_an_absent_member_has_had_time_for_repair() {
        let mut attendance = Attendance::default();
        let mut may_trim = |is_complete, now| {
            attendance.note(is_complete, now);
            attendance.allows_trimming(now)
        };
        let returned = 2 * DroppedReceipt::AGE;
        assert!(!may_trim(true, Duration::ZERO));
        assert!(may_trim(true, REPAIR_TIME));
        assert!(!may_trim(false, DroppedReceipt::AGE));
        assert!(!may_trim(true, returned));
        assert!(may_trim(true, returned + REPAIR_TIME));
    }
}
