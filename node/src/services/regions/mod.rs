//! Replicates the linked buckets to [other regions](starling_core::region).
//!
//! For each link, this node runs a [`Sender`], which follows the change log (`log_shipping.rs`) and compares hash trees
//! (`comparison.rs`). `gateway.rs` receives what other regions send. `linking.rs` changes the links, `fill.rs` opens the
//! buckets of a new region, and `tail.rs` sends the last writes of a region that was unlinked. `uploads.rs` collects the parts
//! of large objects. `copies.rs` and `drain.rs` keep restores and imports from duplicating values. `gaps.rs` finds what
//! the links do not copy.

mod comparison;
mod copies;
mod drain;
mod fill;
mod gaps;
mod gateway;
mod linking;
mod log_shipping;
mod sender;
mod tail;
mod uploads;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use starling_core::name::RegionName;
use starling_core::ring::Ring;
use starling_proto::region::RegionsStatus;
use tokio_util::sync::DropGuard;

pub use self::gateway::Gateway;
use self::sender::Sender;
use self::uploads::Uploads;
use crate::cluster::Cluster;
use crate::runtime::lock;
use crate::services::bucket_config::BucketConfig;
use crate::services::coordinator::Coordinator;
use crate::support::proposer::LayoutProposer;
use crate::support::region::Remote;
use crate::support::security::Security;

const UPLOAD_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub struct Regions {
    pub(crate) uploads: Uploads,
    cluster: Arc<Cluster>,
    coordinator: Arc<Coordinator>,
    proposer: Arc<LayoutProposer>,
    security: Arc<Security>,
    bucket_config: Arc<BucketConfig>,
    /// Dropping the guard ends the sender's task.
    senders: Mutex<BTreeMap<RegionName, (Arc<Sender>, DropGuard)>>,
}

impl Regions {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        coordinator: Arc<Coordinator>,
        proposer: Arc<LayoutProposer>,
        security: Arc<Security>,
        bucket_config: Arc<BucketConfig>,
    ) -> Arc<Regions> {
        let uploads = Uploads::new(cluster.config.memory.background_sends / 2);
        Arc::new(Regions {
            uploads,
            cluster,
            coordinator,
            proposer,
            security,
            bucket_config,
            senders: Mutex::default(),
        })
    }

    /// Starts and ends senders as the links change, and drops abandoned uploads.
    pub(crate) async fn follow_links(self: Arc<Self>) {
        let mut rings = self.cluster.watch_ring();
        rings.mark_changed();
        loop {
            match tokio::time::timeout(UPLOAD_CHECK_INTERVAL, rings.changed()).await {
                Ok(Ok(())) => drop(self.current_senders()),
                Ok(Err(_closed)) => return,
                Err(_elapsed) => self.uploads.drop_abandoned(Instant::now()),
            }
        }
    }

    /// The counts are up to a second old.
    pub fn status(self: &Arc<Self>) -> RegionsStatus {
        let Some((ring, senders)) = self.current_senders() else { return RegionsStatus::default() };
        RegionsStatus {
            buckets: ring.mesh().buckets.clone(),
            partitions: ring.read().partitions().get(),
            links: senders
                .iter()
                .zip(ring.mesh().links.values())
                .map(|(sender, link)| sender.status(&ring, link))
                .collect(),
        }
    }

    /// Like [`Regions::status`], but the counts include every write that was acknowledged before the call.
    pub(crate) async fn fresh_status(self: &Arc<Self>) -> RegionsStatus {
        let mut is_counted = true;
        for sender in self.current_senders().map(|(_, senders)| senders).unwrap_or_default() {
            is_counted &= sender.measure().await;
        }
        let mut status = self.status();
        if !is_counted {
            // The uncounted part of the log may hold changes, so the links must not look drained.
            status.links.iter_mut().for_each(|link| link.unconfirmed = link.unconfirmed.max(1));
        }
        status
    }

    /// Returns the ring, and a running sender for each of its links, in the order of the links.
    fn current_senders(self: &Arc<Self>) -> Option<(Arc<Ring>, Vec<Arc<Sender>>)> {
        let mut senders = lock(&self.senders);
        let ring = self.cluster.store.ring()?;
        let links = &ring.mesh().links;
        senders.retain(|name, (sender, _)| links.get(name).is_some_and(|link| link.id == sender.remote.id));
        for (name, link) in links {
            let remote = || Remote::new(self.cluster.clone(), self.security.clone(), name.clone(), link.id);
            senders.entry(name.clone()).or_insert_with(|| self.start(remote()));
        }
        self.coordinator.remotes.replace(senders.values().map(|(sender, _)| Arc::clone(&sender.remote)).collect());
        Some((ring, senders.values().map(|(sender, _)| Arc::clone(sender)).collect()))
    }

    fn start(self: &Arc<Self>, remote: Arc<Remote>) -> (Arc<Sender>, DropGuard) {
        let (sender, ended) = (Sender::new(self.cluster.clone(), remote), self.cluster.tasks.stopping.child_token());
        let (regions, started) = (Arc::clone(self), (Arc::clone(&sender), ended.clone().drop_guard()));
        self.cluster.tasks.spawn(async move {
            let work = futures::future::join5(
                sender.remote.keep_connected().boxed(),
                sender.ship_log().boxed(),
                sender.compare_regularly().boxed(),
                regions.watch_fill(&sender).boxed(),
                futures::future::join(regions.send_marks(&sender.remote), regions.note_arrivals(&sender.remote))
                    .boxed(),
            );
            tokio::select! {
                () = ended.cancelled() => {}
                _ = work => {}
            }
        });
        started
    }
}
