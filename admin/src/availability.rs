//! Which default requests fail while members are down, full or cut off.

use std::collections::BTreeSet;

use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_core::token::Partition;
use starling_proto::control::{NodeStanding, NodeStatus, PeerView};

use crate::findings::NOTICED;
use crate::probe::{Answer, is_denial};
use crate::units::plural;

/// Whether default writes succeed. A write needs a majority of its key's primaries.
#[derive(Debug, Clone, PartialEq)]
pub enum Writes {
    Succeed,
    /// These coordinators reach too few nodes.
    FailThrough(Vec<String>),
    /// For this share of the keys, too few primaries take writes. Sloppy writes succeed.
    FailFor(f64),
    /// No coordinator reaches more than `available` nodes that take writes, so sloppy writes fail too.
    Fail {
        needed: usize,
        available: usize,
    },
}

impl Writes {
    pub fn new(layout: &Layout, answers: &[(PeerView, Answer)]) -> Writes {
        let needed = majority(layout);
        let (serving, denying) =
            (serving_members(layout, answers), denying_members(layout, answers).collect::<Vec<_>>());
        let available_to = |coordinator: &NodeStatus| {
            let unreached = unconnected(coordinator, answers, Some(layout));
            let takes_writes = |node: &NodeStatus| {
                !node.conditions().is_disk_full && unreached.iter().all(|missed| missed.node != node.node)
            };
            let is_reached = |node: &&NodeId| may_reach(coordinator, node);
            serving.iter().filter(|node| takes_writes(node)).count() + denying.iter().filter(is_reached).count()
        };
        let most = serving.iter().map(|coordinator| available_to(coordinator)).max().unwrap_or(denying.len());
        if most < needed {
            return Writes::Fail { needed, available: most };
        }
        let with_room = serving.iter().filter(|node| !node.conditions().is_disk_full).map(|node| node.node);
        let unwritable = share_without_majority(layout, &with_room.chain(denying.iter().copied()).collect());
        if unwritable > 0.0 {
            return Writes::FailFor(unwritable);
        }
        let cut_off = serving.iter().filter(|coordinator| available_to(coordinator) < needed);
        let cut_off: Vec<String> = cut_off.map(|coordinator| coordinator.name.to_string()).collect();
        if cut_off.is_empty() { Writes::Succeed } else { Writes::FailThrough(cut_off) }
    }

    /// None while all writes succeed.
    pub fn problem(&self) -> Option<String> {
        match self {
            Writes::Succeed => None,
            Writes::FailThrough(nodes) => {
                Some(format!("writes fail through {}: too few other nodes can be reached from there", nodes.join(", ")))
            }
            Writes::FailFor(share) => Some(format!(
                "writes fail for {:.0}% of the keys, because too few of their primaries can take them. `--sloppy` lets \
                 fallbacks take them",
                (share * 100.0).max(1.0)
            )),
            Writes::Fail { needed, available } => Some(format!(
                "writes fail: each needs {} by default, and {available} can take it",
                plural(*needed, "node")
            )),
        }
    }
}

/// The share of all keys for which default reads fail, because no majority of their primaries serves.
pub fn unreadable(layout: &Layout, answers: &[(PeerView, Answer)]) -> f64 {
    let serving = serving_members(layout, answers).into_iter().map(|status| status.node);
    share_without_majority(layout, &serving.chain(denying_members(layout, answers)).collect())
}

fn share_without_majority(layout: &Layout, serving: &BTreeSet<NodeId>) -> f64 {
    let fails = |partition: &Partition| {
        let primaries = layout.primaries(*partition, layout.replicas());
        primaries.filter(|primary| serving.contains(primary)).count() < majority(layout)
    };
    let failing = layout.partitions().all().filter(fails).count();
    (failing as f64 / f64::from(layout.partitions().get()) * 1e4).round() / 1e4
}

/// The serving members that the requests of this node do not reach. Nodes that have just started are left out, because they
/// may still connect.
pub fn unconnected<'a>(
    status: &NodeStatus,
    answers: &'a [(PeerView, Answer)],
    layout: Option<&Layout>,
) -> Vec<&'a NodeStatus> {
    let is_settled = |status: &NodeStatus| {
        let is_member = layout.is_some_and(|layout| layout.member(status.node).is_some());
        is_member && status.standing == NodeStanding::Serving && status.uptime > NOTICED
    };
    let others = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).map(|stats| &stats.status);
    let unreached = others.filter(|other| other.node != status.node && !status.connected.contains(&other.node));
    unreached.filter(|other| is_settled(status) && is_settled(other)).collect()
}

/// How many replicas a default request needs.
fn majority(layout: &Layout) -> usize {
    usize::from(layout.replicas().at_most(layout.members().len()).majority())
}

fn serving_members<'a>(layout: &Layout, answers: &'a [(PeerView, Answer)]) -> Vec<&'a NodeStatus> {
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).map(|stats| &stats.status);
    let serves = |status: &&NodeStatus| status.standing == NodeStanding::Serving;
    statuses.filter(serves).filter(|status| layout.member(status.node).is_some()).collect()
}

/// Members that refuse to report their state, but seem to serve. Such a member counts only if a serving peer is
/// connected to it, because a node with an expired certificate refuses its peers too.
fn denying_members(layout: &Layout, answers: &[(PeerView, Answer)]) -> impl Iterator<Item = NodeId> {
    let denying = answers.iter().filter(|(_, answer)| answer.as_ref().is_err_and(|reason| is_denial(reason)));
    let serving = serving_members(layout, answers);
    let is_reached = move |node: &NodeId| serving.is_empty() || serving.iter().any(|peer| may_reach(peer, node));
    denying.map(|(peer, _)| peer.node).filter(|node| layout.member(*node).is_some()).filter(is_reached)
}

/// Whether the node is connected to the other node, or has just started and may still connect.
fn may_reach(status: &NodeStatus, other: &NodeId) -> bool {
    status.uptime <= NOTICED || status.connected.contains(other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::examples::layout_of;
    use crate::examples::{layout, peer, status};
    use crate::probe::NodeStats;

    /// A member that serves, and the members to which it is connected.
    fn serving(number: u64, connected: &[u64]) -> (PeerView, Answer) {
        let connected = connected.iter().copied().map(NodeId).collect();
        let status = NodeStatus { connected, ..status(number, NodeStanding::Serving) };
        (peer(number, true), Ok(NodeStats { status, metrics: Err(String::new()) }))
    }

    fn three_members() -> Layout {
        layout_of(&layout().members()[..3], [].into())
    }

    fn full(number: u64, connected: &[u64]) -> (PeerView, Answer) {
        let (peer, answer) = serving(number, connected);
        let mut stats = answer.unwrap();
        stats.status.counters.insert("disk_full".to_owned(), 1);
        (peer, Ok(stats))
    }

    #[test]
    fn writes_need_a_majority_of_the_primaries() {
        let writes = |answers: &[(PeerView, Answer)]| Writes::new(&layout(), answers);
        assert_eq!(writes(&[]), Writes::Fail { needed: 2, available: 0 });
        assert_eq!(writes(&[serving(1, &[])]), Writes::Fail { needed: 2, available: 1 });
        assert_eq!(writes(&[serving(1, &[]), serving(9, &[1])]), Writes::Fail { needed: 2, available: 1 }, "no member");
        let pair = [serving(1, &[4]), serving(4, &[1])];
        assert_eq!(writes(&pair), Writes::FailFor(1.0), "both are in one zone");
        let three = |n3| [serving(1, &[3, 4]), n3, serving(4, &[1, 3])];
        assert_eq!(writes(&three(serving(3, &[1, 4]))), Writes::Succeed);
        assert_eq!(writes(&three(full(3, &[1, 4]))), Writes::FailFor(1.0));
        assert_eq!(writes(&[serving(1, &[4]), full(4, &[1])]), Writes::Fail { needed: 2, available: 1 });
    }

    #[test]
    fn a_node_that_refuses_the_handshake_counts_only_if_a_peer_is_connected_to_it() {
        let expired = "no secure connection to n2: the node's certificate has expired";
        let writes =
            |of_n1| Writes::new(&three_members(), &[serving(1, of_n1), (peer(2, true), Err(expired.to_owned()))]);
        assert_eq!(writes(&[2]), Writes::Succeed);
        assert_eq!(writes(&[]), Writes::Fail { needed: 2, available: 1 });
        let n1_is_cut_off = [serving(1, &[]), (peer(2, true), Err(expired.to_owned())), serving(3, &[2])];
        assert_eq!(Writes::new(&three_members(), &n1_is_cut_off), Writes::FailThrough(vec!["n1".to_owned()]));
    }

    #[test]
    fn nodes_that_do_not_reach_each_other_are_no_quorum() {
        let writes = |answers: &[(PeerView, Answer)]| Writes::new(&three_members(), answers);
        assert_eq!(writes(&[serving(1, &[]), serving(2, &[])]), Writes::Fail { needed: 2, available: 1 });
        let one_cut_off = [serving(1, &[2]), serving(2, &[1]), serving(3, &[])];
        assert_eq!(writes(&one_cut_off), Writes::FailThrough(vec!["n3".to_owned()]));
    }
}
