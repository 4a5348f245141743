//! Copies a partition from a peer, for a ring change or a rebuild. There are two ways:
//!
//! - [`PartitionCopy::copy_pages`] copies all objects in key order. It fetches the next page while it stores the last.
//! - [`PartitionCopy::copy_differences`] compares the hash trees, and fetches the objects that differ by their keys.
//!   This costs much more for each object, so it is for a partition that is mostly present.
//!
//! The change log does not name the copied keys. It names their source instead, before the objects are stored (R19).

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::join;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::pacing::Urgency;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Epoch, Ring};
use starling_core::settings::Settings;
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcFence;
use starling_core::transition::Pull;
use starling_core::tree::{Comparison, ReplicationClass};
use starling_proto::feed::LogEnd;
use starling_proto::hello::Class;
use starling_proto::peer::{PeerClient, PullPage};
use starling_proto::trace::Trace;
use tokio::sync::Mutex;

use crate::cluster::Cluster;
use crate::cluster::link::{Link, peer_failure};
use crate::local_store::store_failure;
use crate::support::tree_sync::{CALL_TIMEOUT, KEYS_PER_FETCH, PartitionSync, SyncError, TreeSync};

/// Progress is noted at most this often, because a note can cost a sync.
const NOTE_INTERVAL: Duration = Duration::from_secs(1);
/// Nothing is fetched ahead of a larger page, so that two very large objects are not in memory at once.
const MAX_BYTES_TO_READ_AHEAD: usize = 2 << 20;
/// A partition gives up its turn if a page takes longer than this. A frozen source would otherwise stop all partitions.
const MAX_WAIT_IN_TURN: Duration = Duration::from_secs(1);

/// The service that a partition is copied for.
pub trait Destination: Sync {
    /// The ring under which the next step runs.
    ///
    /// # Errors
    /// The copy cannot continue now.
    fn ring(&self) -> Result<Arc<Ring>, Failure>;

    fn urgency(&self, ring: &Ring) -> Urgency;

    /// Whether this node needs the key.
    fn wants(&self, ring: &Ring, key: &ObjectKey) -> bool;

    /// Makes the objects durable.
    fn store(&self, copies: Copies) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Notes that all objects up to this key are durable.
    fn note_progress(&self, pull: Pull, last: ObjectKey) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// Objects of one partition that a peer has sent.
pub struct Copies {
    pub epoch: Epoch,
    pub urgency: Urgency,
    /// This node's GC fence before it asked for the objects (R11).
    pub gc_fence: GcFence,
    pub objects: Vec<(ObjectKey, Object)>,
    /// The size of the objects on the wire.
    pub bytes: usize,
}

pub struct PartitionCopy {
    cluster: Arc<Cluster>,
    sync: Arc<TreeSync>,
    /// Only one partition stores pages at a time. The store then receives records in key order, so RocksDB flushes SST
    /// files that do not overlap, and can move them down the levels without rewriting them. Only the pages of
    /// distant sources interleave.
    turn: Mutex<()>,
}

impl PartitionCopy {
    pub fn new(cluster: Arc<Cluster>, sync: Arc<TreeSync>) -> PartitionCopy {
        PartitionCopy { cluster, sync, turn: Mutex::default() }
    }

    /// Copies all objects after the key `after`.
    pub async fn copy_pages(
        &self,
        to: &impl Destination,
        pull: Pull,
        after: Option<ObjectKey>,
    ) -> Result<(), SyncError> {
        let (mut page, mut next) = self.fetch_page(to, pull, after).await?;
        let (mut turn, mut noted) = (None, Instant::now());
        loop {
            if turn.is_none() {
                turn = Some(self.turn.lock().await);
            }
            self.cluster.store.pacer.wait_for(page.bytes).await;
            let Some(last) = next else { return to.store(page).await.map_err(SyncError::Local) };
            let reads_ahead = page.bytes <= MAX_BYTES_TO_READ_AHEAD;
            // Other partitions store their pages while the next page comes from a distant source.
            let short_turn = turn.take_if(|_| !self.cluster.distance_to(pull.source).is_zero());
            let store = to.store(page).inspect(|_| drop(short_turn));
            let fetch = release_if_slow(&mut turn, self.fetch_page(to, pull, Some(last.clone())));
            let (stored, fetched) = if reads_ahead { join(store, fetch).await } else { (store.await, fetch.await) };
            stored.map_err(SyncError::Local)?;
            if fetched.is_err() || noted.elapsed() >= NOTE_INTERVAL {
                to.note_progress(pull, last).await.map_err(SyncError::Local)?;
                noted = Instant::now();
            }
            (page, next) = fetched?;
        }
    }

    /// Copies the objects that the source has, and that differ from this node's.
    pub async fn copy_differences(&self, to: &impl Destination, pull: Pull) -> Result<(), SyncError> {
        let link = self.link_to(pull)?;
        let comparison = Comparison::of(pull.partition);
        let mut comparison = PartitionSync::new(&self.sync, &link, comparison, ReplicationClass::ANY);
        let mut wanted = Vec::new();
        loop {
            let ring = to.ring().map_err(SyncError::Local)?;
            let Some(found) = comparison.next(ring.epoch()).await? else { break };
            let theirs = found.into_iter().filter(|difference| difference.theirs.is_some());
            wanted.extend(theirs.map(|difference| difference.key).filter(|key| to.wants(&ring, key)));
            while wanted.len() >= KEYS_PER_FETCH {
                self.copy_first(to, pull, &mut wanted).await?;
            }
        }
        while !wanted.is_empty() {
            self.copy_first(to, pull, &mut wanted).await?;
        }
        // Even if nothing differs, the source may have logged deletes whose tombstones are gone.
        self.note_source(&*to.ring().map_err(SyncError::Local)?, pull).await
    }

    /// Records if the source may itself have lacked strict writes (R28). Call this after the records are copied, and before
    /// the copy is recorded as complete.
    pub async fn check_source(&self, to: &impl Destination, pull: Pull) -> Result<(), SyncError> {
        let ask = (to.ring().map_err(SyncError::Local)?.epoch(), pull.partition);
        let call = |client: Arc<PeerClient>, context| async move { client.abstains(context, ask.into()).await };
        let abstains = self.link_to(pull)?.call(Trace::random(), CALL_TIMEOUT, call).await;
        if !abstains.and_then(|abstains| abstains.map_err(peer_failure)).map_err(SyncError::Remote)? {
            return Ok(());
        }
        let noted = self.cluster.store.change(move |store| store.note_abstained(pull)).await;
        noted.map_err(|error| SyncError::Local(store_failure(error)))
    }

    /// # Errors
    /// The source is not a member.
    pub fn link_to(&self, pull: Pull) -> Result<Arc<Link>, SyncError> {
        self.cluster.links.get(pull.source, Class::Bulk).ok_or(SyncError::Remote(Failure::Unreachable))
    }

    /// Returns a page, and the key after which the next page begins.
    async fn fetch_page(
        &self,
        to: &impl Destination,
        pull: Pull,
        after: Option<ObjectKey>,
    ) -> Result<(Copies, Option<ObjectKey>), SyncError> {
        let (ring, link) = (to.ring().map_err(SyncError::Local)?, self.link_to(pull)?);
        let (epoch, partition) = (ring.epoch(), pull.partition);
        let gc_fence = self.cluster.store.rounds_over(epoch, partition);
        let request = PullPage { epoch, partition, after, bytes: self.cluster.store.pacer.page_bytes() };
        let call = |client: Arc<PeerClient>, context| async move { client.pull(context, request.into()).await };
        let page = link.call(Trace::random(), CALL_TIMEOUT, call).await;
        let page = page.and_then(|page| page.map_err(peer_failure)).map_err(SyncError::Remote)?;
        let bytes = page.objects.len();
        let mut objects = self.sync.decode(page.objects, page.checksum).await.map_err(SyncError::Remote)?;
        objects.retain(|(key, _)| to.wants(&ring, key));
        self.note_source(&ring, pull).await?;
        Ok((Copies { epoch, urgency: to.urgency(&ring), gc_fence, objects, bytes }, page.next))
    }

    /// Copies as many of the keys as fit into one page, and removes them from the list.
    async fn copy_first(&self, to: &impl Destination, pull: Pull, keys: &mut Vec<ObjectKey>) -> Result<(), SyncError> {
        let (ring, link) = (to.ring().map_err(SyncError::Local)?, self.link_to(pull)?);
        let epoch = ring.epoch();
        let gc_fence = self.cluster.store.rounds_over(epoch, pull.partition);
        let urgency = to.urgency(&ring);
        let found = self.sync.fetch(&link, epoch, keys, urgency).await.map_err(SyncError::Remote)?;
        keys.drain(..found.looked_at);
        self.note_source(&ring, pull).await?;
        let copies = Copies { epoch, urgency, gc_fence, objects: found.objects, bytes: found.bytes };
        to.store(copies).await.map_err(SyncError::Local)
    }

    /// Logs how far the source's log reaches now. That includes the changes of all objects that the source has sent so far.
    async fn note_source(&self, ring: &Ring, pull: Pull) -> Result<(), SyncError> {
        let (store, link) = (&self.cluster.store, self.link_to(pull)?);
        if !store.has_feeds() {
            return Ok(());
        }
        let source = ring.directory_of(pull.source).ok_or(SyncError::Remote(Failure::Refused(Refusal::NotAMember)))?;
        let ask = LogEnd { epoch: ring.epoch(), settings: Settings::default(), bucket: None };
        let up_to = link.log_end(ask, Trace::random(), CALL_TIMEOUT).await.map_err(SyncError::Remote)?.end;
        let noted = store.change(move |store| store.note_copy(pull.partition, source, up_to)).await;
        noted.map_err(|error| SyncError::Local(store_failure(error)))
    }
}

async fn release_if_slow<G, T>(turn: &mut Option<G>, fetch: impl Future<Output = T>) -> T {
    let mut fetch = pin!(fetch);
    if let Ok(page) = tokio::time::timeout(MAX_WAIT_IN_TURN, &mut fetch).await {
        return page;
    }
    *turn = None;
    fetch.await
}

/// Orders the sources of a partition, so that each peer is the first source of some partitions.
pub fn spread<T>(partition: Partition, sources: &mut [T]) {
    sources.rotate_left(usize::from(partition.0).checked_rem(sources.len()).unwrap_or(0));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_partition_that_waits_long_for_its_source_gives_up_its_turn() {
        for (wait, kept) in [(MAX_WAIT_IN_TURN / 2, Some(())), (MAX_WAIT_IN_TURN * 2, None)] {
            let mut turn = Some(());
            release_if_slow(&mut turn, tokio::time::sleep(wait)).await;
            assert_eq!(turn, kept);
        }
    }
}
