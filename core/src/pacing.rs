//! Throttling of background work, so that client requests take priority.
//!
//! Handoff and data transfers use the capacity that requests leave over. Nobody has to measure the disk or the CPU for
//! this. The method is that of LEDBAT (RFC 6817):
//!
//! 1. The node measures how long its own part of each read and write takes ([`Pacing::note`]).
//! 2. At the end of each [`WINDOW`] it compares the mean with the base: the lowest mean of a window in the last ten
//!    minutes.
//! 3. Any delay above the base is attributed to background work. If this delay exceeds the allowance, the rate falls at
//!    once. Otherwise the rate rises slowly.
//! 4. The rate never falls below [`LEAST_SHARE`] of the maximum, because background work has to finish too.
//!
//! As in LEDBAT, a base that was measured during background work is too high. It is corrected as soon as that work
//! pauses. Reads and writes have separate bases: otherwise a larger share of writes would look like a slower node.

use std::collections::BTreeMap;
use std::time::Duration;

/// The share of the maximum rate that background work always gets.
pub const LEAST_SHARE: f64 = 1.0 / 8.0;
/// Period over which delays are averaged.
pub const WINDOW: Duration = Duration::from_millis(200);
/// A window with fewer measured delays than this is combined with the next window.
const MIN_DELAYS: u32 = 5;
/// Background work may double the time that requests take, or add this much time, whichever is more.
const MIN_ALLOWANCE: Duration = Duration::from_millis(2);
/// The rate takes at least this many windows to rise from zero to the maximum.
const WINDOWS_TO_RISE: f64 = 25.0;
/// The length of a period. The base is the lowest mean of the last `PERIODS` periods.
const PERIOD: Duration = Duration::from_secs(60);
const PERIODS: usize = 10;

/// The local work of a node for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalWork {
    Read,
    Write,
}

/// Controls the rate of one node's background work.
#[derive(Debug, Clone)]
pub struct Pacing {
    /// In bytes per second.
    max_rate: f64,
    rate: f64,
    window_began: Duration,
    reads: Delays,
    writes: Delays,
}

/// The delays of reads, or of writes.
#[derive(Debug, Clone, Default)]
struct Delays {
    /// The sum of the delays in the current window.
    sum: Duration,
    count: u32,
    /// The lowest mean of the windows of each period, by the period's number.
    bases: BTreeMap<u64, Duration>,
}

impl Pacing {
    /// Starts with the maximum rate.
    pub fn new(max_bytes_a_second: f64) -> Pacing {
        let (reads, writes) = (Delays::default(), Delays::default());
        Pacing { max_rate: max_bytes_a_second, rate: max_bytes_a_second, window_began: Duration::ZERO, reads, writes }
    }

    /// Records how long this node's part of a request took.
    pub fn note(&mut self, part: LocalWork, took: Duration) {
        let delays = match part {
            LocalWork::Read => &mut self.reads,
            LocalWork::Write => &mut self.writes,
        };
        delays.sum = delays.sum.saturating_add(took);
        delays.count = delays.count.saturating_add(1);
    }

    /// The current rate in bytes per second. `now` is the time since any fixed moment.
    pub fn rate(&mut self, now: Duration) -> f64 {
        if now.saturating_sub(self.window_began) >= WINDOW {
            self.window_began = now;
            let unused = [self.reads.close(now), self.writes.close(now)].into_iter().flatten().fold(1.0, f64::min);
            let rate = if unused >= 0.0 {
                self.rate + unused * self.max_rate / WINDOWS_TO_RISE
            } else {
                self.rate * (1.0 + unused).max(0.5)
            };
            self.rate = rate.clamp(self.max_rate * LEAST_SHARE, self.max_rate);
        }
        self.rate
    }

    /// Whether the rate is reduced because of requests.
    pub fn gives_way(&self) -> bool {
        self.rate < self.max_rate
    }
}

impl Delays {
    /// Ends the window. Returns the unused share of the allowed delay, which is negative if the allowance was exceeded.
    /// Returns none if the window has too few delays.
    fn close(&mut self, now: Duration) -> Option<f64> {
        if self.count < MIN_DELAYS {
            return None;
        }
        let mean = self.sum / self.count;
        (self.sum, self.count) = (Duration::ZERO, 0);
        let base = self.update_base(now, mean);
        let allowed = base.max(MIN_ALLOWANCE);
        let added = mean.saturating_sub(base);
        Some(1.0 - added.as_secs_f64() / allowed.as_secs_f64())
    }

    fn update_base(&mut self, now: Duration, mean: Duration) -> Duration {
        let period = now.as_secs() / PERIOD.as_secs();
        let lowest = self.bases.entry(period).or_insert(mean);
        *lowest = mean.min(*lowest);
        self.bases.retain(|of, _| of.saturating_add(PERIODS as u64) > period);
        self.bases.values().copied().min().unwrap_or(mean)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_RATE: f64 = 1000.0;

    /// A node and its clock.
    struct Node {
        pacing: Pacing,
        now: Duration,
    }

    impl Node {
        fn new() -> Node {
            Node { pacing: Pacing::new(MAX_RATE), now: Duration::from_secs(1000) }
        }

        /// Lets `count` windows pass with ten requests each.
        fn windows(&mut self, count: u32, part: LocalWork, took: Duration) -> f64 {
            for _ in 0..count {
                (0..10).for_each(|_| self.pacing.note(part, took));
                self.now += WINDOW;
                self.pacing.rate(self.now);
            }
            self.pacing.rate(self.now)
        }

        fn idle(&mut self, count: u32) -> f64 {
            (0..count).for_each(|_| {
                self.now += WINDOW;
                self.pacing.rate(self.now);
            });
            self.pacing.rate(self.now)
        }
    }

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn without_requests_the_rate_is_the_maximum() {
        let mut node = Node::new();
        assert_eq!(node.idle(10), MAX_RATE);
        assert!(!node.pacing.gives_way());
    }

    #[test]
    fn the_rate_falls_at_once_when_requests_slow_down_and_recovers_slowly() {
        let mut node = Node::new();
        assert_eq!(node.windows(10, LocalWork::Write, ms(5)), MAX_RATE);
        assert_eq!(node.windows(1, LocalWork::Write, ms(20)), MAX_RATE / 2.0);
        assert!(node.pacing.gives_way());
        assert_eq!(node.windows(10, LocalWork::Write, ms(20)), MAX_RATE * LEAST_SHARE, "the least share");
        let soon = node.windows(2, LocalWork::Write, ms(5));
        assert!(soon > MAX_RATE * LEAST_SHARE && soon < MAX_RATE / 2.0, "{soon}");
        assert_eq!(node.windows(30, LocalWork::Write, ms(5)), MAX_RATE);
    }

    #[test]
    fn a_small_delay_does_not_reduce_the_rate() {
        let mut node = Node::new();
        node.windows(10, LocalWork::Write, ms(10));
        assert_eq!(node.windows(10, LocalWork::Write, ms(19)), MAX_RATE);
        node.windows(10, LocalWork::Read, Duration::from_micros(100));
        assert_eq!(node.windows(10, LocalWork::Read, ms(2)), MAX_RATE, "fast requests may take up to 2 ms longer");
        assert!(node.windows(10, LocalWork::Read, ms(4)) < MAX_RATE);
    }

    #[test]
    fn reads_and_writes_are_compared_separately() {
        let mut node = Node::new();
        node.windows(10, LocalWork::Read, ms(1));
        assert_eq!(node.windows(10, LocalWork::Write, ms(10)), MAX_RATE);
        assert_eq!(node.windows(10, LocalWork::Read, ms(1)), MAX_RATE);
    }

    #[test]
    fn a_window_with_few_requests_is_extended() {
        let mut node = Node::new();
        node.windows(10, LocalWork::Write, ms(5));
        let mut one = |took| {
            node.pacing.note(LocalWork::Write, took);
            node.idle(1)
        };
        assert_eq!([one(ms(50)), one(ms(50)), one(ms(50)), one(ms(50))], [MAX_RATE; 4]);
        assert_eq!(one(ms(50)), MAX_RATE / 2.0);
    }

    #[test]
    fn the_base_is_the_lowest_mean_of_several_periods() {
        let mut node = Node::new();
        node.windows(1, LocalWork::Write, ms(8));
        node.windows(1, LocalWork::Write, ms(1));
        node.now += PERIOD;
        assert!(node.windows(1, LocalWork::Write, ms(8)) < MAX_RATE);
    }

    #[test]
    fn an_old_base_is_forgotten() {
        let mut node = Node::new();
        node.windows(10, LocalWork::Write, ms(1));
        assert!(node.windows(10, LocalWork::Write, ms(8)) < MAX_RATE);
        node.now += PERIOD * PERIODS as u32;
        assert!(node.windows(40, LocalWork::Write, ms(8)) == MAX_RATE, "8 ms is the new base");
    }
}
