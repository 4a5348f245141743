//! A node without a layout looks for a cluster that it belongs to.
//!
//! The node reads the layout logs of its peers, and adopts a log that names its directory. If a log has the node's name
//! with another directory, the disk was lost. The node then asks to replace the old directory
//! ([`crate::services::disk_recovery`]).
//!
//! The members write to a joining node as soon as they have its layout, which is before gossip can tell the node. So if a
//! cluster has reserved this node for a join, the node also reads the log of a member that dials it, before it answers that
//! member's hello.
//!
//! If gossip shows no cluster, the seeds are asked whether they belong to one, because gossip may be blocked.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use starling_core::ids::{ClusterId, NodeId};
use starling_core::ring::{Epoch, LogEntry, Membership, Ring};
use starling_gossip::{Peer, Standing};
use starling_proto::hello::HelloError;
use tokio::sync::Semaphore;

use crate::cluster::Cluster;
use crate::services::disk_recovery::{DiskReplacement, member_named};
use crate::services::ring_change::init::Reservation;

/// Minimum time between two searches.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two searches if gossip has no news.
const MAX_INTERVAL: Duration = Duration::from_secs(2);
/// The nodes of a new cluster start one after another, so a node warns of silent seeds only after this time.
const SEED_PATIENCE: Duration = Duration::from_secs(5);
/// All members dial a joining node at once, and one log is enough. A few are read, because a member may fall silent. The
/// other hellos wait.
const READS_FOR_HELLOS: usize = 4;

pub struct Joining {
    cluster: Arc<Cluster>,
    reservation: Arc<Reservation>,
    disks: Arc<DiskReplacement>,
    reads_for_hellos: Semaphore,
}

impl Joining {
    pub fn new(cluster: Arc<Cluster>, reservation: Arc<Reservation>, disks: Arc<DiskReplacement>) -> Arc<Joining> {
        Arc::new(Joining { cluster, reservation, disks, reads_for_hellos: Semaphore::new(READS_FOR_HELLOS) })
    }

    /// Searches until this node has a layout, or has to restart with another identity.
    pub async fn look_for_cluster(self: Arc<Self>) {
        let (mut gossip, mut asked) = (self.cluster.watch_gossip(), 0);
        let mut warn_at = Some(Instant::now() + SEED_PATIENCE);
        while self.cluster.store.layout().is_none() && !self.disks.restart_is_due() {
            let view = Arc::clone(&gossip.borrow_and_update());
            let has_layout = |peer: &&Peer| peer.node != self.cluster.id() && peer.announcement.layout.is_some();
            let serves = |peer: &&Peer| !matches!(peer.announcement.standing, Standing::Retired { .. });
            let members: Vec<&Peer> = view.live().filter(has_layout).filter(serves).collect();
            // Members are asked in turn, because one member may grant what another refuses.
            if let Some(peer) = members.get(asked % members.len().max(1)) {
                asked += 1;
                self.join_or_replace(peer.announcement.address.as_str()).await;
            } else if !self.cluster.sees_cluster() {
                let asked = self.ask_seeds().await;
                if let Err(error) = asked
                    && warn_at.take_if(|at| *at <= Instant::now()).is_some()
                {
                    let seeds = self.cluster.config.seeds.join(",");
                    tracing::warn!(seeds, %error, "no seed answers: `seeds` must list the `advertise` addresses of running nodes");
                }
            }
            tokio::select! {
                // Gossip ends only when the node stops.
                Ok(()) = gossip.changed() => tokio::time::sleep(MIN_INTERVAL).await,
                () = tokio::time::sleep(MAX_INTERVAL) => {}
            }
        }
    }

    /// Joins the cluster of a member that dials this node, if that cluster has planned the join, and its log names this node.
    pub async fn follow_hello(&self, cluster: ClusterId, member: NodeId) {
        let is_expected = || self.cluster.store.ring().is_none() && self.reservation.was_last_for(cluster);
        let view = self.cluster.view();
        let Some(peer) = view.peer(member).filter(|_| is_expected()) else { return };
        let address = peer.announcement.address.as_str();
        let _permit = self.reads_for_hellos.acquire().await;
        if is_expected()
            && let Some((ring, log)) = self.read_log_at(address).await
            && self.is_member_of(&ring)
        {
            self.join(&ring, log, address).await;
        }
    }

    /// Notes whether a seed belongs to a cluster. Fails with the first seed's error if no seed has answered.
    async fn ask_seeds(&self) -> Result<(), HelloError> {
        let (seeds, own) = (&self.cluster.config.seeds, &self.cluster.config.advertise);
        let asked = seeds.iter().filter(|seed| *seed != own).map(|seed| self.cluster.control_and_hello_at(seed));
        let answers = futures::future::join_all(asked).await;
        let have_cluster = answers.iter().flatten().any(|(_, hello)| hello.cluster.is_some());
        self.cluster.seeds_have_cluster.store(have_cluster, Ordering::Relaxed);
        answers.into_iter().map(|answer| answer.map(drop)).reduce(|first, later| later.or(first)).unwrap_or(Ok(()))
    }

    async fn read_log_at(&self, address: &str) -> Option<(Ring, Vec<LogEntry>)> {
        let log = self.cluster.fetch_log(address, Epoch(0)).await;
        let log = log.inspect_err(|error| tracing::debug!(address, %error, "cannot fetch the layout log")).ok()?;
        // The peer may belong to no cluster yet.
        Some((Ring::of_log(&log).ok()?, log))
    }

    fn is_member_of(&self, ring: &Ring) -> bool {
        let own = self.cluster.store.identity();
        ring.membership_of(own.node, own.directory) == Membership::Member
    }

    async fn join_or_replace(&self, address: &str) {
        let Some((ring, log)) = self.read_log_at(address).await else { return };
        if self.is_member_of(&ring) {
            return self.join(&ring, log, address).await;
        }
        match member_named(&ring, &self.cluster.store.identity().name) {
            Some(member) => self.disks.ask_to_replace(&ring, member, address).await,
            None => self.cluster.readmit(),
        }
    }

    async fn join(&self, ring: &Ring, log: Vec<LogEntry>, address: &str) {
        if !self.reservation.take(ring.cluster(), Instant::now()) {
            return tracing::debug!(cluster = %ring.cluster(), "reserved for another cluster at the moment");
        }
        // The node serves as soon as it has the log, so it needs the settings first: they include each bucket's TTL.
        if let Err(error) = self.cluster.merge_settings_from(address, ring.cluster()).await {
            return tracing::warn!(address, %error, "cannot fetch the cluster's settings");
        }
        match self.cluster.adopt_log(log).await {
            // This node may have been excluded by a member that did not know its directory yet.
            Ok(()) => self.cluster.readmit(),
            // A concurrent search was faster.
            Err(_) if self.cluster.store.cluster() == Some(ring.cluster()) => {}
            Err(error) => tracing::warn!(%error, "cannot adopt the log that names this node"),
        }
    }
}
