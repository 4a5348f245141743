//! Resolves the name of a node.
//!
//! Names are not unique. Another cluster with the same `cluster_name` can also have a node `n2`, and a node with a
//! copied configuration has the name of a running node. So a name refers to the member that has this name in the
//! layout.

use starling_core::layout::{Layout, Member};
use starling_proto::control::PeerView;

use crate::output::Failure;

/// Finds the node with this name. A member is preferred to other nodes, and a running node to stopped nodes.
///
/// # Errors
/// A usage error if there is no such node in this cluster, or more than one.
pub fn node_named<'a>(
    name: &str,
    peers: &'a [PeerView],
    strangers: &[PeerView],
    layout: Option<&Layout>,
) -> Result<&'a PeerView, Failure> {
    let has_name = |peer: &&PeerView| peer.name.as_str() == name;
    let member = layout.and_then(|layout| layout.members().iter().find(|member| member.name.as_str() == name));
    let is_it = |member: &Member| peers.iter().filter(|peer| peer.node == member.node).max_by_key(|peer| peer.alive);
    if let Some(peer) = member.and_then(is_it) {
        return Ok(peer);
    }
    let (live, down): (Vec<&PeerView>, Vec<&PeerView>) = peers.iter().filter(has_name).partition(|peer| peer.alive);
    let namesakes = if live.is_empty() { down } else { live };
    match (namesakes.as_slice(), strangers.iter().find(has_name)) {
        ([one], _) => Ok(one),
        ([], Some(PeerView { address, .. })) => {
            Err(Failure::usage(format!("`{name}` belongs to another cluster than the node that was asked"))
                .hint(format!("if you mean that one, name its address: {address}")))
        }
        ([], None) => {
            let names: Vec<&str> = peers.iter().map(|peer| peer.name.as_str()).collect();
            Err(Failure::usage(format!("no node is named `{name}`; there are {}", names.join(", "))))
        }
        ([first, ..], _) => {
            let addresses: Vec<&str> = namesakes.iter().map(|peer| peer.address.as_str()).collect();
            Err(Failure::usage(format!("several nodes are named `{name}`: {}", addresses.join(", ")))
                .hint(format!("name one by its address, such as {}", first.address)))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::examples::{layout, namesake, peer};

    use super::*;

    #[test]
    fn a_name_stands_for_the_member_that_has_it() {
        let (stranger, member) = (namesake(2, 20), peer(2, true));
        let peers = [stranger.clone(), member.clone()];
        assert_eq!(node_named("n2", &peers, &[], Some(&layout())).unwrap(), &member);
        let peers = [stranger, peer(2, false)];
        assert_eq!(node_named("n2", &peers, &[], Some(&layout())).unwrap(), &peers[1], "even while it is down");
        let renamed = PeerView { name: "old".parse().unwrap(), ..peer(2, true) };
        assert_eq!(node_named("n2", std::slice::from_ref(&renamed), &[], Some(&layout())).unwrap(), &renamed);
    }

    #[test]
    fn several_nodes_with_one_name_have_to_be_told_apart_by_address() {
        let peers = [namesake(7, 70), namesake(7, 71), PeerView { alive: false, ..namesake(7, 72) }];
        let refused = node_named("n7", &peers, &[], Some(&layout())).unwrap_err();
        assert_eq!(refused.message, "several nodes are named `n7`: 10.0.0.1:7470, 10.0.0.1:7471");
        assert_eq!(refused.hint.unwrap(), "name one by its address, such as 10.0.0.1:7470");
        assert_eq!(node_named("n7", &peers[1..], &[], None).unwrap(), &peers[1], "the one that runs");
    }

    #[test]
    fn a_node_of_another_cluster_is_named_by_its_address_only() {
        let refused = node_named("n9", &[peer(1, true)], &[namesake(9, 90)], Some(&layout())).unwrap_err();
        assert!(refused.message.contains("another cluster") && refused.hint.unwrap().ends_with("10.0.0.1:7490"));
    }
}
