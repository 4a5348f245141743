//! The data service: reads and writes of clients. Any node serves it.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::clock::{Clock, Dot};
use starling_core::condition::{Condition, ConditionNotMet};
use starling_core::hlc::Hlc;
use starling_core::ids::{NodeId, RequestId};
use starling_core::layout::Layout;
use starling_core::metadata::Metadata;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::{SiblingMode, Value};
use starling_core::preference::PreferenceList;
use starling_core::quorum::{Level, Quorum, Tally};
use starling_core::report::{Refusal, ReplicaReport};
use starling_core::token::Token;
use starling_core::wall::WallTime;

use crate::calls::client::Caller;

/// Longest page of a listing, in keys or buckets.
pub const MAX_PAGE: usize = 1000;
/// How long a node works on a page of a listing. If it has passed over many deleted keys by then, the page ends early.
pub const PAGE_TIME: Duration = Duration::from_millis(500);

#[tarpc::service]
pub trait DataService {
    async fn get(request: Get) -> Result<GetReply, RequestError>;
    /// A put or a delete.
    async fn put(request: Put) -> Result<PutReply, RequestError>;
    /// This node's own copy, without asking other replicas.
    async fn get_own(key: ObjectKey) -> Result<GetReply, RequestError>;
    async fn keys(request: Keys) -> Result<KeysPage, RequestError>;
    async fn buckets() -> Result<Vec<BucketName>, RequestError>;
    async fn locate(key: ObjectKey) -> Result<Location, RequestError>;
    /// The layout that this node uses.
    async fn layout() -> Result<Layout, RequestError>;
    /// Like [`DataService::put`], for a value with an expiry time.
    async fn put_for(request: PutWithTtl) -> Result<PutReply, RequestError>;
    /// Like [`DataService::get`], with the expiry time of each sibling.
    async fn get_lasting(request: Get) -> Result<GetReplyWithExpiry, RequestError>;
    /// Like [`DataService::get_own`], with the expiry time of each sibling.
    async fn get_own_lasting(key: ObjectKey) -> Result<GetReplyWithExpiry, RequestError>;
    /// Like [`DataService::put`], for a value that never expires, even if the bucket has a default expiry time.
    async fn put_for_good(request: Put) -> Result<PutReply, RequestError>;
    /// A put or a delete that happens only if a condition holds.
    async fn put_if(request: PutIf) -> Result<PutReply, RequestError>;
    /// A put or a delete with all options. The reply has the expiry time. Requires [`Features::PUT_LASTING`].
    ///
    /// [`Features::PUT_LASTING`]: crate::hello::Features::PUT_LASTING
    async fn put_lasting(request: PutLasting) -> Result<PutReplyWithExpiry, RequestError>;
    /// Like [`DataService::get_lasting`], with the metadata of each sibling. Requires [`Features::METADATA`].
    ///
    /// [`Features::METADATA`]: crate::hello::Features::METADATA
    async fn get_annotated(request: Get) -> Result<GetReplyWithMetadata, RequestError>;
}

/// Makes the calls of this service.
pub type DataClient = DataServiceClient<Caller<DataServiceRequest, DataServiceResponse>>;

/// Names of the first release.
#[doc(hidden)]
pub use self::{
    GetReply as Got, GetReplyWithExpiry as GotLasting, PutReply as Written, PutWithTtl as PutFor,
    ReplicaContent as Holding, Ttl as Lasts,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Get {
    pub key: ObjectKey,
    pub r: Level,
    pub pr: Level,
    /// Answer only after the quorum has stored the returned siblings.
    pub wait_for_repair: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReply {
    /// The live siblings; empty if the key is absent or deleted.
    pub siblings: Vec<LiveSibling>,
    /// Covers everything that was read, except values that only a wrong clock may hide; none if the key was never
    /// written.
    pub context: Option<Bytes>,
    /// The key has no value because it was deleted or has expired.
    pub deleted: bool,
    /// Everything that was read, for display and tests.
    pub clock: Clock,
    pub quorum: Option<Quorum>,
    pub replicas: Vec<ReplicaReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveSibling {
    pub value: Bytes,
    pub dot: Dot,
    /// The time at which its coordinator wrote it.
    pub stamp: Hlc,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    pub key: ObjectKey,
    pub value: Value,
    /// The context of an earlier read. The write replaces what that read returned. A put without a context adds a
    /// sibling; a delete without one reads first, and deletes what it finds.
    pub context: Option<Bytes>,
    pub request: RequestId,
    pub w: Level,
    pub pw: Level,
    /// The quorum of the read before a delete without context.
    pub r: Level,
}

/// A put of a value that expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutWithTtl {
    pub put: Put,
    /// A valid [`Lifetime`](starling_core::wall::Lifetime). It starts when the receiving node accepts the request, by
    /// that node's clock. Repeating a request does not change the expiry time.
    pub lifetime: Duration,
}

/// A write that happens only if a condition holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionalPut {
    pub put: Put,
    pub condition: Condition,
}

/// A client's conditional write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutIf {
    pub write: ConditionalPut,
    pub lasts: Ttl,
}

/// When a new value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ttl {
    /// After the default TTL of its bucket, if there is one.
    BucketDefault,
    Never,
    /// Like [`PutWithTtl::lifetime`].
    For(Duration),
    /// When the present value of the key expires. If there are siblings, the one that lives longest counts. The new
    /// value may carry the expiry time that its writer has read, which counts if the key has no value any more. Without
    /// either, the default of the bucket counts. Only in [`PutLasting`].
    Keep,
}

/// Names of the first release.
#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "they stand for enum variants")]
impl Ttl {
    pub const AsItsBucketSays: Ttl = Ttl::BucketDefault;
    pub const ForGood: Ttl = Ttl::Never;
}

/// A write with all options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutLasting {
    pub put: Put,
    pub ttl: Ttl,
    pub condition: Option<Condition>,
}

/// The result of a write, with the expiry time of its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutReplyWithExpiry {
    pub written: PutReply,
    pub expiry: Expiry,
}

/// When a value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    Never,
    At(WallTime),
    /// An earlier attempt of the request has set it, or the node does not report it.
    Unknown,
}

/// The result of a read, with expiry times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReplyWithExpiry {
    pub got: GetReply,
    /// The expiry time of each sibling, in their order; none if it never expires.
    pub until: Vec<Option<WallTime>>,
}

/// The result of a read, with expiry times and metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReplyWithMetadata {
    pub got: GetReplyWithExpiry,
    /// The metadata of each sibling, in their order; empty if none of them has any.
    pub metadata: Vec<Metadata>,
}

impl From<GetReplyWithExpiry> for GetReplyWithMetadata {
    fn from(got: GetReplyWithExpiry) -> GetReplyWithMetadata {
        GetReplyWithMetadata { got, metadata: Vec::new() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutReply {
    /// Live siblings at the coordinator after the write, including this one.
    pub siblings: usize,
    /// A context that covers this write, if it left no other sibling. The writer can use it for its next write without
    /// reading first.
    pub context: Option<Bytes>,
    /// An earlier attempt of this request had already written the value.
    pub repeated: bool,
    pub quorum: Quorum,
    pub acknowledged: Tally,
    pub replicas: Vec<ReplicaReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    pub bucket: BucketName,
    pub prefix: Bytes,
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// At most [`MAX_PAGE`].
    pub limit: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysPage {
    /// Ascending, without deleted and expired keys.
    pub keys: Vec<Bytes>,
    /// Pass this as `after` to get the next page; none after the last page. A page can be short, even empty, and not be
    /// the last.
    pub next: Option<Bytes>,
}

/// The placement of a key, and what each replica holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    pub token: Token,
    pub preference: PreferenceList,
    pub mode: SiblingMode,
    pub replicas: Vec<ReplicaView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaView {
    pub node: NodeId,
    /// Gossip considers it alive.
    pub alive: bool,
    pub holds: ReplicaContent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaContent {
    Nothing,
    Copy { clock: Clock, siblings: usize },
    Unknown(String),
}

/// Why a request failed. The variants tell the client what to do next.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RequestError {
    /// Fix the request. Nothing was done.
    #[error("{0}")]
    Invalid(String),
    /// Try another node, or try later. Nothing was done.
    #[error("this node {0}")]
    Refused(Refusal),
    /// Try another node: this one does not serve. Nothing was done.
    #[error("this node does not serve: {0}")]
    NotServing(String),
    /// Too few replicas answered. Nothing was changed.
    #[error("read quorum not met: {} of {} answered", counted.primaries + counted.fallbacks, quorum.replicas())]
    ReadQuorumNotMet { quorum: Quorum, counted: Tally, replicas: Vec<ReplicaReport> },
    /// Too few replicas stored the write. It may survive or not. Repeating the same request is safe.
    #[error("write quorum not met: {} of {} acknowledged", acknowledged.primaries + acknowledged.fallbacks, quorum.replicas())]
    WriteOutcomeUnknown { quorum: Quorum, acknowledged: Tally, replicas: Vec<ReplicaReport> },
    /// Too few nodes are up for a complete listing.
    #[error("the listing would be incomplete: {0}")]
    Incomplete(String),
    /// This node has a fault.
    #[error("{0}")]
    Internal(String),
    /// Try another node, or this one again after `retry_after`. Nothing was done.
    #[error("this node is overloaded for about {retry_after:.0?}")]
    Overloaded { retry_after: Duration },
    /// The condition of a conditional write does not hold. Read again, and decide again. Nothing was done.
    #[error("{0}")]
    ConditionNotMet(ConditionNotMet),
}
