//! When the answer to a strict request is late. That depends on how far the nodes are from each other.

use std::time::Duration;

use crate::retry::Access;

/// An answer is late if it takes this many times as long as usual.
const FACTOR: u32 = 3;
/// A hedge may need a dial, a forward, and a wait for the first attempt's round. That takes as long as this many writes.
const WRITES_FOR_HEDGE: u32 = 4;
/// A request for a contended key may be forwarded, be overtaken, and wait for the rounds of other regions.
const WRITES_FOR_ATTEMPT: u32 = 8;

/// Moving averages of the latency of strict requests. Each is none before its first answer.
#[derive(Debug, Default)]
pub struct StrictLatency {
    reads: Option<Duration>,
    writes: Option<Duration>,
}

impl StrictLatency {
    pub fn note(&mut self, access: Access, took: Duration, patience: Duration) {
        let usual = if access == Access::Read { &mut self.reads } else { &mut self.writes };
        *usual = Some(usual.map_or(took.min(first_guess(patience)), |usual| (usual * 15 + took) / 16));
    }

    /// With the default patience, this is at least 100 ms. Before the first answer, it leaves half of the time for a hedge,
    /// unless the node has to be dialled.
    pub fn late_after(&self, access: Access, patience: Duration, time_left: Duration) -> Duration {
        least(patience).max(self.usual(access).unwrap_or(first_guess(patience).min(time_left / 2 / FACTOR)) * FACTOR)
    }

    /// Whether a hedge that has this much time is worth sending while the first node answers pings. The hedge of a write
    /// does harm unless it finishes, because a verdict of the first attempt then lacks its confirmation.
    ///
    /// Before the first answer, a write is assumed to take `two_trips` to the node.
    pub fn is_worth_hedging(&self, access: Access, two_trips: Duration, time: Duration) -> bool {
        access == Access::Read || time >= self.usual(Access::StrictWrite).unwrap_or(two_trips) * WRITES_FOR_HEDGE
    }

    /// An attempt waits at least this long for a node that answers pings, whatever the patience is. Even a read may have to
    /// wait for several writes.
    pub fn least_patience(&self, patience: Duration) -> Duration {
        self.usual(Access::StrictWrite).unwrap_or(first_guess(patience)) * WRITES_FOR_ATTEMPT
    }

    /// After this time, a node that has sent nothing at all is silent. Its distance comes on top.
    pub fn silent_after(&self, patience: Duration) -> Duration {
        least(patience).max(self.reads.or(self.writes).unwrap_or_default() * FACTOR)
    }

    fn usual(&self, access: Access) -> Option<Duration> {
        match access {
            Access::Read => self.reads.or(self.writes),
            // A write takes two round trips, and a read one.
            Access::Write | Access::StrictWrite => self.writes.or(self.reads.map(|read| read * 2)),
        }
    }
}

fn least(patience: Duration) -> Duration {
    patience / 15 * 2
}

/// With the default patience, this is enough for a write across regions.
fn first_guess(patience: Duration) -> Duration {
    patience / 5
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builder::DEFAULT_PATIENCE;

    fn late_after(answers: &[(Access, u64)]) -> [u128; 2] {
        let mut latency = StrictLatency::default();
        answers.iter().for_each(|(access, ms)| latency.note(*access, Duration::from_millis(*ms), DEFAULT_PATIENCE));
        [Access::Read, Access::StrictWrite]
            .map(|access| latency.late_after(access, DEFAULT_PATIENCE, Duration::from_secs(5)).as_millis())
    }

    #[test]
    fn one_answer_tells_a_single_region_from_three() {
        assert_eq!(late_after(&[]), [450, 450]);
        assert_eq!(late_after(&[(Access::Read, 1)]), [100, 100]);
        assert_eq!(late_after(&[(Access::Read, 80)]), [240, 480]);
    }

    #[test]
    fn the_first_request_is_hedged_halfway_to_a_near_deadline() {
        let delay = StrictLatency::default().late_after(Access::Read, DEFAULT_PATIENCE, Duration::from_millis(600));
        assert_eq!(delay.as_millis(), 300);
    }

    #[test]
    fn a_write_is_hedged_only_if_the_hedge_can_finish() {
        let hedges = |access, usual_ms, time_ms| {
            let mut latency = StrictLatency::default();
            latency.note(Access::StrictWrite, Duration::from_millis(usual_ms), DEFAULT_PATIENCE);
            latency.is_worth_hedging(access, Duration::ZERO, Duration::from_millis(time_ms))
        };
        assert!(hedges(Access::StrictWrite, 2, 50) && hedges(Access::StrictWrite, 150, 2000));
        assert!(!hedges(Access::StrictWrite, 150, 500) && hedges(Access::Read, 150, 500));
    }

    #[test]
    fn only_slow_answers_outlast_the_patience() {
        let least_patience = |ms| {
            let mut latency = StrictLatency::default();
            latency.note(Access::Read, Duration::from_millis(ms), DEFAULT_PATIENCE);
            latency.least_patience(DEFAULT_PATIENCE)
        };
        assert!(least_patience(10) < DEFAULT_PATIENCE && least_patience(80) > DEFAULT_PATIENCE);
    }

    #[test]
    fn the_delay_grows_with_the_latency() {
        assert!(late_after(&[(Access::StrictWrite, 300); 20])[1] > 600);
    }
}
