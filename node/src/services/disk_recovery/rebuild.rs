//! Rebuild (R8): a node whose directory replaces a lost one compares each of its partitions with every other primary,
//! and copies the objects that it lacks.
//!
//! Progress is durable, so a rebuild continues after a restart. A peer that fails is skipped for the rest of a round.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Ring;
use starling_core::token::Partition;
use starling_core::tree::{Comparison, ReplicationClass};
use starling_proto::control::RebuildProgress;
use starling_proto::hello::Class;

use crate::cluster::Cluster;
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;
use crate::runtime::lock;
use crate::support::failing_peers::{FailedSources, FailingPeers};
use crate::support::tree_sync::{KEYS_PER_FETCH, PartitionSync, SyncError, TreeSync};

/// Objects merged at once, so that they share syncs.
const PARALLEL_MERGES: usize = 64;
/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);

pub struct Rebuild {
    cluster: Arc<Cluster>,
    sync: Arc<TreeSync>,
    counters: Arc<Counters>,
    failing: Mutex<FailingPeers>,
}

impl Rebuild {
    pub fn new(cluster: Arc<Cluster>, sync: Arc<TreeSync>, counters: Arc<Counters>) -> Arc<Rebuild> {
        Arc::new(Rebuild { cluster, sync, counters, failing: Mutex::default() })
    }

    /// Rebuilds partitions whenever some are incomplete.
    pub async fn run(self: Arc<Self>) {
        let mut rings = self.cluster.watch_ring();
        let mut was_incomplete = false;
        loop {
            rings.mark_unchanged();
            let is_incomplete = self.cluster.store.rebuilding_count() > 0;
            if is_incomplete && let Err(failure) = self.rebuild_round().await {
                tracing::debug!(%failure, "a round of the rebuild failed and will be repeated");
            }
            let left = self.cluster.store.rebuilding_count();
            if left > 0 && !was_incomplete {
                tracing::info!(partitions = left, "rebuilding lost data from other replicas");
            }
            if left == 0 && (was_incomplete || is_incomplete) {
                tracing::info!("the rebuild is complete; this replica counts in read quorums again");
            }
            was_incomplete = left > 0;
            tokio::select! {
                Ok(()) = rings.changed() => {}
                () = tokio::time::sleep(INTERVAL), if was_incomplete => {}
            }
        }
    }

    /// How many partitions are left, and which peers fail.
    pub fn progress(&self) -> RebuildProgress {
        let left = self.cluster.store.left_to_compare();
        let mut by_peer: BTreeMap<NodeId, usize> = BTreeMap::new();
        left.values().flatten().for_each(|peer| *by_peer.entry(*peer).or_default() += 1);
        let stalled = if left.is_empty() { BTreeMap::new() } else { lock(&self.failing).report() };
        RebuildProgress { partitions: left.len(), left: by_peer, stalled }
    }

    async fn rebuild_round(&self) -> Result<(), Failure> {
        self.cluster.store.change(|store| store.end_finished_rebuilds()).await.map_err(store_failure)?;
        let failed = FailedSources::default();
        let rebuild = |(partition, peers)| self.rebuild_partition(partition, peers, &failed);
        let left = stream::iter(self.cluster.store.left_to_compare());
        let at_once = self.cluster.config.memory.parallel_partitions;
        let rebuilt = left.map(rebuild).buffer_unordered(at_once).try_collect::<()>().await;
        lock(&self.failing).end_round(&failed.get());
        rebuilt
    }

    /// # Errors
    /// Only failures of this node. Failures of peers go to `failed`.
    async fn rebuild_partition(
        &self,
        partition: Partition,
        peers: BTreeSet<NodeId>,
        failed: &FailedSources,
    ) -> Result<(), Failure> {
        for peer in peers {
            if failed.contains(peer) {
                continue;
            }
            match self.copy_from(partition, peer).await {
                Ok(()) => {
                    let noted = self.cluster.store.change(move |store| store.note_compared(partition, peer)).await;
                    noted.map_err(store_failure)?;
                }
                Err(SyncError::Local(failure)) => return Err(failure),
                // The unreadable object may be the only copy that is left, so this partition stays incomplete. The
                // other partitions continue.
                Err(SyncError::Remote(failure @ Failure::Refused(refusal))) if refusal.concerns_the_object() => {
                    let peer = self.cluster.name_of(peer);
                    tracing::warn!(%partition, %peer, %failure, "a peer cannot send all objects of a partition");
                }
                Err(SyncError::Remote(failure)) => {
                    self.cluster.note_failure(peer, failure);
                    failed.add(peer, failure);
                }
            }
        }
        Ok(())
    }

    /// Takes all objects of a partition that a peer has and this node lacks.
    async fn copy_from(&self, partition: Partition, peer: NodeId) -> Result<(), SyncError> {
        let link = self.cluster.links.get(peer, Class::Bulk).ok_or(SyncError::Remote(Failure::Unreachable))?;
        let mut comparison = PartitionSync::new(&self.sync, &link, Comparison::of(partition), ReplicationClass::ANY);
        loop {
            let ring = self.adopted_ring().map_err(SyncError::Local)?;
            let Some(found) = comparison.next(ring.epoch()).await? else { return Ok(()) };
            let theirs = found.into_iter().filter(|difference| difference.theirs.is_some());
            // Hints that the peer holds for others are left to handoff.
            let is_own = |key: &ObjectKey| ring.primaries(key).read().contains(&self.cluster.id());
            let mut wanted: Vec<ObjectKey> = theirs.map(|difference| difference.key).filter(is_own).collect();
            while !wanted.is_empty() {
                let epoch = self.adopted_ring().map_err(SyncError::Local)?.epoch();
                let gc_fence = self.cluster.store.rounds_over(epoch, partition);
                let keys = wanted.iter().take(KEYS_PER_FETCH).cloned().collect();
                let (objects, looked_at) = self.sync.fetch(&link, epoch, keys).await.map_err(SyncError::Remote)?;
                wanted.drain(..looked_at);
                self.counters.objects_filled.add(objects.len() as u64);
                let merge = |(key, object)| self.sync.merge_fetched(epoch, gc_fence, key, object);
                let merged = stream::iter(objects).map(merge).buffer_unordered(PARALLEL_MERGES);
                // If this disk cannot merge an object, the disk has to be replaced. Until then the partition stays
                // incomplete.
                if !merged.try_all(std::future::ready).await.map_err(SyncError::Local)? {
                    return Err(SyncError::Local(Failure::Refused(Refusal::Damaged)));
                }
            }
        }
    }

    /// # Errors
    /// The store may still accept writes of an earlier ring. A comparison would miss those writes.
    fn adopted_ring(&self) -> Result<Arc<Ring>, Failure> {
        let ring = self.cluster.serving_ring()?;
        let adopted = self.cluster.store.progress().map_err(store_failure)?.adopted;
        if adopted >= ring.epoch() { Ok(ring) } else { Err(Failure::Refused(Refusal::OtherLayout)) }
    }
}
