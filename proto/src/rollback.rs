//! The messages with which peers and regions [notice rollbacks](starling_core::rollback).

use serde::{Deserialize, Serialize};
use starling_core::ids::{ClusterId, Run};
use starling_core::ring::Epoch;
use starling_core::rollback::{Audit, RegionRecord, Watermark};

/// One side of an exchange between two members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermarks {
    /// None if the sender's store is read-only.
    pub of_sender: Option<Watermark>,
    /// What the sender remembers.
    pub of_receiver: Option<Watermark>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchange {
    /// The caller's run.
    pub run: Run,
    pub watermarks: Watermarks,
    /// Without this, [`Exchanged::regions`] has only the regions that were rolled back.
    pub wants_regions: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchanged {
    pub watermarks: Watermarks,
    /// The caller's last two runs that the answering process has met (R3).
    pub met_runs: Vec<Run>,
    /// What the node remembers of each linked region, with the region's origin and the revision of the link.
    pub regions: Vec<(ClusterId, Epoch, RegionRecord)>,
}

/// A gateway's answer about the watermarks that another region remembers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audited {
    pub audit: Audit,
    /// The present watermarks of the members that have kept the remembered watermarks.
    pub present: Vec<Watermark>,
    /// What the gateway remembers of the calling region.
    pub of_caller: RegionRecord,
}
