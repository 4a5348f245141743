//! The messages of the [change feed](starling_core::feed): a page for a consumer, and the calls that read a member's log.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::cut::CutId;
use starling_core::feed::{LogPosition, Selection};
use starling_core::name::BucketName;
use starling_core::options::NoOptions;
use starling_core::ring::Epoch;
use starling_core::settings::Settings;
use starling_core::token::Partition;

use crate::bulk::MAX_BULK_KEYS;
use crate::cut::LogEnds;
use crate::data::{ListingOptions, SiblingView};
use crate::scan::ScanEntry;

/// The most changes in a page.
pub const MAX_FEED_KEYS: usize = MAX_BULK_KEYS;
/// The most feeds in a [`FeedsRequest`].
pub const MAX_FEEDS: usize = 256;
/// The longest time for which a node waits for a change.
pub const MAX_FEED_WAIT: Duration = Duration::from_secs(60);
/// The [kind](crate::data::OtherError::kind) of the error for a cursor whose changes are no longer in the logs.
pub const CURSOR_EXPIRED: &str = "cursor_expired";
/// The [kind](crate::data::OtherError::kind) of the error for a bucket whose feed is off.
pub const FEED_OFF: &str = "feed_off";
/// The [kind](crate::data::OtherError::kind) of the error of a node that reaches too few primaries to serve the feed.
pub const NO_MAJORITY: &str = "no_majority";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRequest {
    pub bucket: BucketName,
    pub prefix: Bytes,
    pub first: Partition,
    /// None for the last partition of the ring.
    pub last: Option<Partition>,
    pub from: FeedStart,
    /// At most [`MAX_FEED_KEYS`].
    pub limit: usize,
    /// How long the node waits if nothing has changed. At most [`MAX_FEED_WAIT`].
    pub wait: Duration,
    pub options: NoOptions,
}

/// Where a feed begins. Without a cursor, the first page comes at once and has no changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedStart {
    /// With the writes that begin after the first page.
    Now,
    /// With a scan of the present keys.
    Start,
    /// After the page that had this cursor.
    After(String),
}

impl FeedRequest {
    /// Takes a cursor for all future changes of a bucket.
    pub fn new(bucket: BucketName) -> FeedRequest {
        FeedRequest {
            bucket,
            prefix: Bytes::new(),
            first: Partition(0),
            last: None,
            from: FeedStart::Now,
            limit: MAX_FEED_KEYS,
            wait: Duration::ZERO,
            options: NoOptions {},
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FeedPage {
    pub events: Vec<FeedEvent>,
    /// Continues after this page. Even an empty page has a newer cursor.
    pub cursor: String,
    /// Whether the logs of the members that have answered were read to their ends.
    pub is_caught_up: bool,
    pub options: ListingOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedEvent {
    /// A scan begins. Keys that get no event until [`FeedEvent::Scanned`] do not exist.
    Reset,
    /// The state of a key, with its values, its context and its clock.
    Change(ScanEntry),
    /// The scan has ended.
    Scanned,
}

/// Asks for the next changes of many buckets. Each member decodes its log only once for all of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedsRequest {
    /// At most [`MAX_FEEDS`], of different buckets. Each request has a cursor, and does not wait for changes.
    pub feeds: Vec<FeedRequest>,
    /// See [`FeedsPage::is_drained`].
    pub until: Option<LogEnds>,
    pub options: NoOptions,
}

/// One bucket's answer to a [`FeedsRequest`]. A page is sent only if the unreachable members cannot have acknowledged
/// further writes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FeedsPage {
    pub changes: Vec<ScanEntry>,
    /// The marks of the changed keys.
    pub befores: Vec<Before>,
    pub cursor: String,
    pub is_caught_up: bool,
    /// Whether the cursor has passed [`FeedsRequest::until`], in the epoch of these log ends.
    pub is_drained: bool,
    /// The age of the oldest change that was waiting.
    pub lag: Duration,
}

impl FeedsPage {
    pub fn value_bytes(&self) -> usize {
        let of_changes = self.changes.iter().flat_map(|entry| &entry.siblings);
        let of_marks = self.befores.iter().flat_map(|before| &before.siblings);
        of_changes.chain(of_marks).map(|sibling| sibling.value.len()).sum()
    }
}

/// A key's [mark](starling_core::cut::Mark).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Before {
    pub key: Bytes,
    pub cut: CutId,
    /// Empty if the key had no value before the cut.
    pub siblings: Vec<SiblingView>,
}

/// Asks for the end of a node's change log. All changes that the node has begun so far lie before that position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    pub epoch: Epoch,
    /// The node merges these settings first. So it logs a bucket whose feed was turned on only a moment ago.
    pub settings: Settings,
    /// The node returns its own settings of this bucket.
    pub bucket: Option<BucketName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEndReply {
    pub end: LogPosition,
    pub settings: Settings,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLog {
    pub epoch: Epoch,
    pub selection: Selection,
    pub from: LogPosition,
    /// At most [`MAX_FEED_KEYS`].
    pub limit: usize,
}

/// Like [`ReadLog`], for up to [`MAX_FEEDS`] buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLogs {
    pub epoch: Epoch,
    pub readers: Vec<(Selection, LogPosition)>,
    /// For all readers together. At most [`MAX_FEED_KEYS`].
    pub limit: usize,
}
