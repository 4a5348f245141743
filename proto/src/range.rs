//! The messages of [range reads](starling_core::range).

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::Level;
use starling_core::range::{Detail, GroupRange, Omit, Span, Stretch};
use starling_core::ring::Epoch;

use crate::scan::ScanEntry;

/// The most entries in a page.
pub const MAX_RANGE_KEYS: usize = 1000;
/// A page takes no further entry once its keys and values have this size.
pub const MAX_RANGE_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    pub bucket: BucketName,
    pub range: GroupRange,
    /// The most live keys, at least 1. Only a count goes beyond [`MAX_RANGE_KEYS`] in one page.
    pub limit: usize,
    pub contents: RangeContents,
    pub r: Level,
    pub pr: Level,
    pub options: RangeOptions,
}

starling_core::options! {
    pub struct RangeOptions {
        /// Asks every member, so that the page has every acknowledged key or is refused. An older node
        /// ignores this option, and its page has no [`RangePageOptions::may_be_incomplete`].
        optional 1 => pub complete: bool,
        /// A page that may be incomplete says so, and is not refused.
        optional 2 => pub allow_incomplete: bool,
        /// The client prefers another region, so the node refuses a bucket that is not linked.
        optional 3 => pub is_failover: bool,
    }
}

impl RangeRequest {
    /// The first page of values, with the bucket's default quorums.
    pub fn new(bucket: BucketName, range: GroupRange) -> RangeRequest {
        RangeRequest {
            bucket,
            range,
            limit: usize::MAX,
            contents: RangeContents::Entries { values: true, contexts: false },
            r: Level::Default,
            pr: Level::Default,
            options: RangeOptions::default(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RangeContents {
    Count,
    Entries { values: bool, contexts: bool },
}

impl RangeContents {
    pub fn has_values(self) -> bool {
        matches!(self, RangeContents::Entries { values: true, .. })
    }

    pub fn has_contexts(self) -> bool {
        matches!(self, RangeContents::Entries { contexts: true, .. })
    }

    /// Whether the request needs the permission `read` besides `list`.
    pub fn reveals_content(self) -> bool {
        self.has_values() || self.has_contexts()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RangePage {
    /// Empty for a count. An entry with a context also has its clock.
    pub entries: Vec<ScanEntry>,
    /// The live keys that this page covers.
    pub count: usize,
    /// Pass this as [`GroupRange::after`] to continue; none at the end of the range. A page can be short, even empty,
    /// and not be the last.
    pub next: Option<Bytes>,
    pub options: RangePageOptions,
}

starling_core::options! {
    pub struct RangePageOptions {
        /// Whether the members that have not answered could have acknowledged a write. None if the node has not checked.
        optional 1 => pub may_be_incomplete: Option<bool>,
    }
}

/// Asks a replica for its first records in a span.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRange {
    pub epoch: Epoch,
    /// Any key of the span's group.
    pub group: ObjectKey,
    pub span: Span,
    /// The replica stops after this many keys that seem to have a value, or earlier.
    pub limit: usize,
    pub detail: Detail,
}

starling_core::options! {
    pub struct ReadRangeOptions {
        /// An older node ignores this, and sends all tombstones.
        optional 1 => pub omit: Omit,
    }
}

starling_core::options! {
    pub struct ReplicaPageOptions {
        required 1 => pub omitted: VecDeque<Stretch>,
    }
}
