//! The data service of protocol 1, and its translation to and from today's [data service](crate::data).
//!
//! The structs have the fields that the releases gave them. The types that are imported from [`crate::data`] have the same
//! bytes in both protocols.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use starling_core::clock::Clock;
use starling_core::condition::Condition;
use starling_core::ids::RequestId;
use starling_core::layout::Layout;
use starling_core::metadata::Metadata;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::options::{NoOptions, Options};
use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};
use starling_core::report::ReplicaReport;
use starling_core::wall::WallTime;
use tarpc::client::stub::Stub;

use crate::calls::client::{self, Caller};
use crate::calls::refusal;
use crate::compat::PROTOCOL;
use crate::data::{
    self as today, Effect, Expiry, GetRequest, KeysPage, KeysRequest, LiveSibling, Location, PutRequest, RequestError,
    SiblingView, Ttl, WithOptions,
};
use crate::hello::Class;
use crate::network::ByteStream;
use crate::{CallContext, RpcError, ServerError};

/// Names that the release 227e1fb had in [`crate::data`], for the types in its client's API.
pub(crate) mod aliases {
    pub use crate::data::ReplicaContent as Holding;
}

#[tarpc::service]
pub trait DataService {
    async fn get(request: Get) -> Result<GetReply, RequestError>;
    async fn put(request: Put) -> Result<PutReply, RequestError>;
    async fn get_own(key: ObjectKey) -> Result<GetReply, RequestError>;
    async fn keys(request: Keys) -> Result<KeysPage, RequestError>;
    async fn buckets() -> Result<Vec<BucketName>, RequestError>;
    async fn locate(key: ObjectKey) -> Result<Location, RequestError>;
    async fn layout() -> Result<Layout, RequestError>;
    async fn put_for(request: PutWithTtl) -> Result<PutReply, RequestError>;
    async fn get_lasting(request: Get) -> Result<GetReplyWithExpiry, RequestError>;
    async fn get_own_lasting(key: ObjectKey) -> Result<GetReplyWithExpiry, RequestError>;
    async fn put_for_good(request: Put) -> Result<PutReply, RequestError>;
    async fn put_if(request: PutIf) -> Result<PutReply, RequestError>;
    async fn put_lasting(request: PutLasting) -> Result<PutReplyWithExpiry, RequestError>;
    async fn get_annotated(request: Get) -> Result<GetReplyWithMetadata, RequestError>;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Get {
    pub key: ObjectKey,
    pub r: Level,
    pub pr: Level,
    pub wait_for_repair: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReply {
    pub siblings: Vec<LiveSibling>,
    pub context: Option<Bytes>,
    pub deleted: bool,
    pub clock: Clock,
    pub quorum: Option<Quorum>,
    pub replicas: Vec<ReplicaReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReplyWithExpiry {
    pub got: GetReply,
    pub until: Vec<Option<WallTime>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReplyWithMetadata {
    pub got: GetReplyWithExpiry,
    pub metadata: Vec<Metadata>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    pub key: ObjectKey,
    pub value: Value,
    pub context: Option<Bytes>,
    pub request: RequestId,
    pub w: Level,
    pub pw: Level,
    pub r: Level,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutWithTtl {
    pub put: Put,
    pub lifetime: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionalPut {
    pub put: Put,
    pub condition: Condition,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutIf {
    pub write: ConditionalPut,
    pub lasts: Ttl,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutLasting {
    pub put: Put,
    pub ttl: Ttl,
    pub condition: Option<Condition>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutReply {
    pub siblings: usize,
    pub context: Option<Bytes>,
    pub repeated: bool,
    pub quorum: Quorum,
    pub acknowledged: Tally,
    pub replicas: Vec<ReplicaReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutReplyWithExpiry {
    pub written: PutReply,
    pub expiry: Expiry,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    pub bucket: BucketName,
    pub prefix: Bytes,
    pub after: Option<Bytes>,
    pub limit: usize,
}

/// Carries today's calls to a node of either protocol.
#[derive(Clone)]
pub enum DataStub {
    Today(Caller<today::DataServiceRequest, today::DataServiceResponse>),
    Protocol1(DataServiceClient<Caller<DataServiceRequest, DataServiceResponse>>),
}

impl DataStub {
    pub(crate) fn spawn(stream: impl ByteStream, protocol: u16) -> (DataStub, impl Future<Output = ()> + Send) {
        if protocol == PROTOCOL {
            let (caller, calls) = client::spawn(stream, Class::Data);
            (DataStub::Protocol1(caller.into()), calls.left_future())
        } else {
            let (caller, calls) = client::spawn(stream, Class::Data);
            (DataStub::Today(caller), calls.right_future())
        }
    }
}

impl Stub for DataStub {
    type Req = today::DataServiceRequest;
    type Resp = today::DataServiceResponse;

    async fn call(&self, context: CallContext, request: Self::Req) -> Result<Self::Resp, RpcError> {
        match self {
            DataStub::Today(caller) => caller.call(context, request).await,
            // Boxed, so that the futures of calls to today's nodes stay small.
            DataStub::Protocol1(node) => Box::pin(call_translated(node, context, request)).await,
        }
    }
}

/// Makes one of today's calls with the methods of 5c3b54d.
async fn call_translated(
    node: &DataServiceClient<Caller<DataServiceRequest, DataServiceResponse>>,
    context: CallContext,
    request: today::DataServiceRequest,
) -> Result<today::DataServiceResponse, RpcError> {
    use today::{DataServiceRequest as Request, DataServiceResponse as Response};
    Ok(match request {
        Request::Get { request: GetRequest { key, r, pr, wait_for_repair, mut options } } => {
            let is_own_copy = std::mem::take(&mut options.own_copy);
            check_expressible(key.bucket().bucket_type(), &options)?;
            let reply = if is_own_copy {
                node.get_own_lasting(context, key).await?.map(|got| GetReplyWithMetadata { got, metadata: Vec::new() })
            } else {
                node.get_annotated(context, Get { key, r, pr, wait_for_repair }).await?
            };
            Response::Get(reply.map(Into::into))
        }
        Request::Put { request } => {
            let request = PutLasting { ttl: request.ttl, condition: request.condition, put: request.try_into()? };
            let reply = node.put_lasting(context, request).await?;
            Response::Put(reply.map(|reply| today::PutReply { expiry: reply.expiry, ..reply.written.into() }))
        }
        Request::Keys { request: KeysRequest { bucket, prefix, after, limit, options } } => {
            check_expressible(bucket.bucket_type(), &options)?;
            Response::Keys(node.keys(context, Keys { bucket, prefix, after, limit }).await?.map(WithOptions::from))
        }
        Request::Buckets { request } => {
            check_expressible(request.bucket_type, &request.options)?;
            Response::Buckets(node.buckets(context).await?.map(WithOptions::from))
        }
        Request::Locate { request } => {
            check_expressible(request.key.bucket().bucket_type(), &request.options)?;
            Response::Locate(node.locate(context, request.key).await?.map(WithOptions::from))
        }
        Request::Layout { options } => {
            check_expressible(BucketType::Default, &options)?;
            Response::Layout(node.layout(context).await?.map(WithOptions::from))
        }
        Request::Feed { .. } | Request::Feeds { .. } => {
            return Err(refusal("release 5c3b54d", "it has no change feed").into());
        }
        Request::Query { .. } | Request::Indexes { .. } => {
            return Err(refusal("an earlier release", "protocol 1 has no indexes").into());
        }
        Request::Transact { .. } | Request::Snapshot { .. } => {
            return Err(refusal("an earlier release", "protocol 1 has no transactions").into());
        }
        Request::Dynamodb { .. } => return Err(refusal("an earlier release", "protocol 1 has no tables").into()),
        Request::Range { .. } => return Err(refusal("an earlier release", "protocol 1 has no ranges").into()),
        Request::GetMany { .. } | Request::PutMany { .. } | Request::Scan { .. } => {
            return Err(refusal("an earlier release", "protocol 1 has no bulk calls and no scans").into());
        }
    })
}

/// Protocol 1 has no bucket types and no options. Optional fields are dropped, as a node would skip them.
fn check_expressible(bucket_type: BucketType, options: &impl Options) -> Result<(), ServerError> {
    if bucket_type != BucketType::Default || options.has_required() {
        return Err(refusal("an earlier release", "protocol 1 has no bucket types and no options"));
    }
    Ok(())
}

/// One of today's replies. Protocol 1 has no room for its options.
pub trait Reply {
    /// What an error in place of this reply means for the request.
    const EFFECT: Effect = Effect::NothingDone;

    fn has_required_option(&self) -> bool;
}

impl Reply for today::GetReply {
    fn has_required_option(&self) -> bool {
        self.options.has_required() || self.siblings.iter().any(|sibling| sibling.options.has_required())
    }
}

impl Reply for today::PutReply {
    const EFFECT: Effect = Effect::OutcomeUnknown;

    fn has_required_option(&self) -> bool {
        self.options.has_required()
    }
}

impl<T, O: Options> Reply for WithOptions<T, O> {
    fn has_required_option(&self) -> bool {
        self.options.has_required()
    }
}

/// Returns the reply if its options may be dropped, or else an error that protocol 1 can express.
pub fn expressible<R: Reply>(reply: Result<R, RequestError>) -> Result<R, RequestError> {
    let reply = reply.map_err(downgrade_error)?;
    if reply.has_required_option() {
        return Err(error_with(R::EFFECT, "the reply needs a newer client: upgrade the client".to_owned()));
    }
    Ok(reply)
}

/// The nearest error that protocol 1 can express.
pub fn downgrade_error(error: RequestError) -> RequestError {
    let RequestError::Other(other) = error else { return error };
    error_with(other.effect, other.message)
}

fn error_with(effect: Effect, message: String) -> RequestError {
    match effect {
        Effect::NothingDone => RequestError::Invalid(message),
        Effect::TryElsewhere => RequestError::NotServing(message),
        // No other error of protocol 1 says that a write may have happened.
        Effect::OutcomeUnknown => {
            let quorum = Quorum::of_write(Level::Default, Level::Default, ReplicaCount::DEFAULT);
            let quorum = quorum.expect("the default quorum is possible");
            RequestError::WriteOutcomeUnknown { quorum, acknowledged: Tally::default(), replicas: Vec::new() }
        }
    }
}

impl From<Get> for GetRequest {
    fn from(Get { key, r, pr, wait_for_repair }: Get) -> GetRequest {
        GetRequest { r, pr, wait_for_repair, ..GetRequest::new(key) }
    }
}

impl From<GetReplyWithMetadata> for today::GetReply {
    fn from(GetReplyWithMetadata { got: GetReplyWithExpiry { got, until }, metadata }: GetReplyWithMetadata) -> Self {
        let GetReply { siblings, context, deleted, clock, quorum, replicas } = got;
        let (mut until, mut metadata) = (until.into_iter(), metadata.into_iter());
        let view = |LiveSibling { value, dot, stamp }| {
            let (expires, metadata) = (until.next().flatten(), metadata.next().unwrap_or_default());
            SiblingView { value, dot, stamp, expires, metadata, options: NoOptions {} }
        };
        let siblings = siblings.into_iter().map(view).collect();
        today::GetReply { siblings, context, deleted, clock, quorum, replicas, ..today::GetReply::default() }
    }
}

impl From<today::GetReply> for GetReplyWithMetadata {
    fn from(today::GetReply { siblings, context, deleted, clock, quorum, replicas, .. }: today::GetReply) -> Self {
        let until = siblings.iter().map(|sibling| sibling.expires).collect();
        // The list is empty if no sibling has metadata.
        let has_metadata = siblings.iter().any(|sibling| !sibling.metadata.is_empty());
        let metadata = siblings.iter().filter(|_| has_metadata).map(|sibling| sibling.metadata.clone()).collect();
        let live = |SiblingView { value, dot, stamp, .. }| LiveSibling { value, dot, stamp };
        let got =
            GetReply { siblings: siblings.into_iter().map(live).collect(), context, deleted, clock, quorum, replicas };
        GetReplyWithMetadata { got: GetReplyWithExpiry { got, until }, metadata }
    }
}

impl Put {
    /// Today's request. Protocol 1 sends the TTL and the condition beside the put.
    pub fn upgrade(self, ttl: Ttl, condition: Option<Condition>) -> PutRequest {
        let Put { key, value, context, request, w, pw, r } = self;
        PutRequest { context, w, pw, r, ttl, condition, ..PutRequest::new(key, value, request) }
    }
}

/// Leaves out the TTL and the condition, which protocol 1 sends beside the put.
impl TryFrom<PutRequest> for Put {
    type Error = ServerError;

    fn try_from(put: PutRequest) -> Result<Put, ServerError> {
        check_expressible(put.key.bucket().bucket_type(), &put.options)?;
        if put.value.options().is_some() {
            return Err(refusal("an earlier release", "protocol 1 has no values with options"));
        }
        let PutRequest { key, value, context, request_id, w, pw, r, .. } = put;
        Ok(Put { key, value, context, request: request_id, w, pw, r })
    }
}

impl From<PutReply> for today::PutReply {
    fn from(PutReply { siblings, context, repeated, quorum, acknowledged, replicas }: PutReply) -> Self {
        let (expiry, options) = (Expiry::Unknown, today::PutReplyOptions::default());
        today::PutReply { siblings, context, repeated, expiry, quorum, acknowledged, replicas, options }
    }
}

impl From<today::PutReply> for PutReply {
    fn from(
        today::PutReply { siblings, context, repeated, quorum, acknowledged, replicas, .. }: today::PutReply,
    ) -> Self {
        PutReply { siblings, context, repeated, quorum, acknowledged, replicas }
    }
}

impl From<Keys> for KeysRequest {
    fn from(Keys { bucket, prefix, after, limit }: Keys) -> KeysRequest {
        KeysRequest { prefix, after, limit, ..KeysRequest::new(bucket) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    starling_core::options! {
        struct LaterOptions {
            optional 1 => is_cached: bool,
            required 2 => is_partial: bool,
        }
    }

    #[test]
    fn a_reply_with_a_required_option_becomes_an_error_in_words() {
        let with = |is_partial| {
            expressible(Ok(WithOptions { body: 7, options: LaterOptions { is_cached: true, is_partial } }))
        };
        assert_eq!(with(false).unwrap().body, 7);
        assert!(matches!(with(true), Err(RequestError::Invalid(words)) if words.contains("upgrade the client")));
    }
}
