//! The data service: translates the calls of clients for the coordinator.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::access::Need;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::options::NoOptions;
use starling_core::quorum::Level;
use starling_core::report::{Refusal, ReplicaReport};
use starling_dynamodb::request::Invocation;
use starling_dynamodb::{ErrorKind, Operation};
use starling_proto::bulk::{Bulk, Results};
use starling_proto::calls::server::serve;
use starling_proto::connection::{MAX_LARGE_BYTES, ReceiveBudget, UnsentAnswers};
use starling_proto::data::{
    BucketsRequest, DataService, DataServiceRequest as Request, DataServiceResponse as Response, Effect, Expiry,
    GetReply, GetRequest, KeysPage, KeysRequest, Listed, LocateRequest, Location, PutReply, PutReplyOptions,
    PutRequest, RequestError, SiblingView, Ttl, WithOptions,
};
use starling_proto::feed::{FeedEvent, FeedPage, FeedRequest, FeedsPage, FeedsRequest};
use starling_proto::hello::Class;
use starling_proto::index::{IndexReply, IndexRequest, QueryPage, QueryRequest};
use starling_proto::network::ByteStream;
use starling_proto::range::{RangePage, RangeRequest};
use starling_proto::scan::{ScanEntry, ScanPage, ScanRequest};
use starling_proto::table::{DynamodbRequest, REGION};
use starling_proto::trace::Trace;
use starling_proto::transaction::{SnapshotRequest, TransactOutcome, TransactRequest};
use starling_proto::{CallContext, compat};
use tarpc::ServerError;
use tarpc::server::Serve as _;
use tracing::{Instrument, Span};

use crate::node::Node;
use crate::server::compat::data::answer as answer_protocol_1;
use crate::server::rights::{authorize_data, authorize_feed};
use crate::services::coordinator::table_items::refuse_table;
use crate::services::coordinator::{self, Coordinator, invalid, without_read_results};
use crate::services::tables::TableCall;
use crate::support::security::Caller;
use crate::support::telemetry::Observation;
use crate::support::telemetry::labels::{Outcome, Protocol, RequestLabels, Verb};

#[derive(Clone)]
pub struct Data {
    node: Arc<Node>,
    caller: Caller,
    unsent: Arc<UnsentAnswers>,
}

impl Data {
    pub fn new(node: &Arc<Node>, caller: Caller, unsent: Arc<UnsentAnswers>) -> Data {
        Data { node: Arc::clone(node), caller, unsent }
    }

    /// Answers the calls of a connection until it closes.
    pub async fn serve_connection(&self, stream: impl ByteStream, protocol: u16, budget: &ReceiveBudget) {
        if protocol == compat::PROTOCOL {
            serve(stream, Class::Data, budget, |context, request| answer_protocol_1(self.clone(), context, request))
                .await;
        } else {
            serve(stream, Class::Data, budget, |context, request| self.clone().answer(context, request)).await;
        }
    }

    /// Answers a call. The frequent methods are boxed separately, because tarpc's future is as large as the largest method.
    pub fn answer(self, context: CallContext, request: Request) -> BoxFuture<'static, Result<Response, ServerError>> {
        if let Err(denied) = authorize_data(&self.node.security, &self.caller, &request) {
            return std::future::ready(Err(denied.into())).boxed();
        }
        match request {
            Request::Get { request } => self.get(context, request).map(|reply| Ok(Response::Get(reply))).boxed(),
            Request::Put { request } => self.put(context, request).map(|reply| Ok(Response::Put(reply))).boxed(),
            Request::Range { request } => self.range(context, request).map(|page| Ok(Response::Range(page))).boxed(),
            Request::Query { request } => self.query(context, request).map(|page| Ok(Response::Query(page))).boxed(),
            Request::Transact { request } => {
                self.transact(context, request).map(|reply| Ok(Response::Transact(reply))).boxed()
            }
            Request::Feed { request } => self.feed_if_still_allowed(context, request).boxed(),
            other => self.serve().serve(context, other).boxed(),
        }
    }

    async fn feed_if_still_allowed(self, context: CallContext, feed: FeedRequest) -> Result<Response, ServerError> {
        let bucket = feed.bucket.clone();
        let page = self.clone().feed(context, feed).await;
        authorize_feed(&self.node.security, &self.caller, &bucket)?;
        Ok(Response::Feed(page))
    }

    async fn get_from_replicas(
        &self,
        trace: Trace,
        deadline: Instant,
        get: GetRequest,
    ) -> Result<GetReply, RequestError> {
        let span = tracing::debug_span!(parent: self.node.cluster.tasks.span(), "get", %trace);
        let (request, key) = (self.node.coordinator.request(trace, deadline)?, get.key.clone());
        let found = Arc::clone(&self.node.coordinator).client_get(request, get).instrument(span).await?;
        let reply = found.into_reply(&key, &self.node.cluster.expiry_time(), MAX_LARGE_BYTES)?;
        self.check_room_for(value_bytes(&reply.siblings)).map(|()| reply)
    }

    async fn get_own_copy(&self, context: &CallContext, key: ObjectKey) -> Result<GetReply, RequestError> {
        let span = self.span("get_own", context);
        let read = self.node.coordinator.get_own_copy(Trace::of_call(context), context.deadline, key, MAX_LARGE_BYTES);
        let reply = read.instrument(span).await?;
        self.check_room_for(value_bytes(&reply.siblings)).map(|()| reply)
    }

    /// Checks that the reply fits into the budget for unsent replies. A reply stays in memory until its client has read
    /// it.
    fn check_room_for(&self, bytes: usize) -> Result<(), RequestError> {
        if self.unsent.has_room_for(bytes) { Ok(()) } else { Err(self.node.admission.overloaded()) }
    }

    async fn get_many_from_replicas(
        &self,
        request: coordinator::Request,
        gets: Vec<GetRequest>,
    ) -> Result<Results<GetReply>, RequestError> {
        let keys: Vec<ObjectKey> = gets.iter().map(|get| get.key.clone()).collect();
        let found = Arc::clone(&self.node.coordinator).client_get_many(request, gets).await?;
        let time = self.node.cluster.expiry_time();
        let replies: Results<GetReply> =
            found.into_iter().zip(&keys).map(|(found, key)| found?.into_reply(key, &time, MAX_LARGE_BYTES)).collect();
        self.check_room_for(replies.iter().flatten().map(|reply| value_bytes(&reply.siblings)).sum()).map(|()| replies)
    }

    async fn put_many_for_caller(
        &self,
        request: coordinator::Request,
        puts: Vec<PutRequest>,
    ) -> Result<Results<PutReply>, RequestError> {
        let asked: Vec<AskedPut> = puts.iter().map(AskedPut::of).collect();
        let written = Arc::clone(&self.node.coordinator).put_many_of(request, self.caller.name(), puts).await?;
        let (mut written, mut results) = (written.into_iter(), Vec::with_capacity(asked.len()));
        for run in asked.chunk_by(|one, next| one.key.bucket() == next.key.bucket()) {
            let may_read = self.node.security.may_read(&self.caller, run[0].key.bucket());
            results.extend(run.iter().zip(&mut written).map(|(put, written)| self.for_caller(put, may_read, written)));
        }
        Ok(results)
    }

    /// Audits a forged context, and removes from the result of a put what the caller may not read.
    fn for_caller(
        &self,
        put: &AskedPut,
        may_read: bool,
        written: Result<PutReply, RequestError>,
    ) -> Result<PutReply, RequestError> {
        if written.is_err() {
            self.node.security.audit_context(&self.caller, &put.key, put.context.as_ref());
        }
        if may_read {
            return written;
        }
        written.map(|reply| without_former_content(reply, put.ttl)).map_err(without_read_results)
    }

    /// Serves a bulk request. The request has the level of its first key, and the outcome of its first key that fails.
    /// Each refused key is counted.
    async fn bulk<T, F>(
        &self,
        context: CallContext,
        verb: Verb,
        level: Option<Level>,
        serve: impl FnOnce(coordinator::Request) -> F,
    ) -> Result<WithOptions<Results<T>>, RequestError>
    where
        F: Future<Output = Result<Results<T>, RequestError>>,
    {
        let observation = self.observe(&context, verb, level.unwrap_or(Level::Default), None);
        let served = match self.node.coordinator.request(observation.trace(), context.deadline) {
            Ok(request) => serve(request).instrument(self.span(verb.as_str(), &context)).await,
            Err(not_serving) => Err(not_serving.into()),
        };
        let served = self.end(observation, served, |results| {
            let error = results.iter().find_map(|result| result.as_ref().err());
            error.map_or((Outcome::Ok, &[]), |error| (Outcome::of(error), error.replicas()))
        });
        let mut results = served.map_err(|error| self.with_retry_time(error))?;
        for error in results.iter_mut().filter_map(|result| result.as_mut().err()) {
            self.node.counters.note_error(error);
            *error = self.with_retry_time(error.clone());
        }
        Ok(results.into())
    }

    async fn list<T, F>(
        &self,
        context: CallContext,
        verb: Verb,
        list: impl FnOnce(Arc<Coordinator>, coordinator::Request) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let (observation, span) =
            (self.observe(&context, verb, Level::Default, None), self.span(verb.as_str(), &context));
        let listed = match self.node.coordinator.request(observation.trace(), context.deadline) {
            Ok(request) => list(Arc::clone(&self.node.coordinator), request).instrument(span).await,
            Err(not_serving) => Err(not_serving.into()),
        };
        self.end(observation, listed, |_| (Outcome::Ok, &[]))
    }

    fn observe(&self, context: &CallContext, verb: Verb, level: Level, key: Option<&ObjectKey>) -> Observation<'_> {
        self.node.telemetry.observe(RequestLabels::new(Protocol::Native, verb, level), Trace::of_call(context), key)
    }

    /// Records how a request has ended.
    fn end<T>(
        &self,
        observation: Observation<'_>,
        answer: Result<T, RequestError>,
        outcome_of: impl FnOnce(&T) -> (Outcome, &[ReplicaReport]),
    ) -> Result<T, RequestError> {
        let (outcome, replicas) =
            answer.as_ref().map_or_else(|error| (Outcome::of(error), error.replicas()), outcome_of);
        observation.end(outcome, replicas);
        answer.inspect_err(|error| self.node.counters.note_error(error))
    }

    fn with_retry_time(&self, error: RequestError) -> RequestError {
        match error {
            RequestError::Refused(Refusal::Overloaded) => {
                RequestError::Overloaded { retry_after: self.node.admission.retry_after() }
            }
            error => error,
        }
    }

    fn span(&self, call: &'static str, context: &CallContext) -> Span {
        self.node.cluster.tasks.call_span(call, context)
    }
}

/// What the handler still needs of a put when the coordinator has taken it.
struct AskedPut {
    key: ObjectKey,
    context: Option<Bytes>,
    ttl: Ttl,
}

impl AskedPut {
    fn of(put: &PutRequest) -> AskedPut {
        AskedPut { key: put.key.clone(), context: put.context.clone(), ttl: put.ttl }
    }
}

fn value_bytes(siblings: &[SiblingView]) -> usize {
    siblings.iter().map(|sibling| sibling.value.len()).sum()
}

fn entry_bytes(entry: &ScanEntry) -> usize {
    entry.key.len() + entry.context.as_ref().map_or(0, Bytes::len) + value_bytes(&entry.siblings)
}

fn event_bytes(event: &FeedEvent) -> usize {
    match event {
        FeedEvent::Change(entry) => entry_bytes(entry),
        FeedEvent::Reset | FeedEvent::Scanned => 0,
    }
}

/// The reply for a caller who may write a key but not read it. The context is removed, because it contains hashes of
/// the key's latest values.
fn without_former_content(reply: PutReply, ttl: Ttl) -> PutReply {
    let expiry = if ttl == Ttl::Keep || reply.options.updated.is_some() { Expiry::Unknown } else { reply.expiry };
    PutReply { context: None, siblings: 1, expiry, options: PutReplyOptions::default(), ..reply }
}

fn request_error(error: starling_dynamodb::Error) -> RequestError {
    let effect = match error.kind {
        ErrorKind::InternalServerError => Effect::OutcomeUnknown,
        ErrorKind::ServiceUnavailable | ErrorKind::Throttling => Effect::TryElsewhere,
        _ => Effect::NothingDone,
    };
    RequestError::other(&error.kind.name(), effect, error.message)
}

impl DataService for Data {
    async fn get(self, context: CallContext, get: GetRequest) -> Result<GetReply, RequestError> {
        if get.options.own_copy {
            return Box::pin(self.get_own_copy(&context, get.key)).await;
        }
        let observation = self.observe(&context, Verb::Get, get.r, Some(&get.key));
        let read = self.get_from_replicas(observation.trace(), context.deadline, get).await;
        let read = self.end(observation, read, |reply| {
            (if reply.siblings.is_empty() { Outcome::NotFound } else { Outcome::Ok }, &reply.replicas)
        });
        read.map_err(|error| self.with_retry_time(error))
    }

    async fn put(self, context: CallContext, mut put: PutRequest) -> Result<PutReply, RequestError> {
        let verb = match put.options.update {
            Some(_) => Verb::Update,
            None if put.options.operation.is_some() => Verb::Update,
            None if put.is_delete() => Verb::Delete,
            None => Verb::Put,
        };
        let observation = self.observe(&context, verb, put.w, Some(&put.key));
        let trace = observation.trace();
        let span =
            tracing::debug_span!(parent: self.node.cluster.tasks.span(), "put", request = %put.request_id, %trace);
        let (coordinator, asked) = (Arc::clone(&self.node.coordinator), AskedPut::of(&put));
        let written = match coordinator.request(trace, context.deadline) {
            Ok(request) => match coordinator.separate_id(&request, self.caller.name(), &mut put).await {
                Ok(()) => coordinator.put(request, put, None).instrument(span).await,
                Err(error) => Err(error),
            },
            Err(not_serving) => Err(not_serving.into()),
        };
        let written = self.for_caller(&asked, self.node.security.may_read(&self.caller, asked.key.bucket()), written);
        self.end(observation, written, |reply| (Outcome::Ok, &reply.replicas))
            .map_err(|error| self.with_retry_time(error))
    }

    async fn keys(self, context: CallContext, keys: KeysRequest) -> Result<Listed<KeysPage>, RequestError> {
        self.list(context, Verb::ListKeys, |coordinator, request| coordinator.key_listing(request, keys)).await
    }

    async fn buckets(
        self,
        context: CallContext,
        BucketsRequest { bucket_type, options }: BucketsRequest,
    ) -> Result<Listed<Vec<BucketName>>, RequestError> {
        let list = |coordinator: Arc<Coordinator>, request| {
            coordinator.bucket_listing(request, bucket_type, options.allow_incomplete)
        };
        let mut buckets = self.list(context, Verb::ListBuckets, list).await?;
        let rights = self.node.security.rights(&self.caller);
        buckets.body.retain(|bucket| rights.allows(&Need::List(bucket.clone())));
        Ok(buckets)
    }

    async fn locate(self, context: CallContext, locate: LocateRequest) -> Result<WithOptions<Location>, RequestError> {
        let request = self.node.coordinator.request(Trace::of_call(&context), context.deadline)?;
        let span = self.span("locate", &context);
        self.node.coordinator.locate(&request, locate.key).instrument(span).await.map(WithOptions::from)
    }

    async fn get_many(
        self,
        context: CallContext,
        gets: Bulk<GetRequest>,
    ) -> Result<WithOptions<Results<GetReply>>, RequestError> {
        let level = gets.body.first().map(|get| get.r);
        self.bulk(context, Verb::GetMany, level, |request| self.get_many_from_replicas(request, gets.body)).await
    }

    async fn put_many(
        self,
        context: CallContext,
        puts: Bulk<PutRequest>,
    ) -> Result<WithOptions<Results<PutReply>>, RequestError> {
        let level = puts.body.first().map(|put| put.w);
        self.bulk(context, Verb::PutMany, level, |request| self.put_many_for_caller(request, puts.body)).await
    }

    async fn scan(self, context: CallContext, scan: ScanRequest) -> Result<ScanPage, RequestError> {
        let page = self.list(context, Verb::Scan, |coordinator, request| coordinator.scan_listing(request, scan)).await;
        let bytes = |page: &ScanPage| page.entries.iter().map(entry_bytes).sum();
        let page = page.and_then(|page| self.check_room_for(bytes(&page)).map(|()| page));
        page.map_err(|error| self.with_retry_time(error))
    }

    async fn range(self, context: CallContext, range: RangeRequest) -> Result<RangePage, RequestError> {
        let observation = self.observe(&context, Verb::Range, range.r, None);
        let page = match self.node.coordinator.request(observation.trace(), context.deadline) {
            Ok(request) => {
                self.node.coordinator.client_range(request, range).instrument(self.span("range", &context)).await
            }
            Err(not_serving) => Err(not_serving.into()),
        };
        let page = page.and_then(|page| self.check_room_for(page.entries.iter().map(entry_bytes).sum()).map(|()| page));
        self.end(observation, page, |_| (Outcome::Ok, &[])).map_err(|error| self.with_retry_time(error))
    }

    async fn query(self, context: CallContext, query: QueryRequest) -> Result<QueryPage, RequestError> {
        let page =
            self.list(context, Verb::Query, |_, request| self.node.coordinator.client_query(request, query)).await;
        let bytes = |page: &QueryPage| page.found.entries.iter().map(entry_bytes).sum();
        let page = page.and_then(|page| self.check_room_for(bytes(&page)).map(|()| page));
        page.map_err(|error| self.with_retry_time(error))
    }

    async fn indexes(self, context: CallContext, asked: IndexRequest) -> Result<IndexReply, RequestError> {
        self.list(context, Verb::Indexes, |_, request| self.node.indexes.execute(request, &self.caller, asked)).await
    }

    async fn transact(
        self,
        context: CallContext,
        asked: TransactRequest,
    ) -> Result<WithOptions<TransactOutcome>, RequestError> {
        asked.actions.iter().try_for_each(|action| refuse_table(action.key.bucket(), "TransactWriteItems"))?;
        let observation = self.observe(&context, Verb::Transact, Level::Default, None);
        let contexts: Vec<_> =
            asked.actions.iter().filter_map(|action| Some((action.context.clone()?, action.key.clone()))).collect();
        let outcome = match self.node.coordinator.request(observation.trace(), context.deadline) {
            Ok(request) => {
                let transact = self.node.transactions.transact(request, self.caller.name(), asked);
                transact.instrument(self.span("transact", &context)).await
            }
            Err(not_serving) => Err(not_serving.into()),
        };
        for (context, key) in contexts.iter().filter(|_| outcome.is_err()) {
            self.node.security.audit_context(&self.caller, key, Some(context));
        }
        let outcome = self.end(observation, outcome, |outcome| match outcome {
            TransactOutcome::Committed { .. } => (Outcome::Ok, &[]),
            TransactOutcome::Failed(_) | TransactOutcome::NameInUse { .. } => (Outcome::ConditionNotMet, &[]),
        });
        outcome.map(WithOptions::from).map_err(|error| self.with_retry_time(without_read_results(error)))
    }

    async fn snapshot(
        self,
        context: CallContext,
        SnapshotRequest { keys, .. }: SnapshotRequest,
    ) -> Result<WithOptions<Vec<GetReply>>, RequestError> {
        keys.iter().try_for_each(|key| refuse_table(key.bucket(), "TransactGetItems"))?;
        let found =
            self.list(context, Verb::Snapshot, |_, request| self.node.transactions.snapshot(request, &keys)).await;
        let time = self.node.cluster.expiry_time();
        let replies = found.and_then(|found| {
            let replies =
                found.into_iter().zip(&keys).map(|(found, key)| found.into_reply(key, &time, MAX_LARGE_BYTES));
            let replies = replies.collect::<Result<Vec<_>, _>>()?;
            self.check_room_for(replies.iter().map(|reply| value_bytes(&reply.siblings)).sum()).map(|()| replies)
        });
        replies.map(WithOptions::from).map_err(|error| self.with_retry_time(error))
    }

    async fn dynamodb(self, context: CallContext, asked: DynamodbRequest) -> Result<WithOptions<Bytes>, RequestError> {
        let operation = Operation::named(&asked.operation).map_err(request_error)?;
        if operation.name() == "DescribeEndpoints" {
            return Err(invalid("DescribeEndpoints returns the address of an HTTP request: send it over HTTP"));
        }
        let (bytes, limit) = (asked.body.len(), operation.max_body_bytes());
        if bytes > limit {
            let message = format!("the request has {bytes} bytes, over the limit of {limit}");
            return Err(request_error(starling_dynamodb::Error::validation(message)));
        }
        // Unlike the errors of DynamoDB's API, this refusal makes the client avoid a node that does not serve.
        self.node.coordinator.request(Trace::of_call(&context), context.deadline)?;
        let id = asked.invocation.to_string();
        let call = TableCall {
            caller: &self.caller,
            operation,
            body: &asked.body,
            invocation: Some(Invocation::numbered(&id, asked.is_retry)),
            region: REGION,
            address: "",
            trace: Trace::of_call(&context),
            deadline: Some(context.deadline),
        };
        let response = self.node.tables.execute(call).boxed().instrument(self.span("dynamodb", &context)).await;
        let response = Bytes::from(response.map_err(request_error)?);
        // The call has already run. Refuse only reads for lack of memory, because a refusal promises that nothing was
        // written.
        if matches!(operation, Operation::Read(_) | Operation::Page(_)) {
            self.check_room_for(response.len()).map_err(|error| self.with_retry_time(error))?;
        }
        Ok(response.into())
    }

    async fn feed(self, context: CallContext, feed: FeedRequest) -> Result<FeedPage, RequestError> {
        let page = self.node.feed.page(Trace::of_call(&context), context.deadline, feed);
        let page = page.instrument(self.span("feed", &context)).await;
        let page = page.and_then(|page| self.check_room_for(page.events.iter().map(event_bytes).sum()).map(|()| page));
        page.map_err(|error| self.with_retry_time(error))
    }

    async fn feeds(
        self,
        context: CallContext,
        feeds: FeedsRequest,
    ) -> Result<WithOptions<Vec<Option<FeedsPage>>>, RequestError> {
        let may_read = |bucket: &BucketName| {
            let rights = self.node.security.rights(&self.caller);
            rights.allows(&Need::List(bucket.clone())) && rights.allows(&Need::Read(bucket.clone()))
        };
        let pages = Box::pin(self.node.feed.pages(Trace::of_call(&context), context.deadline, feeds, may_read));
        let pages =
            pages.instrument(self.span("feeds", &context)).await.map_err(|error| self.with_retry_time(error))?;
        self.check_room_for(pages.iter().flatten().map(FeedsPage::value_bytes).sum()).map(|()| pages.into())
    }

    async fn layout(self, _: CallContext, _: NoOptions) -> Result<WithOptions<Layout>, RequestError> {
        let rights = self.node.security.rights(&self.caller);
        Ok(WithOptions::from(self.node.cluster.serving_ring()?.read().with_rules_of(|bucket| rights.sees(bucket))))
    }
}
