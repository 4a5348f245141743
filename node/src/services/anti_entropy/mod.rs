//! Anti-entropy (Dynamo, section 4.7): the primaries of a partition regularly compare their hash trees, and both sides
//! merge the objects that differ. This repairs what the other mechanisms miss: a refused hint, an abandoned read
//! repair, a disk that was rolled back.
//!
//! For each partition, one node of each pair starts the comparison. The node ids and the partition decide which node,
//! so that both start about equally many. If a partition is in sync, the comparison exchanges only its root hash.
//! A comparison is routine work for the pacer, until it finds that a replica has missed many writes. A partition that a
//! rebuild has yet to copy is left to the rebuild.

mod backlog;
pub mod repair;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::pacing::Urgency;
use starling_core::progress::DifferenceEstimate;
use starling_core::rebuild::PartitionSizes;
use starling_core::report::{Failure, Role};
use starling_core::ring::{Epoch, Ring};
use starling_core::table_fence::Fence;
use starling_core::token::Partition;
use starling_core::tree::{Answer, Branch, Comparison, Difference, Fingerprint, Pairs, Question, ReplicationClass};
use starling_proto::hello::Class;
use starling_proto::peer::{BranchSum, MAX_BRANCHES, Store};
use starling_proto::repairs::RepairJob;
use starling_proto::trace::Trace;
use starling_storage::{Arrival, StoreError};

use self::backlog::Backlogs;
use crate::cluster::Cluster;
use crate::cluster::link::Link;
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;
use crate::runtime::jobs::Job;
use crate::runtime::lock;
use crate::support::fence_retry::retry_with_new_fence;
use crate::support::tree_sync::{PartitionSync, TreeSync};

/// Differences that are repaired together, so that they share messages and syncs.
const REPAIRS_PER_STEP: usize = 128;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// What one comparison looks for, and what it has found so far.
#[derive(Default)]
pub struct Scope {
    /// Ignore differences in other buckets.
    pub bucket: Option<BucketName>,
    /// An operator has asked for this comparison, so it leaves nothing to a rebuild.
    pub is_requested: bool,
    pub compared: AtomicU64,
    pub differences: AtomicU64,
    /// Objects that still differ: too large to be sent, or unreadable on one side.
    pub skipped: AtomicU64,
}

impl Scope {
    fn urgency(&self) -> Urgency {
        Urgency::of_comparison(self.compared.load(Ordering::Relaxed), self.differences.load(Ordering::Relaxed))
    }

    fn includes(&self, key: &ObjectKey) -> bool {
        self.bucket.as_ref().is_none_or(|bucket| {
            if bucket.explicit_type().is_some() {
                key.bucket() == bucket
            } else {
                key.bucket().as_str() == bucket.as_str()
            }
        })
    }
}

/// When each partition was last compared completely with each peer.
#[derive(Default)]
struct LastCompared(Mutex<BTreeMap<(Partition, NodeId), Instant>>);

impl LastCompared {
    fn note(&self, partition: Partition, peer: NodeId) {
        lock(&self.0).insert((partition, peer), Instant::now());
    }

    /// Keeps the records of these pairs, and forgets all other pairs.
    fn retain(&self, pairs: &Pairs) {
        let is_due = |partition: &Partition, peer: &NodeId| {
            pairs.get(peer).is_some_and(|partitions| partitions.iter().any(|(due, _)| due == partition))
        };
        let mut noted = lock(&self.0);
        noted.retain(|(partition, peer), _| is_due(partition, peer));
        for (peer, partitions) in pairs {
            for (partition, _) in partitions {
                noted.entry((*partition, *peer)).or_insert_with(Instant::now);
            }
        }
    }

    fn oldest(&self) -> Option<Duration> {
        let noted = lock(&self.0);
        noted.values().min().map(Instant::elapsed)
    }
}

pub struct AntiEntropy {
    cluster: Arc<Cluster>,
    sync: Arc<TreeSync>,
    counters: Arc<Counters>,
    last_compared: LastCompared,
    backlogs: Mutex<Backlogs>,
    /// The peer whose failed comparison is the reported obstacle. None if the cause is a damaged object, because repairing
    /// other keys does not fix that object.
    failing_peer: Mutex<Option<NodeId>>,
}

impl AntiEntropy {
    pub fn new(cluster: Arc<Cluster>, sync: Arc<TreeSync>, counters: Arc<Counters>) -> Arc<AntiEntropy> {
        Arc::new(AntiEntropy {
            cluster,
            sync,
            counters,
            last_compared: LastCompared::default(),
            backlogs: Mutex::default(),
            failing_peer: Mutex::default(),
        })
    }

    /// The age of the stalest comparison. A comparison's age counts from its last completion, or else from when it
    /// first became due. `None` if there is nothing to compare.
    pub fn oldest_comparison(&self) -> Option<Duration> {
        self.last_compared.oldest()
    }

    /// Compares this node's partitions with their other primaries, again and again.
    pub async fn compare_regularly(self: Arc<Self>) {
        loop {
            tokio::time::sleep(self.cluster.config.anti_entropy_interval).await;
            let Ok(ring) = self.cluster.serving_ring() else {
                self.change_backlogs(Backlogs::clear);
                self.cluster.jobs.report_obstacle(Job::Repair(RepairJob::AntiEntropy), None);
                continue;
            };
            if fault::is_on(Fault::NeverCompare) {
                continue;
            }
            self.compare_with_all(&ring).await;
        }
    }

    async fn compare_with_all(&self, ring: &Ring) {
        let pairs = ring.read().compared_by(self.cluster.id());
        self.last_compared.retain(&pairs);
        let is_alive = |peer: &NodeId| self.cluster.view().is_alive(*peer);
        self.change_backlogs(|backlogs| backlogs.retain(|peer, _| pairs.contains_key(peer) && is_alive(peer)));
        let mut obstacle = None;
        let mut failing_peer = None;
        for (peer, partitions) in pairs.into_iter().filter(|(peer, _)| is_alive(peer)) {
            let scope = Scope::default();
            if let Err(failure) = self.compare_with(peer, &partitions, ring, &scope).await {
                tracing::debug!(%peer, %failure, "a comparison failed and will be repeated");
                self.cluster.note_failure(peer, failure);
                let is_damage = matches!(failure, Failure::Refused(refusal) if refusal.concerns_the_object());
                failing_peer = (!is_damage).then_some(peer);
                obstacle = Some(format!("anti-entropy keeps failing: {} {failure}", self.cluster.name_of(peer)));
            } else if scope.urgency() == Urgency::Repair && obstacle.is_none() {
                let (peer, found) = (self.cluster.name_of(peer), scope.differences.into_inner());
                obstacle = Some(format!(
                    "each comparison finds new differences; the last comparison with {peer} found {found}"
                ));
            }
        }
        *lock(&self.failing_peer) = failing_peer;
        self.cluster.jobs.report_obstacle(Job::Repair(RepairJob::AntiEntropy), obstacle);
    }

    /// Compares partitions with a peer, and repairs what differs.
    ///
    /// # Errors
    /// Why some partition could not be compared.
    async fn compare_with(
        &self,
        peer: NodeId,
        partitions: &[(Partition, ReplicationClass)],
        ring: &Ring,
        scope: &Scope,
    ) -> Result<(), Failure> {
        let link = self.cluster.links.get(peer, Class::Bulk).ok_or(Failure::Unreachable)?;
        let mut damaged = Ok(());
        let mut unseen = partitions.len();
        for chunk in partitions.chunks(MAX_BRANCHES) {
            unseen -= chunk.len();
            let before = scope.compared.load(Ordering::Relaxed);
            match self.compare_partitions(&link, chunk, unseen, ring, scope).await {
                // One partition is unreadable. Compare the partitions one by one, so that the others are still
                // repaired.
                Err(Failure::Refused(refusal)) if refusal.concerns_the_object() => {
                    scope.compared.store(before, Ordering::Relaxed);
                    for one in chunk.chunks(1) {
                        match self.compare_partitions(&link, one, 0, ring, scope).await {
                            Err(failure @ Failure::Refused(refusal)) if refusal.concerns_the_object() => {
                                let peer = self.cluster.name_of(peer);
                                tracing::error!(%peer, partition = %one[0].0, %failure, "cannot compare a partition");
                                damaged = Err(failure);
                            }
                            compared => compared?,
                        }
                    }
                }
                compared => compared?,
            }
        }
        damaged
    }

    /// `unseen` is the number of further partitions that are compared with this peer afterwards.
    async fn compare_partitions(
        &self,
        link: &Link,
        partitions: &[(Partition, ReplicationClass)],
        unseen: usize,
        ring: &Ring,
        scope: &Scope,
    ) -> Result<(), Failure> {
        let root_of =
            |(partition, least): &(Partition, ReplicationClass)| (Question::about(Branch::root(*partition)), *least);
        let roots = partitions.iter().map(root_of).collect();
        let mut answers = self.in_step(scope, self.sync.exchange(link, ring.epoch(), roots)).await?;
        let sizes_of = |(root, answer): &(BranchSum, Answer)| PartitionSizes::of(root.sum, answer);
        answers.retain(|it| {
            scope.is_requested || !self.is_left_to_rebuild(link.node, it.0.branch.partition, sizes_of(it))
        });
        let differing = answers.iter().filter(|(_, answer)| *answer != Answer::Same);
        let gaps: Vec<u64> = differing.map(|it| sizes_of(it).gap()).collect();
        let equal = answers.len() - gaps.len();
        let mut estimate = DifferenceEstimate::new(gaps, equal, unseen);
        let report = |estimate: &DifferenceEstimate| {
            self.report_differences(link.node, scope, partitions.len() + unseen, estimate.left())
        };
        report(&estimate);
        for (BranchSum { branch: root, least, .. }, answer) in answers {
            if answer != Answer::Same {
                self.counters.partitions_differing.add(1);
                let note = |found, open| {
                    estimate.note(found, open);
                    self.report_repaired(link.node, found);
                    report(&estimate);
                };
                self.repair_partition(link, ring, (root, least), answer, scope, note).await?;
                estimate.end_partition();
                report(&estimate);
            }
            scope.compared.fetch_add(1, Ordering::Relaxed);
            self.counters.partitions_compared.add(1);
            // Record only full comparisons: after a repair of one bucket, other buckets may still differ.
            if scope.bucket.is_none() {
                self.last_compared.note(root.partition, link.node);
            }
        }
        Ok(())
    }

    fn is_left_to_rebuild(&self, peer: NodeId, partition: Partition, sizes: PartitionSizes) -> bool {
        let peer_rebuilds = || self.cluster.view().peer(peer).is_some_and(|peer| peer.announcement.is_rebuilding);
        (sizes.is_left_to_rebuild() && self.cluster.store.is_rebuilding(partition))
            || (sizes.reversed().is_left_to_rebuild() && peer_rebuilds())
    }

    /// Follows the differences down the tree, and merges the objects on both sides. After each step, `note` gets the
    /// number of repaired keys, and the share of the partition that is left.
    async fn repair_partition(
        &self,
        link: &Link,
        ring: &Ring,
        (root, least): (Branch, ReplicationClass),
        answer: Answer,
        scope: &Scope,
        mut note: impl FnMut(u64, f64),
    ) -> Result<(), Failure> {
        let mut comparison = Comparison::of(root.partition);
        // The peer has already answered for the root.
        comparison.next(1);
        let mut partition = PartitionSync::new(&self.sync, link, comparison, least);
        let mut differences = Some(partition.apply(ring.epoch(), vec![(root, answer)]).await?);
        while let Some(mut found) = differences {
            found.retain(|difference| scope.includes(&difference.key) && self.is_shared(link, ring, &difference.key));
            scope.differences.fetch_add(found.len() as u64, Ordering::Relaxed);
            for chunk in found.chunks(REPAIRS_PER_STEP) {
                retry_with_new_fence(&self.cluster, link.node, || self.repair_objects(link, ring, chunk, scope))
                    .await?;
            }
            note(found.len() as u64, partition.open_share());
            differences = self.in_step(scope, partition.next(ring.epoch())).await?;
        }
        Ok(())
    }

    async fn in_step<T>(&self, scope: &Scope, work: impl Future<Output = T>) -> T {
        let _step = self.cluster.store.pacer.begin_step(scope.urgency()).await;
        work.await
    }

    /// Whether both nodes are primaries of the key. Hints are left to handoff.
    fn is_shared(&self, link: &Link, ring: &Ring, key: &ObjectKey) -> bool {
        let primaries = ring.primaries(key);
        primaries.read().contains(&self.cluster.id()) && primaries.read().contains(&link.node)
    }

    async fn repair_objects(
        &self,
        link: &Link,
        ring: &Ring,
        found: &[Difference],
        scope: &Scope,
    ) -> Result<(), Failure> {
        self.fetch_from_peer(link, ring, found, scope).await?;
        self.send_to_peer(link, ring.epoch(), found, scope).await
    }

    async fn fetch_from_peer(
        &self,
        link: &Link,
        ring: &Ring,
        found: &[Difference],
        scope: &Scope,
    ) -> Result<(), Failure> {
        let urgency = scope.urgency();
        let theirs = found.iter().filter(|difference| difference.theirs.is_some());
        let theirs = theirs.filter(|difference| self.cluster.store.fence_of(&difference.key) != Fence::Purged);
        let mut wanted: Vec<ObjectKey> = theirs.map(|difference| difference.key.clone()).collect();
        while !wanted.is_empty() {
            let gc_fence = self.cluster.store.gc_rounds_over(ring.epoch(), &wanted[0]).map_err(store_failure)?;
            let page = match self.sync.fetch(link, ring.epoch(), &wanted, urgency).await {
                // The peer cannot send the first object. Continue with the next one.
                Err(Failure::Refused(refusal)) if refusal.concerns_the_object() => {
                    scope.skipped.fetch_add(1, Ordering::Relaxed);
                    wanted.remove(0);
                    continue;
                }
                fetched => fetched?,
            };
            wanted.drain(..page.looked_at);
            let fetched = page.objects.len();
            let unmerged =
                self.sync.merge_fetched(ring.epoch(), gc_fence, page.objects, Arrival::Replicated, urgency).await?;
            self.counters.objects_repaired.add((fetched - unmerged) as u64);
            scope.skipped.fetch_add(unmerged as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Sends this node's objects, except for those of which the peer already has the same version.
    async fn send_to_peer(
        &self,
        link: &Link,
        epoch: Epoch,
        found: &[Difference],
        scope: &Scope,
    ) -> Result<(), Failure> {
        let store = &self.cluster.store;
        let ours = found.iter().filter(|difference| difference.own.is_some());
        let theirs: BTreeMap<_, _> = ours.map(|difference| (&difference.key, difference.theirs)).collect();
        let mut keys: Vec<ObjectKey> = theirs.keys().map(|key| (*key).clone()).collect();
        while let Some(first) = keys.first() {
            let gc_fence = store.gc_rounds_over(epoch, first).map_err(store_failure)?;
            let (page, _share) = match store.read_page_to_send(&keys).await {
                Err(StoreError::Damaged(reason)) => {
                    tracing::error!(reason, "cannot read an object that a peer lacks");
                    scope.skipped.fetch_add(1, Ordering::Relaxed);
                    keys.remove(0);
                    continue;
                }
                read => read.map_err(store_failure)?,
            };
            keys.drain(..page.looked_at);
            let needed = page.objects.into_iter().filter(|(key, object)| {
                let own = Fingerprint::of(object.clock());
                Some(own) != theirs[key] && !store.will_delete_unmarked(epoch, key, own)
            });
            let requests = needed.map(|(key, object)| Store { epoch, key, object, role: Role::Primary, gc_fence });
            self.send(link, requests.collect(), scope).await?;
        }
        Ok(())
    }

    /// Skips the objects that are too large to be sent, or that the peer cannot merge.
    async fn send(&self, link: &Link, requests: Vec<Store>, scope: &Scope) -> Result<(), Failure> {
        if requests.is_empty() {
            return Ok(());
        }
        self.cluster.store.pacer.wait_for(requests.iter().map(|request| request.object.weight()).sum()).await;
        let mut outcome = Ok(());
        for result in self.in_step(scope, link.store_many(requests, Trace::random(), CALL_TIMEOUT)).await {
            match result {
                Ok(()) => self.counters.objects_repaired.add(1),
                Err(Failure::Refused(refusal)) if refusal.concerns_the_object() => {
                    scope.skipped.fetch_add(1, Ordering::Relaxed);
                }
                Err(_) => outcome = outcome.and(result),
            }
        }
        outcome
    }
}
