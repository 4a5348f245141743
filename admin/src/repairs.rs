//! The copies that background jobs have yet to restore.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_proto::control::NodeStatus;
use starling_proto::repairs::{RepairBacklog, RepairJob};

use crate::units::{age, count, millis, plural};

/// The work that one kind of job has left, on all nodes together.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct PendingRepair {
    #[schemars(extend("enum" = ["handoff", "anti_entropy", "rebuild", "ring_change"]))]
    pub job: &'static str,
    #[serde(skip)]
    label: &'static str,
    /// How many keys or partitions lack a copy. For anti-entropy it is an estimate, in which a key counts once for each pair
    /// of replicas that is being compared.
    pub left: u64,
    /// What `left` counts.
    #[schemars(extend("enum" = ["key", "partition"]))]
    pub unit: &'static str,
    /// By how much `left` falls each second.
    pub per_second: f64,
    /// The estimated time until the last node has finished; `null` if the work of some node is not falling.
    pub left_ms: Option<u64>,
}

impl PendingRepair {
    /// An entry for each job that has work left.
    pub fn all(statuses: &[&NodeStatus]) -> Vec<PendingRepair> {
        RepairJob::ALL.iter().filter_map(|job| PendingRepair::of(*job, statuses)).collect()
    }

    /// None if the job has no work left.
    pub fn of(job: RepairJob, statuses: &[&NodeStatus]) -> Option<PendingRepair> {
        let backlogs: Vec<RepairBacklog> = statuses.iter().filter_map(|status| status.backlog_of(job)).collect();
        let times: Option<Vec<Duration>> = backlogs.iter().map(|backlog| backlog.time_left()).collect();
        (!backlogs.is_empty()).then(|| PendingRepair {
            job: job.name(),
            label: job.label(),
            left: backlogs.iter().map(|backlog| backlog.left).sum(),
            unit: job.unit(),
            per_second: backlogs.iter().map(|backlog| backlog.per_second).sum(),
            left_ms: times.and_then(|times| times.into_iter().max()).map(millis),
        })
    }

    pub fn describe(&self) -> String {
        let mut text = format!("{} has {} to copy", self.label, plural(self.left, self.unit));
        if self.per_second >= 10.0 {
            text += &format!(", {} per second", count(self.per_second as u64));
        } else if self.per_second > 0.0 {
            text += &format!(", {:.1} per minute", self.per_second * 60.0);
        }
        // The remark on hints gives the time left for each target.
        if let Some(left) = self.left_ms.filter(|_| self.job != RepairJob::Handoff.name()) {
            text += &format!(": about {} left", age(Duration::from_secs(left.div_ceil(1000))));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use starling_proto::control::NodeMetrics;

    use super::*;
    use crate::examples::answer;

    /// Each backlog is on a node of its own.
    fn described(backlogs: &[(RepairJob, u64, f64)]) -> Vec<String> {
        let status = |(job, left, rate): &(RepairJob, u64, f64)| {
            let mut status = answer(1, NodeMetrics::default()).unwrap().status;
            status.counters.extend(RepairBacklog::new(*left, *rate).counters(*job));
            status
        };
        let statuses: Vec<NodeStatus> = backlogs.iter().map(status).collect();
        PendingRepair::all(&Vec::from_iter(&statuses)).iter().map(PendingRepair::describe).collect()
    }

    #[test]
    fn a_repair_ends_with_its_slowest_node() {
        let backlogs = [
            (RepairJob::AntiEntropy, 9000, 3000.0),
            (RepairJob::AntiEntropy, 9000, 100.0),
            (RepairJob::Rebuild, 12, 0.025),
            (RepairJob::Handoff, 0, 0.0),
        ];
        let expected = [
            "anti-entropy has 18,000 keys to copy, 3,100 per second: about 1m 30s left",
            "the rebuild has 12 partitions to copy, 1.5 per minute: about 8m 0s left",
        ];
        assert_eq!(described(&backlogs), expected);
    }

    #[test]
    fn a_repair_that_stands_still_on_one_node_has_no_end() {
        let backlogs = [(RepairJob::AntiEntropy, 500, 50.0), (RepairJob::AntiEntropy, 1, 0.0)];
        assert_eq!(described(&backlogs), ["anti-entropy has 501 keys to copy, 50 per second"]);
    }

    #[test]
    fn handoff_leaves_its_time_left_to_the_remark_on_hints() {
        assert_eq!(described(&[(RepairJob::Handoff, 500, 50.0)]), ["handoff has 500 keys to copy, 50 per second"]);
    }
}
