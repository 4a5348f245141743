//! The messages of [regions](starling_core::region).
//!
//! A node calls another region over a control connection to any of its nodes, the *gateway*. The gateway passes the work on
//! to the primaries, so one load-balancer address is enough.

mod drain;
mod upload;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::clock::Clock;
use starling_core::feed::LogPosition;
use starling_core::keyring::{Generation, SecretKey};
use starling_core::name::{BucketName, NodeName, ObjectKey, RegionName};
use starling_core::region::{Holding, LinkStanding, Patterns, Profile, RegionLink, Ticket, Undelivered};
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcFence;
use starling_core::wall::WallTime;

pub use self::drain::{DRAIN_TIMEOUT, Directions};
pub use self::upload::{UploadId, UploadPart};

/// The kind of the error for a write that is durable in its own region, but in fewer regions than requested.
pub const REGIONS_NOT_MET: &str = "regions_not_met";
/// The kind of the error for a bucket that another region has not filled yet.
pub const BUCKET_FILLING: &str = "bucket_filling";
/// The kind of the error for a request that has failed over to a region that does not link its bucket.
pub const BUCKET_NOT_LINKED: &str = "bucket_not_linked";

/// The time that a caller of [`link_gaps`](crate::control::call::link_gaps) should allow.
pub const GAPS_TIMEOUT: Duration = Duration::from_secs(7);

/// The most bytes in a [`Packed`] before compression. A larger object is set aside.
pub const MAX_PACKED_BYTES: usize = 30 << 20;

/// An encoded list of up to [`MAX_BULK_KEYS`](crate::bulk::MAX_BULK_KEYS) items, compressed with zstd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed {
    /// The size before compression.
    pub bytes: usize,
    pub compressed: Bytes,
}

/// The answer to a heartbeat.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Heartbeat {
    pub wall: WallTime,
    /// The terms and their checksum. None if the caller already has them.
    pub news: Option<(u64, Terms)>,
}

/// What a sender has to know about the receiving region.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Terms {
    pub standing: LinkStanding,
    pub profile: Profile,
    pub ticket: Ticket,
    /// The keys with which the region signs the contexts of linked buckets.
    pub context_keys: Vec<(Generation, SecretKey)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shipment {
    /// The epoch of the ticket.
    pub epoch: Epoch,
    /// Items of `(ObjectKey, GcFence, Object)`, with the fences of the ticket.
    pub objects: Packed,
    /// Whether an operator has asked for this shipment. Only then is it accepted from a region that was unlinked.
    pub is_tail: bool,
}

/// Why a gateway has not carried out a call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RegionError {
    #[error("the other region has not linked this region: run `starling region link` there")]
    NotLinked,
    #[error("the other region has unlinked this region: `starling region tail` shows the writes that it lacks")]
    Unlinked,
    #[error("the other region has paused the link: run `starling region resume` there")]
    Paused,
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Invalid(String),
    /// The same call may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

starling_core::options! {
    pub struct MarkOptions {
        /// The time of each bucket's last restore, in the order of the buckets.
        optional 1 => pub times: Vec<WallTime>,
    }
}

/// Asks a member of this region for its part of a survey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspect {
    pub epoch: Epoch,
    pub partition: Partition,
    /// The member adopts this fence durably before it reads the keys.
    pub fence: Option<GcFence>,
    pub tombstones: Vec<(ObjectKey, Clock)>,
}

/// The links as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RegionsStatus {
    pub buckets: Patterns,
    pub partitions: u32,
    pub links: Vec<LinkStatus>,
}

/// One node's part of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    pub name: RegionName,
    pub link: RegionLink,
    /// Whether the other region had paused the link at the last heartbeat.
    pub is_paused_remotely: bool,
    /// Why the node cannot ship, apart from a pause in either region.
    pub problem: Option<String>,
    /// How the two regions differ, and what to do about it.
    pub mismatches: Vec<String>,
    pub round_trip: Option<Duration>,
    /// How far the other region's clock is at least ahead of this node's clock; negative if it is behind.
    pub clock_offset_millis: Option<i64>,
    /// Writes that this node has coordinated, and that the other region has not acknowledged.
    pub unshipped: u64,
    /// Copies of other nodes' writes, for which this node has not checked yet that they have arrived.
    pub unconfirmed: u64,
    /// How long the oldest change has waited for the link, including the keys that are set aside.
    pub lag: Duration,
    pub set_aside: u64,
    /// The bucket of the key that was set aside first, and the reason.
    pub set_aside_because: Option<(BucketName, String)>,
    /// The partitions that this node has to compare after a start, a new link or a gap in its log. Until then, the other
    /// region may lack more than the counts show.
    pub uncompared: u32,
    /// The partitions that this node has compared, and the other region's revision of the link at that time.
    pub compared: Option<(Epoch, BTreeSet<Partition>)>,
    /// While this region is being filled, one of its nodes reports how many partitions the other region has sent.
    pub filled: Option<u32>,
    /// The compressed bodies of all calls except heartbeats, since the node's start.
    pub sent_bytes: u64,
    pub sent_objects: u64,
    /// When the node's client certificate for this link expires. None without a certificate.
    pub certificate_expires: Option<WallTime>,
    pub options: LinkStatusOptions,
}

starling_core::options! {
    pub struct LinkStatusOptions {
        /// Nodes that have left, and may hold the only copies of writes. They ship nothing, so the link waits for their handoff.
        optional 1 => pub handing_off: Vec<NodeName>,
        /// What the link does not copy, for people. Only nodes without [`link_gaps`](crate::control::call::link_gaps) send it.
        optional 2 => pub left_out: Vec<String>,
    }
}

/// Asks a node for a page of the changes that it has not shipped to a region that has unlinked this region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailRequest {
    pub name: RegionName,
    /// None for the first page.
    pub from: Option<LogPosition>,
    /// Whether the node also sends the objects.
    pub sends: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailPage {
    /// Other pages and other nodes can name the same keys.
    pub keys: Vec<TailKey>,
    /// None after the last page.
    pub next: Option<LogPosition>,
    /// Whether unshipped changes were trimmed from the log, or a comparison was still due.
    pub has_gap: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailKey {
    pub key: ObjectKey,
    /// Whether the node's copy is a tombstone, or the reset of a counter.
    pub is_delete: bool,
    /// What the other region held. If it held nothing, the key is new, or was deleted there.
    pub theirs: Holding,
    /// Why sending has failed.
    pub failure: Option<Undelivered>,
}

impl RegionError {
    /// The revision of a link that is in use.
    ///
    /// # Errors
    /// Why a region with this standing may not ship.
    pub fn check(standing: LinkStanding) -> Result<Epoch, RegionError> {
        match standing {
            LinkStanding::Linked(revision) => Ok(revision),
            LinkStanding::Paused => Err(RegionError::Paused),
            LinkStanding::Unlinked => Err(RegionError::Unlinked),
            LinkStanding::Unknown => Err(RegionError::NotLinked),
        }
    }
}
