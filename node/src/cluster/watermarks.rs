//! Members as each other's [witnesses](starling_core::rollback) (R3, R34).
//!
//! In an *exchange*, two members tell each other their own watermark, and the watermark that they remember of the other member.
//! A member that has lost the remembered watermark retires. An exchange is the first call of each connection. A node repeats it
//! after its commits, beside the requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use starling_core::fault::{self, Fault};
use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::report::{Failure, Refusal};
use starling_core::rollback::{Watermark, WatermarkCheck};
use starling_proto::call_within;
use starling_proto::hello::{Class, ServerHello};
use starling_proto::peer::PeerClient;
use starling_proto::rollback::{Exchange, Exchanged, Watermarks};
use starling_proto::trace::Trace;
use starling_storage::StoreError;

use crate::cluster::Cluster;
use crate::cluster::link::peer_failure;
use crate::local_store::store_failure;
use crate::runtime::lock;

/// The time between two exchanges with a peer, and between two saves of the peers' watermarks.
const INTERVAL: Duration = Duration::from_secs(1);
/// In a large cluster, most connections are idle. An exchange that comes just before their ping makes that ping unnecessary.
const BEFORE_PING: Duration = Duration::from_millis(950);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(1);

/// What only a living process knows. It is never stored, because a disk may have been rolled back with the peer's disk.
#[derive(Default)]
pub(super) struct LivingWitness {
    /// The last two runs of each peer that this process has met.
    met_runs: Mutex<BTreeMap<NodeId, Vec<Run>>>,
    /// The peers that have met this node's previous run, and have stored its present run.
    confirmed_by: Mutex<BTreeSet<NodeId>>,
}

impl Cluster {
    /// Answers a peer's exchange.
    ///
    /// # Errors
    /// The store does not serve, or has just retired.
    pub fn answer_exchange(&self, peer: NodeId, exchange: Exchange) -> Result<Exchanged, StoreError> {
        let Exchange { run, watermarks, wants_regions } = exchange;
        self.retire_if_lost(watermarks.of_receiver, peer)?;
        if let Some(theirs) = watermarks.of_sender {
            self.store.witnessed(|witnessed| witnessed.advance(peer, theirs));
            self.witness.meet(peer, theirs.run);
        }
        let ring = self.store.ring();
        let links = ring.iter().flat_map(|ring| ring.mesh().links.values());
        let regions = links.map(|link| (link.id.origin, link.revision, self.store.region_record(link.id.origin)));
        Ok(Exchanged {
            watermarks: self.watermarks_for(run.directory),
            met_runs: lock(&self.witness.met_runs).get(&peer).cloned().unwrap_or_default(),
            regions: regions.filter(|(.., record)| wants_regions || record.is_rolled_back).collect(),
        })
    }

    /// Asks a member whether it has kept a watermark. The member does not retire, because the watermark may come from a client.
    pub async fn check_watermark(
        &self,
        node: NodeId,
        seen: Option<Watermark>,
        timeout: Duration,
    ) -> Result<WatermarkCheck, Failure> {
        if node == self.id() {
            return self.store.check_watermark(seen).map_err(store_failure);
        }
        let link = self.links.get(node, Class::Peer).filter(|_| self.is_available(node)).ok_or(Failure::Unreachable)?;
        let call = |client: Arc<PeerClient>, context| async move { client.check_watermark(context, seen.into()).await };
        link.call(Trace::random(), timeout, call).await?.map_err(peer_failure)
    }

    /// Saves the watermarks of other directories in the background. Never returns.
    pub async fn save_watermarks(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(error) = self.store.change(|store| store.save_witnessed()).await {
                tracing::debug!(%error, "cannot save the watermarks of other nodes");
            }
        }
    }

    /// The first exchange of a connection. Returns whether the connection may be used.
    pub(super) async fn greet(&self, client: &PeerClient, welcome: &ServerHello) -> bool {
        let peer = welcome.node.node;
        let Some(reply) = self.exchange(client, (peer, welcome.node.run.directory), true).await else { return false };
        let has_met = self.store.previous_run().is_some_and(|previous| reply.met_runs.contains(&previous));
        if (has_met || fault::is_on(Fault::ConfirmRunFromDisk))
            && (welcome.has_recorded_run() || fault::is_on(Fault::CountUnrecordedRun))
        {
            self.note_confirmation(peer);
        }
        true
    }

    /// Tells a peer of this node's commits. The first commit after a quiet time is reported at once. Never returns.
    pub(super) async fn report_commits(&self, client: &PeerClient, peer: (NodeId, DirectoryId)) {
        let mut commits = self.store.watch_commits();
        loop {
            commits.mark_unchanged();
            let (own, reply) = (self.store.watermark(), self.exchange(client, peer, false).await);
            tokio::time::sleep(if self.is_large() { BEFORE_PING } else { INTERVAL }).await;
            if reply.is_some_and(|reply| own.is_none() || reply.watermarks.of_receiver == own) {
                // An error would mean that the sender is gone, but the store owns it.
                drop(commits.changed().await);
            }
        }
    }

    /// None if the call has failed, or one of the two directories is an old copy.
    async fn exchange(
        &self,
        client: &PeerClient,
        (peer, directory): (NodeId, DirectoryId),
        wants_regions: bool,
    ) -> Option<Exchanged> {
        let watermarks = self.watermarks_for(directory);
        let exchange = Exchange { run: self.store.run(), watermarks, wants_regions };
        let reply = client.exchange_watermarks(call_within(EXCHANGE_TIMEOUT), exchange.into()).await.ok()?.body.ok()?;
        self.retire_if_lost(reply.watermarks.of_receiver, peer).ok()?;
        if let Some(theirs) = reply.watermarks.of_sender {
            self.store.witnessed(|witnessed| witnessed.renew(peer, watermarks.of_receiver, theirs));
            self.witness.meet(peer, theirs.run);
        }
        // Any member can be a gateway, so a member that is new or was down has to learn what the other members have seen.
        for (origin, revision, record) in &reply.regions {
            self.store.change_region_record(*origin, *revision, |own| own.merge(record.clone()));
        }
        Some(reply)
    }

    fn watermarks_for(&self, receiver: DirectoryId) -> Watermarks {
        Watermarks { of_sender: self.store.watermark(), of_receiver: self.store.watermark_of(receiver) }
    }

    fn retire_if_lost(&self, seen: Option<Watermark>, witness: NodeId) -> Result<(), StoreError> {
        if self.store.check_watermark(seen)? != WatermarkCheck::Lost || fault::is_on(Fault::MintAfterRestore) {
            return Ok(());
        }
        let witness = self.name_of(witness);
        self.store.retire(&format!("peer {witness} has seen a later state of this directory, so it is an old copy"));
        Err(StoreError::Refused(Refusal::NotAMember))
    }

    /// Once a majority of the peers has confirmed this run, the counters of earlier runs are safe to continue (R3).
    fn note_confirmation(&self, by: NodeId) {
        let others = self.store.layout().map_or(0, |layout| layout.members().len().saturating_sub(1));
        let mut confirmed_by = lock(&self.witness.confirmed_by);
        confirmed_by.insert(by);
        if confirmed_by.len() > others / 2 {
            self.store.trust_counters();
        }
    }
}

impl LivingWitness {
    fn meet(&self, peer: NodeId, run: Run) {
        let mut met_runs = lock(&self.met_runs);
        let runs = met_runs.entry(peer).or_default();
        if !runs.contains(&run) {
            runs.insert(0, run);
            runs.truncate(2);
        }
    }
}
