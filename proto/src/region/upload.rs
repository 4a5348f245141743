//! An *upload* takes one object to a gateway in parts, because a single call would occupy the link for too long.
//!
//! The upload is a zstd frame of the encoded object. A [`Shipment`](super::Shipment) follows, whose own frame ends
//! before the object. The gateway joins the two frames. So the ticket can be much younger than the first part.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::ids::NodeId;
use starling_core::region::Priority;

/// The same object gets the same id again, so that its upload continues after a reconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UploadId {
    pub sender: NodeId,
    pub priority: Priority,
    /// The bytes of all parts: at most [`MAX_PACKED_BYTES`](super::MAX_PACKED_BYTES).
    pub length: usize,
    pub checksum: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPart {
    pub upload: UploadId,
    pub offset: usize,
    pub bytes: Bytes,
}
