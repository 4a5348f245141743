//! Shares a node's time between requests and background work.
//!
//! 1. The node notes how long its local reads and writes for requests take ([`Pacing::note_request`]).
//! 2. While more than 1 % of the last second's reads and writes exceed the latency budget, the *share* of background work
//!    falls. Otherwise the share rises until it is one.
//! 3. After each step, background work rests in proportion to the step's duration ([`Pacing::note_step`]). So the share
//!    holds on any machine, and needs no estimate of the machine's capacity.
//!
//! The share has a floor, because background work has to finish at any load. The floor depends on the [`Urgency`].

use std::collections::VecDeque;
use std::time::Duration;

use crate::ring::Ring;

/// The share changes at most once in this period.
pub const WINDOW: Duration = Duration::from_millis(200);
/// The share depends on the requests of this period. A node without requests in this period is idle.
const HISTORY: Duration = Duration::from_secs(1);
/// One request in this many may exceed the budget.
const REQUESTS_PER_SLOW_REQUEST: u64 = 100;
/// The share rises by this much in a window, so it recovers within two seconds.
const RISE: f64 = 0.1;
/// A shorter rest is added to the next rest, because a timer can be late by more than a short step takes.
const MIN_REST: Duration = Duration::from_millis(5);
/// The longest rest. A peer that waits for a page must not time out, and one long step must not stop all other jobs.
const MAX_REST: Duration = Duration::from_secs(1);
/// In an average partition, writes in flight cause at most this many differences.
const DIFFERENCES_IN_FLIGHT: u64 = 8;
/// The throughput in bytes per second that is assumed until the node has measured more.
const LEAST_THROUGHPUT: f64 = (32 << 20) as f64;
/// A window with fewer bytes reduces the throughput by at most this factor, because the work may just have ended.
const THROUGHPUT_DECAY: f64 = 0.95;

/// How urgent a background job is. All jobs of one urgency share their time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// The job restores a missing copy. Such jobs get at least half of the time.
    Repair,
    /// All other jobs. They get at least an eighth of the time.
    Routine,
}

impl Urgency {
    /// The urgency of the copies for a ring change. They are a repair if the change replaces a dead member.
    pub fn of_ring_change(ring: &Ring) -> Urgency {
        let has_dead_member = ring.read().members().iter().any(|member| ring.is_dead(member.node));
        if has_dead_member { Urgency::Repair } else { Urgency::Routine }
    }

    /// The urgency of a comparison that has finished this many partitions, and has found this many differences. The
    /// comparison is a repair if it finds more differences than writes in flight can explain.
    pub fn of_comparison(partitions: u64, differences: u64) -> Urgency {
        let in_flight = partitions.saturating_add(1).saturating_mul(DIFFERENCES_IN_FLIGHT);
        if differences > in_flight { Urgency::Repair } else { Urgency::Routine }
    }

    fn least_share(self) -> f64 {
        match self {
            Urgency::Repair => 1.0 / 2.0,
            Urgency::Routine => 1.0 / 8.0,
        }
    }
}

/// Paces one node's background work. `now` is the time since any fixed moment.
#[derive(Debug, Clone)]
pub struct Pacing {
    budget: Duration,
    share: f64,
    current: Window,
    /// The windows that have ended within [`HISTORY`], with the time of their end.
    recent: VecDeque<(Duration, Window)>,
    last_request: Option<Duration>,
    repair: Schedule,
    routine: Schedule,
    throughput: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Window {
    began: Duration,
    requests: u64,
    slow_requests: u64,
    moved_bytes: usize,
}

/// The work and the rest of one urgency.
#[derive(Debug, Clone, Copy, Default)]
struct Schedule {
    /// The end of the last step. Steps can overlap, and the time before this moment is counted already.
    counted_until: Duration,
    rests_until: Duration,
}

impl Pacing {
    /// A local read or write that takes longer than `budget` is slow.
    pub fn new(budget: Duration) -> Pacing {
        Pacing {
            budget,
            share: 1.0,
            current: Window::default(),
            recent: VecDeque::new(),
            last_request: None,
            repair: Schedule::default(),
            routine: Schedule::default(),
            throughput: LEAST_THROUGHPUT,
        }
    }

    /// Records how long a local read or write for a request took.
    pub fn note_request(&mut self, now: Duration, took: Duration) {
        self.advance(now);
        self.last_request = Some(now);
        self.current.requests += 1;
        self.current.slow_requests += u64::from(took > self.budget);
    }

    /// How long a job has to rest before it begins its next step.
    pub fn rest(&mut self, now: Duration, urgency: Urgency) -> Option<Duration> {
        self.advance(now);
        let rest = self.schedule(urgency).rests_until.saturating_sub(now);
        (rest >= MIN_REST && self.share < 1.0).then_some(rest)
    }

    /// Records a step that ends now. Only the time since the end of the last step counts, so a long step that overlaps
    /// shorter ones gets more than its share. A call to a frozen peer therefore does not slow the other jobs.
    pub fn note_step(&mut self, now: Duration, urgency: Urgency, took: Duration) {
        self.advance(now);
        let share = self.share.max(urgency.least_share());
        let schedule = self.schedule(urgency);
        let worked = took.min(now.saturating_sub(schedule.counted_until));
        let began = schedule.rests_until.max(now.saturating_sub(worked));
        schedule.counted_until = now;
        schedule.rests_until = (began + worked.div_f64(share)).min(now + MAX_REST);
    }

    /// Records that background work sends or receives this many bytes.
    pub fn note_moved(&mut self, now: Duration, bytes: usize) {
        self.advance(now);
        self.current.moved_bytes = self.current.moved_bytes.saturating_add(bytes);
    }

    /// The bytes per second that a transfer can be expected to reach without rests. This is only for estimates.
    pub fn throughput(&self) -> u64 {
        self.throughput as u64
    }

    /// Whether the node has done no local read or write for a request recently.
    pub fn is_idle(&self, now: Duration) -> bool {
        self.last_request.is_none_or(|last| now.saturating_sub(last) >= HISTORY)
    }

    fn schedule(&mut self, urgency: Urgency) -> &mut Schedule {
        match urgency {
            Urgency::Repair => &mut self.repair,
            Urgency::Routine => &mut self.routine,
        }
    }

    /// Ends the window if its time is over.
    fn advance(&mut self, now: Duration) {
        let length = now.saturating_sub(self.current.began);
        if length < WINDOW {
            return;
        }
        let ended = std::mem::replace(&mut self.current, Window { began: now, ..Window::default() });
        if ended.moved_bytes > 0 && self.share >= 1.0 {
            let measured = ended.moved_bytes as f64 / length.as_secs_f64();
            self.throughput = measured.max(self.throughput * THROUGHPUT_DECAY).max(LEAST_THROUGHPUT);
        }
        self.recent.push_back((ended.began + WINDOW, ended));
        self.recent.retain(|(end, _)| now.saturating_sub(*end) < HISTORY);
        self.share = self.next_share(now, ended).clamp(Urgency::Routine.least_share(), 1.0);
    }

    /// A burst of slow requests stays in the history for several windows, but halves the share only once.
    fn next_share(&self, now: Duration, ended: Window) -> f64 {
        let requests: u64 = self.recent.iter().map(|(_, window)| window.requests).sum();
        let slow_requests: u64 = self.recent.iter().map(|(_, window)| window.slow_requests).sum();
        if self.is_idle(now) {
            1.0
        } else if slow_requests * REQUESTS_PER_SLOW_REQUEST <= requests {
            self.share + RISE
        } else if ended.slow_requests > 0 {
            self.share / 2.0
        } else {
            self.share
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Urgency::{Repair, Routine};
    use super::*;

    const BUDGET: Duration = Duration::from_millis(30);

    /// A node and its clock.
    struct Node {
        pacing: Pacing,
        now: Duration,
    }

    impl Node {
        fn new() -> Node {
            Node { pacing: Pacing::new(BUDGET), now: Duration::ZERO }
        }

        /// A node whose share is at the floor.
        fn overloaded() -> Node {
            let mut node = Node::new();
            node.windows(5, 100);
            node
        }

        /// Lets `count` windows pass with 100 requests each, of which `slow` exceed the budget. Returns the share.
        fn windows(&mut self, count: u32, slow: u64) -> f64 {
            for _ in 0..count {
                (0..100).for_each(|n| self.pacing.note_request(self.now, BUDGET + ms(u64::from(n < slow))));
                self.now += WINDOW;
            }
            self.pacing.advance(self.now);
            self.pacing.share
        }

        /// Lets time pass, in which all requests are slow.
        fn pass(&mut self, time: Duration) {
            self.now += time;
            self.pacing.note_request(self.now, BUDGET * 2);
        }

        /// Rests if necessary, and then runs `jobs` steps at once.
        fn step(&mut self, urgency: Urgency, took: Duration, jobs: usize) {
            let rest = self.pacing.rest(self.now, urgency);
            self.pass(rest.unwrap_or_default());
            self.pass(took);
            (0..jobs).for_each(|_| self.pacing.note_step(self.now, urgency, took));
        }
    }

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn background_work_does_not_rest_while_at_most_one_request_in_a_hundred_is_slow() {
        let mut node = Node::new();
        assert_eq!(node.windows(20, 1), 1.0);
        node.pacing.note_step(node.now, Routine, ms(500));
        assert_eq!(node.pacing.rest(node.now, Routine), None);
        assert_eq!(node.windows(1, 2), 0.5);
    }

    #[test]
    fn a_burst_halves_the_share_once_and_the_share_recovers_within_two_seconds() {
        let mut node = Node::new();
        assert_eq!(node.windows(1, 50), 0.5);
        assert_eq!(node.windows(4, 0), 0.5);
        assert_eq!(node.windows(6, 0), 1.0);
    }

    #[test]
    fn an_idle_node_does_not_rest() {
        let mut node = Node::overloaded();
        node.pacing.note_step(node.now, Routine, ms(500));
        assert!(!node.pacing.is_idle(node.now));
        node.now += HISTORY - WINDOW;
        assert!(node.pacing.is_idle(node.now));
        assert_eq!(node.pacing.rest(node.now, Routine), None);
    }

    #[test]
    fn routine_work_does_not_delay_a_repair() {
        let mut node = Node::overloaded();
        node.step(Routine, ms(10), 1);
        assert_eq!([Routine, Repair].map(|urgency| node.pacing.rest(node.now, urgency)), [Some(ms(70)), None]);
    }

    #[test]
    fn a_long_step_causes_a_limited_rest() {
        let mut node = Node::overloaded();
        (0..300).for_each(|_| node.pass(WINDOW));
        node.pacing.note_step(node.now, Routine, WINDOW * 300);
        assert_eq!(node.pacing.rest(node.now, Routine), Some(MAX_REST));
    }

    #[test]
    fn a_comparison_is_a_repair_once_it_finds_more_than_the_writes_in_flight() {
        assert_eq!(Urgency::of_comparison(0, 0), Routine);
        assert_eq!(Urgency::of_comparison(0, 100), Repair);
        assert_eq!(Urgency::of_comparison(100, 200), Routine);
        assert_eq!(Urgency::of_comparison(100, 1000), Repair);
    }

    #[test]
    fn the_throughput_is_measured_only_while_nothing_rests() {
        let mut node = Node::new();
        node.pacing.note_moved(node.now, 40_000_000);
        node.windows(1, 100);
        assert_eq!(node.pacing.throughput(), 200_000_000);
        node.pacing.note_moved(node.now, 1);
        node.windows(1, 100);
        assert_eq!(node.pacing.throughput(), 200_000_000);
    }

    proptest! {
        #[test]
        fn under_overload_each_urgency_works_for_its_least_share_of_the_time(
            urgency in prop_oneof![Just(Repair), Just(Routine)],
            micros in 100..100_000_u64,
            jobs in 1..5_usize,
        ) {
            let mut node = Node::overloaded();
            let began = node.now;
            let took = Duration::from_micros(micros);
            (0..1000).for_each(|_| node.step(urgency, took, jobs));
            let share = (took * 1000).div_duration_f64(node.now - began);
            prop_assert!((0.999..1.05).contains(&(share / urgency.least_share())), "{share}");
        }
    }
}
