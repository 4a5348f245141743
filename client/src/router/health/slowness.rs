//! Finds nodes that answer, but much later than the others.
//!
//! A write waits for the disk of its coordinator, and not for the slowest replica. So a node with a slow disk delays only
//! the writes that are sent to it. Each further coordinator adds an entry to the clock of a key, so the client switches
//! only after a large difference has lasted for a while.

use std::time::{Duration, Instant};

use super::Nodes;

/// An answer is late if it takes this many times as long as the answers of the fastest other node, plus [`MARGIN`].
const FACTOR: u32 = 4;
const MARGIN: Duration = Duration::from_millis(2);
/// A node is slow once all its answers were late for this long, and there were at least [`LATE_ANSWERS`].
const LASTING: Duration = Duration::from_millis(500);
const LATE_ANSWERS: u32 = 8;
/// A slow node gets one request per interval, to test whether it has recovered.
const TRIAL_INTERVAL: Duration = Duration::from_secs(1);
/// The time of this many usual writes is enough for a dial and for a write that is forwarded and reads first.
const AMPLE_WRITES: u32 = 16;

#[derive(Debug)]
pub(super) struct Answers {
    /// A moving average of the latency.
    usual: Duration,
    /// The current streak of late answers: when it began, and its length.
    late: Option<(Instant, u32)>,
    /// Set while the node is slow.
    next_trial: Option<Instant>,
}

impl Nodes {
    /// Records the answer to a write that the node has coordinated.
    pub fn note_write(&mut self, address: &str, sent: Instant, now: Instant) {
        let took = now.saturating_duration_since(sent);
        let mut known = self.records.iter().filter_map(|(other, node)| Some((other, node.answers.as_ref()?)));
        let is_late = known.any(|(other, answers)| took > answers.usual * FACTOR + MARGIN && other != address);
        let node = self.record(address);
        let Some(answers) = &mut node.answers else {
            node.answers = Some(Answers { usual: took, late: None, next_trial: None });
            return;
        };
        let (since, count) = answers.late.map_or((now, 1), |(since, count)| (since, count.saturating_add(1)));
        let is_slow = is_late && count >= LATE_ANSWERS && now >= since + LASTING;
        *answers = Answers {
            usual: (answers.usual * 7 + took) / 8,
            late: is_late.then_some((since, count)),
            next_trial: is_slow.then(|| now + TRIAL_INTERVAL),
        };
    }

    /// Whether the node's writes are known to take only a small part of this time. False if any node is distant: the
    /// measured writes may have waited for only one replica, and the next write may have to cross regions.
    pub fn is_ample_for_write(&self, address: &str, time: Duration) -> bool {
        let answers = self.records.get(address).and_then(|node| node.answers.as_ref());
        answers.is_some_and(|answers| answers.usual * AMPLE_WRITES <= time)
            && self.records.values().all(|node| node.round_trips.distance().is_zero())
    }

    /// Whether a request that begins now should go to another node.
    pub fn passes_over(&mut self, address: &str, now: Instant) -> bool {
        let Some(next_trial) =
            self.records.get_mut(address).and_then(|node| node.answers.as_mut()?.next_trial.as_mut())
        else {
            return false;
        };
        let is_trial = now >= *next_trial;
        if is_trial {
            *next_trial = now + TRIAL_INTERVAL;
        }
        !is_trial
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes `a` and `b` answer in turn, after these numbers of milliseconds. Returns the time at the end.
    fn answer(nodes: &mut Nodes, mut now: Instant, rounds: usize, delays: [u64; 2]) -> Instant {
        for (address, delay) in ["a", "b"].into_iter().zip(delays).cycle().take(2 * rounds) {
            let sent = now;
            now += Duration::from_millis(delay);
            nodes.note_write(address, sent, now);
        }
        now
    }

    #[test]
    fn a_quarter_of_a_second_is_ample_only_for_writes_that_are_known_to_stay_in_a_region() {
        let mut nodes = Nodes::default();
        answer(&mut nodes, Instant::now(), 3, [5, 80]);
        let is_ample = |address| nodes.is_ample_for_write(address, Duration::from_millis(250));
        assert_eq!(["a", "b", "unknown"].map(is_ample), [true, false, false]);

        while nodes.note_ping("distant", Some(Duration::from_millis(80)), Instant::now()) {}
        assert!(!nodes.is_ample_for_write("a", Duration::from_millis(250)));
    }

    #[test]
    fn a_slow_node_gets_one_request_a_second_until_it_answers_promptly() {
        let mut nodes = Nodes::default();
        let now = answer(&mut nodes, Instant::now(), 30, [1, 25]);
        assert!(nodes.passes_over("b", now) && !nodes.passes_over("a", now));
        let later = now + TRIAL_INTERVAL;
        assert_eq!([nodes.passes_over("b", later), nodes.passes_over("b", later)], [false, true]);
        let now = answer(&mut nodes, later, 1, [1, 1]);
        assert!(!nodes.passes_over("b", now));
    }

    #[test]
    fn a_small_difference_a_short_one_and_a_few_late_answers_change_nothing() {
        for (rounds, delays) in [(100, [25, 75]), (15, [1, 25]), (5, [1, 900])] {
            let mut nodes = Nodes::default();
            let now = answer(&mut nodes, Instant::now(), rounds, delays);
            assert!(!nodes.passes_over("b", now), "{delays:?}");
        }
    }
}
