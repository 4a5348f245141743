//! The calls that a link makes within this region. Each call also works if the member is this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::region::is_current;
use starling_core::report::Failure;
use starling_core::ring::{Epoch, Ring};
use starling_core::rollback::{Watermark, WatermarkCheck};
use starling_core::token::Partition;
use starling_core::tree::{Branch, Sum, Tree as _};
use starling_proto::bulk::Results;
use starling_proto::hello::Class;
use starling_proto::peer::{self, Content, PeerClient, Read, ReadReply, Reply};
use starling_proto::trace::Trace;
use starling_proto::{CallContext, RpcError};
use starling_storage::store::Merge;
use starling_storage::{Store, StoreError};

use crate::cluster::Cluster;
use crate::cluster::link::{Link, peer_failure};
use crate::local_store::{ReplicaCopy, store_failure};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that takes longer is left out of an audit.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Members confirm no ring during a vote, which takes only a moment.
const CONFIRMATION_ATTEMPTS: usize = 10;
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(200);

/// The primary that answers for a partition, and repeats its comparison: the first one that is up and has all its data,
/// including the buckets with fewer replicas.
pub fn comparer_of(cluster: &Cluster, ring: &Ring, partition: Partition) -> Option<NodeId> {
    let view = cluster.view();
    let is_rebuilding = |node: NodeId| match node == cluster.id() {
        true => cluster.store.is_rebuilding(partition),
        false => view.peer(node).is_some_and(|peer| peer.announcement.is_rebuilding),
    };
    let mut primaries = ring.read().primaries(partition, ring.linked_replicas().pop_first()?);
    primaries.find(|node| cluster.is_available(*node) && !ring.is_dead(*node) && !is_rebuilding(*node))
}

/// Asks the members whether this node's ring is still the newest one (R30).
pub async fn confirm_ring(cluster: &Cluster) -> bool {
    for _ in 0..CONFIRMATION_ATTEMPTS {
        if let Ok(ring) = cluster.serving_ring()
            && is_confirmed(cluster, &ring).await
        {
            return true;
        }
        tokio::time::sleep(CONFIRMATION_INTERVAL).await;
    }
    false
}

/// Whether this node is in `epoch`, and has not voted for a later ring. Votes matter, because a node can vote for its
/// own removal, and be cut off before it learns the result.
pub async fn is_newest(cluster: &Cluster, epoch: Epoch) -> bool {
    cluster.store.read_in(epoch, Store::accepted).await.is_ok_and(|accepted| accepted.is_none())
}

/// The members' answers about the watermarks of their registered directories. A disk that was replaced does not count (R36).
pub async fn check_watermarks(cluster: &Cluster, ring: &Ring, seen: &[Watermark]) -> BTreeMap<NodeId, WatermarkCheck> {
    let check = |node| async move {
        let directory = ring.directory_of(node)?;
        let seen = seen.iter().find(|seen| seen.run.directory == directory).copied();
        Some((node, cluster.check_watermark(node, seen, AUDIT_TIMEOUT).await.ok()?))
    };
    join_all(ring.members().into_keys().map(check)).await.into_iter().flatten().collect()
}

/// A member's copies of all these keys.
pub async fn read(
    cluster: &Cluster,
    (node, epoch): (NodeId, Epoch),
    keys: &[ObjectKey],
    digest_only: bool,
) -> Results<ReadReply, Failure> {
    let mut copies = Vec::with_capacity(keys.len());
    while copies.len() < keys.len() {
        match read_batch(cluster, (node, epoch), keys[copies.len()..].to_vec(), digest_only).await {
            Ok(first) if !first.is_empty() => copies.extend(first),
            failed => {
                let failure = failed.err().unwrap_or(Failure::Disconnected);
                cluster.note_failure(node, failure);
                copies.resize(keys.len(), Err(failure));
            }
        }
    }
    copies
}

pub async fn store(cluster: &Cluster, node: NodeId, copies: Vec<peer::Store>) -> Results<(), Failure> {
    if node == cluster.id() {
        let merge = |peer::Store { epoch, key, object, role, gc_fence }| Merge { epoch, gc_fence, key, object, role };
        let stored = cluster.store.merge_all(copies.into_iter().map(merge).collect()).await;
        return stored.into_iter().map(|stored| stored.map_err(store_failure)).collect();
    }
    let stored = match link_to(cluster, node) {
        Ok(link) => link.store_many(copies, Trace::random(), CALL_TIMEOUT).await,
        Err(failure) => vec![Err(failure); copies.len()],
    };
    stored.iter().filter_map(|stored| stored.err()).for_each(|failure| cluster.note_failure(node, failure));
    stored
}

pub async fn sums(
    cluster: &Cluster,
    ring: Arc<Ring>,
    node: NodeId,
    branches: Vec<Branch>,
) -> Result<Vec<Option<Sum>>, Failure> {
    if node == cluster.id() {
        return own_sums(cluster, ring, branches).await.map_err(store_failure);
    }
    let request = (ring.epoch(), branches).into();
    call(cluster, node, |client, context| async move { client.linked_sums(context, request).await }).await
}

/// The sums of the linked buckets on this node. None for an invalid branch, or a partition that is being rebuilt.
pub async fn own_sums(
    cluster: &Cluster,
    ring: Arc<Ring>,
    branches: Vec<Branch>,
) -> Result<Vec<Option<Sum>>, StoreError> {
    let read = move |store: &Store| {
        let usable =
            branches.into_iter().map(|branch| branch.check().ok().filter(|_| !store.is_rebuilding(branch.partition)));
        store.with_linked_tree(&ring, |tree| {
            usable.map(|branch| branch.map(|branch| tree.sum(branch)).transpose()).collect()
        })
    };
    cluster.store.read(read).await
}

/// Calls another member.
pub(super) async fn call<T, F>(
    cluster: &Cluster,
    node: NodeId,
    call: impl FnOnce(Arc<PeerClient>, CallContext) -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<Reply<T>, RpcError>>,
{
    let reply = link_to(cluster, node)?.call(Trace::random(), CALL_TIMEOUT, call).await?;
    reply.map_err(peer_failure).inspect_err(|failure| cluster.note_failure(node, *failure))
}

async fn is_confirmed(cluster: &Cluster, ring: &Ring) -> bool {
    let (epoch, mut confirming) = (ring.epoch(), BTreeSet::new());
    let ask = |node| async move {
        if node == cluster.id() {
            return is_newest(cluster, epoch).await.then_some(node);
        }
        let answer =
            call(cluster, node, |client, context| async move { client.is_newest(context, epoch.into()).await });
        (answer.await == Ok(true)).then_some(node)
    };
    let mut answers: FuturesUnordered<_> = ring.acceptors().into_iter().map(ask).collect();
    while !is_current(ring, &confirming) {
        let Some(confirmed) = answers.next().await else { return false };
        confirming.extend(confirmed);
    }
    true
}

async fn read_batch(
    cluster: &Cluster,
    (node, epoch): (NodeId, Epoch),
    keys: Vec<ObjectKey>,
    digest_only: bool,
) -> Result<Results<ReadReply, Failure>, Failure> {
    if node != cluster.id() {
        let reads = keys.into_iter().map(|key| Read { epoch, key, digest_only }).collect();
        return link_to(cluster, node)?.read_many(reads, Trace::random(), CALL_TIMEOUT).await;
    }
    let reply =
        |(state, object): ReplicaCopy| ReadReply { state, content: object.map(|it| Content::of(it, digest_only)) };
    let copies = cluster.store.read_copies(epoch, keys).await.map_err(store_failure)?;
    Ok(copies.into_iter().map(|copy| copy.map(reply).map_err(store_failure)).collect())
}

fn link_to(cluster: &Cluster, node: NodeId) -> Result<Arc<Link>, Failure> {
    cluster.links.get(node, Class::Peer).filter(|_| cluster.is_available(node)).ok_or(Failure::Unreachable)
}
