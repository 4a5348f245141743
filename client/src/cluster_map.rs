//! What a client knows about its cluster: the layout, and the current addresses of the members.
//!
//! A layout contains the address that each member had when the layout was made. If a member restarts at another
//! address, gossip spreads the new one, and the client learns it from any node.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use starling_core::ids::NodeId;
use starling_core::layout::{Layout, Member};
use starling_core::name::ObjectKey;
use starling_proto::control::PeerView;

/// What one node says about the cluster.
pub(crate) struct ReportedView {
    pub layout: Option<Layout>,
    /// Empty if the user may not see them.
    pub peers: Vec<PeerView>,
}

pub(crate) struct ClusterMap {
    layout: Arc<Layout>,
    /// Current addresses of members that are not where the layout says.
    moved: BTreeMap<NodeId, String>,
}

impl ClusterMap {
    pub fn new(layout: Layout) -> ClusterMap {
        ClusterMap { layout: Arc::new(layout), moved: BTreeMap::new() }
    }

    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    pub fn address(&self, member: &Member) -> String {
        self.moved.get(&member.node).unwrap_or(&member.address).clone()
    }

    /// The addresses of all members.
    pub fn addresses(&self) -> Vec<String> {
        self.layout.members().iter().map(|member| self.address(member)).collect()
    }

    /// The addresses of a key's primaries, then of its fallbacks.
    pub fn preferred(&self, key: &ObjectKey) -> Vec<String> {
        let list = self.layout.preference_list(key);
        let nodes = list.primaries().iter().chain(list.fallbacks());
        nodes.filter_map(|node| self.layout.member(*node)).map(|member| self.address(member)).collect()
    }

    /// Returns the map updated with a newer layout, or `None` if the layout is not newer. The caller must check that
    /// the layout belongs to this cluster. Comparing cluster ids is not enough, because a forced removal changes the
    /// id.
    pub fn with_layout(&self, newer: &Layout) -> Option<ClusterMap> {
        if newer.version() <= self.layout.version() {
            return None;
        }
        // If the new layout has a new address for a member, that address is the latest.
        let has_same_address = |node: &NodeId| {
            let address = |layout: &Layout| layout.member(*node).map(|member| member.address.clone());
            address(newer).is_some_and(|new| Some(new) == address(&self.layout))
        };
        let moved = self.moved.iter().filter(|(node, _)| has_same_address(node));
        Some(ClusterMap {
            layout: Arc::new(newer.clone()),
            moved: moved.map(|(node, address)| (*node, address.clone())).collect(),
        })
    }

    /// Returns the map updated with a node's view. Returns `None` if the node has no layout, an older layout, or the
    /// layout of another cluster. `is_same_cluster` says that the node belongs to this cluster although the cluster's
    /// id has changed.
    pub fn with_view(&self, view: &ReportedView, is_same_cluster: bool) -> Option<ClusterMap> {
        let seen = view.layout.as_ref()?;
        if !is_same_cluster && seen.cluster() != self.layout.cluster() {
            return None;
        }
        let newest = match seen.version().cmp(&self.layout.version()) {
            Ordering::Less => return None,
            Ordering::Equal => ClusterMap { layout: Arc::clone(&self.layout), moved: self.moved.clone() },
            Ordering::Greater => self.with_layout(seen)?,
        };
        // A node that has just started does not see all members yet, so members that it does not see keep their
        // addresses. Compare ids, not names: a wiped node has the member's name, but would not serve.
        let ClusterMap { layout, mut moved } = newest;
        for peer in view.peers.iter().filter(|peer| peer.alive) {
            match layout.member(peer.node) {
                Some(member) if member.address != peer.address => moved.insert(peer.node, peer.address.clone()),
                Some(_) | None => moved.remove(&peer.node),
            };
        }
        Some(ClusterMap { layout, moved })
    }
}

#[cfg(test)]
mod tests {
    use starling_core::ids::{ClusterId, DirectoryId};
    use starling_core::layout::{FirstLayout, NextLayout};
    use starling_core::quorum::ReplicaCount;
    use starling_core::token::PartitionCount;

    use super::*;

    fn layout(cluster: u64) -> Layout {
        let member = |number: u64| Member {
            node: NodeId(number),
            directory: DirectoryId(10 + number),
            name: format!("n{number}").parse().unwrap(),
            zone: "z".parse().unwrap(),
            weight: 1,
            address: format!("127.0.0.1:{number}"),
        };
        Layout::first(FirstLayout {
            cluster: ClusterId(cluster),
            partitions: PartitionCount::try_from(8).unwrap(),
            replicas: ReplicaCount::DEFAULT,
            members: (1..=3).map(member).collect(),
            buckets: BTreeMap::new(),
        })
        .unwrap()
    }

    fn peer(node: u64, address: &str, alive: bool) -> PeerView {
        PeerView {
            name: format!("n{node}").parse().unwrap(),
            node: NodeId(node),
            zone: "z".parse().unwrap(),
            address: address.to_owned(),
            alive,
            standing: String::new(),
            cluster: None,
            layout: None,
            build: String::new(),
            hints_for: Vec::new(),
        }
    }

    fn view(layout: Option<Layout>, peers: Vec<PeerView>) -> ReportedView {
        ReportedView { layout, peers }
    }

    #[test]
    fn a_member_that_restarted_at_another_address_is_found_there() {
        let peers = vec![peer(1, "127.0.0.1:1", true), peer(2, "10.0.0.2:2", true), peer(3, "10.0.0.3:3", false)];
        let map = ClusterMap::new(layout(1)).with_view(&view(Some(layout(1)), peers), false).unwrap();
        assert_eq!(
            map.addresses(),
            ["127.0.0.1:1", "10.0.0.2:2", "127.0.0.1:3"],
            "a dead member may return at its old address"
        );
        let key = ObjectKey::new("b".parse().unwrap(), "k").unwrap();
        assert!(map.preferred(&key).contains(&"10.0.0.2:2".to_owned()));
        let unseen = map.with_view(&view(Some(layout(1)), vec![peer(1, "127.0.0.1:1", true)]), false).unwrap();
        assert_eq!(unseen.addresses()[1], "10.0.0.2:2", "the node that answers may not know it yet");
        let back = map.with_view(&view(Some(layout(1)), vec![peer(2, "127.0.0.1:2", true)]), false).unwrap();
        assert_eq!(back.addresses()[1], "127.0.0.1:2");
    }

    #[test]
    fn a_newer_layout_keeps_the_addresses_of_moved_members() {
        let peers = vec![peer(1, "127.0.0.1:1", true), peer(2, "10.0.0.2:2", true), peer(3, "10.0.0.3:3", true)];
        let map = ClusterMap::new(layout(1)).with_view(&view(Some(layout(1)), peers), false).unwrap();
        let mut members = layout(1).members().to_vec();
        members.remove(0);
        members[1].address = "10.0.0.4:4".to_owned();
        let next = NextLayout { replicas: ReplicaCount::DEFAULT, members, buckets: BTreeMap::new() };
        let newer = layout(1).successor(next).unwrap();
        assert_eq!(map.with_layout(&newer).unwrap().addresses(), ["10.0.0.2:2", "10.0.0.4:4"]);
        assert!(map.with_layout(&layout(1)).is_none(), "the same layout is not newer");
    }

    #[test]
    fn the_layout_of_another_cluster_is_ignored() {
        let map = ClusterMap::new(layout(1));
        let other = view(Some(layout(2)), vec![peer(2, "10.0.0.2:2", true)]);
        assert!(map.with_view(&other, false).is_none());
        assert!(map.with_view(&view(None, Vec::new()), true).is_none());
        let renamed = map.with_view(&other, true).unwrap();
        assert_eq!(renamed.addresses()[1], "10.0.0.2:2");
    }
}
