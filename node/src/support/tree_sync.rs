//! Comparing a partition with a peer by hash trees, and fetching the objects that differ.
//!
//! Anti-entropy, streaming and the rebuild of a lost disk use this module. Every request carries its epoch, as all
//! requests for data do.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use starling_core::codec;
use starling_core::name::ObjectKey;
use starling_core::object::{BorrowedObject, Object};
use starling_core::pacing::Urgency;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Epoch;
use starling_core::tombstone_gc::GcFence;
use starling_core::tree::{Answer, Branch, Comparison, Difference, Question, ReplicationClass, answer};
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::peer::{BranchSum, Compare, Fetch, Fetched, MAX_BRANCHES, PeerClient, PeerError};
use starling_proto::trace::Trace;
use starling_storage::Arrival;
use starling_storage::store::pages::Lookup;
use starling_storage::{Store, StoreError};
use tokio::sync::Semaphore;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::Cluster;
use crate::cluster::capacity::Capacity;
use crate::cluster::link::{Link, peer_failure};
use crate::local_store::pacer::PAGE_BYTES;
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;

/// Longest wait for a page of objects or a comparison.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The most keys in one request for objects.
pub const KEYS_PER_FETCH: usize = 1024;
/// A larger page is decoded on a blocking thread, so that requests do not wait for it.
const MAX_BYTES_TO_DECODE_INLINE: usize = 64 << 10;
/// Branches of one partition in one request.
const BRANCHES_PER_REQUEST: usize = 32;
/// Limits concurrent reads of hash trees, so that most disk threads stay free for requests. After a crash, reading a
/// tree can mean a long scan of its leaves.
const MAX_TREE_READS: usize = 4;

/// Why a transfer cannot continue.
pub enum SyncError {
    /// This node failed.
    Local(Failure),
    /// The peer failed.
    Remote(Failure),
}

impl From<SyncError> for Failure {
    fn from((SyncError::Local(failure) | SyncError::Remote(failure)): SyncError) -> Failure {
        failure
    }
}

pub struct TreeSync {
    cluster: Arc<Cluster>,
    counters: Arc<Counters>,
    tree_reads: Arc<Semaphore>,
}

impl TreeSync {
    pub fn new(cluster: Arc<Cluster>, counters: Arc<Counters>) -> Arc<TreeSync> {
        Arc::new(TreeSync { cluster, counters, tree_reads: Arc::new(Semaphore::new(MAX_TREE_READS)) })
    }

    /// Sends this node's hash sums of some tree branches to a peer, and returns each sum with the peer's answer.
    pub async fn exchange(
        &self,
        link: &Link,
        epoch: Epoch,
        questions: Vec<(Question, ReplicationClass)>,
    ) -> Result<Vec<(BranchSum, Answer)>, SyncError> {
        let sums = move |store: &Store| -> Result<Vec<BranchSum>, StoreError> {
            let compared = |(question, least): (Question, ReplicationClass)| {
                Ok(BranchSum { branch: question.branch, least, sum: question.sum(&store.tree(least)?)? })
            };
            questions.into_iter().map(compared).collect()
        };
        let branches = self.read_trees(epoch, sums).await;
        let branches = branches.map_err(|error| SyncError::Local(store_failure(error)))?;
        let request = Compare { epoch, branches: branches.clone() };
        let call = |client: Arc<PeerClient>, context| async move { client.compare(context, request.into()).await };
        let answers = link.call(Trace::random(), CALL_TIMEOUT, call).await;
        let answers = answers.and_then(|answers| answers.map_err(peer_failure)).map_err(SyncError::Remote)?;
        if answers.len() != branches.len() {
            tracing::error!(
                asked = branches.len(),
                answered = answers.len(),
                "a peer did not answer for every branch of a hash tree"
            );
            return Err(SyncError::Remote(Failure::Refused(Refusal::Damaged)));
        }
        Ok(branches.into_iter().zip(answers).collect())
    }

    /// Answers a peer's [`TreeSync::exchange`].
    ///
    /// # Errors
    /// A branch is invalid, the store cannot be read, or this node has not adopted the epoch. In the last case the node
    /// may still accept writes of the old ring, which the peer would miss.
    pub async fn answer_exchange(&self, request: Compare) -> Result<Vec<Answer>, PeerError> {
        let epoch = request.epoch;
        self.check_adopted(epoch)?;
        let mut branches = request.branches;
        branches.truncate(MAX_BRANCHES);
        if branches.iter().any(|compared| compared.branch.check().is_err()) {
            return Err(PeerError::Internal("there is no such branch of a hash tree".to_owned()));
        }
        let answers = move |store: &Store| {
            let answer = |compared: BranchSum| {
                let mut found = answer(&store.tree(compared.least)?, compared.branch, compared.sum)?;
                if let Answer::Keys(keys) = &mut found {
                    keys.retain(|key, held| !store.will_delete_unmarked(epoch, key, *held));
                }
                Ok(found)
            };
            branches.into_iter().map(answer).collect::<Result<Vec<Answer>, StoreError>>()
        };
        self.read_trees(epoch, answers).await.map_err(unreadable)
    }

    async fn read_trees<T: Send + 'static>(
        &self,
        epoch: Epoch,
        read: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let permit = Arc::clone(&self.tree_reads).acquire_owned().await;
        let read = move |store: &Store| {
            // Keep the permit inside the read, which continues even if its caller gives up.
            let _permit = permit;
            read(store)
        };
        self.cluster.store.read_in(epoch, read).await
    }

    /// Fetches a peer's copies of as many of `keys` as fit into one page.
    ///
    /// # Errors
    ///
    /// The call fails, or the peer cannot send its copy of the first key. In the second case, the other keys can still
    /// be fetched.
    pub async fn fetch(
        &self,
        link: &Link,
        epoch: Epoch,
        keys: &[ObjectKey],
        urgency: Urgency,
    ) -> Result<Lookup, Failure> {
        let asked = keys.len().min(KEYS_PER_FETCH);
        let request = Fetch { epoch, keys: keys[..asked].to_vec(), bytes: self.cluster.store.pacer.page_bytes() };
        let call = |client: Arc<PeerClient>, context| async move { client.fetch(context, request.into()).await };
        let fetching = self.cluster.store.pacer.begin_step(urgency).await;
        let fetched = link.call(Trace::random(), CALL_TIMEOUT, call).await?.map_err(peer_failure)?;
        drop(fetching);
        if fetched.looked_at == 0 {
            tracing::error!("a peer has looked up none of the requested keys");
            return Err(Failure::Refused(Refusal::Damaged));
        }
        let bytes = fetched.objects.len();
        self.cluster.store.pacer.wait_for(bytes).await;
        let objects = self.decode(fetched.objects, fetched.checksum).await?;
        Ok(Lookup { objects, bytes, looked_at: fetched.looked_at.min(asked) })
    }

    /// Checks and decodes a page from a peer. The values share the memory of the page.
    ///
    /// # Errors
    /// The page is damaged.
    pub async fn decode(&self, page: Bytes, checksum: u64) -> Result<Vec<(ObjectKey, Object)>, Failure> {
        let objects = if page.len() <= MAX_BYTES_TO_DECODE_INLINE {
            decode_page(&page, checksum)
        } else {
            self.cluster.store.read(move |_| Ok(decode_page(&page, checksum))).await.map_err(store_failure)?
        };
        objects.ok_or_else(|| {
            tracing::error!("objects from a peer do not match their checksum, or cannot be decoded");
            Failure::Refused(Refusal::Damaged)
        })
    }

    /// Merges fetched objects of one partition into this node's copies. `gc_fence` counts the GC rounds that had ended
    /// before the fetch (R11). Returns the number of objects that cannot be merged.
    ///
    /// # Errors
    ///
    /// A failure that affects other objects too.
    pub async fn merge_fetched(
        &self,
        epoch: Epoch,
        gc_fence: GcFence,
        objects: Vec<(ObjectKey, Object)>,
        arrival: Arrival,
        urgency: Urgency,
    ) -> Result<usize, Failure> {
        let store = &self.cluster.store;
        let results =
            store.in_batches(urgency, objects, |batch| store.merge_many(epoch, gc_fence, batch, arrival)).await;
        let mut unmerged = 0;
        for error in results.into_iter().filter_map(Result::err) {
            match error {
                StoreError::Damaged(reason) => {
                    tracing::error!(reason, "cannot merge a peer's object into the local copy")
                }
                StoreError::Refused(refusal) if refusal.concerns_the_object() => {}
                error => return Err(store_failure(error)),
            }
            unmerged += 1;
        }
        Ok(unmerged)
    }

    /// Answers a peer's [`TreeSync::fetch`]. This node does not rest first, because scans make the same call.
    ///
    /// # Errors
    /// As for [`TreeSync::answer_exchange`].
    pub async fn answer_fetch(&self, request: Fetch, capacity: Capacity) -> Result<Fetched, PeerError> {
        let Fetch { epoch, mut keys, bytes } = request;
        self.check_adopted(epoch)?;
        keys.truncate(KEYS_PER_FETCH);
        let bytes = bytes.min(PAGE_BYTES);
        let read = move |store: &Store| {
            let Lookup { objects, looked_at, .. } = store.look_up(keys, bytes)?;
            let (objects, checksum) = encode_page(&objects, capacity)?;
            Ok(Fetched { objects, checksum, looked_at })
        };
        self.cluster.store.read_in(epoch, read).await.map_err(unreadable)
    }

    /// Checks that a peer in `epoch` would get a complete copy of this node's data (R16).
    ///
    /// # Errors
    ///
    /// This node does not serve, has not adopted the epoch, or its ring does not allow copying in that epoch.
    pub fn check_adopted(&self, epoch: Epoch) -> Result<(), PeerError> {
        let ring = self.cluster.serving_ring()?;
        let adopted = self.cluster.store.progress().map_err(|_| PeerError::Refused(Refusal::NotAMember))?.adopted;
        let may_be_copied = ring.may_be_copied_in(epoch) && adopted >= epoch;
        if may_be_copied { Ok(()) } else { Err(PeerError::Refused(Refusal::OtherLayout)) }
    }
}

/// A partition while it is compared with a peer.
pub struct PartitionSync<'a> {
    sync: &'a TreeSync,
    link: &'a Link,
    least: ReplicationClass,
    comparison: Comparison,
}

impl<'a> PartitionSync<'a> {
    pub fn new(
        sync: &'a TreeSync,
        link: &'a Link,
        comparison: Comparison,
        least: ReplicationClass,
    ) -> PartitionSync<'a> {
        PartitionSync { sync, link, least, comparison }
    }

    /// Makes one exchange with the peer, and returns the differences that it shows. None when the comparison is
    /// complete.
    pub async fn next(&mut self, epoch: Epoch) -> Result<Option<Vec<Difference>>, SyncError> {
        let questions = self.comparison.next(BRANCHES_PER_REQUEST);
        if questions.is_empty() {
            return Ok(None);
        }
        let asked = questions.into_iter().map(|question| (question, self.least)).collect();
        let answers = self.sync.exchange(self.link, epoch, asked).await?;
        let answers = answers.into_iter().map(|(asked, answer)| (asked.branch, answer)).collect();
        self.apply(epoch, answers).await.map(Some)
    }

    /// See [`Comparison::open_share`].
    pub fn open_share(&self) -> f64 {
        self.comparison.open_share()
    }

    /// Applies a peer's answers, and returns the differences that they show.
    pub async fn apply(&mut self, epoch: Epoch, answers: Vec<(Branch, Answer)>) -> Result<Vec<Difference>, SyncError> {
        let (least, mut comparison) = (self.least, self.comparison.clone());
        let apply = move |store: &Store| {
            let tree = store.tree(least)?;
            let mut found = Vec::new();
            for (branch, answer) in answers {
                found.extend(comparison.hear(&tree, branch, answer)?);
            }
            Ok((comparison, found))
        };
        let applied = self.sync.cluster.store.read_in(epoch, apply).await;
        let (comparison, found) = applied.map_err(|error| SyncError::Local(store_failure(error)))?;
        self.comparison = comparison;
        self.sync.counters.differences_found.add(found.len() as u64);
        Ok(found)
    }
}

/// Encodes objects for a peer, and returns them with their checksum.
///
/// # Errors
/// [`Refusal::TooLarge`] if they do not fit into a message.
pub fn encode_page(objects: &[(ObjectKey, Object)], capacity: Capacity) -> Result<(Bytes, u64), StoreError> {
    let bytes: usize = objects.iter().map(|(key, object)| key.key().len() + object.value_bytes()).sum();
    if bytes > capacity.payload {
        return Err(StoreError::Refused(Refusal::TooLarge));
    }
    let page = codec::encode(&objects);
    let checksum = xxh3_64(&page);
    Ok((page.into(), checksum))
}

/// None if the page is damaged.
fn decode_page(page: &Bytes, checksum: u64) -> Option<Vec<(ObjectKey, Object)>> {
    if xxh3_64(page) != checksum {
        return None;
    }
    let objects: Vec<(ObjectKey, BorrowedObject)> = codec::decode(page, MAX_LARGE_BYTES, "copies of a peer").ok()?;
    let share = |value: &[u8]| page.slice_ref(value);
    objects.into_iter().map(|(key, object)| Some((key, object.into_object(share).ok()?))).collect()
}

/// The answer to a peer if this node cannot read its own data.
pub fn unreadable(error: StoreError) -> PeerError {
    match error {
        StoreError::Refused(refusal) => PeerError::Refused(refusal),
        StoreError::Unknown => PeerError::Unknown,
        StoreError::Write(_) | StoreError::Damaged(_) => {
            tracing::error!(%error, "cannot read data for a peer");
            PeerError::Refused(Refusal::Damaged)
        }
    }
}
