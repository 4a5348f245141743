//! Streaming: copies the partitions that this node is about to become a primary of (R16).
//!
//! Each partition is copied from each of its old primaries. The first source is read page by page, in key order. From
//! the other sources, only objects that differ in the hash trees are fetched, so that little is sent twice
//! (`support/partition_copy.rs`). Pages are durable before the progress is recorded, so an interrupted copy
//! continues close to where it stopped.
//!
//! A source counts only if it had adopted this ring change, in any of its epochs, when it read the data. Until then,
//! the source may still accept writes that go only to the old layout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::layout::LayoutVersion;
use starling_core::name::ObjectKey;
use starling_core::pacing::Urgency;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Phase, Ring};
use starling_core::token::Partition;
use starling_core::transition::Pull;
use starling_proto::control::{CopyProgress, Transfers};
use starling_proto::peer::{PeerError, PullPage, PulledPage};
use starling_proto::repairs::RepairJob;
use starling_storage::{Pulled, Store};

use crate::cluster::Cluster;
use crate::cluster::capacity::Capacity;
use crate::local_store::pacer::PAGE_BYTES;
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;
use crate::runtime::jobs::Job;
use crate::runtime::lock;
use crate::services::indexes::Indexes;
use crate::support::failing_peers::{FailedSources, FailingPeers};
use crate::support::partition_copy::{Copies, Destination, PartitionCopy, spread};
use crate::support::tree_sync::{SyncError, TreeSync, encode_page, unreadable};

/// Pause before a failed round is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// What is left to copy of one partition.
#[derive(Default)]
struct Remaining {
    /// Each source, with the last key that was copied from it.
    pulls: Vec<(Pull, Option<ObjectKey>)>,
    /// One source has been copied completely.
    has_one: bool,
}

/// The progress of one ring change since this process began to work on it.
struct ChangeProgress {
    version: LayoutVersion,
    since: Instant,
    finished: usize,
    partitions_left: u64,
    keys: u64,
    bytes: u64,
    failing: FailingPeers,
}

impl ChangeProgress {
    fn begin(version: LayoutVersion) -> ChangeProgress {
        let failing = FailingPeers::default();
        ChangeProgress { version, since: Instant::now(), finished: 0, partitions_left: 0, keys: 0, bytes: 0, failing }
    }
}

pub struct Streaming {
    cluster: Arc<Cluster>,
    sync: Arc<TreeSync>,
    copy: PartitionCopy,
    indexes: Arc<Indexes>,
    counters: Arc<Counters>,
    progress: Mutex<Option<ChangeProgress>>,
}

impl Streaming {
    pub fn new(
        cluster: Arc<Cluster>,
        sync: Arc<TreeSync>,
        indexes: Arc<Indexes>,
        counters: Arc<Counters>,
    ) -> Arc<Streaming> {
        let copy = PartitionCopy::new(Arc::clone(&cluster), Arc::clone(&sync));
        Arc::new(Streaming { cluster, sync, copy, indexes, counters, progress: Mutex::default() })
    }

    /// Copies new partitions whenever a ring change needs it.
    pub async fn copy_new_partitions(self: Arc<Self>) {
        let mut rings = self.cluster.watch_ring();
        loop {
            rings.mark_unchanged();
            let copied = self.copy_for_next_layout().await;
            if let Err(failure) = &copied {
                tracing::debug!(%failure, "streaming failed and will be repeated");
            }
            self.report_round(copied.err());
            tokio::select! {
                Ok(()) = rings.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if copied.is_err() => {}
            }
        }
    }

    /// The number of pulls that are complete, and of all pulls of this ring change.
    pub async fn pulls_done(&self) -> (usize, usize) {
        let store = &self.cluster.store;
        let Some(ring) = store.ring() else { return (0, 0) };
        let (wanted, version) = (ring.pulls_of(self.cluster.id()), ring.newest().version());
        if store.progress().is_ok_and(|progress| progress.copied == Some(version)) {
            return (wanted.len(), wanted.len());
        }
        let begun = store.read(move |store| store.pulls(version)).await.unwrap_or_default();
        (begun.values().filter(|pulled| **pulled == Pulled::All).count(), wanted.len())
    }

    /// What this node has to send and receive because of ring changes, and how far that is.
    pub async fn transfers(&self) -> Transfers {
        let (done, all) = self.pulls_done().await;
        let ring = self.cluster.store.ring();
        let version = ring.as_ref().map(|ring| ring.newest().version());
        let progress = lock(&self.progress);
        let progress = progress.as_ref().filter(|progress| Some(progress.version) == version);
        let copying = (all > 0).then(|| CopyProgress {
            done,
            all,
            lasting: progress.map_or(Duration::ZERO, |progress| progress.since.elapsed()),
            finished: progress.map_or(0, |progress| progress.finished),
            keys: progress.map_or(0, |progress| progress.keys),
            bytes: progress.map_or(0, |progress| progress.bytes),
            stalled: progress.map(|progress| progress.failing.report()).unwrap_or_default(),
        });
        let held = self.cluster.store.hints().into_values().max().unwrap_or(0);
        // A node that has left must stay up until the log says that it holds nothing.
        let is_needed = ring.as_ref().is_some_and(|ring| ring.handing_off().contains_key(&self.cluster.id()));
        let held = held.max(u64::from(is_needed));
        let most_bytes_a_second = self.cluster.store.pacer.capacity();
        Transfers { epoch: ring.map(|ring| ring.epoch()), copying, held, most_bytes_a_second }
    }

    fn report_round(&self, failure: Option<Failure>) {
        let (job, jobs) = (RepairJob::RingChange, &self.cluster.jobs);
        if failure.is_none() || self.cluster.serving_ring().is_err() {
            jobs.report_backlog(job, 0);
            return jobs.report_obstacle(Job::Repair(job), None);
        }
        let progress = lock(&self.progress);
        jobs.report_obstacle(
            Job::Repair(job),
            progress.as_ref().and_then(|it| it.failing.obstacle(&self.cluster, job, failure)),
        );
    }

    fn count_partitions(&self, left: impl FnOnce(u64) -> u64) {
        self.update_progress(|progress| {
            progress.partitions_left = left(progress.partitions_left);
            self.cluster.jobs.report_backlog(RepairJob::RingChange, progress.partitions_left);
        });
    }

    async fn copy_for_next_layout(&self) -> Result<(), Failure> {
        let ring = self.cluster.serving_ring()?;
        let version = ring.newest().version();
        let copied = self.cluster.store.progress().map_err(store_failure)?.copied;
        if ring.phase() != Phase::Dual || copied == Some(version) {
            return Ok(());
        }
        let wanted = ring.pulls_of(self.cluster.id());
        let begun = self.cluster.store.read(move |store| store.pulls(version)).await.map_err(store_failure)?;
        let partitions = remaining(&wanted, &begun);
        lock(&self.progress).take_if(|progress| progress.version != version);
        lock(&self.progress).get_or_insert_with(|| ChangeProgress::begin(version));
        self.copy_round(version, partitions.into_values().collect()).await?;
        self.cluster.store.change(move |store| store.note_copied(version)).await.map_err(store_failure)?;
        tracing::info!(%version, "copied all new partitions");
        Ok(())
    }

    /// # Errors
    /// One of the failures that occurred. Some data is then still to be copied.
    async fn copy_round(&self, version: LayoutVersion, partitions: Vec<Remaining>) -> Result<(), Failure> {
        if !partitions.is_empty() {
            tracing::info!(%version, partitions = partitions.len(), "copying new partitions");
        }
        self.count_partitions(|_| partitions.len() as u64);
        let failed = FailedSources::default();
        let copy = |remaining| self.copy_partition(version, remaining, &failed);
        let at_once = self.cluster.config.memory.parallel_partitions;
        let copied = stream::iter(partitions).map(copy).buffer_unordered(at_once).try_collect::<()>().await;
        let failures = failed.get().clone();
        let first = failures.first_key_value().map(|(_, failure)| *failure);
        self.update_progress(|progress| progress.failing.end_round(&failures));
        copied.and(first.map_or(Ok(()), Err))
    }

    /// # Errors
    /// Only failures of this node. Failures of sources go to `failed`.
    async fn copy_partition(
        &self,
        version: LayoutVersion,
        remaining: Remaining,
        failed: &FailedSources,
    ) -> Result<(), Failure> {
        let Remaining { pulls, mut has_one } = remaining;
        let to = NextLayout { streaming: self, version };
        let mut pulls_left = pulls.len();
        for (pull, after) in pulls {
            if failed.contains(pull.source) {
                continue;
            }
            let copy = async {
                match after {
                    None if has_one => self.copy.copy_differences(&to, pull).await?,
                    after => self.copy.copy_pages(&to, pull, after).await?,
                }
                self.indexes.complete_entries(&to, pull).await?;
                self.copy.check_source(&to, pull).await
            };
            match copy.await {
                Ok(()) => {
                    self.record_pull(version, pull, Pulled::All).await?;
                    has_one = true;
                    pulls_left -= 1;
                }
                Err(SyncError::Local(failure)) => return Err(failure),
                Err(SyncError::Remote(failure)) => {
                    self.cluster.note_failure(pull.source, failure);
                    failed.add(pull.source, failure);
                    self.update_progress(|progress| progress.failing.note(pull.source, failure));
                }
            }
        }
        if pulls_left == 0 {
            self.count_partitions(|left| left.saturating_sub(1));
        }
        Ok(())
    }

    /// Records the progress of a pull. The copied objects have to be durable first.
    async fn record_pull(&self, version: LayoutVersion, pull: Pull, pulled: Pulled) -> Result<(), Failure> {
        let is_over = pulled == Pulled::All;
        let noted = self.cluster.store.change(move |store| store.note_pulled(version, &pull, &pulled)).await;
        noted.map_err(store_failure)?;
        self.update_progress(|progress| {
            progress.failing.clear(pull.source);
            progress.finished += usize::from(is_over);
        });
        Ok(())
    }

    fn count_copied(&self, keys: usize, bytes: usize) {
        self.counters.objects_copied.add(keys as u64);
        self.counters.bytes_copied.add(bytes as u64);
        self.update_progress(|progress| {
            progress.keys += keys as u64;
            progress.bytes += bytes as u64;
        });
    }

    /// A page of the objects that another node copies from this one, for the next layout or for its rebuild.
    ///
    /// # Errors
    /// [`PeerError`]. It is also an error if this node may still accept writes that go only to the old layout, because
    /// the copy would miss them.
    pub async fn answer_pull(
        &self,
        to: NodeId,
        request: PullPage,
        capacity: Capacity,
    ) -> Result<PulledPage, PeerError> {
        let PullPage { epoch, partition, after, bytes } = request;
        let bytes = bytes.min(PAGE_BYTES);
        let _step = self.cluster.store.pacer.begin_step(self.urgency_of_pull(to)?).await;
        self.sync.check_adopted(epoch)?;
        let ring = self.cluster.serving_ring()?;
        let read = move |store: &Store| {
            let is_gained = ring.pulls_of(to).iter().any(|pull| pull.partition == partition);
            let is_wanted =
                |key: &ObjectKey| if is_gained { ring.is_pulled(key, to) } else { ring.read().is_primary_of(key, to) };
            let page = store.page(partition, after.as_ref(), bytes, is_wanted)?;
            let (objects, checksum) = encode_page(&page.objects, capacity)?;
            Ok(PulledPage { objects, checksum, next: page.next })
        };
        let page = self.cluster.store.read_in(epoch, read).await.map_err(unreadable)?;
        self.cluster.store.pacer.note_moved(page.objects.len());
        Ok(page)
    }

    fn urgency_of_pull(&self, to: NodeId) -> Result<Urgency, PeerError> {
        let ring = self.cluster.serving_ring()?;
        let is_rebuilding = self.cluster.view().peer(to).is_some_and(|peer| peer.announcement.is_rebuilding);
        Ok(if is_rebuilding { Urgency::Repair } else { Urgency::of_ring_change(&ring) })
    }

    fn update_progress(&self, change: impl FnOnce(&mut ChangeProgress)) {
        if let Some(progress) = lock(&self.progress).as_mut() {
            change(progress);
        }
    }
}

/// Takes the copies for the layout `version`.
struct NextLayout<'a> {
    streaming: &'a Streaming,
    version: LayoutVersion,
}

impl Destination for NextLayout<'_> {
    /// Fails if the ring change has ended, or if the store may still accept writes of an earlier epoch. A comparison
    /// would miss those writes.
    fn ring(&self) -> Result<Arc<Ring>, Failure> {
        let cluster = &self.streaming.cluster;
        let ring = cluster.serving_ring()?;
        let is_under_way = ring.phase() == Phase::Dual && ring.newest().version() == self.version;
        let adopted = cluster.store.progress().map_err(store_failure)?.adopted;
        if is_under_way && adopted >= ring.epoch() { Ok(ring) } else { Err(Failure::Refused(Refusal::OtherLayout)) }
    }

    fn urgency(&self, ring: &Ring) -> Urgency {
        Urgency::of_ring_change(ring)
    }

    fn wants(&self, ring: &Ring, key: &ObjectKey) -> bool {
        ring.is_pulled(key, self.streaming.cluster.id())
    }

    async fn store(&self, Copies { epoch, urgency, objects, bytes, .. }: Copies) -> Result<(), Failure> {
        self.streaming.count_copied(objects.len(), bytes);
        if fault::is_on(Fault::LosePage) && objects.first().is_some_and(|(key, _)| key.key().len() % 2 == 0) {
            return Ok(());
        }
        let store = &self.streaming.cluster.store;
        let results = store.in_batches(urgency, objects, |batch| store.copy_many(epoch, batch)).await;
        results.into_iter().collect::<Result<(), _>>().map_err(store_failure)
    }

    async fn note_progress(&self, pull: Pull, last: ObjectKey) -> Result<(), Failure> {
        self.streaming.record_pull(self.version, pull, Pulled::UpTo(last)).await
    }
}

/// What is left to copy, by partition. `begun` is the recorded progress.
fn remaining(wanted: &BTreeSet<Pull>, begun: &BTreeMap<Pull, Pulled>) -> BTreeMap<Partition, Remaining> {
    let mut all: BTreeMap<Partition, Remaining> = BTreeMap::new();
    for pull in wanted {
        let of_partition = all.entry(pull.partition).or_default();
        match begun.get(pull) {
            Some(Pulled::All) => of_partition.has_one = true,
            Some(Pulled::UpTo(key)) => of_partition.pulls.push((*pull, Some(key.clone()))),
            None => of_partition.pulls.push((*pull, None)),
        }
    }
    all.retain(|_, remaining| !remaining.pulls.is_empty());
    for (partition, Remaining { pulls, .. }) in &mut all {
        spread(*partition, pulls);
        // An interrupted copy continues first. The other sources then only need a comparison.
        pulls.sort_by_key(|(_, after)| after.is_none());
    }
    all
}
