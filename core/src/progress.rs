//! Follows the progress of background work. `now` is the time since any fixed moment.

use std::collections::VecDeque;
use std::time::Duration;

/// The period over which a [`BacklogHistory`] is judged.
pub const HISTORY: Duration = Duration::from_secs(300);
/// The period that [`BacklogHistory::is_falling`] looks at.
const TREND: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// How much work a job has left, and how that has changed since the job last had none.
#[derive(Debug, Clone, Default)]
pub struct BacklogHistory {
    left: u64,
    /// The samples within [`HISTORY`], and the last sample before it.
    samples: VecDeque<(Duration, u64)>,
}

/// Estimates how many differing keys a comparison of several partitions has yet to repair.
#[derive(Debug, Clone)]
pub struct DifferenceEstimate {
    /// For each unfinished partition, by how much the two replicas' numbers of keys differ. This is a lower bound, because
    /// it leaves out overwritten keys.
    gaps: VecDeque<u64>,
    /// The differences in each finished partition, ascending.
    finished: Vec<u64>,
    /// The differences so far in the current partition.
    found: u64,
    /// The share of the current partition that is not compared yet.
    open: f64,
    /// The partitions whose roots are not compared yet, if they probably differ too.
    unseen: u64,
    median_gap: u64,
}

impl BacklogHistory {
    pub fn note(&mut self, now: Duration, left: u64) {
        self.left = left;
        if left == 0 {
            return self.samples.clear();
        }
        if self.samples.back().is_none_or(|(at, _)| *at + SAMPLE_INTERVAL <= now) {
            self.samples.push_back((now, left));
        }
        while self.samples.get(1).is_some_and(|(at, _)| *at + HISTORY <= now) {
            self.samples.pop_front();
        }
    }

    pub fn left(&self) -> u64 {
        self.left
    }

    /// Whether the backlog is smaller than a minute ago, or is younger than a minute.
    pub fn is_falling(&self, now: Duration) -> bool {
        self.samples.iter().rfind(|(at, _)| *at + TREND <= now).is_none_or(|(_, then)| self.left < *then)
    }

    /// By how much the backlog has fallen per second since it first reached its peak.
    pub fn rate(&self, now: Duration) -> f64 {
        let Some((at, peak)) = self.peak() else { return 0.0 };
        peak.saturating_sub(self.left) as f64 / now.saturating_sub(at).max(SAMPLE_INTERVAL).as_secs_f64()
    }

    /// Whether the backlog has lasted for [`HISTORY`], is no smaller than it was then, and has not fallen by a quarter from
    /// its peak since.
    pub fn is_behind(&self, now: Duration) -> bool {
        let is_near_peak = self.peak().is_some_and(|(_, peak)| self.left >= peak - peak / 4);
        is_near_peak && self.samples.front().is_some_and(|(at, then)| *at + HISTORY <= now && self.left >= *then)
    }

    fn peak(&self) -> Option<(Duration, u64)> {
        self.samples.iter().rev().max_by_key(|(_, left)| *left).copied()
    }
}

impl DifferenceEstimate {
    /// `gaps` has an entry for each differing partition. Of the other partitions, `equal` are known to be equal, and
    /// `unseen` are compared later.
    pub fn new(gaps: Vec<u64>, equal: usize, unseen: usize) -> DifferenceEstimate {
        let mut sorted = gaps.clone();
        sorted.sort_unstable();
        DifferenceEstimate {
            unseen: if gaps.len() > equal { unseen as u64 } else { 0 },
            median_gap: median(&sorted),
            gaps: gaps.into(),
            finished: Vec::new(),
            found: 0,
            open: 1.0,
        }
    }

    /// Notes further differences in the current partition, and the share of that partition that is still `open`.
    pub fn note(&mut self, found: u64, open: f64) {
        self.found += found;
        self.open = open;
    }

    pub fn end_partition(&mut self) {
        self.gaps.pop_front();
        let at = self.finished.partition_point(|other| *other < self.found);
        self.finished.insert(at, std::mem::take(&mut self.found));
        self.open = 1.0;
    }

    pub fn left(&self) -> u64 {
        // The median, because one busy group says nothing about the other partitions.
        let typical = median(&self.finished);
        let unseen = self.unseen * typical.max(self.median_gap);
        let Some(gap) = self.gaps.front() else { return unseen };
        // Keys are placed by hash, so the rest of a partition is like its beginning.
        let rest = match self.found {
            0 => typical,
            found => (found as f64 * self.open / (1.0 - self.open).max(f64::EPSILON)) as u64,
        };
        let later: u64 = self.gaps.iter().skip(1).map(|gap| typical.max(*gap)).sum();
        (unseen + later).saturating_add(rest.max(gap.saturating_sub(self.found)))
    }
}

fn median(sorted: &[u64]) -> u64 {
    sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    /// A backlog with one sample for each second up to `last`.
    fn backlog(last: u64, left_at: impl Fn(u64) -> u64) -> BacklogHistory {
        let mut backlog = BacklogHistory::default();
        (0..=last).for_each(|second| backlog.note(seconds(second), left_at(second)));
        backlog
    }

    #[test]
    fn the_rate_includes_the_time_at_the_peak() {
        let draining = backlog(30, |second| 1000 - 30 * second.saturating_sub(20));
        assert_eq!((draining.left(), draining.rate(seconds(30))), (700, 10.0));
        assert_eq!(backlog(30, |second| second + 1).rate(seconds(30)), 0.0);
    }

    #[test]
    fn a_backlog_that_grows_in_bursts_is_not_falling_and_is_behind() {
        let growing = backlog(310, |second| 100 * (second / 20 + 1) - second % 20);
        assert!(!growing.is_falling(seconds(310)) && growing.is_behind(seconds(310)));
    }

    #[test]
    fn a_backlog_that_falls_after_a_burst_is_not_behind() {
        let falling = backlog(300, |second| if second < 10 { 50 } else { 800 - second });
        assert!(!falling.is_behind(seconds(300)) && falling.is_falling(seconds(300)));
    }

    #[test]
    fn only_a_backlog_that_has_neither_shrunk_nor_ended_for_five_minutes_is_behind() {
        let is_behind = |last, left_at: fn(u64) -> u64| backlog(last, left_at).is_behind(seconds(last));
        assert!(is_behind(300, |_| 5) && is_behind(900, |second| second + 1));
        assert!(!is_behind(299, |_| 5));
        assert!(!is_behind(900, |second| 1000 - second));
        assert!(!is_behind(900, |second| second % 200));
        assert_eq!(backlog(900, |_| 5).samples.len(), 301);
    }

    #[test]
    fn missing_keys_are_known_from_the_start() {
        let mut differences = DifferenceEstimate::new(vec![1000, 500], 0, 0);
        assert_eq!(differences.left(), 1500);
        differences.note(250, 0.75);
        assert_eq!(differences.left(), 1250);
        differences.note(750, 0.0);
        differences.end_partition();
        differences.note(500, 0.0);
        differences.end_partition();
        assert_eq!(differences.left(), 0);
    }

    #[test]
    fn unseen_partitions_count_only_if_most_others_differ() {
        assert_eq!(DifferenceEstimate::new(vec![100; 3], 1, 4).left(), 700);
        assert_eq!(DifferenceEstimate::new(vec![100], 3, 4).left(), 100);
    }

    #[test]
    fn overwritten_keys_are_extrapolated_and_one_busy_partition_does_not_inflate_the_others() {
        let mut differences = DifferenceEstimate::new(vec![0; 12], 0, 0);
        differences.note(1000, 0.75);
        assert_eq!(differences.left(), 3000);
        for found in [3000, 10] {
            differences.note(found, 0.0);
            differences.end_partition();
        }
        assert_eq!(differences.left(), 100);
    }
}
