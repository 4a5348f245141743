//! A scan reads the objects of a bucket in the order in which nodes store them: partition by partition, and by ascending
//! key within each partition.
//!
//! Each partition is read at a majority of its primaries, as for a listing. A scan is not a snapshot. It shows every
//! write that a majority had acknowledged before the page was requested, and it shows each key at most once.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::clock::Clock;
use starling_core::name::BucketName;
use starling_core::options::NoOptions;
use starling_core::range::Detail;
use starling_core::ring::Epoch;
use starling_core::token::Partition;

use crate::data::{ListingOptions, SiblingView};

/// The most entries in a page.
pub const MAX_SCAN_KEYS: usize = 10_000;
/// The most bytes of keys and values in a page. A page with a single entry may be larger.
pub const MAX_SCAN_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    pub bucket: BucketName,
    pub prefix: Bytes,
    pub from: ScanPosition,
    /// The scan ends after this partition; none for the last partition of the ring.
    pub last: Option<Partition>,
    /// At most [`MAX_SCAN_KEYS`].
    pub limit: usize,
    /// At most [`MAX_SCAN_BYTES`].
    pub bytes: usize,
    pub contents: ScanContents,
    pub options: ScanOptions,
}

starling_core::options! {
    pub struct ScanOptions {
        /// A page exceeds `bytes` only for an entry whose key is at most this key. The page ends before any other large
        /// entry, even if the page is then empty. A reader that holds a page of each partition bounds its memory this way.
        optional 1 => pub oversized_up_to: Option<Bytes>,
        /// A page that may be incomplete says so, and is not refused.
        optional 2 => pub allow_incomplete: bool,
        /// The page shows only states that a majority of their primaries holds, and repairs replicas to get there.
        optional 3 => pub wait_for_repair: bool,
    }
}

impl ScanRequest {
    /// The first page of the live keys of a bucket, without their values.
    pub fn new(bucket: BucketName) -> ScanRequest {
        ScanRequest {
            bucket,
            prefix: Bytes::new(),
            from: ScanPosition::start_of(Partition(0)),
            last: None,
            limit: MAX_SCAN_KEYS,
            bytes: MAX_SCAN_BYTES,
            contents: ScanContents::default(),
            options: ScanOptions::default(),
        }
    }
}

/// What a scan returns besides the live keys. Anything but the default needs the permission to read the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScanContents {
    pub values: bool,
    /// A context for each key, as a get returns it, and the key's clock.
    pub clocks: bool,
    /// Also the keys that are deleted or have expired, until tombstone GC removes them.
    pub tombstones: bool,
}

/// Where a page begins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ScanPosition {
    pub partition: Partition,
    /// The first key that the page may contain.
    pub key: Bytes,
}

impl ScanPosition {
    pub fn start_of(partition: Partition) -> ScanPosition {
        ScanPosition { partition, key: Bytes::new() }
    }
}

/// The position within a partition that directly follows a key.
pub fn key_after(key: &[u8]) -> Bytes {
    starling_core::range::next_after(key).into()
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScanPage {
    pub entries: Vec<ScanEntry>,
    /// Pass this as `from` to get the next page; none after the last page. A page can be short, even empty, and not be
    /// the last.
    pub next: Option<ScanPosition>,
    pub options: ListingOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScanEntry {
    pub key: Bytes,
    /// The live siblings, with [`ScanContents::values`].
    pub siblings: Vec<SiblingView>,
    /// With [`ScanContents::clocks`].
    pub context: Option<Bytes>,
    /// With [`ScanContents::clocks`].
    pub clock: Option<Clock>,
    /// The key has no value because it was deleted or has expired.
    pub deleted: bool,
    pub options: NoOptions,
}

/// Asks a primary for its first records of strict keys in a partition, with its votes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanVotes {
    pub epoch: Epoch,
    pub bucket: BucketName,
    pub prefix: Bytes,
    pub from: ScanPosition,
    /// The primary stops after this many keys that seem to have a value, or earlier.
    pub limit: usize,
    pub detail: Detail,
}
