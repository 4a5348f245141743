//! Opens the buckets of a new region, once the nodes of another region have compared all partitions with it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use starling_core::ids::NodeId;
use starling_core::name::BucketName;
use starling_core::region::{Mesh, RegionId, filled_partitions};
use starling_core::ring::Epoch;
use starling_proto::call_within;
use starling_proto::control::call;
use starling_proto::region::{LinkStatus, RegionsStatus};

use super::Regions;
use super::sender::Sender;
use crate::support::region::Purpose;

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

impl Regions {
    pub(super) async fn watch_fill(&self, sender: &Sender) {
        loop {
            sender.remote.next_heartbeat().await;
            let filled = self.check_fill(sender).await;
            sender.progress().filled = filled;
        }
    }

    /// How many partitions the members have sent in full to the region `to`.
    pub(crate) async fn count_filled(
        self: &Arc<Self>,
        to: RegionId,
        revision: Epoch,
        buckets: &BTreeSet<BucketName>,
    ) -> u32 {
        if buckets.iter().any(|bucket| self.cluster.store.filler_of(bucket).is_some()) {
            return 0;
        }
        let links = self.links_of_members().await.into_iter().filter(|(_, status)| status.link.id == to);
        let compared =
            links.filter_map(|(node, status)| Some((node, status.compared.filter(|(of, _)| *of == revision)?.1)));
        self.cluster.store.ring().map_or(0, |ring| filled_partitions(&ring, &compared.collect()))
    }

    /// The links of all members that answer, including this node.
    pub(super) async fn links_of_members(self: &Arc<Self>) -> Vec<(NodeId, LinkStatus)> {
        let members = self.live_members();
        let statuses = join_all(members.clone().into_iter().map(|node| self.status_of(node))).await;
        let links = statuses.into_iter().map(|status| status.unwrap_or_default().links);
        members.into_iter().zip(links).flat_map(|(node, links)| std::iter::repeat(node).zip(links)).collect()
    }

    /// Returns the number of filled partitions. Only the first live member asks.
    async fn check_fill(&self, Sender { remote, .. }: &Sender) -> Option<u32> {
        let ring = self.cluster.serving_ring().ok()?;
        let link = ring.mesh().links.get(&remote.name).filter(|link| !link.filling.is_empty())?;
        let is_first = self.live_members().first() == Some(&self.cluster.id());
        let session = remote.session(Purpose::Replication).ok().filter(|_| is_first)?;
        let filled =
            remote.ask(&session, call::link_filled(session.own, link.revision, link.filling.clone())).await.ok()?;
        if filled == ring.read().partitions().get() {
            let open = |mesh: Mesh, _| Ok(if mesh == *ring.mesh() { mesh.filled_by(&remote.name) } else { mesh });
            if let Err(error) = self.change(open).await {
                tracing::debug!(%error, "cannot open the filled buckets yet");
            }
        }
        Some(filled)
    }

    pub(super) fn live_members(&self) -> Vec<NodeId> {
        let ring = self.cluster.store.ring();
        ring.iter()
            .flat_map(|ring| ring.survivors(&BTreeSet::new()))
            .filter(|node| self.cluster.is_available(*node))
            .collect()
    }

    async fn status_of(self: &Arc<Self>, node: NodeId) -> Option<RegionsStatus> {
        if node == self.cluster.id() {
            return Some(self.status());
        }
        self.cluster.control_of(node).await?.0.ask(call_within(STATUS_TIMEOUT), &call::regions()).await.ok()
    }
}
