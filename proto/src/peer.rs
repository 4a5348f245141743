//! The peer service: requests between nodes, on connections of class peer and bulk. Requests for data carry the
//! sender's epoch, and a node in another epoch refuses them ([`Refusal::OtherLayout`]).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::clock::Clock;
use starling_core::get::ReplicaState;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::paxos::Ballot;
use starling_core::report::{Refusal, Role};
use starling_core::ring::{Epoch, LogDecree};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, Round, RoundId};
use starling_core::transition::Progress;
use starling_core::tree::{Answer, Branch, ReplicationClass, Sum};

use crate::calls::client::Caller;
use crate::compat::data::{ConditionalPut, Put, PutReply};
use crate::data::RequestError;

#[tarpc::service]
pub trait PeerService {
    /// Reads the node's own copy.
    async fn read(request: Read) -> Result<ReadReply, PeerError>;
    /// Merges the object into the node's own copy. The node answers after the sync.
    async fn store(request: Store) -> Result<(), PeerError>;
    /// Coordinates a client's write in place of the node that received it.
    async fn forward(request: Put) -> Result<PutReply, RequestError>;
    /// Handoff: asks which of these objects the node does not have on disk yet.
    async fn offer(request: Offer) -> Result<OfferReply, PeerError>;
    async fn list(request: List) -> Result<ListReply, PeerError>;
    async fn buckets(epoch: Epoch) -> Result<Vec<BucketName>, PeerError>;
    /// The node's clock, in milliseconds since the Unix epoch.
    async fn clock() -> u64;
    /// Paxos, phase 1, for an entry of the layout log: promises to ignore earlier ballots. Returns what the node has
    /// already accepted.
    async fn prepare(request: Prepare) -> Result<Option<(Ballot, LogDecree)>, VoteRefused>;
    /// Paxos, phase 2: accepts an entry of the layout log. The node answers after the sync.
    async fn accept(request: Accept) -> Result<(), VoteRefused>;
    /// What the node has completed of the current layout change, and synced.
    async fn progress() -> Result<Progress, PeerError>;
    /// A page of the data that the sender copies for the next layout.
    async fn pull(request: PullPage) -> Result<PulledPage, PeerError>;
    /// Compares hash trees. Returns an answer for each branch, in their order, up to [`MAX_BRANCHES`].
    async fn compare(request: Compare) -> Result<Vec<Answer>, PeerError>;
    /// Reads the node's copies of some keys, until the answer is full. Keys that it does not hold are left out.
    async fn fetch(request: Fetch) -> Result<Fetched, PeerError>;
    /// Like [`PeerService::store`], for an object that the sender has read earlier. Says how many rounds of tombstone
    /// GC were over before the read, so that the node can refuse an object from before a later round (R11).
    async fn store_read(request: StoreRead) -> Result<(), PeerError>;
    /// The rounds of tombstone GC that are over in an epoch, by partition, as far as the node knows.
    async fn rounds_over(epoch: Epoch) -> Result<BTreeMap<Partition, GcFence>, PeerError>;
    /// A step of a round of tombstone GC. Returns the keys for which the node has done it, and synced that.
    async fn reap(request: GcStep) -> Result<BTreeSet<ObjectKey>, PeerError>;
    /// Like [`PeerService::forward`], for a conditional write.
    async fn forward_if(request: ConditionalPut) -> Result<PutReply, RequestError>;
    /// Like [`PeerService::read`], without the values. Requires [`Features::DIGEST_READS`].
    ///
    /// [`Features::DIGEST_READS`]: crate::hello::Features::DIGEST_READS
    async fn read_digest(request: Read) -> Result<Digest, PeerError>;
}

/// Makes the calls of this service.
pub type PeerClient = PeerServiceClient<Caller<PeerServiceRequest, PeerServiceResponse>>;

/// Names of the first release.
#[doc(hidden)]
pub use self::{BranchSum as Compared, GcStep as Reap, MAX_BRANCHES as MOST_BRANCHES};

/// Most branches in one [`Compare`].
pub const MAX_BRANCHES: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    pub epoch: Epoch,
    pub key: ObjectKey,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadReply {
    pub standing: ReplicaState,
    pub object: Option<Object>,
}

/// Enough of a copy to compare it with another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    pub state: ReplicaState,
    /// None if the node has no copy.
    pub clock: Option<Clock>,
}

impl Digest {
    pub fn of((state, object): (ReplicaState, Option<Object>)) -> Digest {
        Digest { state, clock: object.map(|object| object.clock().clone()) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    pub epoch: Epoch,
    pub key: ObjectKey,
    pub object: Object,
    /// Whether the receiver stores it as a primary or as a fallback.
    pub role: Role,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRead {
    pub store: Store,
    /// The rounds of the key's partition that the sender knew to be over before it read the object.
    pub over: GcFence,
}

/// A step of a round of tombstone GC ([`starling_core::tombstone_gc`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GcStep {
    /// Asks whether these tombstones may be deleted. Agreeing is binding.
    Ask(Round),
    /// Marks them.
    Mark { id: RoundId, keys: BTreeSet<ObjectKey> },
    /// Ends the round and deletes them. Without keys, the round is cancelled.
    End { id: RoundId, keys: BTreeSet<ObjectKey> },
}

/// Keys that the sender holds without being their primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub epoch: Epoch,
    pub hints: Vec<(ObjectKey, Clock)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferReply {
    /// For each hint, whether the node wants the object. If not, it already has everything up to the hint's clock on
    /// disk.
    pub wanted: Vec<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    pub epoch: Epoch,
    pub bucket: BucketName,
    pub partitions: Vec<Partition>,
    pub prefix: Bytes,
    pub after: Option<Bytes>,
    /// The node may stop after this many keys that seem to have a value. Nodes of earlier releases count all keys.
    pub limit: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListReply {
    /// The first keys of all requested partitions together, ascending. The objects have no values.
    pub keys: Vec<(Bytes, Object)>,
    /// There may be more keys after the last one. Never set in a reply without keys.
    pub more: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    /// The epoch that the new entry begins.
    pub epoch: Epoch,
    pub ballot: Ballot,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accept {
    /// The epoch that the new entry begins.
    pub epoch: Epoch,
    pub ballot: Ballot,
    pub decree: LogDecree,
}

/// Why a node does not vote. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum VoteRefused {
    /// The node has promised this later ballot.
    #[error("another proposal has come first")]
    Overtaken(Ballot),
    /// The node's log ends before the previous entry, or already has the entry.
    #[error("the node is in epoch {0}")]
    OtherEpoch(Epoch),
    #[error("the node has no vote")]
    NoAcceptor,
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unavailable(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    pub epoch: Epoch,
    pub branches: Vec<BranchSum>,
}

/// A branch of the sender's hash tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchSum {
    pub branch: Branch,
    /// Only keys of buckets with at least this many replicas are compared.
    pub least: ReplicationClass,
    pub sum: Sum,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    pub epoch: Epoch,
    pub keys: Vec<ObjectKey>,
    /// Approximate limit for the answer. It contains at least one object.
    pub bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// Keys and objects, encoded as `Vec<(ObjectKey, Object)>`.
    pub objects: Bytes,
    /// XXH3-64 of `objects`.
    pub checksum: u64,
    /// The number of keys processed, including those that the node does not hold.
    pub looked_at: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullPage {
    pub epoch: Epoch,
    pub partition: Partition,
    /// The page starts after this key, in the node's storage order.
    pub after: Option<ObjectKey>,
    /// Approximate size of the page.
    pub bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PulledPage {
    /// Keys and objects, encoded as `Vec<(ObjectKey, Object)>`.
    pub objects: Bytes,
    /// XXH3-64 of `objects`.
    pub checksum: u64,
    /// Pass this as `after` to get the next page; none after the last page.
    pub next: Option<ObjectKey>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PeerError {
    /// Nothing was done.
    #[error("the node {0}")]
    Refused(Refusal),
    /// The write may survive or not.
    #[error("the node's sync has failed")]
    Unknown,
    #[error("{0}")]
    Internal(String),
}
