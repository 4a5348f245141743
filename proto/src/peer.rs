//! The peer service: requests between nodes, on connections of class peer and bulk. Requests for data carry the
//! sender's epoch, and a node in another epoch refuses them ([`Refusal::OtherLayout`]).
//!
//! Every request and every reply is a body that never changes, followed by [options](mod@starling_core::options). To give a message
//! its first option, declare a struct of options and name it in the message's type: `WithOptions<List, ListOptions>`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::clock::Clock;
use starling_core::condition::ConditionClaim;
use starling_core::cut::Cut;
use starling_core::fault::{self, Fault};
use starling_core::feed::{LogGap, LogPage};
use starling_core::get::ReplicaState;
use starling_core::ids::DirectoryId;
use starling_core::index::{BucketIndexes, IndexId};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::options::NoOptions;
use starling_core::paxos::Ballot;
use starling_core::range::ReplicaPage;
use starling_core::region::Holding;
use starling_core::report::{Refusal, Role};
use starling_core::ring::{Epoch, LogDecree, LogEntry};
use starling_core::rollback::{Watermark, WatermarkCheck};
use starling_core::strict::{Declined, Held, Recollection};
use starling_core::table_fence::TableCopy;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcRole, Round, RoundId};
use starling_core::transaction::AttemptId;
use starling_core::transition::Progress;
use starling_core::tree::{Answer, Branch, Fingerprint, ReplicationClass, Sum};

use crate::bulk::{Bulk, Results};
use crate::calls::client::{self, Caller};
use crate::cut::{AcceptReplyOptions, CutStatus};
use crate::data::{PutReply, PutRequest, RequestError, WithOptions};
use crate::feed::{LogEnd, LogEndReply, ReadLog, ReadLogs};
use crate::hello::Class;
use crate::index::{
    BuildProgress, NodeEntries, NodeEntriesOptions, ReadCatalog, ReadIndex, ReadRetained, RetainedPage,
};
use crate::network::ByteStream;
use crate::range::{ReadRange, ReadRangeOptions, ReplicaPageOptions};
use crate::region::Inspect;
use crate::rollback::{Exchange, Exchanged};
use crate::scan::ScanVotes;
use crate::strict::{Decided, Propose, Recall, StrictAccept, StrictRead, StrictReadOptions};
use crate::table::{LearnTable, LearnedTable};

#[tarpc::service]
pub trait PeerService {
    /// Reads the node's own copy, or only its clock.
    async fn read(request: WithOptions<Read, ReadOptions>) -> Reply<ReadReply>;
    /// Merges the object into the node's own copy. The node answers after the sync.
    async fn store(request: WithOptions<Store, StoreOptions>) -> Reply<(), PeerError, StoreReplyOptions>;
    /// Coordinates a client's write in place of the node that received it.
    async fn forward(request: WithOptions<PutRequest>) -> Reply<PutReply, RequestError>;
    /// Hinted handoff: asks which of these objects the node does not have on disk yet.
    async fn offer(request: WithOptions<Offer>) -> Reply<OfferReply>;
    /// Lists the node's keys in some partitions.
    async fn list(request: WithOptions<List>) -> Reply<ListReply>;
    /// Lists the buckets in which the node has keys.
    async fn buckets(request: WithOptions<Epoch>) -> Reply<Vec<BucketName>>;
    /// The node's clock, in milliseconds since the Unix epoch.
    async fn clock(request: WithOptions<()>) -> WithOptions<u64>;
    /// Paxos, phase 1, for an entry of the layout log: promises to ignore earlier ballots. Returns what the node has
    /// already accepted.
    async fn prepare(request: WithOptions<Prepare>) -> Reply<Option<(Ballot, LogDecree)>, VoteRefused>;
    /// Paxos, phase 2: accepts an entry of the layout log. The node answers after the sync.
    async fn accept(request: WithOptions<Accept>) -> Reply<(), VoteRefused>;
    /// What the node has completed of the current layout change, and synced.
    async fn progress(request: WithOptions<()>) -> Reply<Progress>;
    /// A page of the data that the sender copies for the next layout.
    async fn pull(request: WithOptions<PullPage>) -> Reply<PulledPage>;
    /// Compares hash trees. Returns an answer for each branch, in their order, up to [`MAX_BRANCHES`].
    async fn compare(request: WithOptions<Compare>) -> Reply<Vec<Answer>>;
    /// Reads the node's copies of some keys, until the answer is full. Keys that it does not hold are left out.
    async fn fetch(request: WithOptions<Fetch>) -> Reply<Fetched>;
    /// The rounds of tombstone GC that have ended in an epoch, by partition, as far as the node knows.
    async fn gc_fences(request: WithOptions<Epoch>) -> Reply<BTreeMap<Partition, GcFence>>;
    /// A step of a round of tombstone GC. Returns the keys for which the node has durably done the step.
    async fn gc_step(request: WithOptions<GcStep>) -> Reply<BTreeSet<ObjectKey>>;
    /// Answers the first reads: at least one, and no more than fit into a reply.
    async fn read_many(request: Bulk<Read>) -> Reply<Results<ReadReply, PeerError>>;
    /// Merges many objects. The node answers after the sync of the last one.
    async fn store_many(request: Bulk<Store>) -> Reply<Results<(), PeerError>>;
    /// Coordinates many writes in place of the node that received them.
    async fn forward_many(request: Bulk<PutRequest>) -> Reply<Results<PutReply>, RequestError>;
    /// The end of the node's change log.
    async fn log_end(request: WithOptions<LogEnd>) -> Reply<LogEndReply>;
    /// A page of the node's change log.
    async fn read_log(request: WithOptions<ReadLog>) -> Reply<Result<LogPage, LogGap>>;
    /// Returns as soon as that page would not be empty. Without a change, the call runs into its deadline.
    async fn await_log(request: WithOptions<ReadLog>) -> Reply<()>;
    /// What the node holds for a strict key, after a promise if the request asks for one.
    async fn strict_read(request: WithOptions<StrictRead, StrictReadOptions>) -> Reply<Result<Held, Declined>>;
    /// Accepts a proposal for a strict key. The node answers after the sync.
    async fn strict_accept(
        request: WithOptions<StrictAccept>,
    ) -> Reply<Result<(), Declined>, PeerError, AcceptReplyOptions>;
    /// Acts as the proposer, in place of the node that received a strict request.
    async fn strict_propose(request: WithOptions<Propose>) -> Reply<Decided, RequestError>;
    /// Whether the node has no vote on the strict keys of a partition, because it may lack chosen states.
    async fn abstains(request: WithOptions<(Epoch, Partition)>) -> Reply<bool>;
    /// The sums of the linked buckets in some branches. None for a partition that the node is rebuilding.
    async fn linked_sums(request: WithOptions<(Epoch, Vec<Branch>)>) -> Reply<Vec<Option<Sum>>>;
    /// Raises the GC fence of a partition whose rounds the node leads. Refused during a round.
    async fn raise_fence(request: WithOptions<(Epoch, Partition)>) -> Reply<GcFence>;
    /// The node's role for each key of a survey, and what the node holds.
    async fn inspect(request: WithOptions<Inspect>) -> Reply<Vec<(GcRole, Holding)>>;
    /// Whether the node is in this epoch, and has accepted no proposal for the next epoch.
    async fn is_newest(request: WithOptions<Epoch>) -> Reply<bool>;
    /// Asks the leader of a GC round to give the round up. True if the node will never begin or continue that round.
    /// False if the node is leading a round in that partition.
    async fn abandon_round(request: WithOptions<RoundId>) -> Reply<bool>;
    /// Exchanges watermarks. The node retires if it has lost the watermark that the caller remembers.
    async fn exchange_watermarks(request: WithOptions<Exchange>) -> Reply<Exchanged>;
    /// Whether the node has kept a watermark that a cursor or another region remembers.
    async fn check_watermark(request: WithOptions<Option<Watermark>>) -> Reply<WatermarkCheck>;
    /// A step of a range read. A node that may lack keys of the group refuses.
    async fn read_range(
        request: WithOptions<ReadRange, ReadRangeOptions>,
    ) -> Reply<ReplicaPage, PeerError, ReplicaPageOptions>;
    /// A step of a query.
    async fn read_index(request: WithOptions<ReadIndex>) -> Reply<NodeEntries, PeerError, NodeEntriesOptions>;
    /// Stores the chosen indexes of a bucket, and returns how far the node has built them.
    async fn learn_indexes(
        request: WithOptions<(BucketName, BucketIndexes)>,
    ) -> Reply<BTreeMap<IndexId, BuildProgress>>;
    /// A page of the node's catalog. An empty page marks the end.
    async fn read_catalog(request: WithOptions<ReadCatalog>) -> Reply<Vec<(BucketName, BucketIndexes)>>;
    /// Whether the node still coordinates this attempt of a transaction.
    async fn is_coordinating(request: WithOptions<AttemptId>) -> Reply<bool>;
    /// A page of the retained entries of a partition, for a node that copies the partition.
    async fn read_retained(request: WithOptions<ReadRetained>) -> Reply<RetainedPage>;
    /// A page of the node's copies of the tables' entries. An empty page marks the end.
    async fn read_tables(request: WithOptions<ReadCatalog>) -> Reply<Vec<(BucketName, TableCopy)>>;
    /// Stores the chosen entry of a table. If the table is closed, the node then does its part of the barrier.
    async fn learn_table(request: WithOptions<LearnTable>) -> Reply<LearnedTable>;
    /// Whether the node can rule out that an item of a table is the home of an open commit.
    async fn has_no_item_commits(request: WithOptions<Epoch>) -> Reply<bool>;
    /// What the node remembers of some requests for a busy item. The answers have the order of the hashes.
    async fn recall(request: WithOptions<Recall>) -> Reply<Vec<Recollection>>;
    /// A page of the node's change log for each reader.
    async fn read_logs(request: WithOptions<ReadLogs>) -> Reply<Vec<Result<LogPage, LogGap>>>;
    /// A step of a scan of strict keys. A node that may lack keys of the partition refuses.
    async fn scan_votes(request: WithOptions<ScanVotes>) -> Reply<ReplicaPage>;
    /// Stores a chosen cut. If the cut is open, the node then does its part of the barrier.
    async fn learn_cut(request: WithOptions<(Epoch, Cut)>) -> Reply<CutStatus>;
    async fn cut_status(request: WithOptions<Epoch>) -> Reply<CutStatus>;
    /// The node's directory, and a page of its layout log after this epoch.
    async fn layout_log(request: WithOptions<Epoch>) -> Reply<(DirectoryId, Vec<LogEntry>)>;
}

/// The result of a call, followed by the options of the reply.
pub type Reply<T, E = PeerError, O = NoOptions> = WithOptions<Result<T, E>, O>;

/// Makes the calls of this service.
pub type PeerClient = PeerServiceClient<Caller<PeerServiceRequest, PeerServiceResponse>>;

/// Opens the client side of a connection. The future ends when the connection closes. Dropping the future ends all
/// calls.
pub fn spawn_client<S: ByteStream>(stream: S, class: Class) -> (PeerClient, impl Future<Output = ()> + Send + use<S>) {
    let (caller, calls) = client::spawn(stream, class);
    (PeerClient::from(caller), calls)
}

/// Most branches in one [`Compare`].
pub const MAX_BRANCHES: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    pub epoch: Epoch,
    pub key: ObjectKey,
    /// Asks for [`Content::Digest`] instead of [`Content::Object`].
    pub digest_only: bool,
}

starling_core::options! {
    pub struct ReadOptions {
        /// [`Content::Fingerprint`] may take the place of a digest. The peer then need not read its record.
        optional 1 => pub takes_fingerprint: bool,
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadReply {
    pub state: ReplicaState,
    /// None if the node has no copy.
    pub content: Option<Content>,
}

/// What a node sends of its copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    Object(Object),
    /// The clock alone, which is enough to compare two copies.
    Digest(Clock),
    /// A hash of the clock. Sent only if the caller has set [`ReadOptions::takes_fingerprint`].
    Fingerprint(Fingerprint),
}

impl Content {
    pub fn of(object: Object, digest_only: bool) -> Content {
        if digest_only { Content::Digest(object.clock().clone()) } else { Content::Object(object) }
    }

    pub fn into_object(self) -> Option<Object> {
        match self {
            Content::Object(object) => Some(object),
            Content::Digest(_) | Content::Fingerprint(_) => None,
        }
    }

    pub fn into_clock(self) -> Option<Clock> {
        match self {
            Content::Object(object) => Some(object.clock().clone()),
            Content::Digest(clock) => Some(clock),
            Content::Fingerprint(_) => None,
        }
    }

    /// Like [`Content::into_clock`], but also recognises the fingerprint of the clock `known`.
    pub fn into_clock_or(self, known: Option<&Clock>) -> Option<Clock> {
        match self {
            Content::Fingerprint(theirs) => known
                .filter(|known| Fingerprint::of(known) == theirs || fault::is_on(Fault::TrustAnyFingerprint))
                .cloned(),
            Content::Object(_) | Content::Digest(_) => self.into_clock(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    pub epoch: Epoch,
    pub key: ObjectKey,
    pub object: Object,
    /// Whether the receiver stores the object as a primary or as a fallback.
    pub role: Role,
    /// The rounds of tombstone GC in the key's partition that had ended before the sender read the object. The receiver refuses
    /// the object if a later round has ended since (R11).
    pub gc_fence: GcFence,
}

starling_core::options! {
    pub struct StoreOptions {
        /// The object has a conditional write, on which the receiver gives its verdict (R65).
        optional 1 => pub claim: Option<Box<ConditionClaim>>,
    }
}

starling_core::options! {
    pub struct StoreReplyOptions {
        /// The verdict on the claim. None from a node that may lack acknowledged writes.
        optional 1 => pub is_unopposed: Option<bool>,
    }
}

/// A step of a round of tombstone GC ([`starling_core::tombstone_gc`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GcStep {
    /// Asks whether these tombstones may be deleted. Agreeing is binding.
    Ask(Round),
    /// Marks these tombstones for deletion.
    Mark { id: RoundId, keys: BTreeSet<ObjectKey> },
    /// Ends the round and deletes these tombstones. Without keys, the round is cancelled.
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
    /// The node may stop after this many keys that seem to have a value.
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
