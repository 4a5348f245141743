//! Predicts from quorums which share of the keys can be read and written.
//!
//! A read needs `r` primaries of the key that are connected and have all their data. A default read may also have to repair a
//! majority of the primaries. A write needs `w` connected primaries. In a sloppy write, fallbacks replace missing primaries. More
//! sloppy reads may succeed than predicted, because a fallback that holds the key counts too.
//! During a ring change, reads use one layout, and a write needs a quorum in each layout that is written.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::quorum::{Quorum, Tally};
use starling_core::ring::Ring;

use crate::experiment::Levels;

/// The predicted minimum share of requests that succeed, in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    pub reads: u16,
    pub writes: u16,
}

/// A member that answers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LiveNode {
    pub cut_from: BTreeSet<NodeId>,
    /// The node is still copying data, so it counts in no read quorum.
    pub lacks_data: bool,
    /// The node's disk is full, so it accepts no writes.
    pub is_full: bool,
}

impl LiveNode {
    /// A node that lacks data does not vote on strict keys.
    fn accepts_writes_of(&self, key: &ObjectKey) -> bool {
        !(self.is_full || (self.lacks_data && key.bucket().properties().uses_paxos()))
    }
}

impl Forecast {
    /// Makes a forecast. `unreachable` has one set for each client: the nodes that the client cannot reach. If it is
    /// empty, every client reaches all nodes.
    pub fn new(
        ring: &Ring,
        live_nodes: &BTreeMap<NodeId, LiveNode>,
        keys: &[ObjectKey],
        Levels { r, pr, w, pw }: Levels,
        unreachable: &[BTreeSet<NodeId>],
    ) -> Forecast {
        let sides = sides(live_nodes);
        let everywhere = [BTreeSet::new()];
        let clients = if unreachable.is_empty() { &everywhere } else { unreachable };
        let share = |is_possible: &dyn Fn(&ObjectKey, &BTreeSet<NodeId>) -> bool| {
            let reaches = |client: &BTreeSet<NodeId>, side: &BTreeSet<NodeId>| !side.is_subset(client);
            let possible = clients.iter().map(|client| {
                let sides: Vec<_> = sides.iter().filter(|side| reaches(client, side)).collect();
                keys.iter().filter(|key| sides.iter().any(|side| is_possible(key, side))).count()
            });
            u16::try_from(possible.sum::<usize>() * 1000 / (keys.len() * clients.len()).max(1)).unwrap_or(1000)
        };
        let reads = share(&|key, side| {
            let copies = ring.read().replicas_of(key.bucket());
            let Ok(quorum) = Quorum::of_read(r, pr, copies) else { return false };
            let mut available = ring.read().primaries_of(key);
            available.retain(|node| side.contains(node) && !live_nodes[node].lacks_data);
            let repairable = available.iter().filter(|node| !live_nodes[*node].is_full).count();
            let can_repair = !quorum.has_majority_of(copies) || repairable >= usize::from(copies.majority());
            quorum.is_met(Tally { primaries: available.len(), fallbacks: 0 }) && can_repair
        });
        let writes = share(&|key, side| {
            ring.written().all(|layout| {
                let Ok(quorum) = Quorum::of_write(w, pw, layout.replicas_of(key.bucket())) else { return false };
                let primaries = layout.primaries_of(key);
                let accepting = side.iter().filter(|node| live_nodes[*node].accepts_writes_of(key));
                let (primary, others): (Vec<&NodeId>, Vec<&NodeId>) =
                    accepting.partition(|node| primaries.contains(node));
                quorum.is_met(Tally { primaries: primary.len(), fallbacks: others.len() })
            })
        });
        // A read of a strict key writes the value back if the replicas differ, as they do after a failed write.
        let is_strict = keys.iter().any(|key| key.bucket().properties().uses_paxos());
        Forecast { reads: if is_strict { reads.min(writes) } else { reads }, writes }
    }
}

/// Groups of nodes that are connected, directly or through others.
fn sides(live_nodes: &BTreeMap<NodeId, LiveNode>) -> Vec<BTreeSet<NodeId>> {
    let mut sides: Vec<BTreeSet<NodeId>> = Vec::new();
    for (node, live_node) in live_nodes {
        let is_connected =
            |other: &NodeId| !live_node.cut_from.contains(other) && !live_nodes[other].cut_from.contains(node);
        let (connected, mut separate): (Vec<_>, Vec<_>) =
            sides.into_iter().partition(|side| side.iter().any(is_connected));
        separate.push(connected.into_iter().flatten().chain([*node]).collect());
        sides = separate;
    }
    sides
}

#[cfg(test)]
mod tests {
    use starling_core::ids::{ClusterId, DirectoryId};
    use starling_core::layout::{FirstLayout, Layout, Member, NextLayout};
    use starling_core::quorum::{Level, ReplicaCount};
    use starling_core::ring::LogDecree;
    use starling_core::token::PartitionCount;

    use super::*;

    const SLOPPY: Levels = Levels { r: Level::Default, pr: Level::SLOPPY, w: Level::Default, pw: Level::SLOPPY };

    fn member(number: u64) -> Member {
        Member {
            node: NodeId(number),
            directory: DirectoryId(number),
            name: format!("n{number}").parse().unwrap(),
            zone: format!("z{}", number % 3).parse().unwrap(),
            weight: 1,
            address: format!("n{number}:7401"),
        }
    }

    fn ring() -> Ring {
        let first = FirstLayout {
            cluster: ClusterId(1),
            partitions: PartitionCount::DEFAULT,
            replicas: ReplicaCount::DEFAULT,
            members: (1..=5).map(member).collect(),
            buckets: BTreeMap::new(),
        };
        Ring::first(Layout::first(first).unwrap()).unwrap()
    }

    fn keys() -> Vec<ObjectKey> {
        (0..500).map(|number| ObjectKey::new("carts".parse().unwrap(), format!("{number}")).unwrap()).collect()
    }

    fn up(nodes: &[u64]) -> BTreeMap<NodeId, LiveNode> {
        nodes.iter().map(|number| (NodeId(*number), LiveNode::default())).collect()
    }

    fn forecast(up: &BTreeMap<NodeId, LiveNode>, level: Level) -> Forecast {
        Forecast::new(&ring(), up, &keys(), Levels { r: level, w: level, ..Levels::default() }, &[])
    }

    #[test]
    fn a_node_that_is_down_affects_only_requests_for_all_replicas() {
        assert_eq!(forecast(&up(&[1, 2, 3, 4, 5]), Level::All), Forecast { reads: 1000, writes: 1000 });
        let four = up(&[1, 2, 3, 4]);
        assert_eq!(forecast(&four, Level::Quorum), Forecast { reads: 1000, writes: 1000 });
        let all = forecast(&four, Level::All);
        // With five nodes, three of five keys have a replica on the one that is down.
        assert!((300..500).contains(&all.reads) && all.writes == all.reads, "{all:?}");
    }

    #[test]
    fn in_a_partition_a_request_succeeds_if_one_side_has_a_quorum() {
        let mut up = up(&[1, 2, 3, 4, 5]);
        for (one, other) in [(1, 3), (1, 4), (1, 5), (2, 3), (2, 4), (2, 5)] {
            up.get_mut(&NodeId(one)).unwrap().cut_from.insert(NodeId(other));
        }
        assert_eq!(sides(&up).len(), 2);
        assert_eq!(forecast(&up, Level::Quorum), Forecast { reads: 1000, writes: 1000 });
        let all = forecast(&up, Level::All);
        assert!(all.reads < 500 && all.writes == all.reads, "{all:?}");
        let sloppy = Forecast::new(&ring(), &up, &keys(), Levels { w: Level::All, ..SLOPPY }, &[]);
        assert_eq!(sloppy.writes, 1000, "fallbacks replace primaries");
    }

    #[test]
    fn a_client_on_one_side_of_a_partition_depends_on_the_quorums_there() {
        let mut up = up(&[1, 2, 3, 4, 5]);
        let sides = [BTreeSet::from([1, 2].map(NodeId)), BTreeSet::from([3, 4, 5].map(NodeId))];
        for (side, others) in [(&sides[0], &sides[1]), (&sides[1], &sides[0])] {
            side.iter().for_each(|node| up.get_mut(node).unwrap().cut_from.clone_from(others));
        }
        let forecast = |client: &[BTreeSet<NodeId>]| Forecast::new(&ring(), &up, &keys(), Levels::default(), client);
        let [on_the_larger, on_the_smaller] = sides.clone().map(|unreachable| forecast(&[unreachable]));
        assert_eq!(on_the_larger.reads + on_the_smaller.reads, 1000, "two of three primaries are on one of them");
        assert!(on_the_larger.reads > on_the_smaller.reads);
        assert_eq!((on_the_larger.writes, on_the_smaller.writes), (on_the_larger.reads, on_the_smaller.reads));
        assert_eq!(Forecast::new(&ring(), &up, &keys(), SLOPPY, &sides).writes, 1000, "fallbacks replace them");
        assert_eq!(forecast(&sides).reads, 500);
    }

    #[test]
    fn during_a_ring_change_reads_depend_on_the_layout_that_is_read() {
        let next = NextLayout {
            replicas: ReplicaCount::DEFAULT,
            members: (3..=7).map(member).collect(),
            buckets: BTreeMap::new(),
        };
        let layout = ring().newest().successor(next).unwrap();
        let coming = ring().after(&ring().entry(LogDecree::Begin { layout, dead: BTreeSet::new() })).unwrap();
        // All members of the new layout are up, but only three of the five members of the old layout, which reads still
        // use.
        let up = up(&[3, 4, 5, 6, 7]);
        let forecast = |ring: &Ring| Forecast::new(ring, &up, &keys(), Levels::default(), &[]);
        let before = forecast(&coming);
        assert!(before.reads < 1000 && before.writes == before.reads, "{before:?}");
        let switched = coming.after(&coming.entry(LogDecree::Switch(coming.newest().version()))).unwrap();
        assert_eq!(forecast(&switched).reads, 1000);
        assert_eq!(Forecast::new(&switched, &up, &keys(), SLOPPY, &[]).writes, 1000);
    }

    #[test]
    fn a_node_without_data_counts_in_no_read_and_a_full_one_in_no_write() {
        let mut up = up(&[1, 2, 3]);
        up.get_mut(&NodeId(1)).unwrap().lacks_data = true;
        up.get_mut(&NodeId(2)).unwrap().is_full = true;
        let all = forecast(&up, Level::All);
        assert!(all.reads < 200 && all.writes == 0, "{all:?}");
        let quorum = forecast(&up, Level::Quorum);
        assert!(quorum.reads < 1000 && quorum.writes < 1000, "{quorum:?}");
    }
}
