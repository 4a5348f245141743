//! Reports the state of the regular comparisons to [`Jobs`](crate::runtime::jobs::Jobs).

use std::collections::BTreeMap;

use starling_core::ids::NodeId;
use starling_core::pacing::Urgency;
use starling_proto::repairs::RepairJob;

use super::{AntiEntropy, Scope};
use crate::runtime::lock;

/// The differences with each peer, as the running or the last failed comparison has estimated them.
pub(super) type Backlogs = BTreeMap<NodeId, u64>;

impl AntiEntropy {
    /// `left` is the estimate for this many partitions. It counts only if writes in flight cannot explain it.
    pub(super) fn report_differences(&self, peer: NodeId, scope: &Scope, partitions: usize, left: u64) {
        if scope.is_requested {
            return;
        }
        let is_repair = [scope.urgency(), Urgency::of_comparison(partitions as u64, left)].contains(&Urgency::Repair);
        self.change_backlogs(|backlogs| {
            backlogs.insert(peer, if is_repair { left } else { 0 });
        });
    }

    pub(super) fn change_backlogs(&self, change: impl FnOnce(&mut Backlogs)) {
        let mut backlogs = lock(&self.backlogs);
        change(&mut backlogs);
        self.cluster.jobs.report_backlog(RepairJob::AntiEntropy, backlogs.values().sum());
    }
}
