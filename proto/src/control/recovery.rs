//! Recovery from the loss of a disk, of a majority, or of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::LayoutVersion;
use starling_core::name::{NodeName, ObjectKey};
use starling_core::token::Partition;
use starling_core::transaction::AttemptId;

/// Asks the cluster to register a new data directory for a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The member's name.
    pub name: NodeName,
    pub directory: DirectoryId,
    /// The member's current directory. Set if the member itself asks, because that directory must not serve any more.
    pub in_place_of: Option<DirectoryId>,
}

/// Why a directory is not registered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RegistrationError {
    #[error("no member is named `{0}`")]
    NoMember(NodeName),
    /// Two nodes with one identity would lose each other's writes.
    #[error("another node named `{0}` is alive: stop one of the two")]
    Alive(NodeName),
    /// The directory belonged to a member until another directory replaced it.
    #[error("directory {0} has belonged to a member before")]
    Retired(DirectoryId),
    #[error("{0}")]
    Unavailable(String),
}

/// The progress of a node that rebuilds its data from other replicas (R8).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RebuildProgress {
    /// Partitions in which the node does not count for reads yet.
    pub partitions: usize,
    /// For each peer, the number of partitions still to be compared with it.
    pub left: BTreeMap<NodeId, usize>,
    /// Peers that do not deliver their data, and why.
    pub stalled: BTreeMap<NodeId, String>,
}

/// Members to remove by force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceRemove {
    pub dead: BTreeSet<NodeName>,
    /// The current id of the cluster. A node of a cluster with another id refuses.
    pub cluster: ClusterId,
}

/// The layout on which the remaining members agreed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceRemoved {
    pub version: LayoutVersion,
    /// The new id of the cluster.
    pub cluster: ClusterId,
}

/// An operator's confirmation that all members run on copies of their directories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCopies {
    /// The id of the copied cluster. A node of a cluster with another id refuses.
    pub cluster: ClusterId,
    /// Members that have no copy.
    pub without: BTreeSet<NodeName>,
}

/// The cluster in which the copies continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredCopies {
    pub cluster: ClusterId,
    /// The members that run on a copy.
    pub members: Vec<NodeName>,
}

/// What one node knows of the unfinished transactions that involve closed partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UnfinishedTransactions {
    /// One part for each intent and each open commit, so an attempt can appear several times.
    pub parts: Vec<TransactionPart>,
    /// The node has stopped its search at a limit.
    pub more: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionPart {
    pub attempt: AttemptId,
    pub is_commit: bool,
    /// The keys that this part names, without the home of a named transaction. A key is none unless the caller may list
    /// its bucket.
    pub keys: Vec<(Partition, Option<ObjectKey>)>,
}
