//! What a client has learnt about its nodes: one record for each address. It has no side effects.
//!
//! A node can be *avoided* after a failure (`avoided.rs`), [silent](starling_core::silence), *slow* (`slowness.rs`), or
//! [distant](starling_core::distance). `latency.rs` says when the answer to a strict request is late.

mod avoided;
mod latency;
mod slowness;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use starling_core::distance::RoundTrips;
use starling_core::silence::{HedgeDebt, Silence};

use self::avoided::Avoided;
use self::latency::StrictLatency;
use self::slowness::Answers;
use crate::retry::Access;

/// Distances are rounded, so two equally distant nodes can differ by this much.
const SAME_DISTANCE: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Nodes {
    records: BTreeMap<String, NodeHealth>,
    pub debt: HedgeDebt,
    pub strict_latency: StrictLatency,
}

#[derive(Debug, Default)]
struct NodeHealth {
    avoided: Option<Avoided>,
    /// Of the reads and of the writes that may move to another node.
    silence: Option<[Silence; 2]>,
    /// Of the writes that the node has coordinated.
    answers: Option<Answers>,
    round_trips: RoundTrips,
    /// Whether a task is measuring the node's distance.
    is_pinged: bool,
}

impl Nodes {
    /// Forgets all nodes but those at these addresses.
    pub fn keep_only(&mut self, addresses: &[String]) {
        self.records.retain(|address, _| addresses.contains(address));
    }

    /// Keeps the order of the nodes that are about as near as the nearest one, so that they share the load. A node without
    /// a recent answer counts as near, so that a request measures it.
    pub fn move_distant_last(&self, addresses: &mut [String], now: Instant) {
        let distance = |address: &String| {
            let node = self.records.get(address).filter(|node| !node.round_trips.is_outdated(now));
            node.map_or(Duration::ZERO, |node| node.round_trips.distance())
        };
        let nearest = addresses.iter().map(distance).min().unwrap_or_default();
        let near_enough = nearest + SAME_DISTANCE.max(nearest / 4);
        addresses.sort_by_key(|address| distance(address).max(near_enough));
    }

    pub fn move_silent_last(&self, addresses: &mut [String], access: Access, now: Instant) {
        addresses.sort_by_key(|address| self.silence(address, access).is_some_and(|node| node.is_passed_over(now)));
    }

    pub fn silence(&self, address: &str, access: Access) -> Option<&Silence> {
        Some(&self.records.get(address)?.silence.as_ref()?[usize::from(access != Access::Read)])
    }

    /// A shorter time than `least` never counts as silence.
    pub fn silence_mut(&mut self, address: &str, access: Access, least: Duration) -> &mut Silence {
        let both = self.record(address).silence.get_or_insert_with(|| [least; 2].map(Silence::new));
        &mut both[usize::from(access != Access::Read)]
    }

    /// The round trip to the node is at most this long. Zero before its first answer.
    pub fn round_trip(&self, address: &str) -> Duration {
        self.records.get(address).and_then(|node| node.round_trips.lowest()).unwrap_or_default()
    }

    pub fn note_call(&mut self, address: &str, sent: Instant, now: Instant) {
        self.record(address).round_trips.note_call(now.saturating_duration_since(sent), now);
    }

    /// Whether the caller has to ping the node, until [`Nodes::note_ping`] returns false.
    pub fn begin_pings(&mut self, address: &str) -> bool {
        let node = self.record(address);
        node.round_trips.needs_ping() && !std::mem::replace(&mut node.is_pinged, true)
    }

    /// `took` is none if the ping has failed. Returns whether the node needs another ping.
    pub fn note_ping(&mut self, address: &str, took: Option<Duration>, now: Instant) -> bool {
        let node = self.record(address);
        if let Some(took) = took {
            node.round_trips.note_ping(took, now);
        }
        node.is_pinged = took.is_some() && node.round_trips.needs_ping();
        node.is_pinged
    }

    fn record(&mut self, address: &str) -> &mut NodeHealth {
        if !self.records.contains_key(address) {
            self.records.insert(address.to_owned(), NodeHealth::default());
        }
        self.records.get_mut(address).expect("just inserted")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_nodes_come_last_once_pings_have_shown_their_distance() {
        let (mut nodes, now) = (Nodes::default(), Instant::now());
        let order = |nodes: &Nodes, now| {
            let mut addresses = ["far", "unknown", "near"].map(str::to_owned);
            nodes.move_distant_last(&mut addresses, now);
            addresses.join(" ")
        };
        for (address, ms) in [("far", 80), ("near", 1)] {
            nodes.note_call(address, now, now + Duration::from_millis(160));
            assert_eq!([nodes.begin_pings(address), nodes.begin_pings(address)], [true, false]);
            while nodes.note_ping(address, Some(Duration::from_millis(ms)), now) {
                assert_eq!(order(&nodes, now), "far unknown near");
            }
        }
        assert_eq!(order(&nodes, now), "unknown near far");
        assert_eq!(order(&nodes, now + Duration::from_secs(600)), "far unknown near", "it is measured again");
    }
}
