//! Routine work on a node: draining, repair, checking the disk, and tombstone GC.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::ids::NodeId;
use starling_core::index::IndexName;
use starling_core::name::{BucketName, NodeName, ObjectKey};
use starling_core::token::Partition;
use starling_core::tombstone_gc::Stage;

/// The progress of draining a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainStatus {
    /// The node accepts no new requests.
    pub drained: bool,
    /// Requests that the node still coordinates.
    pub under_way: u64,
    pub hints: Vec<UndeliveredHints>,
}

/// Hints that a draining node still holds for another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeliveredHints {
    pub target: NodeId,
    pub count: u64,
    /// The target is up, so the hints can be delivered.
    pub alive: bool,
}

/// What a repair covers; everything by default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RepairScope {
    /// A plain name covers the buckets of all types with this name.
    pub bucket: Option<BucketName>,
    pub partition: Option<Partition>,
}

/// The progress of a repair on one node. For each partition that two nodes share, one of the two nodes does the
/// comparison.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RepairProgress {
    /// Completed comparisons. Each covers one partition and one peer.
    pub compared: u64,
    /// All comparisons.
    pub all: u64,
    /// Keys that differed. All of them were sent or fetched.
    pub differences: u64,
    /// Peers with which the repair failed, and why.
    pub failed: BTreeMap<NodeId, String>,
    pub is_over: bool,
}

/// The result of checking some partitions on disk.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VerifiedPage {
    /// The first partition of the next page; none after the last page.
    pub next: Option<Partition>,
    pub partitions: usize,
    pub records: u64,
    pub bytes: u64,
    pub flaws: Vec<Flaw>,
}

/// Damage on a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flaw {
    pub partition: Partition,
    /// The damaged object; none if it is unknown.
    pub key: Option<ObjectKey>,
    pub kind: FlawKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlawKind {
    Unreadable(String),
    /// The hash tree has no leaf for the record, or a different hash.
    WrongLeaf,
    LeafWithoutRecord,
    /// An inner node of the hash tree does not match its leaves.
    WrongSum,
    /// An entry is stored under an invalid key.
    Misplaced,
}

/// The result of checking a part of a node's secondary indexes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VerifiedIndexes {
    /// The cursor of the next page; none after the last page.
    pub next: Option<u64>,
    /// The entries that were checked.
    pub entries: u64,
    pub flawed: Vec<FlawedIndex>,
}

/// A secondary index that does not match the records of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlawedIndex {
    pub bucket: BucketName,
    pub name: IndexName,
    /// The records that lack an entry.
    pub missing: u64,
    /// The entries that match no record.
    pub stale: u64,
}

impl VerifiedIndexes {
    /// Adds later flaws. Indexes are checked one after another, so only the last index can recur.
    pub fn add_flaws(&mut self, found: FlawedIndex) {
        match self.flawed.last_mut() {
            Some(last) if last.bucket == found.bucket && last.name == found.name => {
                last.missing += found.missing;
                last.stale += found.stale;
            }
            Some(_) | None => self.flawed.push(found),
        }
    }
}

/// Tombstone GC in the partitions that a node leads.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tombstones {
    /// Tombstones that exist. Counting stops at about 100,000.
    pub pending: u64,
    /// Counting stopped early.
    pub more: bool,
    /// Tombstones that are old enough for GC.
    pub due: u64,
    /// Age of the oldest tombstone.
    pub oldest: Option<Duration>,
    /// Why GC is stopped, completely or in some partitions.
    pub held_up: Option<GcBlocker>,
    /// Current rounds, by partition.
    pub rounds: Vec<GcRound>,
    /// Tombstones that this node has removed since its start, in all partitions.
    pub reaped: u64,
}

/// Why tombstone GC is stopped, completely or in some partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GcBlocker {
    /// The ring is changing.
    RingChanges,
    /// These nodes have left the ring and may still hold copies.
    Leavers(Vec<NodeName>),
    /// The node is rebuilding this many partitions. GC is stopped in those partitions.
    Filling(usize),
    /// The node's clock is ahead of its peers' clocks, or has not been compared with enough of them since the node
    /// started or the clock was set. Expired values are not removed.
    Clock,
}

/// A current round of tombstone GC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcRound {
    pub partition: Partition,
    pub number: u64,
    pub stage: Stage,
    /// Tombstones to which no member has objected.
    pub keys: usize,
    /// Age of the round, counted from this node's start or from when the node became the round's leader.
    pub since: Duration,
    /// Members that have not answered, and the reason if it is known.
    pub waits_for: BTreeMap<NodeId, Option<String>>,
}
