//! The state of the cluster after all faults have healed and all writers have stopped.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::clock::Clock;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;

use crate::operation::{Acknowledgement, ValueId};

/// What each replica holds, all remaining hints, and the disks that were lost during the test.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FinalState {
    /// One entry for each member that may hold the key, not only for its primaries.
    pub replicas: BTreeMap<ObjectKey, Vec<Replica>>,
    pub hints: Vec<HeldHints>,
    pub lost_disks: Vec<LostDisk>,
    /// In chronological order.
    pub recoveries: Vec<Recovery>,
    /// When the replicas were read, on the clock of the history. Matters only for values that expire.
    pub at: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    pub node: NodeId,
    pub is_primary: bool,
    /// `None` if the node holds nothing for the key, not even a tombstone.
    pub holds: Option<StoredCopy>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoredCopy {
    pub clock: Clock,
    /// The siblings that a read of this replica alone would return.
    pub values: Vec<ValueId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldHints {
    pub holder: NodeId,
    pub target: NodeId,
    pub count: u64,
}

/// A disk that lost acknowledged data: it was wiped, rolled back, or removed with its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostDisk {
    pub node: NodeId,
    /// When the disk was lost. Writes that were invoked later went to its replacement.
    pub at: u64,
    pub fate: DiskFate,
}

/// What happened after the loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFate {
    /// The node has left the cluster, or was not rebuilt. It need not hold anything.
    NodeGone,
    /// The node was rebuilt from its peers and must hold what they hold.
    Rebuilt,
    /// The node continued with the data that the disk had held at this time, and no peer noticed. This happens with a hot copy
    /// of a running directory.
    RolledBack(u64),
    /// All nodes went back to this time together. Later writes may be gone, but no earlier delete is undone.
    ClusterRolledBack(u64),
}

/// A moment at which all replicas were equal. Earlier writes are fully replicated again, so the count of lost disks
/// restarts at zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recovery {
    /// All operations that had ended by this time were on all their replicas.
    pub covers_until: u64,
    pub at: u64,
}

/// The time between invocation and end of an operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    pub invoked: u64,
    pub ended: u64,
}

impl LostDisk {
    /// Whether losing this disk may have lost an operation that ran in `span`.
    fn may_have_lost(&self, span: Span) -> bool {
        let is_still_there =
            matches!(self.fate, DiskFate::RolledBack(to) | DiskFate::ClusterRolledBack(to) if span.ended <= to);
        span.invoked < self.at && !is_still_there
    }
}

impl FinalState {
    pub(crate) fn replicas_of(&self, key: &ObjectKey) -> &[Replica] {
        self.replicas.get(key).map_or(&[], Vec::as_slice)
    }

    /// Whether the node is gone for good, and so need not hold any data.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        self.lost_disks.iter().any(|lost| lost.node == node && lost.fate == DiskFate::NodeGone)
    }

    /// The nodes that may have lost an operation in this span, one set for each period between two recoveries.
    fn losses_by_period(&self, span: Span) -> Vec<BTreeSet<NodeId>> {
        let recoveries = || self.recoveries.iter().filter(|recovery| span.ended <= recovery.covers_until);
        let mut periods: BTreeMap<usize, BTreeSet<NodeId>> = BTreeMap::new();
        for disk in self.lost_disks.iter().filter(|disk| disk.may_have_lost(span)) {
            let period = recoveries().filter(|recovery| recovery.at <= disk.at).count();
            periods.entry(period).or_default().insert(disk.node);
        }
        periods.into_values().collect()
    }

    /// Counts the key's primaries that stored an operation, were then rolled back to an earlier time, and still answer
    /// reads. An empty `stored_by` means that it is unknown which nodes stored the operation.
    pub(crate) fn rolled_back(&self, span: Span, stored_by: &[NodeId], replicas: &[Replica]) -> u8 {
        let is_rolled_back =
            |lost: &&LostDisk| matches!(lost.fate, DiskFate::RolledBack(_)) && lost.may_have_lost(span);
        let had_it = |node: &NodeId| stored_by.is_empty() || stored_by.contains(node);
        let is_primary = |node: &NodeId| replicas.iter().any(|replica| replica.node == *node && replica.is_primary);
        let nodes: BTreeSet<NodeId> = self.lost_disks.iter().filter(is_rolled_back).map(|lost| lost.node).collect();
        let count = nodes.iter().filter(|node| had_it(node) && is_primary(node)).count();
        u8::try_from(count).unwrap_or(u8::MAX)
    }

    /// Whether so many disks were lost that the write is no longer promised to survive. That is the case if `enough` of
    /// the disks that acknowledged the write were lost. It is also the case if all primaries of the key were lost,
    /// because fallbacks hand their copies over to the primaries.
    pub(crate) fn lost_with_disks(
        &self,
        acknowledgement: &Acknowledgement,
        span: Span,
        enough: u8,
        replicas: &[Replica],
    ) -> bool {
        let stored_by: BTreeSet<NodeId> = acknowledgement.stored_by.iter().copied().collect();
        let is_lost = |lost: &BTreeSet<NodeId>| {
            let lost_copies = if stored_by.is_empty() { lost.len() } else { stored_by.intersection(lost).count() };
            let mut primaries = replicas.iter().filter(|replica| replica.is_primary).peekable();
            let all_primaries = primaries.peek().is_some() && primaries.all(|replica| lost.contains(&replica.node));
            lost_copies >= usize::from(enough) || all_primaries
        };
        self.losses_by_period(span).iter().any(is_lost)
    }

    /// Whether `enough` nodes of any role may have lost an operation in this span.
    pub(crate) fn lost_anywhere(&self, span: Span, enough: u8) -> bool {
        self.losses_by_period(span).iter().any(|lost| lost.len() >= usize::from(enough))
    }
}
