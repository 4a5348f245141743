//! Comparing a partition with a peer by hash trees, and fetching the objects that differ.
//!
//! Anti-entropy, streaming and the rebuild of a lost disk use this module. Every request carries its epoch, as all
//! requests for data do.

use std::sync::Arc;
use std::time::Duration;

use starling_core::codec;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::{Failure, Refusal, Role};
use starling_core::ring::Epoch;
use starling_core::tombstone_gc::GcFence;
use starling_core::tree::{Answer, Branch, Comparison, Difference, ReplicationClass, Tree, answer};
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::peer::{BranchSum, Compare, Fetch, Fetched, MAX_BRANCHES, PeerClient, PeerError};
use starling_proto::trace::Trace;
use starling_storage::{Store, StoreError};
use tokio::sync::Semaphore;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::Cluster;
use crate::cluster::capacity::Capacity;
use crate::cluster::link::{Link, peer_failure};
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;

/// Longest wait for a page of objects or a comparison.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The approximate maximum size of a page of objects.
pub const PAGE_BYTES: usize = 1 << 20;
/// Keys in one request for objects.
pub const KEYS_PER_FETCH: usize = 128;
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

    /// Sends this node's hash sums of some tree branches to a peer, and returns the peer's answer for each branch.
    pub async fn exchange(
        &self,
        link: &Link,
        epoch: Epoch,
        branches: Vec<(Branch, ReplicationClass)>,
    ) -> Result<Vec<(Branch, ReplicationClass, Answer)>, SyncError> {
        let sums = move |store: &Store| -> Result<Vec<BranchSum>, StoreError> {
            let compared = |(branch, least)| Ok(BranchSum { branch, least, sum: store.tree(least)?.sum(branch)? });
            branches.into_iter().map(compared).collect()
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
        Ok(branches.into_iter().zip(answers).map(|(asked, answer)| (asked.branch, asked.least, answer)).collect())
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
            let answer = |compared: BranchSum| answer(&store.tree(compared.least)?, compared.branch, compared.sum);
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

    /// Fetches a peer's copies of as many of `keys` as fit into one page. Returns the copies, and how many of the keys
    /// the peer has looked up.
    ///
    /// # Errors
    ///
    /// The call fails, or the peer cannot send its copy of the first key. In the second case, the other keys can still
    /// be fetched.
    pub async fn fetch(
        &self,
        link: &Link,
        epoch: Epoch,
        keys: Vec<ObjectKey>,
    ) -> Result<(Vec<(ObjectKey, Object)>, usize), Failure> {
        let asked = keys.len();
        let request = Fetch { epoch, keys, bytes: PAGE_BYTES };
        let call = |client: Arc<PeerClient>, context| async move { client.fetch(context, request.into()).await };
        let fetched = link.call(Trace::random(), CALL_TIMEOUT, call).await?.map_err(peer_failure)?;
        self.cluster.store.pace.wait_for(fetched.objects.len()).await;
        let damaged = Failure::Refused(Refusal::Damaged);
        if xxh3_64(&fetched.objects) != fetched.checksum || fetched.looked_at == 0 {
            tracing::error!("objects from a peer do not match their checksum");
            return Err(damaged);
        }
        let objects = codec::decode(&fetched.objects, MAX_LARGE_BYTES, "copies of a peer").map_err(|_| damaged)?;
        Ok((objects, fetched.looked_at.min(asked)))
    }

    /// Merges a fetched object into this node's copy. `gc_fence` counts the GC rounds that had ended before the fetch
    /// (R11). Returns false if only this object cannot be merged.
    ///
    /// # Errors
    ///
    /// A failure that affects other objects too.
    pub async fn merge_fetched(
        &self,
        epoch: Epoch,
        gc_fence: GcFence,
        key: ObjectKey,
        object: Object,
    ) -> Result<bool, Failure> {
        match self.cluster.store.merge(epoch, gc_fence, key, object, Role::Primary).await {
            Ok(()) => {
                self.counters.objects_repaired.add(1);
                Ok(true)
            }
            Err(StoreError::Damaged(reason)) => {
                tracing::error!(reason, "cannot merge a peer's object into the local copy");
                Ok(false)
            }
            Err(StoreError::Refused(refusal)) if refusal.concerns_the_object() => Ok(false),
            Err(error) => Err(store_failure(error)),
        }
    }

    /// Answers a peer's [`TreeSync::fetch`].
    ///
    /// # Errors
    /// As for [`TreeSync::answer_exchange`].
    pub async fn answer_fetch(&self, request: Fetch, capacity: Capacity) -> Result<Fetched, PeerError> {
        let Fetch { epoch, keys, bytes } = request;
        self.check_adopted(epoch)?;
        let bytes = bytes.min(PAGE_BYTES);
        let copies = move |store: &Store| first_copies(store, keys, bytes, capacity);
        let (objects, looked_at) = self.cluster.store.read_in(epoch, copies).await.map_err(unreadable)?;
        let objects = codec::encode(&objects);
        Ok(Fetched { checksum: xxh3_64(&objects), objects: objects.into(), looked_at })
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
        let branches = self.comparison.next(BRANCHES_PER_REQUEST);
        if branches.is_empty() {
            return Ok(None);
        }
        let asked = branches.into_iter().map(|branch| (branch, self.least)).collect();
        let answers = self.sync.exchange(self.link, epoch, asked).await?;
        let answers = answers.into_iter().map(|(branch, _, answer)| (branch, answer)).collect();
        self.apply(epoch, answers).await.map(Some)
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

/// Reads copies of the first keys, up to about `bytes` in total. Also returns how many keys were looked up.
fn first_copies(
    store: &Store,
    keys: Vec<ObjectKey>,
    bytes: usize,
    capacity: Capacity,
) -> Result<(Vec<(ObjectKey, Object)>, usize), StoreError> {
    let (mut objects, mut left, mut looked_at) = (Vec::new(), bytes, 0);
    for key in keys.into_iter().take(KEYS_PER_FETCH) {
        let held = match store.get(&key) {
            Ok(Some(object)) if !capacity.takes(&key, &object) => Err(StoreError::Refused(Refusal::TooLarge)),
            held => held,
        };
        match held {
            // Return an error only for the first key, so that the peer knows which key failed.
            Err(_) if looked_at > 0 => break,
            Ok(Some(object)) if looked_at > 0 && size(&key, &object) > left => break,
            held => {
                let held = held?.map(|object| (key, object));
                left = left.saturating_sub(held.as_ref().map_or(0, |(key, object)| size(key, object)));
                objects.extend(held);
            }
        }
        looked_at += 1;
    }
    Ok((objects, looked_at))
}

fn size(key: &ObjectKey, object: &Object) -> usize {
    key.key().len() + object.value_bytes()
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
