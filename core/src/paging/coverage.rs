//! Whether some nodes are enough of the primaries of some partitions.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::ids::NodeId;
use crate::layout::Layout;
use crate::quorum::ReplicaCount;
use crate::token::Partition;

/// Consecutive partitions, with their primaries for one number of replicas.
#[derive(Debug, Clone)]
pub struct Coverage<'a> {
    layout: &'a Layout,
    copies: ReplicaCount,
    partitions: RangeInclusive<u16>,
}

impl<'a> Coverage<'a> {
    pub const ALL_PARTITIONS: RangeInclusive<Partition> = Partition(0)..=Partition(u16::MAX);

    /// Leaves out the partitions that the ring lacks.
    pub fn new(layout: &'a Layout, copies: ReplicaCount, partitions: RangeInclusive<Partition>) -> Coverage<'a> {
        let highest = u16::try_from(layout.partitions().get() - 1).expect("a partition has 16 bits");
        Coverage { layout, copies, partitions: partitions.start().0..=partitions.end().0.min(highest) }
    }

    pub fn of_ring(layout: &'a Layout, copies: ReplicaCount) -> Coverage<'a> {
        Coverage::new(layout, copies, Coverage::ALL_PARTITIONS)
    }

    pub fn copies(&self) -> ReplicaCount {
        self.copies
    }

    /// Whether these nodes are a majority of the primaries of each partition.
    pub fn has_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.has(usize::from(self.copies.majority()), nodes)
    }

    /// Whether these nodes include `needed` primaries of each partition.
    pub fn has(&self, needed: usize, nodes: &BTreeSet<NodeId>) -> bool {
        // Usually so few members are missing that any partition can spare them all.
        let missing = self.layout.members().iter().filter(|member| !nodes.contains(&member.node)).count();
        let count =
            |partition| self.layout.primaries(partition, self.copies).filter(|node| nodes.contains(node)).count();
        missing + needed <= self.copies.get() || self.partitions().all(|partition| count(partition) >= needed)
    }

    pub fn partitions(&self) -> impl Iterator<Item = Partition> + use<> {
        self.partitions.clone().map(Partition)
    }

    pub fn is_whole_ring(&self) -> bool {
        self.partitions.len() == self.layout.partitions().get() as usize
    }

    /// The primaries of any of the partitions. For the whole ring, these are all members.
    pub fn primaries(&self) -> BTreeSet<NodeId> {
        if self.is_whole_ring() {
            return self.layout.members().iter().map(|member| member.node).collect();
        }
        self.partitions().flat_map(|partition| self.layout.primaries(partition, self.copies)).collect()
    }

    pub fn is_primary(&self, node: NodeId, partition: Partition) -> bool {
        self.layout.primaries(partition, self.copies).any(|primary| primary == node)
    }
}
