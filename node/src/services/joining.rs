//! A node without a layout looks for a cluster that it belongs to.
//!
//! The node reads the layout logs of its peers, and adopts a log that names its directory. If a log has the node's name
//! with another directory, the disk was lost. The node then asks to replace the old directory
//! ([`crate::services::disk_recovery`]).
//!
//! If gossip shows no cluster, the seeds are asked whether they belong to one, because gossip may be blocked.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use starling_core::ring::{Epoch, LogEntry, Membership, Ring};
use starling_gossip::{Peer, Standing};

use crate::cluster::Cluster;
use crate::services::disk_recovery::{DiskReplacement, member_named};
use crate::services::ring_change::init::Reservation;

/// Minimum time between two searches.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two searches if gossip has no news.
const MAX_INTERVAL: Duration = Duration::from_secs(2);

pub struct Joining {
    cluster: Arc<Cluster>,
    reservation: Arc<Reservation>,
    disks: Arc<DiskReplacement>,
}

impl Joining {
    pub fn new(cluster: Arc<Cluster>, reservation: Arc<Reservation>, disks: Arc<DiskReplacement>) -> Joining {
        Joining { cluster, reservation, disks }
    }

    /// Searches until this node has a layout, or has to restart with another identity.
    pub async fn look_for_cluster(self) {
        let (mut gossip, mut asked) = (self.cluster.watch_gossip(), 0);
        while self.cluster.store.layout().is_none() && !self.disks.restart_is_due() {
            let view = Arc::clone(&gossip.borrow_and_update());
            let has_layout = |peer: &&Peer| peer.node != self.cluster.id() && peer.announcement.layout.is_some();
            let serves = |peer: &&Peer| !matches!(peer.announcement.standing, Standing::Retired { .. });
            let members: Vec<&Peer> = view.live().filter(has_layout).filter(serves).collect();
            // Members are asked in turn, because one member may grant what another refuses.
            if let Some(peer) = members.get(asked % members.len().max(1)) {
                asked += 1;
                self.read_log_at(peer.announcement.address.as_str()).await;
            } else if !self.cluster.sees_cluster() {
                self.ask_seeds().await;
            }
            tokio::select! {
                // Gossip ends only when the node stops.
                Ok(()) = gossip.changed() => tokio::time::sleep(MIN_INTERVAL).await,
                () = tokio::time::sleep(MAX_INTERVAL) => {}
            }
        }
    }

    /// Notes whether a seed belongs to a cluster.
    async fn ask_seeds(&self) {
        let (seeds, own) = (&self.cluster.config.seeds, &self.cluster.config.advertise);
        let asked = seeds.iter().filter(|seed| *seed != own).map(|seed| self.cluster.control_and_hello_at(seed));
        let answers = futures::future::join_all(asked).await;
        let have_cluster = answers.iter().flatten().any(|(_, hello)| hello.cluster.is_some());
        self.cluster.seeds_have_cluster.store(have_cluster, Ordering::Relaxed);
    }

    async fn read_log_at(&self, address: &str) {
        match self.cluster.fetch_log(address, Epoch(0)).await.map(|log| (Ring::of_log(&log), log)) {
            Ok((Ok(ring), log)) => self.join_or_replace(&ring, log, address).await,
            // The peer belongs to no cluster yet.
            Ok((Err(_), _)) => {}
            Err(error) => tracing::debug!(address, %error, "cannot fetch the layout log"),
        }
    }

    async fn join_or_replace(&self, ring: &Ring, log: Vec<LogEntry>, address: &str) {
        let own = self.cluster.store.identity();
        if ring.membership_of(own.node, own.directory) == Membership::Member {
            return self.join(ring, log, address).await;
        }
        match member_named(ring, &own.name) {
            Some(member) => self.disks.ask_to_replace(ring, member, address).await,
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
            Err(error) => tracing::warn!(%error, "cannot adopt the log that names this node"),
        }
    }
}
