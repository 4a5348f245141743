//! Reports the state of the regular comparisons to [`Jobs`](crate::runtime::jobs::Jobs).

use std::collections::BTreeMap;

use starling_core::ids::NodeId;
use starling_core::pacing::Urgency;
use starling_proto::repairs::RepairJob;

use super::{AntiEntropy, Scope};
use crate::runtime::jobs::Job;
use crate::runtime::lock;

/// The differences with each peer, as the running or the last failed comparison has estimated them.
pub(super) type Backlogs = BTreeMap<NodeId, u64>;

impl AntiEntropy {
    /// `left` is the estimated number of differing keys in `partitions` partitions. A number that writes in flight can explain is
    /// reported as 0.
    pub(super) fn report_differences(&self, peer: NodeId, scope: &Scope, partitions: usize, left: u64) {
        if scope.is_requested {
            return;
        }
        let is_repair = [scope.urgency(), Urgency::of_comparison(partitions as u64, left)].contains(&Urgency::Repair);
        self.change_backlogs(|backlogs| {
            backlogs.insert(peer, if is_repair { left } else { 0 });
        });
    }

    /// Hides the obstacle as soon as a key is repaired with the failing peer, because the comparison may take hours to end.
    pub(super) fn report_repaired(&self, peer: NodeId, keys: u64) {
        if keys > 0 && lock(&self.failing_peer).take_if(|failing| *failing == peer).is_some() {
            self.cluster.jobs.suspend_obstacle(Job::Repair(RepairJob::AntiEntropy));
        }
    }

    pub(super) fn change_backlogs(&self, change: impl FnOnce(&mut Backlogs)) {
        let mut backlogs = lock(&self.backlogs);
        change(&mut backlogs);
        self.cluster.jobs.report_backlog(RepairJob::AntiEntropy, backlogs.values().sum());
    }
}
