//! Whether a node belongs to this cluster, and is the node that the caller wanted to reach.
//!
//! Addresses are not unique: a copied configuration has the address of a node that runs. So a node that answers is compared
//! with the one that was asked for.

use std::collections::BTreeSet;

use starling_core::ids::ClusterId;
use starling_core::layout::Layout;
use starling_core::ring::LogEntry;
use starling_proto::control::{NodeStatus, PeerView};

/// The current id of a cluster, and the ids that it had before removals by force. The set is empty before `cluster
/// init`, and then no id counts as foreign.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterIds(BTreeSet<ClusterId>);

impl ClusterIds {
    pub fn new(layout: &Layout, log: &[LogEntry]) -> ClusterIds {
        let id = |entry: &LogEntry| entry.decree.layout().map(Layout::cluster);
        ClusterIds(log.iter().filter_map(id).chain([layout.cluster()]).collect())
    }

    /// The id, if it is that of another cluster.
    pub fn other(&self, cluster: Option<ClusterId>) -> Option<ClusterId> {
        cluster.filter(|cluster| !self.0.is_empty() && !self.0.contains(cluster))
    }

    /// Whether a node belongs to another cluster. A member at its own address never counts as foreign, even if its
    /// cluster id is unknown. After a removal by force, it may know the new id earlier than the node that was asked.
    pub fn is_stranger(&self, peer: &PeerView, layout: Option<&Layout>) -> bool {
        let is_member = |layout: &Layout| layout.member(peer.node).is_some_and(|member| member.address == peer.address);
        self.other(peer.cluster).is_some() && !layout.is_some_and(is_member)
    }

    /// Checks that `found`, which answers at the address of `meant`, is the same node. Either the id or the name has to
    /// match, because a new disk changes the id and a rename changes the name.
    ///
    /// # Errors
    /// A sentence that names the node that answers instead.
    pub fn check(&self, meant: &PeerView, found: &NodeStatus) -> Result<(), String> {
        if found.node != meant.node && found.name != meant.name {
            return Err(format!("{} answers at its address", found.name));
        }
        match self.other(found.cluster).filter(|other| meant.cluster != Some(*other)) {
            Some(other) => Err(format!("{} of another cluster, {other}, answers at its address", found.name)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_core::ids::NodeId;
    use starling_proto::control::NodeStanding;

    use super::*;
    use crate::examples::{layout, namesake, peer, status};

    const OTHER: ClusterId = ClusterId(0xff);

    fn ids() -> ClusterIds {
        ClusterIds::new(&layout(), &[])
    }

    #[test]
    fn nodes_of_another_cluster_are_strangers() {
        let of = |cluster, peer| PeerView { cluster, ..peer };
        let is_stranger = |peer: PeerView| ids().is_stranger(&peer, Some(&layout()));
        assert!(is_stranger(of(Some(OTHER), namesake(2, 20))));
        assert!(is_stranger(of(Some(OTHER), namesake(2, 2))), "copies of directories have the ids of the originals");
        assert!(!is_stranger(of(Some(OTHER), peer(2, true))), "a member that knows the new id of the cluster");
        assert!(!is_stranger(of(None, namesake(7, 70))) && !is_stranger(of(Some(layout().cluster()), peer(7, true))));
        assert!(!ClusterIds::default().is_stranger(&of(Some(OTHER), peer(7, true)), None));
    }

    #[test]
    fn the_node_that_answers_has_to_be_the_one_that_was_meant() {
        let found = |number, cluster| NodeStatus { cluster, ..status(number, NodeStanding::Serving) };
        let check = |found: NodeStatus| ids().check(&peer(2, true), &found);
        assert_eq!(check(found(1, None)).unwrap_err(), "n1 answers at its address");
        assert!(check(found(2, Some(OTHER))).unwrap_err().starts_with("n2 of another cluster, 00000000000000ff"));
        assert_eq!(check(found(2, Some(layout().cluster()))), Ok(()));
        assert_eq!(check(NodeStatus { node: NodeId(91), ..found(2, None) }), Ok(()), "it has a new disk");
        assert_eq!(check(NodeStatus { name: "old".parse().unwrap(), ..found(2, None) }), Ok(()), "it was renamed");
    }
}
