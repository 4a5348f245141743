//! The data service: translates the calls of clients for the coordinator.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::access::Need;
use starling_core::condition::Condition;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_core::report::{Refusal, ReplicaReport};
use starling_proto::CallContext;
use starling_proto::connection::{MAX_LARGE_BYTES, UnsentAnswers};
use starling_proto::data::{
    ConditionalPut, DataService, DataServiceRequest as Request, DataServiceResponse as Response, Expiry, Get, GetReply,
    GetReplyWithExpiry, GetReplyWithMetadata, Keys, KeysPage, Location, Put, PutIf, PutLasting, PutReply,
    PutReplyWithExpiry, PutWithTtl, RequestError, Ttl,
};
use starling_proto::trace::Trace;
use tarpc::ServerError;
use tarpc::server::Serve as _;
use tracing::{Instrument, Span};

use crate::node::Node;
use crate::server::rights::authorize_data;
use crate::services::coordinator::{self, Coordinator, replicas_of, without_read_results};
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

    /// Answers a call. The frequent methods get futures of their own, as in the peer service.
    pub fn answer(self, context: CallContext, request: Request) -> BoxFuture<'static, Result<Response, ServerError>> {
        if let Err(denied) = authorize_data(&self.node.security, &self.caller, &request) {
            return std::future::ready(Err(denied.into())).boxed();
        }
        match request {
            Request::GetAnnotated { request } => {
                self.get_annotated(context, request).map(|reply| Ok(Response::GetAnnotated(reply))).boxed()
            }
            Request::PutLasting { request } => {
                self.write(context, request).map(|reply| Ok(Response::PutLasting(reply))).boxed()
            }
            other => self.serve().serve(context, other).boxed(),
        }
    }

    async fn write(self, context: CallContext, write: PutLasting) -> Result<PutReplyWithExpiry, RequestError> {
        let Put { key, value, request: request_id, w, .. } = &write.put;
        let verb = if *value == Value::Tombstone { Verb::Delete } else { Verb::Put };
        let observation = self.observe(&context, verb, *w, Some(key));
        let trace = observation.trace();
        let span = tracing::debug_span!(parent: self.node.cluster.tasks.span(), "put", request = %request_id, %trace);
        let (coordinator, security) = (Arc::clone(&self.node.coordinator), &self.node.security);
        let (key, given, ttl) = (key.clone(), write.put.context.clone(), write.ttl);
        let written = match coordinator.request(trace, context.deadline) {
            Ok(request) => coordinator.put_lasting(request, write).instrument(span).await,
            Err(not_serving) => Err(not_serving.into()),
        };
        let mut written = written.inspect_err(|_| security.audit_context(&self.caller, &key, given.as_ref()));
        if !security.may_read(&self.caller, key.bucket()) {
            written = written.map(|reply| without_former_content(reply, ttl)).map_err(without_read_results);
        }
        self.end(observation, written, |reply| (Outcome::Ok, &reply.written.replicas))
            .map_err(|error| self.with_retry_time(error))
    }

    async fn read(&self, trace: Trace, deadline: Instant, get: Get) -> Result<GetReplyWithMetadata, RequestError> {
        let span = tracing::debug_span!(parent: self.node.cluster.tasks.span(), "get", %trace);
        let request = self.node.coordinator.request(trace, deadline)?;
        let reply = Arc::clone(&self.node.coordinator).get(request, get, MAX_LARGE_BYTES).instrument(span).await?;
        self.check_room_for(&reply.got.got).map(|()| reply)
    }

    /// An answer stays in memory until its client has taken it.
    fn check_room_for(&self, reply: &GetReply) -> Result<(), RequestError> {
        let bytes = reply.siblings.iter().map(|sibling| sibling.value.len()).sum();
        if self.unsent.has_room_for(bytes) { Ok(()) } else { Err(self.node.admission.overloaded()) }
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

    /// A write whose client does not ask for the expiry time.
    async fn write_plain(
        self,
        context: CallContext,
        put: Put,
        ttl: Ttl,
        condition: Option<Condition>,
    ) -> Result<PutReply, RequestError> {
        self.write(context, PutLasting { put, ttl, condition }).await.map(|reply| reply.written)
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
            answer.as_ref().map_or_else(|error| (Outcome::of(error), replicas_of(error)), outcome_of);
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

/// The reply for a caller who may write a key but not read it. A context has the hashes of the key's latest values.
fn without_former_content(PutReplyWithExpiry { written, expiry }: PutReplyWithExpiry, ttl: Ttl) -> PutReplyWithExpiry {
    let expiry = if ttl == Ttl::Keep { Expiry::Unknown } else { expiry };
    PutReplyWithExpiry { written: PutReply { context: None, siblings: 1, ..written }, expiry }
}

impl DataService for Data {
    async fn get(self, context: CallContext, request: Get) -> Result<GetReply, RequestError> {
        Ok(self.get_lasting(context, request).await?.got)
    }

    async fn get_lasting(self, context: CallContext, get: Get) -> Result<GetReplyWithExpiry, RequestError> {
        Ok(self.get_annotated(context, get).await?.got)
    }

    async fn get_annotated(self, context: CallContext, get: Get) -> Result<GetReplyWithMetadata, RequestError> {
        let observation = self.observe(&context, Verb::Get, get.r, Some(&get.key));
        let read = self.read(observation.trace(), context.deadline, get).await;
        let read = self.end(observation, read, |reply| {
            let GetReply { siblings, replicas, .. } = &reply.got.got;
            (if siblings.is_empty() { Outcome::NotFound } else { Outcome::Ok }, replicas)
        });
        read.map_err(|error| self.with_retry_time(error))
    }

    async fn put_for(self, context: CallContext, request: PutWithTtl) -> Result<PutReply, RequestError> {
        self.write_plain(context, request.put, Ttl::For(request.lifetime), None).await
    }

    async fn put_for_good(self, context: CallContext, request: Put) -> Result<PutReply, RequestError> {
        self.write_plain(context, request, Ttl::Never, None).await
    }

    async fn put(self, context: CallContext, request: Put) -> Result<PutReply, RequestError> {
        self.write_plain(context, request, Ttl::BucketDefault, None).await
    }

    async fn put_if(self, context: CallContext, request: PutIf) -> Result<PutReply, RequestError> {
        let PutIf { write: ConditionalPut { put, condition }, lasts } = request;
        self.write_plain(context, put, lasts, Some(condition)).await
    }

    async fn put_lasting(self, context: CallContext, request: PutLasting) -> Result<PutReplyWithExpiry, RequestError> {
        self.write(context, request).await
    }

    async fn get_own(self, context: CallContext, key: ObjectKey) -> Result<GetReply, RequestError> {
        Ok(self.get_own_lasting(context, key).await?.got)
    }

    async fn get_own_lasting(self, context: CallContext, key: ObjectKey) -> Result<GetReplyWithExpiry, RequestError> {
        let span = self.span("get_own", &context);
        let reply = self.node.coordinator.get_own_copy(key, MAX_LARGE_BYTES).instrument(span).await?;
        self.check_room_for(&reply.got).map(|()| reply)
    }

    async fn keys(self, context: CallContext, keys: Keys) -> Result<KeysPage, RequestError> {
        self.list(context, Verb::ListKeys, |coordinator, request| coordinator.list_keys(request, keys)).await
    }

    async fn buckets(self, context: CallContext) -> Result<Vec<BucketName>, RequestError> {
        let buckets = self.list(context, Verb::ListBuckets, Coordinator::list_buckets).await?;
        let rights = self.node.security.rights(&self.caller);
        Ok(buckets.into_iter().filter(|bucket| rights.allows(&Need::List(bucket.clone()))).collect())
    }

    async fn locate(self, context: CallContext, key: ObjectKey) -> Result<Location, RequestError> {
        let request = self.node.coordinator.request(Trace::of_call(&context), context.deadline)?;
        let span = self.span("locate", &context);
        Ok(self.node.coordinator.locate(&request, key).instrument(span).await)
    }

    async fn layout(self, _: CallContext) -> Result<Layout, RequestError> {
        let rights = self.node.security.rights(&self.caller);
        Ok(self.node.cluster.serving_ring()?.read().with_rules_of(|bucket| rights.sees(bucket)))
    }
}
