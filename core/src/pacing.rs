//! Throttling of background work, so that client requests take priority.
//!
//! Handoff and data transfers use the capacity that requests leave over. A node that serves no requests applies only
//! the configured limit. Otherwise the method is that of LEDBAT (RFC 6817):
//!
//! 1. The node measures how long requests take ([`Pacing::note`]), and how many bytes it moves ([`Pacing::note_moved`]).
//! 2. At the end of each [`WINDOW`] it compares the mean delay with the *base*, which is the usual delay without
//!    background work.
//! 3. Any delay above the base is attributed to background work. If this delay exceeds the allowance, the rate falls at
//!    once. Otherwise the rate rises slowly.
//! 4. A reduced rate is a share of the *capacity*, which is the throughput that the node has reached while the rate
//!    was not reduced. The share never falls below [`LEAST_SHARE`], because background work has to finish too.
//!
//! A low rate does not help a request that arrives behind a large batch. So while the node serves requests, background
//! work also takes smaller steps ([`Pacing::step`]).
//!
//! Each kind of [`LocalWork`] has its own base. Otherwise a larger share of writes would look like a slower node.

use std::time::Duration;

/// Background work always gets at least this share of the capacity. The share is small, because one half can saturate a
/// busy node's CPUs and multiply the latency of requests.
pub const LEAST_SHARE: f64 = 1.0 / 8.0;
/// Period over which delays and throughput are averaged.
pub const WINDOW: Duration = Duration::from_millis(200);
/// The capacity in bytes per second, unless the node has measured more.
const LEAST_CAPACITY: f64 = (32 << 20) as f64;
/// A window with a lower throughput reduces the capacity by at most this factor, because the work may just have ended.
const CAPACITY_DECAY: f64 = 0.95;
/// A node is idle once it has served no request for this long.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// While the node serves requests, a step of background work is divided by the first number. As the rate falls, the divisor
/// grows to the second number. Still smaller steps would spend most of their time on syncs.
const STEP_DIVISORS: (f64, f64) = (4.0, 16.0);
/// A window with fewer measured delays than this is combined with the next window.
const MIN_DELAYS: u32 = 5;
/// The share takes at least this many windows to rise from zero to one.
const WINDOWS_TO_RISE: f64 = 25.0;
/// The base follows the delays within about this many windows.
const WINDOWS_TO_FOLLOW: f64 = 8.0;
/// During background work, the base follows higher delays only within this many windows, which are ten minutes.
const WINDOWS_TO_FORGET: f64 = 3000.0;

/// The work of a node for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalWork {
    /// A read from the disk.
    Read,
    /// A write to the disk, including the wait for the writer.
    Write,
    /// A whole get. Most gets need no disk, so their delay shows a shortage of CPU time.
    Get,
}

impl LocalWork {
    /// Background work may double the time that this work takes, or add this much time, whichever is more.
    fn least_allowance(self) -> Duration {
        match self {
            LocalWork::Read | LocalWork::Write => Duration::from_millis(2),
            LocalWork::Get => Duration::from_millis(1),
        }
    }
}

/// Controls the rate of one node's background work. Rates are in bytes per second, and `now` is the time since any fixed
/// moment.
#[derive(Debug, Clone)]
pub struct Pacing {
    limit: f64,
    measured: f64,
    /// Below 1, the rate is this share of the capacity.
    share: f64,
    window_began: Duration,
    /// The bytes that were moved in the current window.
    moved: usize,
    last_request: Option<Duration>,
    delays: [Delays; 3],
}

/// The delays of one kind of work.
#[derive(Debug, Clone)]
struct Delays {
    of: LocalWork,
    /// The sum of the delays in the current window.
    sum: Duration,
    count: u32,
    /// In seconds.
    base: Option<f64>,
}

impl Pacing {
    /// The rate starts at `limit`, and never exceeds it.
    pub fn new(limit: f64) -> Pacing {
        let delays = |of| Delays { of, sum: Duration::ZERO, count: 0, base: None };
        Pacing {
            limit,
            measured: LEAST_CAPACITY,
            share: 1.0,
            window_began: Duration::ZERO,
            moved: 0,
            last_request: None,
            delays: [LocalWork::Read, LocalWork::Write, LocalWork::Get].map(delays),
        }
    }

    /// Records how long some work for a request took.
    pub fn note(&mut self, now: Duration, work: LocalWork, took: Duration) {
        self.advance(now);
        self.last_request = Some(now);
        for delays in self.delays.iter_mut().filter(|delays| delays.of == work) {
            delays.sum = delays.sum.saturating_add(took);
            delays.count = delays.count.saturating_add(1);
        }
    }

    /// Records that background work sends or receives this many bytes.
    pub fn note_moved(&mut self, now: Duration, bytes: usize) {
        self.advance(now);
        self.moved = self.moved.saturating_add(bytes);
    }

    /// The rate that background work may use now.
    pub fn rate(&mut self, now: Duration) -> f64 {
        self.advance(now);
        if self.share < 1.0 { self.share * self.capacity() } else { self.limit }
    }

    /// The rate that background work can be expected to reach while it does not give way to requests.
    pub fn capacity(&self) -> f64 {
        self.measured.min(self.limit)
    }

    /// How much longer the source of a transfer takes for this many bytes, to give way to its own requests.
    pub fn delay_for(&mut self, now: Duration, bytes: usize) -> Duration {
        self.advance(now);
        Duration::from_secs_f64(bytes as f64 / self.capacity() * (1.0 / self.share - 1.0))
    }

    /// The size of one step of background work, in bytes or records, if an idle node takes steps of `most`.
    pub fn step(&self, now: Duration, most: usize) -> usize {
        let divisor = (STEP_DIVISORS.0 / self.share).min(STEP_DIVISORS.1);
        if self.is_idle(now) { most } else { (most as f64 / divisor).ceil() as usize }
    }

    fn is_idle(&self, now: Duration) -> bool {
        self.last_request.is_none_or(|last| now.saturating_sub(last) >= IDLE_AFTER)
    }

    /// Ends the window if its time is over.
    fn advance(&mut self, now: Duration) {
        let length = now.saturating_sub(self.window_began);
        if length < WINDOW {
            return;
        }
        self.window_began = now;
        let moved = std::mem::take(&mut self.moved);
        if moved > 0 && self.share >= 1.0 {
            let throughput = moved as f64 / length.as_secs_f64();
            self.measured = throughput.max(self.measured * CAPACITY_DECAY).max(LEAST_CAPACITY);
        }
        let unused = self.delays.iter_mut().filter_map(|delays| delays.close(moved > 0)).reduce(f64::min);
        let share = match unused {
            None if self.is_idle(now) => 1.0,
            Some(unused) if unused < 0.0 => self.share * (1.0 + unused).max(0.5),
            unused => self.share + unused.unwrap_or(1.0) / WINDOWS_TO_RISE,
        };
        self.share = share.clamp(LEAST_SHARE, 1.0);
    }
}

impl Delays {
    /// Ends the window. Returns the unused share of the allowed delay, which is negative if the allowance was exceeded.
    /// Returns none if the window has too few delays.
    fn close(&mut self, has_moved_data: bool) -> Option<f64> {
        if self.count < MIN_DELAYS {
            return None;
        }
        let mean = (self.sum / self.count).as_secs_f64();
        (self.sum, self.count) = (Duration::ZERO, 0);
        let base = self.base.unwrap_or(mean);
        let windows = if has_moved_data && mean > base { WINDOWS_TO_FORGET } else { WINDOWS_TO_FOLLOW };
        self.base = Some(base + (mean - base) / windows);
        let allowed = base.max(self.of.least_allowance().as_secs_f64());
        Some(1.0 - (mean - base).max(0.0) / allowed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::LocalWork::{Get, Read, Write};
    use super::*;

    const LIMIT: f64 = 1000.0;
    const NO_LIMIT: f64 = u64::MAX as f64;

    /// A node and its clock.
    struct Node {
        pacing: Pacing,
        now: Duration,
        /// The throughput of the running transfer if nothing limits it.
        speed: f64,
    }

    impl Node {
        fn new(limit: f64) -> Node {
            Node { pacing: Pacing::new(limit), now: Duration::ZERO, speed: 200e6 }
        }

        /// Lets `count` windows pass with ten requests each.
        fn windows(&mut self, count: u32, work: LocalWork, took: Duration) -> f64 {
            for _ in 0..count {
                (0..10).for_each(|_| self.pacing.note(self.now, work, took));
                self.idle(1);
            }
            self.idle(0)
        }

        fn idle(&mut self, count: u32) -> f64 {
            for _ in 0..count {
                let bytes = self.pacing.rate(self.now).min(self.speed) * WINDOW.as_secs_f64();
                self.pacing.note_moved(self.now, bytes as usize);
                self.now += WINDOW;
            }
            self.pacing.rate(self.now)
        }
    }

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn an_idle_node_applies_only_the_limit_and_takes_full_steps() {
        for limit in [LIMIT, NO_LIMIT] {
            let mut node = Node::new(limit);
            node.windows(10, Write, ms(5));
            assert_eq!(node.pacing.step(node.now, 1024), 256);
            assert!(node.windows(10, Write, ms(50)) < limit);
            assert_eq!(node.pacing.step(node.now, 1024), 64);
            assert_eq!(node.idle(5), limit);
            assert_eq!((node.pacing.step(node.now, 1024), node.pacing.delay_for(node.now, 1024)), (1024, ms(0)));
        }
    }

    #[test]
    fn the_rate_falls_at_once_when_requests_slow_down_and_recovers_slowly() {
        let mut node = Node::new(LIMIT);
        assert_eq!(node.windows(10, Write, ms(5)), LIMIT);
        assert_eq!(node.windows(1, Write, ms(20)), LIMIT / 2.0);
        assert_eq!(node.pacing.delay_for(node.now, 1000), ms(1000), "a source takes twice as long");
        assert_eq!(node.windows(10, Write, ms(20)), LIMIT * LEAST_SHARE, "the least share");
        let soon = node.windows(2, Write, ms(5));
        assert!(soon > LIMIT * LEAST_SHARE && soon < LIMIT / 2.0, "{soon}");
        assert_eq!(node.windows(30, Write, ms(5)), LIMIT);
    }

    #[test]
    fn without_a_limit_a_reduced_rate_is_a_share_of_the_measured_throughput() {
        let mut node = Node::new(NO_LIMIT);
        assert_eq!(node.windows(10, Write, ms(5)), NO_LIMIT);
        assert_eq!(node.windows(1, Write, ms(20)).round(), 100e6);
        assert_eq!(node.windows(20, Write, ms(20)).round(), 25e6, "a reduced rate is no measure of the capacity");
        node.speed = 80e6;
        node.idle(50);
        assert_eq!(node.pacing.capacity().round(), 80e6);
    }

    #[test]
    fn a_small_delay_does_not_reduce_the_rate() {
        let mut node = Node::new(LIMIT);
        node.windows(10, Write, ms(10));
        assert_eq!(node.windows(10, Write, ms(19)), LIMIT);
        node.windows(10, Read, Duration::from_micros(100));
        assert_eq!(node.windows(10, Read, ms(2)), LIMIT, "fast reads may take up to 2 ms longer");
        assert!(node.windows(10, Read, ms(4)) < LIMIT);
    }

    #[test]
    fn slow_gets_reduce_the_rate_although_the_disk_is_not_used() {
        let mut node = Node::new(LIMIT);
        node.windows(10, Get, Duration::from_micros(100));
        assert!(node.windows(1, Get, ms(2)) < LIMIT);
    }

    #[test]
    fn reads_and_writes_are_compared_separately() {
        let mut node = Node::new(LIMIT);
        node.windows(10, Read, ms(1));
        assert_eq!(node.windows(10, Write, ms(10)), LIMIT);
        assert_eq!(node.windows(10, Read, ms(1)), LIMIT);
    }

    #[test]
    fn a_window_with_few_requests_is_extended() {
        let mut node = Node::new(LIMIT);
        node.windows(10, Write, ms(5));
        let mut one = |took| {
            node.pacing.note(node.now, Write, took);
            node.idle(1)
        };
        assert_eq!([one(ms(50)), one(ms(50)), one(ms(50)), one(ms(50))], [LIMIT; 4]);
        assert_eq!(one(ms(50)), LIMIT / 2.0);
    }

    #[test]
    fn a_delay_that_began_before_the_transfer_is_not_attributed_to_it() {
        let mut node = Node { speed: 0.0, ..Node::new(LIMIT) };
        node.windows(10, Write, ms(1));
        node.windows(50, Write, ms(8));
        node.speed = LIMIT;
        assert_eq!(node.windows(10, Write, ms(12)), LIMIT);
    }

    #[test]
    fn during_a_long_transfer_an_old_base_is_forgotten() {
        let mut node = Node::new(LIMIT);
        node.windows(10, Write, ms(1));
        assert!(node.windows(300, Write, ms(8)) < LIMIT, "after a minute");
        assert_eq!(node.windows(3000, Write, ms(8)), LIMIT, "after ten minutes");
    }

    proptest! {
        #[test]
        fn the_rate_stays_between_the_least_share_and_the_limit(
            limit in prop_oneof![1.0..1e10, Just(NO_LIMIT)],
            windows in prop::collection::vec((0.0..1e10, prop::option::of(0..100_u64)), 1..50),
        ) {
            let mut node = Node::new(limit);
            for (speed, took) in windows {
                node.speed = speed;
                let rate = match took {
                    Some(took) => node.windows(1, Write, ms(took)),
                    None => node.idle(1),
                };
                prop_assert!(limit.min(LEAST_CAPACITY) * LEAST_SHARE <= rate && rate <= limit, "{rate}");
            }
        }

        /// In this model the delay grows with the throughput, and doubles at the share `doubles_at` of the full speed.
        #[test]
        fn the_rate_settles_where_requests_take_twice_as_long(speed in 50e6..2e9_f64, doubles_at in 0.3..0.9_f64) {
            let mut node = Node { speed: 0.0, ..Node::new(NO_LIMIT) };
            let mut rate = node.windows(10, Write, ms(5));
            node.speed = speed;
            for _ in 0..100 {
                rate = node.windows(1, Write, ms(5).mul_f64(1.0 + rate.min(speed) / speed / doubles_at));
            }
            prop_assert!((rate / speed / doubles_at - 1.0).abs() < 0.1, "{rate}");
        }
    }
}
