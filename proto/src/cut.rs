//! The messages of [cuts](starling_core::cut).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use starling_core::cut::{Cut, CutId};
use starling_core::feed::LogPosition;
use starling_core::ids::DirectoryId;
use starling_core::ring::Epoch;

/// The answer to a backup that asks for a cut.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Opening {
    /// Every transaction before the cut has ended. `is_new` says that this call has opened the cut.
    Open { cut: Cut, is_new: bool, ends: LogEnds },
    /// This cut is open, and the backup cannot join it.
    Busy(CutId),
    /// Some member runs an older release, or has `allow_downgrade`.
    Unsupported,
}

/// Where the change logs have ended after the barrier of a cut. Members that have not answered are left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnds {
    pub epoch: Epoch,
    pub positions: BTreeMap<DirectoryId, LogPosition>,
}

/// What a member knows about transactions and cuts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutStatus {
    pub open: Option<CutId>,
    pub has_seen_transactions: bool,
    /// False during a rebuild, and if the member has a closed partition.
    pub has_all_records: bool,
    pub log_end: LogPosition,
}

starling_core::options! {
    pub struct AcceptReplyOptions {
        /// The open cut that the acceptor knew after it had stored the proposal (R62).
        optional 1 => pub cut: Option<CutId>,
    }
}
