//! The data service: translates the calls of clients for the coordinator.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::condition::Condition;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::report::Refusal;
use starling_proto::CallContext;
use starling_proto::data::{
    ConditionalPut, DataService, DataServiceRequest as Request, DataServiceResponse as Response, Expiry, Get, GetReply,
    GetReplyWithExpiry, Keys, KeysPage, Location, Put, PutIf, PutLasting, PutReply, PutReplyWithExpiry, PutWithTtl,
    RequestError, Ttl,
};
use starling_proto::hello::Class;
use tarpc::ServerError;
use tarpc::server::Serve as _;
use tracing::{Instrument, Span};

use crate::cluster::link::max_message;
use crate::coordinator::put::Write;
use crate::node::Node;

#[derive(Clone)]
pub struct Data {
    node: Arc<Node>,
}

impl Data {
    pub fn new(node: &Arc<Node>) -> Data {
        Data { node: Arc::clone(node) }
    }

    /// Answers a call. The frequent methods get futures of their own, as in the peer service.
    pub fn answer(self, context: CallContext, request: Request) -> BoxFuture<'static, Result<Response, ServerError>> {
        match request {
            Request::GetLasting { request } => {
                self.get_lasting(context, request).map(|reply| Ok(Response::GetLasting(reply))).boxed()
            }
            Request::PutLasting { request } => {
                self.write(context, request).map(|reply| Ok(Response::PutLasting(reply))).boxed()
            }
            other => self.serve().serve(context, other).boxed(),
        }
    }

    async fn write(self, context: CallContext, request: PutLasting) -> Result<PutReplyWithExpiry, RequestError> {
        self.try_write(context, request).await.map_err(|error| self.with_retry_time(self.counted(error)))
    }

    async fn try_write(&self, context: CallContext, request: PutLasting) -> Result<PutReplyWithExpiry, RequestError> {
        let PutLasting { put, ttl, condition } = request;
        let put = self.node.coordinator.check_put(put, ttl)?;
        let (request_id, trace) = (put.request, *context.trace_id());
        let span = tracing::debug_span!(parent: self.node.cluster.tasks.span(), "put", request = %request_id, %trace);
        let (coordinator, request) = (Arc::clone(&self.node.coordinator), self.node.coordinator.request(&context)?);
        let write = async {
            let put = match ttl {
                Ttl::Keep => Arc::clone(&coordinator).with_present_expiry(request.clone(), put).await?,
                Ttl::BucketDefault | Ttl::Never | Ttl::For(_) => put,
            };
            let until = put.value.until();
            let written = coordinator.put(request, Write { put, condition }).await?;
            let expiry = if written.repeated { Expiry::Unknown } else { until.map_or(Expiry::Never, Expiry::At) };
            Ok(PutReplyWithExpiry { written, expiry })
        };
        write.instrument(span).await
    }

    async fn try_get(&self, context: CallContext, get: Get) -> Result<GetReplyWithExpiry, RequestError> {
        let span = tracing::debug_span!(parent: self.node.cluster.tasks.span(), "get", trace = %context.trace_id());
        let (coordinator, request) = (Arc::clone(&self.node.coordinator), self.node.coordinator.request(&context)?);
        coordinator.get(request, get, max_message(Class::Data)).instrument(span).await
    }

    async fn try_keys(&self, context: CallContext, keys: Keys) -> Result<KeysPage, RequestError> {
        let (span, request) = (self.span("keys", &context), self.node.coordinator.request(&context)?);
        Arc::clone(&self.node.coordinator).list_keys(request, keys).instrument(span).await
    }

    async fn try_buckets(&self, context: CallContext) -> Result<Vec<BucketName>, RequestError> {
        let (span, request) = (self.span("buckets", &context), self.node.coordinator.request(&context)?);
        Arc::clone(&self.node.coordinator).list_buckets(request).instrument(span).await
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

    /// Counts the answer to a client if it is a refusal.
    fn counted(&self, error: RequestError) -> RequestError {
        self.node.counters.note_error(&error);
        error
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

impl DataService for Data {
    async fn get(self, context: CallContext, request: Get) -> Result<GetReply, RequestError> {
        Ok(self.get_lasting(context, request).await?.got)
    }

    async fn get_lasting(self, context: CallContext, get: Get) -> Result<GetReplyWithExpiry, RequestError> {
        self.try_get(context, get).await.map_err(|error| self.with_retry_time(self.counted(error)))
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
        self.node.coordinator.get_own_copy(key, max_message(Class::Data)).instrument(span).await
    }

    async fn keys(self, context: CallContext, keys: Keys) -> Result<KeysPage, RequestError> {
        self.try_keys(context, keys).await.map_err(|error| self.counted(error))
    }

    async fn buckets(self, context: CallContext) -> Result<Vec<BucketName>, RequestError> {
        self.try_buckets(context).await.map_err(|error| self.counted(error))
    }

    async fn locate(self, context: CallContext, key: ObjectKey) -> Result<Location, RequestError> {
        let (span, request) = (self.span("locate", &context), self.node.coordinator.request(&context)?);
        Ok(self.node.coordinator.locate(&request, key).instrument(span).await)
    }

    async fn layout(self, _: CallContext) -> Result<Layout, RequestError> {
        Ok(Layout::clone(self.node.cluster.serving_ring()?.read()))
    }
}
