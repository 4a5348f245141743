//! The messages of [secondary indexes](starling_core::index), and the [kinds](crate::data::OtherError::kind) of their errors.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::index::{
    BucketIndexes, CursorCodec, Definition, EntryPage, IndexId, IndexName, Scalar, Source, TermRange,
};
use starling_core::name::{BucketName, NodeName};
use starling_core::options::NoOptions;
use starling_core::range::Span;
use starling_core::ring::Epoch;
use starling_core::token::Partition;

use crate::data::{ListingOptions, WithOptions};
use crate::range::{RangeContents, RangePage};

pub const NO_SUCH_INDEX: &str = "no_such_index";
/// Too few nodes have built the index for a complete answer.
pub const INDEX_BUILDING: &str = "index_building";
/// An index of this name exists with other fields.
pub const INDEX_EXISTS: &str = "index_exists";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryRequest {
    pub bucket: BucketName,
    pub index: IndexName,
    pub range: TermRange,
    /// The most results, at least 1. A page has the same limits as the page of a range.
    pub limit: usize,
    pub contents: RangeContents,
    pub options: QueryOptions,
}

starling_core::options! {
    pub struct QueryOptions {
        /// A page that may be incomplete says so, and is not refused.
        optional 1 => pub allow_incomplete: bool,
        /// The client prefers another region, so the node refuses a bucket that is not linked.
        optional 2 => pub is_failover: bool,
    }
}

impl QueryRequest {
    /// The first page of values.
    pub fn new(bucket: BucketName, index: IndexName, range: TermRange) -> QueryRequest {
        let contents = RangeContents::Entries { values: true, contexts: false };
        QueryRequest { bucket, index, range, limit: usize::MAX, contents, options: QueryOptions::default() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QueryPage {
    /// By term, and then by key. A key occurs once for each of its terms that matches. Pass `next` as [`TermRange::after`].
    pub found: RangePage,
    /// The term of each entry.
    pub terms: Vec<Vec<Scalar>>,
    /// Makes the cursor that continues after any one of the entries.
    pub codec: CursorCodec,
    pub options: ListingOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexRequest {
    pub bucket: BucketName,
    pub command: IndexCommand,
    pub options: NoOptions,
}

impl IndexRequest {
    pub fn new(bucket: BucketName, command: IndexCommand) -> IndexRequest {
        IndexRequest { bucket, command, options: NoOptions {} }
    }
}

/// Each command is safe to repeat. None waits for a build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexCommand {
    List,
    Create(IndexName, Source),
    Drop(IndexName),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexReply {
    /// This attempt has created or dropped an index.
    pub has_changed: bool,
    /// The bucket's indexes after the command, by name.
    pub indexes: Vec<IndexStatus>,
    pub options: NoOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexStatus {
    pub definition: Definition,
    /// The members that have answered and have built the index are enough for a query.
    pub is_ready: bool,
    /// The build on each member. None if the member has not answered.
    pub builds: Vec<(NodeName, Option<BuildProgress>)>,
    pub options: NoOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BuildProgress {
    /// The share of the partitions that are done. It is 100 only once the index is built.
    pub percent: u8,
    /// The records that the build has read.
    pub records: u64,
    /// Why the last step has failed. The node keeps trying.
    pub problem: Option<String>,
}

impl BuildProgress {
    pub fn is_done(&self) -> bool {
        self.percent == 100
    }
}

impl IndexStatus {
    /// Whether the index is ready, and no member is still making progress with its build. Clients wait for this.
    pub fn is_built(&self) -> bool {
        self.is_ready && self.answers().all(|build| build.is_done() || build.problem.is_some())
    }

    /// The mean progress of the members that have answered.
    pub fn percent(&self) -> u8 {
        let sum: usize = self.answers().map(|build| usize::from(build.percent)).sum();
        (sum / self.answers().count().max(1)) as u8
    }

    fn answers(&self) -> impl Iterator<Item = &BuildProgress> {
        self.builds.iter().filter_map(|(_, build)| build.as_ref())
    }
}

/// Asks a node for its first entries in a span.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndex {
    pub epoch: Epoch,
    pub bucket: BucketName,
    pub index: IndexId,
    /// The one partition that the query needs, if it does not need all.
    pub partition: Option<Partition>,
    pub span: Span,
    pub limit: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeEntries {
    Complete(EntryPage),
    /// The node may lack keys of which it is a primary (R8, R28). Its entries still cover the hints that it holds.
    Partial(EntryPage),
    Building,
    /// The node does not know the index, and sends its definitions for the bucket. They may be older or newer than the
    /// caller's.
    Unknown(BucketIndexes),
}

starling_core::options! {
    pub struct NodeEntriesOptions {
        /// The node's first [markers](starling_core::index::UnindexedEntries), whatever the span. An older node has none.
        optional 1 => pub unindexed: EntryPage,
    }
}

pub type MarkedEntries = WithOptions<NodeEntries, NodeEntriesOptions>;

/// Asks a node for the next buckets of its catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadCatalog {
    /// The checksum of the caller's catalog. A node with the same checksum sends nothing.
    pub known: Option<u64>,
    pub after: Option<BucketName>,
}

/// Asks a node for the entries that the strict keys of a partition retain, in all indexes (R42).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRetained {
    pub epoch: Epoch,
    pub partition: Partition,
    pub after: Option<(IndexId, Bytes)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RetainedPage {
    pub entries: Vec<(IndexId, Bytes)>,
    /// Pass this as [`ReadRetained::after`]. None on the last page.
    pub next: Option<(IndexId, Bytes)>,
    /// The strict indexes that the node had built before it read the page. The entries of the others may be incomplete.
    pub built: BTreeSet<IndexId>,
}
