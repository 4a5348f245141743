//! The peer service: translates the calls of other nodes for this node's services.
//!
//! A handler is dropped at the caller's deadline. A change that the store's writer has started by then continues. One
//! that it has not started is never applied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::get::ReplicaState;
use starling_core::ids::{ClusterId, NodeId};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::paxos::Ballot;
use starling_core::report::Refusal;
use starling_core::ring::{Epoch, LogDecree, Ring};
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcFence;
use starling_core::transition::Progress;
use starling_core::tree::Answer;
use starling_proto::CallContext;
use starling_proto::compat::data::{ConditionalPut, Put, PutReply};
use starling_proto::connection::UnsentAnswers;
use starling_proto::data::{PutRequest, RequestError, Ttl};
use starling_proto::peer::{
    Accept, Compare, Digest, Fetch, Fetched, GcStep, List, ListReply, Offer, OfferReply, PeerError, PeerService,
    PeerServiceRequest as Request, PeerServiceResponse as Response, Prepare, PullPage, PulledPage, Read, ReadReply,
    Store, StoreRead, VoteRefused,
};
use starling_proto::trace::{SpanKind, Trace};
use starling_storage::StoreError;
use tarpc::ServerError;
use tarpc::server::Serve as _;
use tracing::{Instrument, Span};

use crate::cluster::capacity::Capacity;
use crate::local_store::listing::{ScanLimits, list_partitions, stored_buckets};
use crate::node::Node;
use crate::services::tombstone_gc::epoch_of;
use crate::support::telemetry::tracer::OpenSpan;

#[derive(Clone)]
pub struct Peer {
    node: Arc<Node>,
    /// The node at the other end.
    from: NodeId,
    /// The id of the cluster when the connection was made. A node that has another id now may have another layout log
    /// of the same length.
    cluster: ClusterId,
    capacity: Capacity,
    unsent: Arc<UnsentAnswers>,
}

impl Peer {
    pub fn new(
        node: &Arc<Node>,
        from: NodeId,
        cluster: ClusterId,
        capacity: Capacity,
        unsent: Arc<UnsentAnswers>,
    ) -> Peer {
        Peer { node: Arc::clone(node), from, cluster, capacity, unsent }
    }

    /// Answers a call. The future of tarpc's `serve` is as large as that of the largest method, so the frequent ones get
    /// their own.
    pub fn answer(self, context: CallContext, request: Request) -> BoxFuture<'static, Result<Response, ServerError>> {
        match request {
            Request::ReadDigest { request } => {
                self.read_digest(context, request).map(|reply| Ok(Response::ReadDigest(reply))).boxed()
            }
            Request::StoreRead { request } => {
                self.store_read(context, request).map(|reply| Ok(Response::StoreRead(reply))).boxed()
            }
            other => self.serve().serve(context, other).boxed(),
        }
    }

    async fn read_copy(
        &self,
        context: &CallContext,
        Read { epoch, key }: Read,
    ) -> Result<(ReplicaState, Option<Object>), PeerError> {
        self.ring(epoch).await?;
        tracing::debug!(?key, "reading a copy");
        let step = self.step("read", context);
        let copy = self.node.cluster.store.read_copy(epoch, key).await.map_err(peer_error);
        step.end_with(&copy);
        copy
    }

    /// The ring, if this node serves in the caller's epoch. If it is behind, it first fetches the newer entries from
    /// the caller.
    async fn ring(&self, epoch: Epoch) -> Result<Arc<Ring>, PeerError> {
        let mut ring = self.node.cluster.serving_ring()?;
        if ring.epoch() < epoch {
            Box::pin(self.catch_up()).await;
            ring = self.node.cluster.serving_ring()?;
        }
        let is_same = ring.epoch() == epoch && ring.cluster() == self.cluster;
        if is_same { Ok(ring) } else { Err(PeerError::Refused(Refusal::OtherLayout)) }
    }

    fn check_cluster(&self) -> Result<(), Refusal> {
        if self.node.cluster.store.cluster() == Some(self.cluster) { Ok(()) } else { Err(Refusal::OtherLayout) }
    }

    /// A node votes on an entry of the log only if it has all entries before it.
    async fn catch_up_to(&self, epoch: Epoch) {
        if self.node.cluster.store.ring().is_some_and(|ring| ring.epoch().0 + 1 < epoch.0) {
            self.catch_up().await;
        }
    }

    async fn catch_up(&self) {
        if let Err(error) = self.node.cluster.catch_up_with(self.from).await {
            tracing::debug!(peer = %self.from, %error, "cannot adopt a peer's layout log");
        }
    }

    async fn coordinate(self, context: CallContext, put: PutRequest) -> Result<PutReply, RequestError> {
        let span = tracing::debug_span!(parent: self.node.cluster.tasks.span(), "forwarded put",
            request = %put.request_id, trace = %Trace::of_call(&context));
        async move {
            self.check_cluster().map_err(RequestError::Refused)?;
            let step = self.step("coordinate", &context);
            let request = self.node.coordinator.request(step.trace(), context.deadline)?;
            let written = Arc::clone(&self.node.coordinator).put_forwarded(request, put).await;
            step.end_with(&written);
            written.map(PutReply::from)
        }
        .instrument(span)
        .await
    }

    /// This node's part in the trace of a client's request.
    fn step(&self, name: &str, context: &CallContext) -> OpenSpan<'_> {
        self.node.telemetry.tracer.begin(Trace::of_call(context), SpanKind::Server, name)
    }

    fn span(&self, call: &'static str, context: &CallContext) -> Span {
        self.node.cluster.tasks.call_span(call, context)
    }
}

impl PeerService for Peer {
    async fn read(self, context: CallContext, request: Read) -> Result<ReadReply, PeerError> {
        let (standing, object) =
            self.read_copy(&context, request.clone()).instrument(self.span("read", &context)).await?;
        if object.as_ref().is_some_and(|object| !self.capacity.takes(&request.key, object)) {
            return Err(PeerError::Refused(Refusal::TooLarge));
        }
        if !self.unsent.has_room_for(object.as_ref().map_or(0, Object::value_bytes)) {
            return Err(PeerError::Refused(Refusal::Overloaded));
        }
        Ok(ReadReply { standing, object })
    }

    async fn read_digest(self, context: CallContext, request: Read) -> Result<Digest, PeerError> {
        self.read_copy(&context, request).instrument(self.span("read", &context)).await.map(Digest::of)
    }

    async fn store(self, context: CallContext, request: Store) -> Result<(), PeerError> {
        self.store_read(context, StoreRead { store: request, over: GcFence(0) }).await
    }

    async fn store_read(self, context: CallContext, request: StoreRead) -> Result<(), PeerError> {
        let span = self.span("store", &context);
        async move {
            let StoreRead { store: Store { epoch, key, object, role }, over: gc_fence } = request;
            self.ring(epoch).await?;
            tracing::debug!(?key, ?role, "storing a copy");
            let step = self.step("store", &context);
            let stored = self.node.replica.store(epoch, gc_fence, key, object, role).await.map_err(peer_error);
            step.end_with(&stored);
            stored
        }
        .instrument(span)
        .await
    }

    async fn forward(self, context: CallContext, put: Put) -> Result<PutReply, RequestError> {
        self.coordinate(context, put.upgrade(Ttl::Never, None)).await
    }

    async fn forward_if(self, context: CallContext, write: ConditionalPut) -> Result<PutReply, RequestError> {
        self.coordinate(context, write.put.upgrade(Ttl::Never, Some(write.condition))).await
    }

    async fn offer(self, context: CallContext, request: Offer) -> Result<OfferReply, PeerError> {
        self.ring(request.epoch).await?;
        let span = self.span("offer", &context);
        let wanted = self.node.replica.wanted(request).instrument(span.clone()).await;
        Ok(OfferReply { wanted: wanted.map_err(|error| span.in_scope(|| peer_error(error)))? })
    }

    async fn list(self, context: CallContext, request: List) -> Result<ListReply, PeerError> {
        self.ring(request.epoch).await?;
        let (span, epoch) = (self.span("list", &context), request.epoch);
        let scan = ScanLimits::new(context.deadline, self.node.cluster.store.wall(), Instant::now);
        let listed = self.node.cluster.store.read_in(epoch, move |store| list_partitions(store, &request, &scan)).await;
        listed.map_err(|error| span.in_scope(|| peer_error(error)))
    }

    async fn buckets(self, context: CallContext, epoch: Epoch) -> Result<Vec<BucketName>, PeerError> {
        let ring = self.ring(epoch).await?;
        let span = self.span("buckets", &context);
        let listed = self.node.cluster.store.read_in(epoch, move |store| stored_buckets(store, ring.read())).await;
        listed.map_err(|error| span.in_scope(|| peer_error(error)))
    }

    async fn clock(self, _: CallContext) -> u64 {
        self.node.cluster.store.wall().0
    }

    async fn prepare(self, _: CallContext, request: Prepare) -> Result<Option<(Ballot, LogDecree)>, VoteRefused> {
        self.catch_up_to(request.epoch).await;
        let Prepare { epoch, ballot } = request;
        self.node.proposer.vote(move |store| store.promise(self.cluster, epoch, ballot)).await
    }

    async fn accept(self, _: CallContext, request: Accept) -> Result<(), VoteRefused> {
        self.catch_up_to(request.epoch).await;
        let Accept { epoch, ballot, decree } = request;
        self.node.proposer.vote(move |store| store.accept(self.cluster, epoch, ballot, decree)).await
    }

    async fn progress(self, _: CallContext) -> Result<Progress, PeerError> {
        self.check_cluster().map_err(PeerError::Refused)?;
        self.node.cluster.store.progress().map_err(peer_error)
    }

    async fn pull(self, context: CallContext, request: PullPage) -> Result<PulledPage, PeerError> {
        self.ring(request.epoch).await?;
        let span = self.span("pull", &context);
        self.node.streaming.answer_pull(self.from, request, self.capacity).instrument(span).await
    }

    async fn compare(self, context: CallContext, request: Compare) -> Result<Vec<Answer>, PeerError> {
        self.ring(request.epoch).await?;
        let span = self.span("compare", &context);
        self.node.tree_sync.answer_exchange(request).instrument(span).await
    }

    async fn fetch(self, context: CallContext, request: Fetch) -> Result<Fetched, PeerError> {
        self.ring(request.epoch).await?;
        let span = self.span("fetch", &context);
        self.node.tree_sync.answer_fetch(request, self.capacity).instrument(span).await
    }

    async fn rounds_over(self, _: CallContext, epoch: Epoch) -> Result<BTreeMap<Partition, GcFence>, PeerError> {
        self.ring(epoch).await?;
        Ok(self.node.cluster.store.fences().all(epoch))
    }

    async fn reap(self, context: CallContext, request: GcStep) -> Result<BTreeSet<ObjectKey>, PeerError> {
        let ring = self.ring(epoch_of(&request)).await?;
        let span = self.span("reap", &context);
        self.node.tombstone_gc.take_part(&ring, request).instrument(span).await.map_err(peer_error)
    }
}

fn peer_error(error: StoreError) -> PeerError {
    match error {
        StoreError::Refused(refusal) => PeerError::Refused(refusal),
        StoreError::Unknown => PeerError::Unknown,
        StoreError::Write(refused) => PeerError::Internal(refused.to_string()),
        StoreError::Damaged(reason) => {
            tracing::error!(reason, "a request of a peer needs damaged data");
            PeerError::Refused(Refusal::Damaged)
        }
    }
}
