//! The comparison of hash trees over a link. The other region only returns sums. Each region looks for what the other
//! region may lack, and offers those keys.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{DirectoryId, NodeId};
use crate::layout::Layout;
use crate::ring::{Epoch, Ring};
use crate::token::Partition;
use crate::tree::{Branch, Sum};

/// Offering this many keys costs about as much as asking for the sums of the children.
const FEW_KEYS: u64 = 24;
/// The most keys of one branch that are offered together.
const MANY_KEYS: u64 = 4096;

/// What to do with a branch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Descent {
    Done,
    OfferKeys,
    CompareChildren,
}

/// The conditions of a node's last complete comparison. The writes since then are in the change logs of these directories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastComparison {
    /// The [revision](super::RegionLink::revision) of the link.
    pub revision: Epoch,
    pub directories: BTreeSet<DirectoryId>,
}

impl LastComparison {
    pub fn new(ring: &Ring, revision: Epoch) -> LastComparison {
        let directories = ring.members().into_keys().filter_map(|node| ring.directory_of(node)).collect();
        LastComparison { revision, directories }
    }

    /// Whether the logs of the present members have all writes that the other region may lack.
    pub fn is_continued_by(&self, ring: &Ring, revision: Epoch) -> bool {
        self.revision == revision && self.directories.is_subset(&LastComparison::new(ring, revision).directories)
    }
}

impl Descent {
    pub fn at(branch: Branch, own: Sum, theirs: Sum) -> Descent {
        let lacks_most = theirs.keys <= own.keys / 2;
        if own == theirs || own.keys == 0 {
            Descent::Done
        } else if own.keys <= FEW_KEYS || (lacks_most && own.keys <= MANY_KEYS) || branch.level() >= Branch::DEEPEST {
            Descent::OfferKeys
        } else {
            Descent::CompareChildren
        }
    }
}

/// The partitions of which a node is a primary. Those of which it is the first primary come first. The others follow in
/// the opposite order, so that two primaries rarely send the same values at the same time.
pub fn comparison_order(layout: &Layout, node: NodeId) -> Vec<Partition> {
    let rank = |partition| layout.primaries(partition, layout.replicas()).position(|primary| primary == node);
    let mut own: Vec<_> =
        layout.partitions().all().filter_map(|partition| Some((rank(partition)?, partition))).collect();
    own.sort_by_key(|(rank, partition)| (*rank, if *rank == 0 { partition.0 } else { u16::MAX - partition.0 }));
    own.into_iter().map(|(_, partition)| partition).collect()
}

/// The progress of a fill, from the partitions that each node has compared. It reaches the number of all partitions only
/// when at least half of the primaries of each key have compared, because a single primary may have missed writes.
pub fn filled_partitions(ring: &Ring, compared: &BTreeMap<NodeId, BTreeSet<Partition>>) -> u32 {
    let layout = ring.read();
    let is_confirmed = |partition, replicas| {
        let has_compared = |node: &NodeId| compared.get(node).is_some_and(|done| done.contains(&partition));
        let primaries = || layout.primaries(partition, replicas);
        2 * primaries().filter(has_compared).count() >= primaries().count()
    };
    let is_complete = |replicas| layout.partitions().all().all(|partition| is_confirmed(partition, replicas));
    let sent = compared.values().flatten().collect::<BTreeSet<_>>().len() as u32;
    if ring.linked_replicas().into_iter().all(is_complete) { sent } else { sent.min(layout.partitions().get() - 1) }
}
