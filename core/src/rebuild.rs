//! Rebuild: a member that has lost its disk recovers its data from the other primaries (R8; Dynamo, section 4.7).
//!
//! The member starts with a new, empty directory, which an entry of the layout log registers for it. Then:
//!
//! 1. It accepts writes at once, and they count towards write quorums.
//! 2. It compares each of its partitions with every other primary, and copies what it lacks. All primaries are needed,
//!    because an acknowledged write may have been only on the lost disk and on one other primary. If most of a
//!    partition is missing, the member first copies all of it from one peer ([`PartitionSizes`]). That copy only saves
//!    time, and proves nothing.
//! 3. [`Rebuild`] records the finished comparisons. A partition is *rebuilding* until it was compared with all other
//!    primaries. For such a partition the node counts in no read quorum, serves no listing, and leaves coordination to
//!    complete replicas.
//!
//! A comparison counts only if the peer has adopted the epoch in which the new directory was registered. From then on
//! the peer accepts no write that counted the lost disk, so nothing can be missed. Data transfers for a new layout rely
//! on the same fence (R16).
//!
//! The other primaries are those of the layout that reads use. The primaries of later layouts copy their data from
//! these primaries. Members that were declared dead are not waited for. Members that are themselves rebuilding are
//! compared too, because they may have accepted writes.

use std::collections::{BTreeMap, BTreeSet};

use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::ring::Ring;
use crate::token::Partition;
use crate::tree::{Answer, Sum};

/// Anti-entropy repairs up to this many missing keys of a partition, even on a node that is rebuilding.
const FEW_MISSING: u64 = 1000;

/// The partitions that are rebuilding, each with the primaries that it was already compared with.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rebuild(BTreeMap<Partition, BTreeSet<NodeId>>);

impl Rebuild {
    /// Starts a rebuild of all partitions of which `node` is a primary. Partitions that the node gains only with the
    /// next layout are not included, because the ring change copies them (R16).
    pub fn begin(ring: &Ring, node: NodeId) -> Rebuild {
        let own = ring.read().partitions().all().filter(|partition| others(ring, node, *partition).is_some());
        Rebuild(own.map(|partition| (partition, BTreeSet::new())).collect())
    }

    /// Restores a rebuild from its stored state.
    pub fn from_parts(compared: BTreeMap<Partition, BTreeSet<NodeId>>) -> Rebuild {
        Rebuild(compared)
    }

    pub fn is_rebuilding(&self, partition: Partition) -> bool {
        self.0.contains_key(&partition)
    }

    /// The partitions that are rebuilding, in ascending order.
    pub fn partitions(&self) -> impl Iterator<Item = Partition> {
        self.0.keys().copied()
    }

    /// The primaries with which a partition was compared; none if the partition is not rebuilding.
    pub fn compared(&self, partition: Partition) -> Option<&BTreeSet<NodeId>> {
        self.0.get(&partition)
    }

    /// For each partition, the primaries that it still has to be compared with.
    pub fn left(&self, ring: &Ring, node: NodeId) -> BTreeMap<Partition, BTreeSet<NodeId>> {
        let left = self.0.iter().map(|(partition, compared)| {
            let others = others(ring, node, *partition).unwrap_or_default();
            (*partition, others.difference(compared).copied().collect())
        });
        left.collect()
    }

    /// Records that a partition was compared with a peer, and that everything the peer had is durable here.
    pub fn note(&mut self, partition: Partition, peer: NodeId) {
        if let Some(compared) = self.0.get_mut(&partition) {
            compared.insert(peer);
        }
    }

    /// Removes and returns the partitions that are complete, or no longer belong to `node`.
    pub fn take_complete(&mut self, ring: &Ring, node: NodeId) -> Vec<Partition> {
        let is_full = |partition: &Partition, compared: &BTreeSet<NodeId>| {
            let others = others(ring, node, *partition).unwrap_or_default();
            others.is_subset(compared) || (!compared.is_empty() && fault::is_on(Fault::RebuildFromOne))
        };
        let full = self.0.iter().filter(|(partition, compared)| is_full(partition, compared));
        let full: Vec<Partition> = full.map(|(partition, _)| *partition).collect();
        full.iter().for_each(|partition| drop(self.0.remove(partition)));
        full
    }
}

/// The number of keys that this node and a peer have in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionSizes {
    pub own: u64,
    pub theirs: u64,
}

impl PartitionSizes {
    /// `answer` is the peer's answer for the root of the hash tree, whose sum on this node is `own`.
    pub fn of(own: Sum, answer: &Answer) -> PartitionSizes {
        let theirs = match answer {
            Answer::Same => own.keys,
            Answer::Below(sums) => sums.iter().copied().fold(Sum::default(), Sum::plus).keys,
            Answer::Keys(keys) => keys.len() as u64,
        };
        PartitionSizes { own: own.keys, theirs }
    }

    /// A lower bound for the keys that differ.
    pub fn gap(self) -> u64 {
        self.own.abs_diff(self.theirs)
    }

    /// The sizes as the peer sees them.
    pub fn reversed(self) -> PartitionSizes {
        PartitionSizes { own: self.theirs, theirs: self.own }
    }

    /// Whether this node lacks most of the keys. Copying all of them is then cheaper than finding the missing ones.
    pub fn lacks_most(self) -> bool {
        self.own < self.theirs.div_ceil(2)
    }

    /// Whether anti-entropy leaves the partition alone, provided that this node is rebuilding. It would send the same
    /// objects as the rebuild, but much more slowly.
    pub fn is_left_to_rebuild(self) -> bool {
        self.lacks_most() && self.theirs - self.own > FEW_MISSING
    }
}

/// The other living primaries of a partition in the layout that reads use; none if `node` is not a primary of it.
fn others(ring: &Ring, node: NodeId, partition: Partition) -> Option<BTreeSet<NodeId>> {
    let layout = ring.read();
    let primaries: BTreeSet<NodeId> = layout.primaries(partition, layout.replicas()).collect();
    let others = primaries.iter().copied().filter(|other| *other != node && !ring.is_dead(*other));
    primaries.contains(&node).then(|| others.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(own: u64, theirs: u64) -> PartitionSizes {
        let sum = |keys| Sum { keys, hash: 0 };
        PartitionSizes::of(sum(own), &Answer::Below(vec![sum(1), sum(theirs - 1)]))
    }

    #[test]
    fn a_partition_is_copied_whole_only_if_most_of_it_is_missing() {
        assert!(sizes(0, 1).lacks_most() && sizes(49, 100).lacks_most());
        assert!(!sizes(50, 100).lacks_most() && !sizes(200, 100).lacks_most());
        assert!(!PartitionSizes::of(Sum::default(), &Answer::Same).lacks_most());
    }

    #[test]
    fn anti_entropy_leaves_only_a_large_gap_to_the_rebuild() {
        assert!(sizes(10, 5000).is_left_to_rebuild() && sizes(5000, 10).reversed().is_left_to_rebuild());
        assert!(!sizes(0, 100).is_left_to_rebuild() && !sizes(5000, 10).is_left_to_rebuild());
    }
}
