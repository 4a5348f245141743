//! Creating a cluster, and changing its ring and its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::change::Change;
use starling_core::ids::NodeId;
use starling_core::layout::{BucketRules, Layout, LayoutVersion};
use starling_core::name::{BucketName, NodeName};
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{Epoch, Phase};
use starling_core::settings::Changes;
use starling_core::token::PartitionCount;
use starling_core::transition::WaitReason;

use super::ControlError;
use crate::login::Denied;

/// How long [`sync_bucket`](super::call::sync_bucket) waits for a member. A slower member learns of the change by gossip.
pub const SYNC_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a node works on [`change_settings`](super::call::change_settings). It asks a majority before and after the
/// change.
pub const SETTINGS_TIMEOUT: Duration = SYNC_TIMEOUT.saturating_mul(2);
/// How long a node works on [`ensure_overwriting`](super::call::ensure_overwriting).
pub const OVERWRITE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Init {
    /// The members' names. If empty, every node that gossip knows becomes a member.
    pub members: Vec<NodeName>,
    /// Relative weights of members; 1 where none is given.
    pub weights: BTreeMap<NodeName, u32>,
    pub partitions: PartitionCount,
    pub replicas: ReplicaCount,
    pub buckets: BTreeMap<BucketName, BucketRules>,
}

/// The layout that staged changes lead to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub before: Layout,
    pub after: Layout,
    /// Members that the changes declare dead.
    pub dead: BTreeSet<NodeId>,
}

/// The result of proposing a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Committed {
    /// The plan was chosen as this layout, and is no longer staged.
    Chosen(LayoutVersion),
    /// Another entry of the layout log was chosen for this epoch. The plan is still staged.
    Other { epoch: Epoch },
}

/// The progress of a layout change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    pub epoch: Epoch,
    pub phase: Phase,
    /// The layout that reads use.
    pub read: LayoutVersion,
    /// The layout that the change leads to.
    pub newest: LayoutVersion,
    /// Members that delay the next phase, and what they still have to do.
    pub waiting: BTreeMap<NodeId, WaitReason>,
    /// The number of partition copies that this node has completed, and the total that it has to make.
    pub pulled: (usize, usize),
    /// The number of keys that this node holds for other nodes. It is a lower bound: the count for the target with the
    /// most keys.
    pub held: u64,
}

/// The data that a node moves because the ring changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfers {
    /// The epoch of the ring; none if the node belongs to no cluster.
    pub epoch: Option<Epoch>,
    /// Copying for the next layout; none if the node has nothing to copy.
    pub copying: Option<CopyProgress>,
    /// The number of keys that the node holds for other nodes. It is a lower bound: the count for the target with the
    /// most keys.
    pub held: u64,
    /// The rate that the node expects of a transfer: what it has measured, or 32 MiB/s if that is more. Never above its
    /// `handoff_rate`.
    pub most_bytes_a_second: u64,
}

/// The progress of a node that copies partitions for the next layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    /// Copies that are complete. A copy covers one partition from one source.
    pub done: usize,
    /// All copies that the node has to make.
    pub all: usize,
    /// How long this process has been copying. The next three fields cover the same period.
    pub lasting: Duration,
    /// Copies completed.
    pub finished: usize,
    /// Keys received.
    pub keys: u64,
    /// Bytes received.
    pub bytes: u64,
    /// Sources that do not deliver their data, and why.
    pub stalled: BTreeMap<NodeId, String>,
}

/// A change of a bucket's settings. The replica count and the sibling mode change with the layout instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsChange {
    pub bucket: BucketName,
    pub changes: Changes,
}

starling_core::options! {
    pub struct SettingsOptions {
        /// The node answers once it has stored the change itself, and needs no majority of the members. A node of
        /// release 5 always does that.
        optional 1 => pub allow_minority: bool,
    }
}

/// Why [`ensure_overwriting`](super::call::ensure_overwriting) has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OverwriteError {
    #[error(transparent)]
    Denied(Denied),
    /// The change may still take effect. Repeating the call is safe.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Invalid(String),
}

impl From<ControlError> for OverwriteError {
    fn from(error: ControlError) -> OverwriteError {
        match error {
            ControlError::Invalid(_) | ControlError::AlreadyMember(_) => OverwriteError::Invalid(error.to_string()),
            ControlError::Incomplete(_) | ControlError::Internal(_) | ControlError::Waiting(_) => {
                OverwriteError::Unavailable(error.to_string())
            }
        }
    }
}
