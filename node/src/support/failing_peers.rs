//! Peers that fail while data is copied from them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::report::Failure;
use starling_proto::repairs::RepairJob;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::runtime::lock;

/// A peer is reported after this long. Shorter failures are normal, such as a connection that is not established yet.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// The sources that have failed in one round of copying. They are skipped until the next round, so that they do not
/// delay copying from other sources.
#[derive(Default)]
pub struct FailedSources(Mutex<BTreeMap<NodeId, Failure>>);

impl FailedSources {
    pub fn contains(&self, source: NodeId) -> bool {
        self.get().contains_key(&source)
    }

    pub fn add(&self, source: NodeId, failure: Failure) {
        self.get().insert(source, failure);
    }

    pub fn get(&self) -> MutexGuard<'_, BTreeMap<NodeId, Failure>> {
        lock(&self.0)
    }
}

/// Peers that keep failing from round to round, each with its last failure and the time of its first failure.
#[derive(Default)]
pub struct FailingPeers(BTreeMap<NodeId, (Failure, Instant)>);

impl FailingPeers {
    pub fn note(&mut self, peer: NodeId, failure: Failure) {
        let since = self.0.get(&peer).map_or_else(Instant::now, |(_, since)| *since);
        self.0.insert(peer, (failure, since));
    }

    /// Forgets a peer's failures, because the peer has sent data.
    pub fn clear(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    /// Takes all failures of a round that has ended. Peers that are not among them have recovered.
    pub fn end_round(&mut self, failures: &BTreeMap<NodeId, Failure>) {
        self.0.retain(|peer, _| failures.contains_key(peer));
        failures.iter().for_each(|(peer, failure)| self.note(*peer, *failure));
    }

    /// Why a round has not finished: a peer that keeps failing, or else the failure that has ended the round.
    pub fn obstacle(&self, cluster: &Cluster, job: RepairJob, failure: Option<Failure>) -> Option<String> {
        let of_peer = self.report().pop_first().map(|(peer, failure)| format!("{} {failure}", cluster.name_of(peer)));
        let reason = of_peer.or_else(|| Some(format!("it {}", failure?)))?;
        Some(format!("{} cannot continue: {reason}", job.label()))
    }

    /// The peers that have failed for some time, and why.
    pub fn report(&self) -> BTreeMap<NodeId, String> {
        let lasting = self.0.iter().filter(|(_, (_, since))| since.elapsed() >= REPORT_AFTER);
        lasting.map(|(peer, (failure, _))| (*peer, failure.to_string())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_is_reported_when_it_has_failed_for_some_time_in_each_round() {
        let (peer, failure) = (NodeId(2), Failure::Unreachable);
        let mut failing = FailingPeers::default();
        failing.note(peer, failure);
        assert!(failing.report().is_empty(), "it may be starting");
        tokio::time::advance(REPORT_AFTER / 2).await;
        failing.end_round(&BTreeMap::from([(peer, failure)]));
        tokio::time::advance(REPORT_AFTER / 2).await;
        assert_eq!(failing.report(), BTreeMap::from([(peer, "could not be reached".to_owned())]));
        failing.end_round(&BTreeMap::new());
        failing.note(peer, failure);
        assert!(failing.report().is_empty(), "there was a round without a failure");
    }
}
