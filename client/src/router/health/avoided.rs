//! The nodes that requests try last. This file only decides when a probe is due; `recovery.rs` sends it.

use std::time::{Duration, Instant};

use super::Nodes;

/// How often a node that did not answer is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long other requests avoid a node while one request tries it again.
const TRIAL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub(super) enum Avoided {
    /// It refused a request, and will probably accept requests again at this time.
    Until(Instant),
    /// The node could not be reached, or did not answer. Requests avoid it until it answers a probe.
    UntilItAnswers { next_probe: Instant },
}

impl Nodes {
    pub fn refused(&mut self, address: &str, until: Instant) {
        self.record(address).avoided = Some(Avoided::Until(until));
    }

    pub fn failed(&mut self, address: &str, now: Instant) {
        self.record(address).avoided = Some(Avoided::UntilItAnswers { next_probe: now + PROBE_INTERVAL });
    }

    pub fn answered(&mut self, address: &str) {
        self.record(address).avoided = None;
    }

    /// The node has answered. But if it was on trial, it has not passed, because it may still be cut off.
    pub fn missed_quorum(&mut self, address: &str) {
        if self.is_unreachable(address) {
            self.answered(address);
        }
    }

    /// Records that the node has answered a probe. A request still has to test the node, because its disk may hang.
    /// The node stays avoided while pings measure its distance. Otherwise requests would take it for a near node.
    pub fn probed(&mut self, address: &str, now: Instant) {
        if self.is_unreachable(address) && !self.record(address).is_pinged {
            self.refused(address, now);
        }
    }

    /// Call this before a request is sent to a node. If the node has failed before, this request finds out whether it answers,
    /// and all other requests avoid it meanwhile.
    pub fn begin_trial(&mut self, address: &str, now: Instant) {
        if let Some(Avoided::Until(until)) = self.avoided(address) {
            self.refused(address, until.max(now + TRIAL));
        }
    }

    pub fn avoids(&self, address: &str, now: Instant) -> bool {
        match self.avoided(address) {
            None => false,
            Some(Avoided::Until(until)) => until > now,
            Some(Avoided::UntilItAnswers { .. }) => true,
        }
    }

    /// Whether the node could not be reached or did not answer, and has answered no probe since.
    pub fn is_unreachable(&self, address: &str) -> bool {
        matches!(self.avoided(address), Some(Avoided::UntilItAnswers { .. }))
    }

    /// The addresses in the list whose probe is due now.
    pub fn take_due_probes(&mut self, addresses: &[String], now: Instant) -> Vec<String> {
        let is_due = |address: &&String| matches!(self.avoided(address), Some(Avoided::UntilItAnswers { next_probe }) if next_probe <= now);
        let due: Vec<String> = addresses.iter().filter(is_due).cloned().collect();
        due.iter().for_each(|address| self.failed(address, now));
        due
    }

    fn avoided(&self, address: &str) -> Option<Avoided> {
        self.records.get(address)?.avoided
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_failed_is_avoided_until_a_probe_is_answered() {
        let (mut avoided, now, nodes) = (Nodes::default(), Instant::now(), ["a:1".to_owned(), "b:2".to_owned()]);
        avoided.failed("a:1", now);
        assert!(avoided.avoids("a:1", now + PROBE_INTERVAL * 9) && !avoided.avoids("b:2", now));
        assert!(avoided.take_due_probes(&nodes, now).is_empty());
        assert_eq!(avoided.take_due_probes(&nodes, now + PROBE_INTERVAL), nodes[..1]);
        assert!(avoided.take_due_probes(&nodes, now + PROBE_INTERVAL).is_empty(), "one probe at a time");
        avoided.answered("a:1");
        assert!(!avoided.avoids("a:1", now));
    }

    #[test]
    fn after_a_probe_only_one_request_tries_the_node() {
        let (mut avoided, now) = (Nodes::default(), Instant::now());
        avoided.failed("a:1", now);
        avoided.probed("a:1", now);
        assert!(!avoided.avoids("a:1", now));
        avoided.begin_trial("a:1", now);
        assert!(avoided.avoids("a:1", now), "the next request does not wait for it");
        avoided.answered("a:1");
        avoided.begin_trial("a:1", now);
        assert!(!avoided.avoids("a:1", now));
    }

    #[test]
    fn a_probe_releases_a_node_only_after_its_distance_is_measured() {
        let (mut avoided, now, trip) = (Nodes::default(), Instant::now(), Duration::from_millis(80));
        avoided.failed("a:1", now);
        avoided.note_call("a:1", now, now + trip);
        assert!(avoided.begin_pings("a:1"));
        while avoided.note_ping("a:1", Some(trip), now) {
            avoided.probed("a:1", now);
            assert!(avoided.avoids("a:1", now));
        }
        avoided.probed("a:1", now);
        assert!(!avoided.avoids("a:1", now));
    }

    #[test]
    fn a_node_that_has_left_is_forgotten() {
        let (mut avoided, now) = (Nodes::default(), Instant::now());
        avoided.failed("a:1", now);
        avoided.refused("b:2", now + TRIAL);
        avoided.keep_only(&["b:2".to_owned(), "c:3".to_owned()]);
        assert!(!avoided.avoids("a:1", now) && avoided.avoids("b:2", now));
    }

    #[test]
    fn a_node_that_refused_is_avoided_for_a_time_and_not_probed() {
        let (mut avoided, now, nodes) = (Nodes::default(), Instant::now(), ["a:1".to_owned()]);
        avoided.refused("a:1", now + PROBE_INTERVAL);
        assert!(avoided.avoids("a:1", now) && !avoided.avoids("a:1", now + PROBE_INTERVAL));
        assert!(avoided.take_due_probes(&nodes, now + PROBE_INTERVAL * 9).is_empty());
    }
}
