//! Notices a silent node within milliseconds, long before a timeout or gossip does.
//!
//! A late answer says little, because any request can be slow. So callers judge the node: it is *silent* if it owes an
//! answer, and has answered no call for several times its usual delay. Callers keep one [`Silence`] for the reads of a
//! node and one for its writes, because a node with a hanging disk still answers reads from its cache.
//!
//! A call moves only to a node that is *responsive*. So a cluster that is slow everywhere gets no further load.

use std::time::{Duration, Instant};

/// A node is silent after this many times its usual delay.
const FACTOR: u32 = 3;
/// Before the first answer, the limit is this many times the least limit. It reaches the least limit after about 50 fast
/// answers.
const FIRST_FACTOR: u32 = 25;
/// The usual delay follows a slower answer by this part of the difference, and a faster answer by [`FALL`]. So it stays
/// above most delays.
const RISE: u32 = 4;
const FALL: u32 = 16;
/// A silent node gets a trial call at least this often.
const MAX_TRIAL_INTERVAL: Duration = Duration::from_secs(1);

/// The calls of one kind to one node.
#[derive(Debug, Clone)]
pub struct Silence {
    least: Duration,
    usual: Duration,
    answered: Option<Instant>,
    /// When the first and the last call since the last answer were sent.
    unanswered: Option<(Instant, Instant)>,
}

impl Silence {
    /// A shorter time than `least` never counts as silence.
    pub fn new(least: Duration) -> Silence {
        Silence { least, usual: least.saturating_mul(FIRST_FACTOR) / FACTOR, answered: None, unanswered: None }
    }

    pub fn note_call(&mut self, now: Instant) {
        self.unanswered.get_or_insert((now, now)).1 = now;
    }

    pub fn note_answer(&mut self, sent: Instant, now: Instant) {
        let took = now.saturating_duration_since(sent);
        self.usual = self.usual + took.saturating_sub(self.usual) / RISE - self.usual.saturating_sub(took) / FALL;
        (self.answered, self.unanswered) = (Some(now), None);
    }

    /// After this time without an answer, the node is silent.
    pub fn limit(&self) -> Duration {
        self.least.max(self.usual.saturating_mul(FACTOR))
    }

    /// Whether the last answer is at least this old.
    pub fn has_lasted(&self, time: Duration, now: Instant) -> bool {
        self.answered.is_none_or(|answered| now.saturating_duration_since(answered) >= time)
    }

    pub fn is_silent(&self, now: Instant) -> bool {
        self.waited(now) >= self.limit()
    }

    /// Whether this node can take over a call that has waited for another node for `time`. Half of that time is
    /// allowed, because a stall of all nodes does not hit their calls at the same moment.
    pub fn is_responsive(&self, time: Duration, now: Instant) -> bool {
        self.waited(now) < time / 2
    }

    /// Whether a new call should go to another node. A silent node still gets trial calls, at growing intervals.
    pub fn is_passed_over(&self, now: Instant) -> bool {
        let Some((first, last)) = self.unanswered.filter(|_| self.is_silent(now)) else { return false };
        let interval = (last.saturating_duration_since(first) + self.limit()) * 2;
        now < last + interval.min(MAX_TRIAL_INTERVAL)
    }

    /// How long the node has owed an answer.
    pub fn waited(&self, now: Instant) -> Duration {
        self.unanswered.map_or(Duration::ZERO, |(first, _)| now.saturating_duration_since(first))
    }
}

/// What a value of this size adds to the [limit](Silence::limit): its time at 10 MB/s.
pub fn time_to_replicate(bytes: usize) -> Duration {
    Duration::from_nanos(bytes as u64 * 100)
}

/// Keeps the hedges of a caller near one in a hundred requests. A hard limit would stop the hedges just when a node
/// freezes. So a caller that has hedged too often only waits longer.
#[derive(Debug, Clone, Default)]
pub struct HedgeDebt {
    /// The number of requests that would pay for the recent hedges.
    requests: u32,
}

impl HedgeDebt {
    const PER_HEDGE: u32 = 100;
    /// Each multiple of this debt lengthens the wait by one silence limit.
    const STEP: u32 = 50 * HedgeDebt::PER_HEDGE;
    const MAX: u32 = 10 * HedgeDebt::STEP;

    /// Counts a request, and returns how long it waits for a node with this [limit](Silence::limit).
    pub fn begin_request(&mut self, limit: Duration) -> Duration {
        self.requests = self.requests.saturating_sub(1);
        limit.saturating_mul(1 + self.requests / HedgeDebt::STEP)
    }

    pub fn note_hedge(&mut self) {
        self.requests = (self.requests + HedgeDebt::PER_HEDGE).min(HedgeDebt::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[expect(clippy::disallowed_methods, reason = "an `Instant` has no other constructor")]
    fn after_answers(count: u32, took: Duration) -> (Silence, Instant) {
        let (mut node, start) = (Silence::new(MS * 30), Instant::now());
        (0..count).for_each(|_| node.note_answer(start, start + took));
        (node, start + took)
    }

    #[test]
    fn the_limit_starts_high_and_follows_the_usual_delay() {
        let limit = |(count, took)| after_answers(count, MS * took).0.limit().as_millis();
        assert_eq!([(0, 1), (60, 1), (200, 80)].map(limit), [750, 30, 240]);
    }

    #[test]
    fn only_a_node_that_owes_an_answer_and_gives_none_is_silent() {
        let (mut node, now) = after_answers(60, MS);
        assert!(!node.is_silent(now + MS * 9000));
        node.note_call(now);
        node.note_call(now + MS * 20);
        assert_eq!([29, 30].map(|at| node.is_silent(now + MS * at)), [false, true]);
        assert_eq!([14, 15].map(|at| node.is_responsive(MS * 30, now + MS * at)), [true, false]);
        node.note_answer(now + MS * 20, now + MS * 21);
        assert!(!node.is_silent(now + MS * 50) && !node.has_lasted(MS * 30, now + MS * 50));
    }

    #[test]
    fn a_silent_node_gets_ever_fewer_calls() {
        let (mut node, start) = after_answers(60, MS);
        let gets_call = |at: &u32| {
            let now = start + MS * *at;
            (!node.is_passed_over(now)).then(|| node.note_call(now)).is_some()
        };
        assert_eq!((0..3000).step_by(10).filter(gets_call).collect::<Vec<_>>(), [0, 10, 20, 120, 420, 1320, 2320]);
    }

    #[test]
    fn frequent_stalls_cause_less_than_two_hedges_in_a_hundred_requests() {
        let (mut debt, mut hedges) = (HedgeDebt::default(), 0);
        for request in 0..100_000 {
            if debt.begin_request(MS * 30) < MS * 200 && request % 5 == 0 {
                debt.note_hedge();
                hedges += 1;
            }
        }
        assert!((1000..2000).contains(&hedges), "{hedges}");
    }
}
