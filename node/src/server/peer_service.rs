//! The peer service: translates the calls of other nodes for this node's services.
//!
//! A handler is dropped at the caller's deadline. A change that the store's writer has started by then continues. A
//! change that has not started is never applied.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::condition::ConditionClaim;
use starling_core::cut::{Cut, CutId};
use starling_core::feed::{LogGap, LogPage};
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::index::{BucketIndexes, IndexId};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::paxos::Ballot;
use starling_core::range::{Omit, ReplicaPage, SparsePage};
use starling_core::region::Holding;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Epoch, LogDecree, LogEntry, Ring};
use starling_core::strict::{self, Declined, Held};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcRole, RoundId};
use starling_core::transition::Progress;
use starling_core::tree::{Answer, Branch, Sum};
use starling_proto::bulk::{MAX_BULK_KEYS, Results};
use starling_proto::calls::server::serve;
use starling_proto::connection::{ReceiveBudget, UnsentAnswers};
use starling_proto::control::NodeStanding;
use starling_proto::cut::{AcceptReplyOptions, CutStatus};
use starling_proto::data::{PutReply, PutRequest, RequestError, WithOptions};
use starling_proto::feed::{LogEnd, LogEndReply, ReadLog, ReadLogs};
use starling_proto::hello::Class;
use starling_proto::index::{
    BuildProgress, MarkedEntries, NodeEntries, NodeEntriesOptions, ReadIndex, ReadRetained, RetainedPage,
};
use starling_proto::network::BoxedStream;
use starling_proto::peer::{
    Accept, Compare, Content, Fetch, Fetched, GcStep, List, ListReply, Offer, OfferReply, PeerError,
    PeerServiceRequest as Request, PeerServiceResponse as Response, Prepare, PullPage, PulledPage, Read, ReadOptions,
    ReadReply, Reply, Store, StoreReplyOptions, VoteRefused,
};
use starling_proto::range::{ReadRange, ReplicaPageOptions};
use starling_proto::region::Inspect;
use starling_proto::scan::ScanVotes;
use starling_proto::strict::{Decided, Propose, Recall, StrictAccept, StrictRead, StrictReadOptions};
use starling_proto::table::{LearnTable, LearnedTable};
use starling_proto::trace::{SpanKind, Trace};
use starling_proto::{CallContext, ServerError};
use starling_storage::StoreError;
use tracing::{Instrument, Span};

use crate::cluster::capacity::Capacity;
use crate::local_store::listing::{ScanLimits, list_partitions, stored_buckets};
use crate::node::Node;
use crate::services::tombstone_gc::epoch_of;
use crate::support::region::{members, survey};
use crate::support::telemetry::tracer::OpenSpan;

#[derive(Clone)]
pub struct Peer {
    node: Arc<Node>,
    /// The node at the other end.
    from: NodeId,
    /// The id of the cluster when the connection was made. If the id has changed since, the peer may have another layout
    /// log of the same length.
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

    /// Answers the calls of a connection until it closes.
    pub async fn serve_connection(&self, stream: BoxedStream, class: Class, budget: &ReceiveBudget) {
        // A peer reads this node's clock as soon as it uses a connection, so the first call shows that its requests arrive.
        // An exchange of watermarks comes before that use.
        let mut is_first = class == Class::Peer;
        let answer = |context, request: Request| {
            if !matches!(request, Request::ExchangeWatermarks { .. }) && std::mem::take(&mut is_first) {
                self.node.health.note_call(self.from);
            }
            if class == Class::Bulk && !matches!(request, Request::Clock { .. } | Request::ExchangeWatermarks { .. }) {
                self.node.counters.background_calls.add(1);
            }
            self.clone().answer(context, request)
        };
        serve(stream, class, budget, answer).await;
    }

    /// Each method is boxed separately. One future for all methods would be as large as the largest method.
    fn answer(self, context: CallContext, request: Request) -> BoxFuture<'static, Result<Response, ServerError>> {
        match request {
            Request::Read { request } => respond(Response::Read, self.read(context, request.body, request.options)),
            Request::Store { request } => {
                let stored = self.store(context, request.body, request.options.claim);
                stored.map(|stored| Ok(Response::Store(store_reply(stored)))).boxed()
            }
            Request::Forward { request } => respond(Response::Forward, self.forward(context, request.body)),
            Request::Offer { request } => respond(Response::Offer, self.offer(context, request.body)),
            Request::List { request } => respond(Response::List, self.list(context, request.body)),
            Request::ReadRange { request } => {
                let page = self.read_range(context, request.body, request.options.omit);
                page.map(|page| Ok(Response::ReadRange(range_reply(page)))).boxed()
            }
            Request::ReadIndex { request } => {
                let entries = self.read_index(context, request.body);
                entries.map(|entries| Ok(Response::ReadIndex(index_reply(entries)))).boxed()
            }
            Request::ReadRetained { request } => respond(Response::ReadRetained, self.read_retained(request.body)),
            Request::LearnIndexes { request } => respond(Response::LearnIndexes, self.learn_indexes(request.body)),
            Request::ReadCatalog { request } => {
                respond(Response::ReadCatalog, ready(Ok(self.node.indexes.catalog_page(&request.body))))
            }
            Request::ReadTables { request } => {
                respond(Response::ReadTables, ready(Ok(self.node.indexes.tables_page(&request.body))))
            }
            Request::LearnTable { request } => respond(Response::LearnTable, self.learn_table(context, request.body)),
            Request::HasNoItemCommits { request } => {
                respond(Response::HasNoItemCommits, self.has_no_item_commits(request.body))
            }
            Request::Recall { request } => respond(Response::Recall, self.recall(request.body)),
            Request::Buckets { request } => respond(Response::Buckets, self.buckets(context, request.body)),
            Request::Clock { .. } => respond(Response::Clock, ready(self.clock())),
            Request::Prepare { request } => respond(Response::Prepare, self.prepare(request.body)),
            Request::Accept { request } => respond(Response::Accept, self.accept(request.body)),
            Request::Progress { .. } => respond(Response::Progress, ready(self.progress())),
            Request::Pull { request } => respond(Response::Pull, self.pull(context, request.body)),
            Request::Compare { request } => respond(Response::Compare, self.compare(context, request.body)),
            Request::Fetch { request } => respond(Response::Fetch, self.fetch(context, request.body)),
            Request::GcFences { request } => respond(Response::GcFences, self.gc_fences(request.body)),
            Request::GcStep { request } => respond(Response::GcStep, self.gc_step(context, request.body)),
            Request::ReadMany { request } => respond(Response::ReadMany, self.read_many(context, request.body)),
            Request::StoreMany { request } => respond(Response::StoreMany, self.store_many(context, request.body)),
            Request::ForwardMany { request } => {
                respond(Response::ForwardMany, self.forward_many(context, request.body))
            }
            Request::LogEnd { request } => respond(Response::LogEnd, self.log_end(request.body)),
            Request::ReadLog { request } => respond(Response::ReadLog, self.read_log(request.body)),
            Request::ReadLogs { request } => respond(Response::ReadLogs, self.read_logs(request.body)),
            Request::AwaitLog { request } => respond(Response::AwaitLog, self.await_log(request.body)),
            Request::StrictRead { request } => {
                respond(Response::StrictRead, self.strict_read(request.body, request.options))
            }
            Request::StrictAccept { request } => {
                self.strict_accept(request.body).map(|reply| Ok(Response::StrictAccept(accept_reply(reply)))).boxed()
            }
            Request::ScanVotes { request } => respond(Response::ScanVotes, self.scan_votes(request.body)),
            Request::LearnCut { request } => {
                respond(Response::LearnCut, self.cut_status(context, request.body.0, Some(request.body.1)))
            }
            Request::CutStatus { request } => {
                respond(Response::CutStatus, self.cut_status(context, request.body, None))
            }
            Request::LayoutLog { request } => respond(Response::LayoutLog, self.layout_log(request.body)),
            Request::StrictPropose { request } => {
                respond(Response::StrictPropose, self.strict_propose(context, request.body))
            }
            Request::IsCoordinating { request } => {
                respond(Response::IsCoordinating, ready(Ok(self.node.coordinator.is_coordinating(request.body))))
            }
            Request::Abstains { request } => respond(Response::Abstains, self.abstains(request.body)),
            Request::LinkedSums { request } => respond(Response::LinkedSums, self.linked_sums(request.body)),
            Request::RaiseFence { request } => respond(Response::RaiseFence, self.raise_fence(request.body)),
            Request::Inspect { request } => respond(Response::Inspect, self.inspect(request.body)),
            Request::IsNewest { request } => respond(Response::IsNewest, self.confirm_epoch(request.body)),
            Request::AbandonRound { request } => respond(Response::AbandonRound, self.abandon_round(request.body)),
            Request::ExchangeWatermarks { request } => {
                let exchanged = self.node.cluster.answer_exchange(self.from, request.body);
                respond(Response::ExchangeWatermarks, ready(exchanged.map_err(peer_error)))
            }
            Request::CheckWatermark { request } => {
                let check = self.node.cluster.store.check_watermark(request.body);
                respond(Response::CheckWatermark, ready(check.map_err(peer_error)))
            }
        }
    }

    async fn read(
        self,
        context: CallContext,
        Read { epoch, key, digest_only }: Read,
        options: ReadOptions,
    ) -> Result<ReadReply, PeerError> {
        let span = self.span("read", &context);
        async move {
            self.ring(epoch).await?;
            tracing::debug!(?key, "reading a copy");
            let (step, key_bytes) = (self.step("read", &context), key.key().len());
            if digest_only && options.takes_fingerprint {
                let reply = self.node.cluster.store.read_digest(epoch, key).await.map_err(peer_error);
                step.end_with(&reply);
                return reply;
            }
            let copy = self.node.cluster.store.read_copy(epoch, key).await.map_err(peer_error);
            step.end_with(&copy);
            let (state, object) = copy?;
            if !digest_only {
                self.check_room(key_bytes, object.as_ref().map_or(0, Object::weight))?;
            }
            Ok(ReadReply { state, content: object.map(|object| Content::of(object, digest_only)) })
        }
        .instrument(span)
        .await
    }

    async fn store(
        self,
        context: CallContext,
        request: Store,
        claim: Option<Box<ConditionClaim>>,
    ) -> Result<Option<bool>, PeerError> {
        let span = self.span("store", &context);
        async move {
            let Store { epoch, key, object, role, gc_fence } = request;
            self.ring(epoch).await?;
            tracing::debug!(?key, ?role, "storing a copy");
            let step = self.step("store", &context);
            let claimed = claim.map(|claim| (key.clone(), object.clone(), claim));
            let stored = self.node.replica.store(epoch, gc_fence, key, object, role).await.map_err(peer_error);
            step.end_with(&stored);
            stored?;
            let Some((key, object, claim)) = claimed else { return Ok(None) };
            Ok(Box::pin(self.node.replica.judge(epoch, key, &object, &claim)).await)
        }
        .instrument(span)
        .await
    }

    async fn forward(self, context: CallContext, put: PutRequest) -> Result<PutReply, RequestError> {
        let span = tracing::debug_span!(parent: self.node.cluster.tasks.span(), "forwarded put",
            request = %put.request_id, trace = %Trace::of_call(&context));
        async move {
            self.check_cluster().map_err(RequestError::Refused)?;
            let step = self.step("coordinate", &context);
            let request = self.node.coordinator.forwarded_by(self.from, step.trace(), context.deadline)?;
            let written = Arc::clone(&self.node.coordinator).put_forwarded(request, put).await;
            step.end_with(&written);
            written
        }
        .instrument(span)
        .await
    }

    async fn read_many(
        self,
        context: CallContext,
        reads: Vec<Read>,
    ) -> Result<Results<ReadReply, PeerError>, PeerError> {
        let span = self.span("read_many", &context);
        async move {
            let Some(epoch) = reads.first().map(|read| read.epoch) else { return Ok(Vec::new()) };
            check_bulk(reads.len())?;
            self.ring(epoch).await?;
            let step = self.step("read", &context);
            let keys = reads.iter().take_while(|read| read.epoch == epoch).map(|read| read.key.clone()).collect();
            let copies = self.node.cluster.store.read_copies(epoch, keys).await.map_err(peer_error);
            step.end_with(&copies);
            let (mut replies, mut bytes) = (Vec::with_capacity(reads.len()), 0);
            for (copy, read) in copies?.into_iter().zip(&reads) {
                replies.push(copy.map_err(peer_error).map(|(state, object)| {
                    bytes += object.as_ref().filter(|_| !read.digest_only).map_or(0, Object::weight);
                    ReadReply { state, content: object.map(|object| Content::of(object, read.digest_only)) }
                }));
            }
            self.check_room(0, bytes).map(|()| replies)
        }
        .instrument(span)
        .await
    }

    async fn store_many(self, context: CallContext, copies: Vec<Store>) -> Result<Results<(), PeerError>, PeerError> {
        let span = self.span("store_many", &context);
        async move {
            let Some(newest) = copies.iter().map(|copy| copy.epoch).max() else { return Ok(Vec::new()) };
            check_bulk(copies.len())?;
            // The writer refuses each copy of another epoch.
            self.ring(newest).await?;
            tracing::debug!(copies = copies.len(), "storing copies");
            let step = self.step("store", &context);
            let stored = self.node.replica.store_many(copies).await.map_err(peer_error);
            step.end_with(&stored);
            Ok(stored?.into_iter().map(|stored| stored.map_err(peer_error)).collect())
        }
        .instrument(span)
        .await
    }

    async fn forward_many(
        self,
        context: CallContext,
        puts: Vec<PutRequest>,
    ) -> Result<Results<PutReply>, RequestError> {
        let span = self.span("forward_many", &context);
        async move {
            self.check_cluster().map_err(RequestError::Refused)?;
            let step = self.step("coordinate", &context);
            let request = self.node.coordinator.forwarded_by(self.from, step.trace(), context.deadline)?;
            let written = Arc::clone(&self.node.coordinator).put_many_forwarded(request, puts).await;
            step.end_with(&written);
            written
        }
        .instrument(span)
        .await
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

    async fn read_range(self, context: CallContext, read: ReadRange, omit: Omit) -> Result<SparsePage, PeerError> {
        let ring = self.ring(read.epoch).await?;
        let step = self.step("read", &context);
        let page = self.node.cluster.store.range_page(&ring, read, omit).await.map_err(peer_error);
        step.end_with(&page);
        page.and_then(|page| self.check_room(0, page.sent.weight()).map(|()| page))
    }

    async fn scan_votes(self, scan: ScanVotes) -> Result<ReplicaPage, PeerError> {
        self.ring(scan.epoch).await?;
        let page = self.node.cluster.store.scan_votes(scan).await.map_err(peer_error)?;
        self.check_room(0, page.weight()).map(|()| page)
    }

    async fn cut_status(self, context: CallContext, epoch: Epoch, cut: Option<Cut>) -> Result<CutStatus, PeerError> {
        self.ring(epoch).await?;
        self.node.coordinator.own_cut_status(epoch, cut, context.deadline).await.map_err(error_of_failure)
    }

    async fn read_index(self, context: CallContext, read: ReadIndex) -> Result<MarkedEntries, PeerError> {
        self.ring(read.epoch).await?;
        let step = self.step("read", &context);
        let entries = self.node.cluster.store.index_page(read).await.map_err(peer_error);
        step.end_with(&entries);
        entries
    }

    async fn read_retained(self, read: ReadRetained) -> Result<RetainedPage, PeerError> {
        let partitions = self.ring(read.epoch).await?.read().partitions();
        self.node.cluster.store.retained_page(partitions, read).await.map_err(peer_error)
    }

    async fn learn_indexes(
        self,
        (bucket, chosen): (BucketName, BucketIndexes),
    ) -> Result<BTreeMap<IndexId, BuildProgress>, PeerError> {
        self.node.cluster.store.merge_catalog(vec![(bucket.clone(), chosen)]).await.map_err(peer_error)?;
        Ok(self.node.indexes.builds_of(&bucket))
    }

    async fn learn_table(self, context: CallContext, learn: LearnTable) -> Result<LearnedTable, PeerError> {
        self.ring(learn.epoch).await?;
        self.node.coordinator.learn_table(learn, context.deadline).await.map_err(error_of_failure)
    }

    async fn has_no_item_commits(self, epoch: Epoch) -> Result<bool, PeerError> {
        self.ring(epoch).await?;
        self.node.coordinator.has_no_item_commits().await.map_err(error_of_failure)
    }

    async fn recall(self, recall: Recall) -> Result<Vec<strict::Recollection>, PeerError> {
        check_bulk(recall.hashes.len())?;
        self.ring(recall.epoch).await?;
        Ok(self.node.coordinator.own_recollections(&recall))
    }

    async fn buckets(self, context: CallContext, epoch: Epoch) -> Result<Vec<BucketName>, PeerError> {
        let ring = self.ring(epoch).await?;
        let span = self.span("buckets", &context);
        let listed = self.node.cluster.store.read_in(epoch, move |store| stored_buckets(store, ring.read())).await;
        listed.map_err(|error| span.in_scope(|| peer_error(error)))
    }

    fn clock(&self) -> u64 {
        self.node.cluster.store.wall().0
    }

    async fn prepare(self, request: Prepare) -> Result<Option<(Ballot, LogDecree)>, VoteRefused> {
        self.catch_up_before(request.epoch).await;
        let Prepare { epoch, ballot } = request;
        self.node.proposer.vote(move |store| store.promise(self.cluster, epoch, ballot)).await
    }

    async fn accept(self, request: Accept) -> Result<(), VoteRefused> {
        self.catch_up_before(request.epoch).await;
        let Accept { epoch, ballot, decree } = request;
        self.node.proposer.vote(move |store| store.accept(self.cluster, epoch, ballot, decree)).await
    }

    fn progress(&self) -> Result<Progress, PeerError> {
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

    async fn layout_log(self, after: Epoch) -> Result<(DirectoryId, Vec<LogEntry>), PeerError> {
        let page = self.node.cluster.log_page(after).await.map_err(peer_error)?;
        self.check_cluster().map_err(PeerError::Refused)?;
        Ok((self.node.cluster.node_identity().run.directory, page))
    }

    async fn gc_fences(self, epoch: Epoch) -> Result<BTreeMap<Partition, GcFence>, PeerError> {
        self.ring(epoch).await?;
        Ok(self.node.cluster.store.fences().all(epoch))
    }

    async fn gc_step(self, context: CallContext, request: GcStep) -> Result<BTreeSet<ObjectKey>, PeerError> {
        let ring = self.ring(epoch_of(&request)).await?;
        let span = self.span("gc_step", &context);
        self.node.tombstone_gc.take_part(&ring, request).instrument(span).await.map_err(peer_error)
    }

    async fn abandon_round(self, id: RoundId) -> Result<bool, PeerError> {
        self.ring(id.epoch).await?;
        self.node.cluster.store.change(move |store| store.abandon_round(id)).await.map_err(peer_error)
    }

    async fn log_end(self, request: LogEnd) -> Result<LogEndReply, PeerError> {
        self.ring(request.epoch).await?;
        self.node.cluster.store.answer_log_end(request).await.map_err(peer_error)
    }

    async fn read_log(self, request: ReadLog) -> Result<Result<LogPage, LogGap>, PeerError> {
        self.ring(request.epoch).await?;
        self.node.cluster.store.read_log(request).await.map_err(peer_error)
    }

    async fn read_logs(self, request: ReadLogs) -> Result<Vec<Result<LogPage, LogGap>>, PeerError> {
        check_bulk(request.readers.len())?;
        self.ring(request.epoch).await?;
        self.node.cluster.store.read_logs(request).await.map_err(peer_error)
    }

    async fn await_log(self, request: ReadLog) -> Result<(), PeerError> {
        self.ring(request.epoch).await?;
        self.node.cluster.store.await_log(request).await.map_err(peer_error)
    }

    async fn strict_read(
        self,
        read: StrictRead,
        options: StrictReadOptions,
    ) -> Result<Result<Held, Declined>, PeerError> {
        let ring = self.ring(read.epoch).await?;
        if options.is_blocked || read.prepare.and_then(strict::Prepare::promise).is_some() {
            self.node.coordinator.note_proposer(self.from, &read.key);
        }
        let held = self.node.cluster.store.strict_read(&ring, read).await;
        self.check_room(0, held.iter().flat_map(|held| &held.object).map(Object::weight).sum()).map(|()| held)
    }

    async fn strict_accept(self, accept: StrictAccept) -> Result<Result<Option<CutId>, Declined>, PeerError> {
        let ring = self.ring(accept.epoch).await?;
        self.node.coordinator.proposer.note_ballot(accept.epoch, strict::Ballot::of(&accept.object));
        self.node.coordinator.note_proposer(self.from, &accept.key);
        Ok(self.node.replica.accept(&ring, accept).await)
    }

    async fn strict_propose(self, context: CallContext, propose: Propose) -> Result<Decided, RequestError> {
        self.check_cluster().map_err(RequestError::Refused)?;
        let step = self.step("coordinate", &context);
        let request = self.node.coordinator.forwarded_by(self.from, step.trace(), context.deadline)?;
        let decided = self.node.coordinator.propose(request, propose).instrument(self.span("propose", &context)).await;
        step.end_with(&decided);
        decided
    }

    async fn abstains(self, (epoch, partition): (Epoch, Partition)) -> Result<bool, PeerError> {
        self.ring(epoch).await?;
        Ok(self.node.cluster.store.abstention(partition).is_some())
    }

    async fn linked_sums(self, (epoch, branches): (Epoch, Vec<Branch>)) -> Result<Vec<Option<Sum>>, PeerError> {
        check_bulk(branches.len())?;
        members::own_sums(&self.node.cluster, self.ring(epoch).await?, branches).await.map_err(peer_error)
    }

    async fn raise_fence(self, (epoch, partition): (Epoch, Partition)) -> Result<GcFence, PeerError> {
        self.ring(epoch).await?;
        self.node.cluster.store.change(move |store| store.skip_round(epoch, partition)).await.map_err(peer_error)
    }

    async fn inspect(self, request: Inspect) -> Result<Vec<(GcRole, Holding)>, PeerError> {
        let ring = self.ring(request.epoch).await?;
        survey::inspect(&self.node.cluster.store, &ring, request).await.map_err(peer_error)
    }

    async fn confirm_epoch(self, epoch: Epoch) -> Result<bool, PeerError> {
        self.ring(epoch).await?;
        Ok(members::is_newest(&self.node.cluster, epoch).await)
    }

    /// The ring, if this node serves in the caller's epoch. If this node is behind, it first fetches the newer entries from
    /// the caller.
    async fn ring(&self, epoch: Epoch) -> Result<Arc<Ring>, PeerError> {
        let cluster = &self.node.cluster;
        let mut ring = match cluster.serving_ring() {
            // The caller does not know yet that this node has left. It can repeat its request in the newer ring.
            Err(_) if cluster.standing() == NodeStanding::Left && cluster.has_ring_after(epoch) => {
                return Err(PeerError::Refused(Refusal::OtherLayout));
            }
            ring => ring?,
        };
        if ring.epoch() < epoch {
            Box::pin(self.catch_up_to(epoch)).await;
            ring = cluster.serving_ring()?;
        }
        let is_same = ring.epoch() == epoch && ring.cluster() == self.cluster;
        if is_same { Ok(ring) } else { Err(PeerError::Refused(Refusal::OtherLayout)) }
    }

    fn check_cluster(&self) -> Result<(), Refusal> {
        if self.node.cluster.store.cluster() == Some(self.cluster) { Ok(()) } else { Err(Refusal::OtherLayout) }
    }

    /// A node votes on an entry of the log only if it has all entries before it.
    async fn catch_up_before(&self, epoch: Epoch) {
        if self.node.cluster.store.ring().is_some_and(|ring| ring.epoch().0 + 1 < epoch.0) {
            self.catch_up_to(Epoch(epoch.0 - 1)).await;
        }
    }

    async fn catch_up_to(&self, epoch: Epoch) {
        if let Err(error) = self.node.cluster.catch_up_to(epoch, self.from).await {
            tracing::debug!(peer = %self.from, %error, "cannot adopt a peer's layout log");
        }
    }

    /// Whether an object fits into one message, and into the memory for answers that are not sent yet.
    fn check_room(&self, key_bytes: usize, value_bytes: usize) -> Result<(), PeerError> {
        if key_bytes + value_bytes > self.capacity.payload {
            return Err(PeerError::Refused(Refusal::TooLarge));
        }
        if !self.unsent.has_room_for(value_bytes) {
            return Err(PeerError::Refused(Refusal::Overloaded));
        }
        Ok(())
    }

    /// This node's part in the trace of a client's request.
    fn step(&self, name: &str, context: &CallContext) -> OpenSpan<'_> {
        self.node.telemetry.tracer.begin(Trace::of_call(context), SpanKind::Server, name)
    }

    fn span(&self, call: &'static str, context: &CallContext) -> Span {
        self.node.cluster.tasks.call_span(call, context)
    }
}

fn respond<T>(
    method: impl FnOnce(WithOptions<T>) -> Response + Send + 'static,
    reply: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, Result<Response, ServerError>> {
    reply.map(|reply| Ok(method(reply.into()))).boxed()
}

fn store_reply(stored: Result<Option<bool>, PeerError>) -> Reply<(), PeerError, StoreReplyOptions> {
    match stored {
        Ok(is_unopposed) => WithOptions { body: Ok(()), options: StoreReplyOptions { is_unopposed } },
        Err(error) => Err(error).into(),
    }
}

fn range_reply(page: Result<SparsePage, PeerError>) -> Reply<ReplicaPage, PeerError, ReplicaPageOptions> {
    match page {
        Ok(SparsePage { sent, omitted }) => WithOptions { body: Ok(sent), options: ReplicaPageOptions { omitted } },
        Err(error) => Err(error).into(),
    }
}

fn index_reply(entries: Result<MarkedEntries, PeerError>) -> Reply<NodeEntries, PeerError, NodeEntriesOptions> {
    match entries {
        Ok(WithOptions { body, options }) => WithOptions { body: Ok(body), options },
        Err(error) => Err(error).into(),
    }
}

fn accept_reply(
    accepted: Result<Result<Option<CutId>, Declined>, PeerError>,
) -> Reply<Result<(), Declined>, PeerError, AcceptReplyOptions> {
    let cut = accepted.iter().flatten().find_map(|cut| *cut);
    WithOptions { body: accepted.map(|accepted| accepted.map(drop)), options: AcceptReplyOptions { cut } }
}

fn error_of_failure(failure: Failure) -> PeerError {
    if let Failure::Refused(refusal) = failure {
        PeerError::Refused(refusal)
    } else {
        PeerError::Internal(failure.to_string())
    }
}

fn check_bulk(keys: usize) -> Result<(), PeerError> {
    if keys > MAX_BULK_KEYS { Err(PeerError::Refused(Refusal::TooLarge)) } else { Ok(()) }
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
