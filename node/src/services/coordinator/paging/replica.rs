//! One node's part in a paged read, whether that node is this one or a peer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use starling_core::codec;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::paging::Purpose;
use starling_core::range::{Omit, ReplicaPage, SparsePage};
use starling_core::report::{Failure, Refusal};
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::hello::Class;
use starling_proto::index::{MarkedEntries, ReadIndex};
use starling_proto::peer::{Content, Fetch, List, ListReply, PeerClient, Read};
use starling_proto::range::ReadRange;
use starling_proto::scan::ScanVotes;
use starling_storage::{Store, StoreError};
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::Cluster;
use crate::cluster::link::{Link, peer_failure};
use crate::local_store::listing::{ScanLimits, list_partitions, stored_buckets};
use crate::local_store::store_failure;
use crate::services::coordinator::{Coordinator, Request};
use crate::support::telemetry::labels::LegCall;

#[derive(Clone, Copy)]
pub(crate) struct ReplicaHandle<'a> {
    coordinator: &'a Coordinator,
    request: &'a Request,
    node: NodeId,
    /// A fallback gets less time, because the primaries are asked after it.
    purpose: Purpose,
}

impl Coordinator {
    pub(crate) fn replica<'a>(&'a self, request: &'a Request, node: NodeId) -> ReplicaHandle<'a> {
        ReplicaHandle { coordinator: self, request, node, purpose: Purpose::Primary }
    }
}

impl<'a> ReplicaHandle<'a> {
    pub(super) fn asked_as(self, purpose: Purpose) -> ReplicaHandle<'a> {
        ReplicaHandle { purpose, ..self }
    }

    /// The first keys of some partitions, with their outlines.
    pub async fn list(self, list: List) -> Result<ListReply, Failure> {
        let store = &self.cluster().store;
        let limit = self.time_for_listing();
        let Some(link) = self.link(Class::Bulk)? else {
            let scan = ScanLimits::new(self.request.deadline, store.wall(), Instant::now);
            return within(limit, store.read_in(list.epoch, move |store| list_partitions(store, &list, &scan))).await;
        };
        let call = |client: Arc<PeerClient>, context| async move { client.list(context, list.into()).await };
        self.noted(link.call(self.request.trace, limit, call).await?.map_err(peer_failure))
    }

    pub async fn scan_votes(self, scan: ScanVotes) -> Result<ReplicaPage, Failure> {
        let limit = self.time_for_listing();
        let Some(link) = self.link(Class::Bulk)? else {
            return within(limit, self.cluster().store.scan_votes(scan)).await;
        };
        let call = |client: Arc<PeerClient>, context| async move { client.scan_votes(context, scan.into()).await };
        self.noted(link.call(self.request.trace, limit, call).await?.map_err(peer_failure))
    }

    pub async fn buckets(self) -> Result<Vec<BucketName>, Failure> {
        let epoch = self.request.ring.epoch();
        let limit = self.time_for_listing();
        let Some(link) = self.link(Class::Bulk)? else {
            let layout = Arc::clone(self.request.ring.read());
            return within(limit, self.cluster().store.read_in(epoch, move |store| stored_buckets(store, &layout)))
                .await;
        };
        let call = |client: Arc<PeerClient>, context| async move { client.buckets(context, epoch.into()).await };
        self.noted(link.call(self.request.trace, limit, call).await?.map_err(peer_failure))
    }

    /// The objects of the first keys, up to about `bytes`. Leaves out the keys that the node does not hold.
    pub async fn fetch(self, keys: Vec<ObjectKey>, bytes: usize) -> Result<Vec<(ObjectKey, Object)>, Failure> {
        let epoch = self.request.ring.epoch();
        let limit = self.time_for_listing();
        let Some(link) = self.link(Class::Bulk)? else {
            let read = move |store: &Store| {
                let objects = store.get_many(&keys, bytes)?.into_iter().collect::<Result<Vec<_>, _>>()?;
                Ok(keys.into_iter().zip(objects).filter_map(|(key, object)| Some((key, object?))).collect())
            };
            return within(limit, self.cluster().store.read_in(epoch, read)).await;
        };
        let fetch = Fetch { epoch, keys, bytes };
        let call = |client: Arc<PeerClient>, context| async move { client.fetch(context, fetch.into()).await };
        let fetched = self.noted(link.call(self.request.trace, limit, call).await?.map_err(peer_failure))?;
        let damaged = Failure::Refused(Refusal::Damaged);
        if xxh3_64(&fetched.objects) != fetched.checksum {
            return Err(damaged);
        }
        codec::decode(&fetched.objects, MAX_LARGE_BYTES, "copies of a peer").map_err(|_| damaged)
    }

    pub async fn range(self, read: ReadRange, omit: Omit) -> Result<SparsePage, Failure> {
        let leg = self.coordinator.telemetry.leg(self.request.trace, LegCall::Read, self.node);
        let limit = self.time_for_read(self.purpose == Purpose::Primary);
        let page = match self.link(Class::Peer) {
            Ok(Some(link)) => link.read_range(read, omit, leg.trace(), limit).await,
            Ok(None) => within(limit, self.cluster().store.range_page(&self.request.ring, read, omit)).await,
            Err(failure) => Err(failure),
        };
        leg.end(page.as_ref().err().copied());
        self.noted(page)
    }

    pub async fn index_entries(self, read: ReadIndex) -> Result<MarkedEntries, Failure> {
        let leg = self.coordinator.telemetry.leg(self.request.trace, LegCall::Read, self.node);
        let limit = self.time_for_read(false);
        let entries = match self.link(Class::Peer) {
            Ok(Some(link)) => link.read_index(read, leg.trace(), limit).await,
            Ok(None) => within(limit, self.cluster().store.index_page(read)).await,
            Err(failure) => Err(failure),
        };
        leg.end(entries.as_ref().err().copied());
        self.noted(entries)
    }

    /// The node's copies of the first keys: at least one, and no more than fit into a reply.
    pub async fn copies(self, keys: Vec<ObjectKey>) -> Result<Vec<Option<Object>>, Failure> {
        let epoch = self.request.ring.epoch();
        let limit = self.time_for_read(false);
        let Some(link) = self.link(Class::Peer)? else {
            let copies = within(limit, self.cluster().store.read_copies(epoch, keys)).await?;
            return copies.into_iter().map(|copy| Ok(copy.map_err(store_failure)?.1)).collect();
        };
        let reads = keys.into_iter().map(|key| Read { epoch, key, digest_only: false }).collect();
        let replies = self.noted(link.read_many(reads, self.request.trace, limit).await)?;
        self.noted(replies.into_iter().map(|reply| Ok(reply?.content.and_then(Content::into_object))).collect())
    }

    pub(super) async fn ping(self) -> Result<(), Failure> {
        let Some(link) = self.link(Class::Peer)? else { return Ok(()) };
        let call = |client: Arc<PeerClient>, context| async move { client.clock(context, ().into()).await };
        link.call(self.request.trace, self.request.time_left() / 2, call).await.map(drop)
    }

    /// A fifth of the time is left for the answer to the client.
    fn time_for_listing(self) -> Duration {
        self.request.time_left().mul_f64(if self.purpose == Purpose::Primary { 0.8 } else { 0.5 })
    }

    /// Unless the call is the last one of its request, it leaves half of the time for the later calls.
    fn time_for_read(self, may_be_last: bool) -> Duration {
        let left = self.request.time_left();
        (if may_be_last { left } else { left / 2 }).min(self.cluster().config.replica_timeout)
    }

    /// None for this node.
    fn link(self, class: Class) -> Result<Option<Arc<Link>>, Failure> {
        if self.node == self.cluster().id() {
            return Ok(None);
        }
        self.cluster().links.get(self.node, class).map(Some).ok_or(Failure::Unreachable)
    }

    fn noted<T>(self, reply: Result<T, Failure>) -> Result<T, Failure> {
        reply.inspect_err(|failure| self.cluster().note_failure(self.node, *failure))
    }

    fn cluster(self) -> &'a Cluster {
        &self.coordinator.cluster
    }
}

/// An `async fn` would hold two copies of `read` in its future.
fn within<T>(
    limit: Duration,
    read: impl Future<Output = Result<T, StoreError>>,
) -> impl Future<Output = Result<T, Failure>> {
    tokio::time::timeout(limit, read).map(|read| read.map_err(|_| Failure::NoAnswer)?.map_err(store_failure))
}
