//! The data service: reads and writes of clients. Any node serves it.
//!
//! Every request and every reply ends with [options](mod@starling_core::options), so it can gain fields. To add a field to a
//! put, declare it in [`PutOptions`], set it in the client's builder, and read it in the coordinator. A node forwards the whole
//! [`PutRequest`], so no code in between changes. Errors grow through [`RequestError::Other`].

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::clock::{Clock, Dot};
use starling_core::condition::{Condition, ConditionNotMet, RequestIdentity};
use starling_core::datatype::UpdateAttempt;
use starling_core::hlc::Hlc;
use starling_core::ids::{NodeId, RequestId};
use starling_core::layout::Layout;
use starling_core::metadata::Metadata;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::{SiblingMode, Value};
use starling_core::options::NoOptions;
use starling_core::preference::PreferenceList;
use starling_core::quorum::{Level, Quorum, Tally};
use starling_core::report::{Refusal, ReplicaReport};
use starling_core::strict::{Operation, Precondition};
use starling_core::token::Token;
use starling_core::wall::WallTime;

use crate::bulk::{Bulk, Results};
use crate::compat::data::DataStub;
#[doc(hidden)]
pub use crate::compat::data::aliases::*;
use crate::feed::{FeedPage, FeedRequest, FeedsPage, FeedsRequest};
use crate::index::{IndexReply, IndexRequest, QueryPage, QueryRequest};
use crate::network::ByteStream;
use crate::range::{RangePage, RangeRequest};
use crate::scan::{ScanPage, ScanRequest};
use crate::table::DynamodbRequest;
use crate::transaction::{SnapshotRequest, TransactOutcome, TransactRequest};

/// Longest page of a listing, in keys or buckets.
pub const MAX_PAGE: usize = 1000;
/// How long a node works on a page of a listing. If it has skipped many deleted keys by then, the page ends early.
pub const PAGE_TIME: Duration = Duration::from_millis(500);
/// How long a page waits for silent members before it counts as possibly incomplete.
/// The wait is limited to half of the request's timeout.
pub const SILENT_MEMBER_WAIT: Duration = Duration::from_secs(2);

/// The [kind](OtherError::kind) of the error for a removal whose coordinator lacks writes that the context covers (R21).
pub const UNSEEN_CONTEXT: &str = "unseen_context";
/// Like [`UNSEEN_CONTEXT`], if all primaries lack these writes. The client has to read the key again.
pub const STALE_CONTEXT: &str = "stale_context";
/// The [kind](OtherError::kind) of the error for a request that needs a newer release on some member.
pub const UPGRADE_NEEDED: &str = "upgrade_needed";

/// The [kind](OtherError::kind) of the error for a write whose coordinator knows that too few primaries are up.
pub const TOO_FEW_PRIMARIES: &str = "too_few_primaries";
/// The [kind](OtherError::kind) of the error for a conditional write that is stored, but has met a rival (R65).
pub const CONCURRENT_WRITE: &str = "concurrent_write";

#[tarpc::service]
pub trait DataService {
    async fn get(request: GetRequest) -> Result<GetReply, RequestError>;
    /// A put or a delete.
    async fn put(request: PutRequest) -> Result<PutReply, RequestError>;
    async fn keys(request: KeysRequest) -> Result<Listed<KeysPage>, RequestError>;
    async fn buckets(request: BucketsRequest) -> Result<Listed<Vec<BucketName>>, RequestError>;
    async fn locate(request: LocateRequest) -> Result<WithOptions<Location>, RequestError>;
    /// The layout that this node uses.
    async fn layout(options: NoOptions) -> Result<WithOptions<Layout>, RequestError>;
    /// Answers the first gets: at least one, and no more than fit into a reply. The client asks again for the others.
    async fn get_many(request: Bulk<GetRequest>) -> Result<WithOptions<Results<GetReply>>, RequestError>;
    /// Puts and deletes. No key may occur twice.
    async fn put_many(request: Bulk<PutRequest>) -> Result<WithOptions<Results<PutReply>>, RequestError>;
    async fn scan(request: ScanRequest) -> Result<ScanPage, RequestError>;
    /// The next changes of a bucket.
    async fn feed(request: FeedRequest) -> Result<FeedPage, RequestError>;
    /// A page of one group in an ordered bucket.
    async fn range(request: RangeRequest) -> Result<RangePage, RequestError>;
    /// A page of the keys that a secondary index finds.
    async fn query(request: QueryRequest) -> Result<QueryPage, RequestError>;
    /// Lists, creates or drops the indexes of a bucket.
    async fn indexes(request: IndexRequest) -> Result<IndexReply, RequestError>;
    /// Applies all actions or none. After any error but an unknown outcome, this attempt has changed nothing.
    async fn transact(request: TransactRequest) -> Result<WithOptions<TransactOutcome>, RequestError>;
    /// The replies are in the order of the keys.
    async fn snapshot(request: SnapshotRequest) -> Result<WithOptions<Vec<GetReply>>, RequestError>;
    /// Returns the JSON of the response. The name of a DynamoDB error is the [kind](OtherError::kind) of the error.
    async fn dynamodb(request: DynamodbRequest) -> Result<WithOptions<Bytes>, RequestError>;
    /// A page for each feed, in the order of the request. A feed gets no page if anything is unusual, such as a gap, an
    /// outage or a missing permission. The call `feed` then reports the reason.
    async fn feeds(request: FeedsRequest) -> Result<WithOptions<Vec<Option<FeedsPage>>>, RequestError>;
}

/// Makes the calls of this service.
pub type DataClient = DataServiceClient<DataStub>;

/// Opens the calling side of a connection, in the protocol that the handshake has agreed on. The calls are carried until the
/// future is dropped. The future ends when the connection does.
pub fn spawn_client(stream: impl ByteStream, protocol: u16) -> (DataClient, impl Future<Output = ()> + Send) {
    let (stub, calls) = DataStub::spawn(stream, protocol);
    (DataClient::from(stub), calls)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetRequest {
    pub key: ObjectKey,
    pub r: Level,
    pub pr: Level,
    /// Answer only after the quorum has stored the returned siblings. A get that needs a majority of the primaries
    /// waits for that majority anyway.
    pub wait_for_repair: bool,
    pub options: GetOptions,
}

starling_core::options! {
    pub struct GetOptions {
        /// Return this node's own copy, without asking other replicas. The quorums are ignored.
        required 1 => pub own_copy: bool,
        /// The client prefers another region, so the node refuses a bucket that is not linked.
        optional 2 => pub is_failover: bool,
    }
}

impl GetRequest {
    /// A read with the bucket's default quorums.
    pub fn new(key: ObjectKey) -> GetRequest {
        GetRequest {
            key,
            r: Level::Default,
            pr: Level::Default,
            wait_for_repair: false,
            options: GetOptions::default(),
        }
    }

    /// A read of the receiving node's own copy.
    pub fn of_own_copy(key: ObjectKey) -> GetRequest {
        let mut get = GetRequest::new(key);
        get.options.own_copy = true;
        get
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GetReply {
    /// The live siblings; empty if the key is absent or deleted.
    pub siblings: Vec<SiblingView>,
    /// Covers everything that was read, except values that have expired only according to a wall clock that was not yet
    /// compared with peers. None if the key was never written, except in a strict bucket.
    pub context: Option<Bytes>,
    /// The key has no value because it was deleted or has expired.
    pub deleted: bool,
    /// Everything that was read, for display and tests.
    pub clock: Clock,
    /// None for a node's own copy.
    pub quorum: Option<Quorum>,
    pub replicas: Vec<ReplicaReport>,
    pub options: GetReplyOptions,
}

starling_core::options! {
    pub struct GetReplyOptions {
        /// A counter of this key adds up the values of concurrent puts.
        optional 1 => pub adds_up_puts: bool,
    }
}

/// A live sibling in a [`GetReply`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingView {
    pub value: Bytes,
    pub dot: Dot,
    /// The time at which its coordinator wrote it.
    pub stamp: Hlc,
    /// None if the value never expires.
    pub expires: Option<WallTime>,
    pub metadata: Metadata,
    pub options: NoOptions,
}

/// A live sibling as the client library returns it to programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveSibling {
    pub value: Bytes,
    pub dot: Dot,
    /// The time at which its coordinator wrote it.
    pub stamp: Hlc,
}

/// A put or a delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRequest {
    pub key: ObjectKey,
    /// A client sends no expiry time here. The node that receives the request sets the expiry time from `ttl`.
    pub value: Value,
    /// The context of an earlier read. The write replaces what that read returned. A put without a context adds a
    /// sibling; a delete without a context reads first, and deletes what it finds.
    pub context: Option<Bytes>,
    pub request_id: RequestId,
    pub w: Level,
    pub pw: Level,
    /// The quorum of the read before the write, if the write needs one.
    pub r: Level,
    /// Ignored in a forwarded request, whose value already has its expiry time.
    pub ttl: Ttl,
    /// The write happens only if this condition holds.
    pub condition: Option<Condition>,
    pub options: PutOptions,
}

starling_core::options! {
    pub struct PutOptions {
        /// The expiry time of the value that the writer has read. With [`Ttl::Keep`], the new value gets this expiry
        /// time if the key no longer has a value. Otherwise the write would bring an expired value back.
        optional 1 => pub read_expiry: Option<WallTime>,
        /// The value is an encoded [`Update`](starling_core::datatype::Update) of a typed key.
        required 2 => pub update: Option<UpdateAttempt>,
        /// Changes a strict key or a lock. The value of the put is empty.
        required 3 => pub operation: Option<Box<Operation>>,
        /// A further condition on a strict key.
        required 4 => pub precondition: Option<Box<Precondition>>,
        /// No earlier attempt with this [dated](RequestId::dated) request id can have reached a node.
        optional 5 => pub first_attempt: bool,
        /// The write waits until this many regions have it durably, including this region. Leave it out for one region.
        required 6 => pub regions: Option<u8>,
        /// The bucket's `max_siblings` and `max_object_size` count as their highest values. Needs the permission `settings`.
        optional 7 => pub exceeds_limits: bool,
        /// The TTL of an update also applies to a key that would expire earlier.
        required 8 => pub extends_ttl: bool,
        /// Another attempt with this request id may still be under way. A plain key then remembers the id for longer (R38).
        optional 9 => pub is_retry: bool,
        /// Writes no value, and succeeds only if the plain key has or gets a receipt of an earlier attempt (R38).
        required 10 => pub receipt_only: bool,
        /// The user has chosen this undated id, and may repeat it. The key keeps a receipt from the first attempt on.
        optional 11 => pub keeps_receipt: bool,
        /// The client prefers another region, so the node refuses a bucket that is not linked.
        optional 12 => pub is_failover: bool,
        /// This undated id belongs to its writer, even without a receipt. See [`PutRequest::has_own_id`].
        optional 13 => pub is_own_id: bool,
    }
}

impl PutRequest {
    /// Whether the write may go to a second coordinator as soon as the first is [silent](starling_core::silence). A delete
    /// without a context may not, because a late copy would read the key again. With the quorum `all`, a healthy coordinator
    /// would look silent while it waits for a silent replica.
    pub fn is_movable(&self) -> bool {
        self.key.bucket().properties().has_siblings()
            && self.condition.is_none()
            && self.options.regions.is_none()
            && (self.context.is_some() || !self.is_delete())
            && ![self.w, self.pw].contains(&Level::All)
    }

    /// A write without a context or a condition, with the bucket's default quorums and TTL.
    pub fn new(key: ObjectKey, value: Value, request_id: RequestId) -> PutRequest {
        PutRequest {
            key,
            value,
            context: None,
            request_id,
            w: Level::Default,
            pw: Level::Default,
            r: Level::Default,
            ttl: Ttl::BucketDefault,
            condition: None,
            options: PutOptions::default(),
        }
    }

    /// Whether an earlier attempt may have been applied.
    pub fn is_marked(&self) -> bool {
        self.options.is_retry || (self.request_id.date().is_some() && !self.options.first_attempt)
    }

    /// Whether the writer has chosen an undated id for a write of its own. The ids of imports and restores are hashes
    /// of the data instead, which all users share.
    pub fn has_own_id(&self) -> bool {
        (self.options.keeps_receipt || self.options.is_own_id) && self.request_id.date().is_none()
    }

    pub fn is_delete(&self) -> bool {
        self.value == Value::Tombstone
    }

    pub fn identity(&self) -> RequestIdentity {
        RequestIdentity { request: self.request_id, value_hash: self.value.hash() }
    }

    /// The stated condition, or else the one that the context implies in a bucket of this type.
    pub fn effective_condition(&self) -> Option<Condition> {
        self.condition.or(self.key.bucket().properties().implied_condition(self.context.is_some()))
    }

    /// Whether the outcome tells the writer what the key holds. Such a write also needs the permission to read.
    pub fn reveals_content(&self) -> bool {
        self.effective_condition().is_some() || self.options.precondition.is_some() || self.options.operation.is_some()
    }
}

/// When a new value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ttl {
    /// After the default TTL of its bucket, if there is one.
    BucketDefault,
    Never,
    /// After a valid [`Lifetime`](starling_core::wall::Lifetime). The TTL starts when the receiving node accepts the request, by
    /// that node's clock. Repeating a request does not change the expiry time.
    For(Duration),
    /// When the present value of the key expires. If there are siblings, the one that lives longest counts. If the key has no
    /// value, [`PutOptions::read_expiry`] counts, or else the default TTL of the bucket.
    Keep,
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
    /// Filled in by the node that received the client's request.
    pub expiry: Expiry,
    pub quorum: Quorum,
    pub acknowledged: Tally,
    pub replicas: Vec<ReplicaReport>,
    pub options: PutReplyOptions,
}

starling_core::options! {
    pub struct PutReplyOptions {
        /// The JSON of the coordinator's copy after an update, if the writer may read the key. The context covers this value.
        optional 1 => pub updated: Option<Bytes>,
        /// The result of an [`Operation`]: the sum, or the token of the lock.
        optional 2 => pub number: Option<i64>,
        /// The clock after a write that waits for other regions. Only the node that has forwarded the write gets it.
        optional 3 => pub clock: Option<Box<Clock>>,
        /// The key does not have the TTL that the update has asked for.
        optional 4 => pub ttl_ignored: bool,
    }
}

/// When a value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    Never,
    At(WallTime),
    /// An earlier attempt of the request has set the expiry time, or the writer may not read the key.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysRequest {
    pub bucket: BucketName,
    pub prefix: Bytes,
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// At most [`MAX_PAGE`].
    pub limit: usize,
    pub options: ListOptions,
}

starling_core::options! {
    pub struct ListOptions {
        /// A reply that may be incomplete says so, and is not refused.
        optional 1 => pub allow_incomplete: bool,
    }
}

impl KeysRequest {
    /// The first page of all keys of a bucket.
    pub fn new(bucket: BucketName) -> KeysRequest {
        KeysRequest { bucket, prefix: Bytes::new(), after: None, limit: MAX_PAGE, options: ListOptions::default() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysPage {
    /// Ascending, without deleted and expired keys.
    pub keys: Vec<Bytes>,
    /// Pass this as `after` to get the next page; none after the last page. A page can be short, even empty, and not be
    /// the last.
    pub next: Option<Bytes>,
}

/// The reply to a listing of keys or buckets.
pub type Listed<T> = WithOptions<T, ListingOptions>;

starling_core::options! {
    pub struct ListingOptions {
        /// The unreachable members could have formed a default write quorum ([`starling_core::completeness`]).
        optional 1 => pub may_be_incomplete: bool,
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketsRequest {
    pub bucket_type: BucketType,
    pub options: ListOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateRequest {
    pub key: ObjectKey,
    pub options: NoOptions,
}

impl LocateRequest {
    pub fn new(key: ObjectKey) -> LocateRequest {
        LocateRequest { key, options: NoOptions {} }
    }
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
    /// Gossip considers the node alive.
    pub alive: bool,
    pub holds: ReplicaContent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaContent {
    Nothing,
    Copy { clock: Clock, siblings: usize },
    Unknown(String),
}

/// A message whose body cannot gain fields, because users of the released API construct it or protocol 1 shares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WithOptions<T, O = NoOptions> {
    pub body: T,
    pub options: O,
}

impl<T, O: Default> From<T> for WithOptions<T, O> {
    fn from(body: T) -> WithOptions<T, O> {
        WithOptions { body, options: O::default() }
    }
}

/// Why a request failed. The variants tell the client what to do next.
///
/// Never add a variant, because existing clients could not decode it. Send a new kind of error as [`RequestError::Other`].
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
    #[error("read quorum not met: {}", quorum.describe_miss(counted, "answered"))]
    ReadQuorumNotMet { quorum: Quorum, counted: Tally, replicas: Vec<ReplicaReport> },
    /// Too few replicas stored the write. It may survive or not. Repeating the same request is safe.
    #[error("write quorum not met: {}", quorum.describe_miss(acknowledged, "acknowledged"))]
    WriteOutcomeUnknown { quorum: Quorum, acknowledged: Tally, replicas: Vec<ReplicaReport> },
    /// Too few nodes are up for a complete listing or query, or for the definitions of indexes.
    #[error("too few replicas are available: {0}")]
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
    #[error("{0}")]
    Other(Box<OtherError>),
}

/// An error that a receiver can handle without knowing its kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct OtherError {
    /// A fixed name for programs, such as `lock_held`.
    pub kind: String,
    /// What is wrong and what to do, for people.
    pub message: String,
    pub effect: Effect,
    pub options: NoOptions,
}

/// What an [`OtherError`] means for the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Nothing was done, and other nodes would refuse the request too.
    NothingDone,
    /// Nothing was done, and another node may accept the request.
    TryElsewhere,
    /// The request may have been carried out. A client must not repeat it on its own.
    OutcomeUnknown,
}

impl RequestError {
    pub fn other(kind: &str, effect: Effect, message: String) -> RequestError {
        RequestError::Other(Box::new(OtherError { kind: kind.to_owned(), message, effect, options: NoOptions {} }))
    }

    /// What each replica did, if the error is a missed quorum.
    pub fn replicas(&self) -> &[ReplicaReport] {
        match self {
            RequestError::ReadQuorumNotMet { replicas, .. } | RequestError::WriteOutcomeUnknown { replicas, .. } => {
                replicas
            }
            RequestError::Invalid(_)
            | RequestError::Refused(_)
            | RequestError::NotServing(_)
            | RequestError::Incomplete(_)
            | RequestError::Internal(_)
            | RequestError::Overloaded { .. }
            | RequestError::ConditionNotMet(_)
            | RequestError::Other(_) => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_is_a_condition_only_on_a_strict_key() {
        for (bucket_type, implied) in [
            (BucketType::Default, None),
            (BucketType::Sets, None),
            (BucketType::Strict, Some(Condition::Unchanged)),
            (BucketType::Locks, Some(Condition::Unchanged)),
        ] {
            let key = ObjectKey::new("b".parse::<BucketName>().unwrap().with_type(bucket_type), "k").unwrap();
            let mut put = PutRequest::new(key, Value::Tombstone, RequestId(1));
            assert_eq!(put.effective_condition(), None);
            put.context = Some("read".into());
            assert_eq!((put.effective_condition(), put.reveals_content()), (implied, implied.is_some()));
            put.condition = Some(Condition::Absent);
            assert_eq!(put.effective_condition(), put.condition);
        }
    }
}
