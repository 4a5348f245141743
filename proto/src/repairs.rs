//! The progress of the background jobs that restore missing copies. It is sent among the counters of [`NodeStatus`].

use std::time::Duration;

use crate::control::NodeStatus;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RepairJob {
    Handoff,
    AntiEntropy,
    Rebuild,
    RingChange,
}

#[derive(Debug, Clone, Copy, PartialEq, Default)]
#[non_exhaustive]
pub struct RepairBacklog {
    /// In the job's [unit](RepairJob::unit).
    pub left: u64,
    /// How fast `left` falls.
    pub per_second: f64,
}

/// The rate is sent per hour, because counters are whole numbers and a partition can take minutes.
const SECONDS_PER_HOUR: f64 = 3600.0;

impl RepairJob {
    pub const ALL: &[RepairJob] =
        &[RepairJob::Handoff, RepairJob::AntiEntropy, RepairJob::Rebuild, RepairJob::RingChange];

    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            RepairJob::Handoff => "handoff",
            RepairJob::AntiEntropy => "anti_entropy",
            RepairJob::Rebuild => "rebuild",
            RepairJob::RingChange => "ring_change",
        }
    }

    /// The name in a sentence.
    pub fn label(self) -> &'static str {
        match self {
            RepairJob::Handoff => "handoff",
            RepairJob::AntiEntropy => "anti-entropy",
            RepairJob::Rebuild => "the rebuild",
            RepairJob::RingChange => "the ring change",
        }
    }

    pub fn counts_keys(self) -> bool {
        matches!(self, RepairJob::Handoff | RepairJob::AntiEntropy)
    }

    pub fn unit(self) -> &'static str {
        if self.counts_keys() { "key" } else { "partition" }
    }

    fn counter_names(self) -> [String; 2] {
        ["left", "per_hour"].map(|figure| format!("{}_{}s_{figure}", self.name(), self.unit()))
    }
}

impl RepairBacklog {
    pub fn new(left: u64, per_second: f64) -> RepairBacklog {
        RepairBacklog { left, per_second }
    }

    /// None if there is a backlog that is not falling.
    pub fn time_left(self) -> Option<Duration> {
        if self.left == 0 {
            return Some(Duration::ZERO);
        }
        Duration::try_from_secs_f64(self.left as f64 / self.per_second).ok()
    }

    /// A job without a backlog has no counters.
    pub fn counters(self, job: RepairJob) -> impl Iterator<Item = (String, u64)> {
        let figures = [self.left, (self.per_second * SECONDS_PER_HOUR).round() as u64];
        job.counter_names().into_iter().zip(figures).filter(move |_| self.left > 0)
    }
}

impl NodeStatus {
    /// None if the job has nothing to do.
    pub fn backlog_of(&self, job: RepairJob) -> Option<RepairBacklog> {
        let [left, per_hour] = job.counter_names().map(|name| self.counters.get(&name).copied());
        Some(RepairBacklog::new(left?, per_hour? as f64 / SECONDS_PER_HOUR))
    }
}
