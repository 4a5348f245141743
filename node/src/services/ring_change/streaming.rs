//! Streaming: copies the partitions that this node is about to become a primary of (R16).
//!
//! Each partition is copied from each of its old primaries. The first source is read page by page, in key order. From
//! the other sources, only objects that differ in the hash trees are fetched, so that little is sent twice. A page is
//! durable before the progress is recorded, so an interrupted copy continues where it stopped.
//!
//! A source counts only if it had adopted this ring change, in any of its epochs, when it read the data. Until then,
//! the source may still accept writes that go only to the old layout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use starling_core::codec;
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::layout::LayoutVersion;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Epoch, Phase};
use starling_core::token::Partition;
use starling_core::transition::Pull;
use starling_core::tree::{Comparison, ReplicationClass};
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::control::{CopyProgress, Transfers};
use starling_proto::hello::Class;
use starling_proto::peer::{PeerClient, PeerError, PullPage, PulledPage};
use starling_proto::trace::Trace;
use starling_storage::{Page, Pulled, Store};
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::Cluster;
use crate::cluster::capacity::Capacity;
use crate::cluster::link::peer_failure;
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;
use crate::runtime::lock;
use crate::support::failing_peers::{FailedSources, FailingPeers};
use crate::support::tree_sync::{
    CALL_TIMEOUT, KEYS_PER_FETCH, PAGE_BYTES, PartitionSync, SyncError, TreeSync, unreadable,
};

/// Objects of a page that are stored at once, so that they share syncs.
const PARALLEL_STORES: usize = 64;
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
    keys: u64,
    bytes: u64,
    failing: FailingPeers,
}

impl ChangeProgress {
    fn begin(version: LayoutVersion) -> ChangeProgress {
        let failing = FailingPeers::default();
        ChangeProgress { version, since: Instant::now(), finished: 0, keys: 0, bytes: 0, failing }
    }
}

pub struct Streaming {
    cluster: Arc<Cluster>,
    sync: Arc<TreeSync>,
    counters: Arc<Counters>,
    progress: Mutex<Option<ChangeProgress>>,
}

impl Streaming {
    pub fn new(cluster: Arc<Cluster>, sync: Arc<TreeSync>, counters: Arc<Counters>) -> Arc<Streaming> {
        Arc::new(Streaming { cluster, sync, counters, progress: Mutex::default() })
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
        let most_bytes_a_second = self.cluster.config.handoff_rate;
        Transfers { epoch: ring.map(|ring| ring.epoch()), copying, held, most_bytes_a_second }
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
        for (pull, after) in pulls {
            if failed.contains(pull.source) {
                continue;
            }
            let copied = match after {
                None if has_one => self.copy_differences(version, pull).await,
                after => self.copy_pages(version, pull, after).await,
            };
            match copied {
                Ok(()) => has_one = true,
                Err(SyncError::Local(failure)) => return Err(failure),
                Err(SyncError::Remote(failure)) => {
                    self.cluster.note_failure(pull.source, failure);
                    failed.add(pull.source, failure);
                    self.update_progress(|progress| progress.failing.note(pull.source, failure));
                }
            }
        }
        Ok(())
    }

    async fn copy_pages(
        &self,
        version: LayoutVersion,
        pull: Pull,
        mut after: Option<ObjectKey>,
    ) -> Result<(), SyncError> {
        loop {
            let epoch = self.epoch_of_change(version).map_err(SyncError::Local)?;
            let page = self.fetch_page(epoch, &pull, after).await.map_err(SyncError::Remote)?;
            self.store_copies(epoch, page.objects).await.map_err(SyncError::Local)?;
            let pulled = page.next.clone().map_or(Pulled::All, Pulled::UpTo);
            self.record_pull(version, pull, pulled).await.map_err(SyncError::Local)?;
            match page.next {
                None => return Ok(()),
                next => after = next,
            }
        }
    }

    /// Copies from a further source of a partition: most of its objects are already here.
    async fn copy_differences(&self, version: LayoutVersion, pull: Pull) -> Result<(), SyncError> {
        let link = self.cluster.links.get(pull.source, Class::Bulk).ok_or(SyncError::Remote(Failure::Unreachable))?;
        let mut partition =
            PartitionSync::new(&self.sync, &link, Comparison::of(pull.partition), ReplicationClass::ANY);
        loop {
            let epoch = self.epoch_of_change(version).map_err(SyncError::Local)?;
            let Some(found) = partition.next(epoch).await? else { break };
            let ring = self.cluster.serving_ring().map_err(|not| SyncError::Local(not.into()))?;
            let theirs = found.into_iter().filter(|difference| difference.theirs.is_some());
            let theirs = theirs.map(|difference| difference.key).filter(|key| ring.is_pulled(key, self.cluster.id()));
            let mut wanted: Vec<ObjectKey> = theirs.collect();
            while !wanted.is_empty() {
                let epoch = self.epoch_of_change(version).map_err(SyncError::Local)?;
                let keys = wanted.iter().take(KEYS_PER_FETCH).cloned().collect();
                let (objects, looked_at) = self.sync.fetch(&link, epoch, keys).await.map_err(SyncError::Remote)?;
                wanted.drain(..looked_at);
                let bytes: usize = objects.iter().map(|(key, object)| key.key().len() + object.value_bytes()).sum();
                self.count_copied(objects.len(), bytes);
                self.store_copies(epoch, objects).await.map_err(SyncError::Local)?;
            }
        }
        self.record_pull(version, pull, Pulled::All).await.map_err(SyncError::Local)
    }

    /// # Errors
    /// The ring change has ended, or the store may still accept writes of an earlier epoch. A comparison would miss
    /// those writes.
    fn epoch_of_change(&self, version: LayoutVersion) -> Result<Epoch, Failure> {
        let ring = self.cluster.serving_ring()?;
        let is_under_way = ring.phase() == Phase::Dual && ring.newest().version() == version;
        let adopted = self.cluster.store.progress().map_err(store_failure)?.adopted;
        if is_under_way && adopted >= ring.epoch() {
            Ok(ring.epoch())
        } else {
            Err(Failure::Refused(Refusal::OtherLayout))
        }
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

    /// # Errors
    /// Failures of the source; also if the page does not match its checksum.
    async fn fetch_page(&self, epoch: Epoch, pull: &Pull, after: Option<ObjectKey>) -> Result<Page, Failure> {
        let link = self.cluster.links.get(pull.source, Class::Bulk).ok_or(Failure::Unreachable)?;
        let request = PullPage { epoch, partition: pull.partition, after, bytes: PAGE_BYTES };
        let call = |client: Arc<PeerClient>, context| async move { client.pull(context, request.into()).await };
        let pulled = link.call(Trace::random(), CALL_TIMEOUT, call).await?.map_err(peer_failure)?;
        self.cluster.store.pace.wait_for(pulled.objects.len()).await;
        let damaged = Failure::Refused(Refusal::Damaged);
        if xxh3_64(&pulled.objects) != pulled.checksum {
            tracing::error!("a page of a partition does not match its checksum");
            return Err(damaged);
        }
        let objects = codec::decode(&pulled.objects, MAX_LARGE_BYTES, "a page of a copy").map_err(|_| damaged)?;
        let page = Page { objects, next: pulled.next };
        self.count_copied(page.objects.len(), pulled.objects.len());
        Ok(page)
    }

    async fn store_copies(&self, epoch: Epoch, objects: Vec<(ObjectKey, Object)>) -> Result<(), Failure> {
        if fault::is_on(Fault::LosePage) && objects.first().is_some_and(|(key, _)| key.key().len() % 2 == 0) {
            return Ok(());
        }
        let copy = |(key, object)| self.cluster.store.copy(epoch, key, object);
        let stored = stream::iter(objects).map(copy).buffer_unordered(PARALLEL_STORES);
        stored.try_collect::<()>().await.map_err(store_failure)
    }

    /// A page of the objects that another node copies from this one.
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
        self.cluster.store.pace.yield_to_requests(bytes).await;
        self.sync.check_adopted(epoch)?;
        let ring = self.cluster.serving_ring()?;
        let read = move |store: &Store| store.page(partition, after.as_ref(), bytes, |key| ring.is_pulled(key, to));
        let page = self.cluster.store.read_in(epoch, read).await.map_err(unreadable)?;
        let objects = codec::encode(&page.objects);
        if objects.len() > capacity.payload || !page.objects.iter().all(|(key, object)| capacity.takes(key, object)) {
            return Err(PeerError::Refused(Refusal::TooLarge));
        }
        Ok(PulledPage { checksum: xxh3_64(&objects), objects: objects.into(), next: page.next })
    }

    fn update_progress(&self, change: impl FnOnce(&mut ChangeProgress)) {
        if let Some(progress) = lock(&self.progress).as_mut() {
            change(progress);
        }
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
    all
}
