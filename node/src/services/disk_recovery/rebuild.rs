//! Rebuild (R8): a node whose directory replaces a lost one compares each of its partitions with every other primary,
//! and copies the objects that it lacks. If most of a partition is missing, the node first copies it in pages.
//!
//! The finished comparisons are durable, so a rebuild continues after a restart. A peer that fails is skipped for the rest
//! of a round.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::pacing::Urgency;
use starling_core::rebuild::PartitionSizes;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Ring;
use starling_core::token::Partition;
use starling_core::transition::Pull;
use starling_core::tree::{Branch, Question, ReplicationClass};
use starling_proto::control::RebuildProgress;
use starling_proto::repairs::RepairJob;
use starling_storage::Arrival;

use crate::cluster::Cluster;
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;
use crate::runtime::jobs::Job;
use crate::runtime::lock;
use crate::services::indexes::Indexes;
use crate::support::failing_peers::{FailedSources, FailingPeers};
use crate::support::partition_copy::{Copies, Destination, PartitionCopy, spread};
use crate::support::tree_sync::{SyncError, TreeSync};

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);

pub struct Rebuild {
    cluster: Arc<Cluster>,
    sync: Arc<TreeSync>,
    copy: PartitionCopy,
    indexes: Arc<Indexes>,
    counters: Arc<Counters>,
    failing: Mutex<FailingPeers>,
    /// Where an unfinished copy of pages continues. All peers have the same key order, so any peer can continue it.
    cursors: Mutex<BTreeMap<Partition, ObjectKey>>,
}

impl Rebuild {
    pub fn new(
        cluster: Arc<Cluster>,
        sync: Arc<TreeSync>,
        indexes: Arc<Indexes>,
        counters: Arc<Counters>,
    ) -> Arc<Rebuild> {
        let copy = PartitionCopy::new(Arc::clone(&cluster), Arc::clone(&sync));
        Arc::new(Rebuild {
            cluster,
            sync,
            copy,
            indexes,
            counters,
            failing: Mutex::default(),
            cursors: Mutex::default(),
        })
    }

    /// Rebuilds partitions whenever some are incomplete.
    pub async fn run(self: Arc<Self>) {
        let mut rings = self.cluster.watch_ring();
        let mut was_incomplete = false;
        loop {
            rings.mark_unchanged();
            let is_incomplete = self.cluster.store.rebuilding_count() > 0;
            if is_incomplete {
                self.run_round().await;
            }
            let left = self.report_backlog();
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

    /// Returns the number of incomplete partitions.
    fn report_backlog(&self) -> usize {
        let left = self.cluster.store.rebuilding_count();
        self.cluster.jobs.report_backlog(RepairJob::Rebuild, left as u64);
        left
    }

    async fn run_round(&self) {
        self.report_backlog();
        let failure = self.rebuild_round().await.err();
        if let Some(failure) = failure {
            tracing::debug!(%failure, "a round of the rebuild failed and will be repeated");
        }
        let obstacle = lock(&self.failing).obstacle(&self.cluster, RepairJob::Rebuild, failure);
        let obstacle =
            obstacle.or_else(|| Some("the rebuild cannot finish some partitions: its log says why".to_owned()));
        let is_needed = self.cluster.store.rebuilding_count() > 0;
        self.cluster.jobs.report_obstacle(Job::Repair(RepairJob::Rebuild), obstacle.filter(|_| is_needed));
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
        let mut peers = Vec::from_iter(peers);
        spread(partition, &mut peers);
        for peer in peers {
            if failed.contains(peer) {
                continue;
            }
            match self.copy_from(Pull { partition, source: peer }).await {
                Ok(()) => {
                    let noted = self.cluster.store.change(move |store| store.note_compared(partition, peer)).await;
                    noted.map_err(store_failure)?;
                    self.report_backlog();
                }
                // A round of tombstone GC has ended in this partition meanwhile (R11). The other partitions continue.
                Err(SyncError::Local(Failure::Refused(Refusal::Reaped))) => {
                    tracing::info!(%partition, "tombstone GC has interrupted the rebuild of a partition; the partition will be copied again");
                    break;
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
    async fn copy_from(&self, pull: Pull) -> Result<(), SyncError> {
        let cursor = lock(&self.cursors).get(&pull.partition).cloned();
        if cursor.is_some() || self.lacks_most_of(pull).await? {
            match self.copy.copy_pages(self, pull, cursor).await {
                // The comparison may not need the object that has failed.
                Err(SyncError::Local(Failure::Refused(refusal)) | SyncError::Remote(Failure::Refused(refusal)))
                    if refusal.concerns_the_object() => {}
                copied => copied?,
            }
            lock(&self.cursors).remove(&pull.partition);
        }
        self.copy.copy_differences(self, pull).await?;
        self.indexes.complete_entries(self, pull).await?;
        self.copy.check_source(self, pull).await
    }

    /// Whether this node lacks most of the keys that it shares with the peer.
    async fn lacks_most_of(&self, pull: Pull) -> Result<bool, SyncError> {
        let (ring, link) = (self.ring().map_err(SyncError::Local)?, self.copy.link_to(pull)?);
        let layout = ring.read();
        let place = |node| layout.primaries(pull.partition, layout.replicas()).take_while(|at| *at != node).count();
        let shared = ReplicationClass::shared_by(place(self.cluster.id()), place(pull.source));
        let root = Question::about(Branch::root(pull.partition));
        let roots = self.sync.exchange(&link, ring.epoch(), vec![(root, shared)]).await?;
        Ok(roots.iter().any(|(own, answer)| PartitionSizes::of(own.sum, answer).lacks_most()))
    }
}

impl Destination for Rebuild {
    /// Fails if the store may still accept writes of an earlier ring. A comparison would miss those writes.
    fn ring(&self) -> Result<Arc<Ring>, Failure> {
        let ring = self.cluster.serving_ring()?;
        let adopted = self.cluster.store.progress().map_err(store_failure)?.adopted;
        if adopted >= ring.epoch() { Ok(ring) } else { Err(Failure::Refused(Refusal::OtherLayout)) }
    }

    fn urgency(&self, _: &Ring) -> Urgency {
        Urgency::Repair
    }

    /// Hints that the peer holds for others are left to handoff.
    fn wants(&self, ring: &Ring, key: &ObjectKey) -> bool {
        ring.read().is_primary_of(key, self.cluster.id())
    }

    async fn store(&self, Copies { epoch, urgency, gc_fence, objects, .. }: Copies) -> Result<(), Failure> {
        self.counters.objects_filled.add(objects.len() as u64);
        // If this disk cannot merge an object, the disk has to be replaced. Until then the partition stays incomplete.
        let unmerged = self.sync.merge_fetched(epoch, gc_fence, objects, Arrival::BulkCopy, urgency).await?;
        if unmerged == 0 { Ok(()) } else { Err(Failure::Refused(Refusal::Damaged)) }
    }

    async fn note_progress(&self, pull: Pull, last: ObjectKey) -> Result<(), Failure> {
        lock(&self.cursors).insert(pull.partition, last);
        Ok(())
    }
}
