//! The nodes of a cluster as one node sees them, and calls to all of these nodes.

use std::collections::BTreeSet;

use futures::future::join_all;
use starling_client::{ControlClient, Error};
use starling_core::ids::NodeId;
use starling_core::layout::{Layout, LayoutVersion, Member};
use starling_core::ring::{Epoch, LogDecree, Phase};
use starling_proto::control::{ClusterView, NodeStatus, PeerView, call};

use crate::SilentNode;
use crate::identity::ClusterIds;
use crate::names::{Names, natural};
use crate::network::connect;
use crate::probe::{Answer, STATUS_LIMIT, ask_stats, ask_status, reason};
use crate::top::Sample;

pub struct Survey {
    pub control: ControlClient,
    pub view: ClusterView,
    /// Members, and nodes that belong to no other cluster, by name.
    pub peers: Vec<PeerView>,
    /// Nodes of other clusters that gossip knows, because they have the same `cluster_name`.
    pub strangers: Vec<PeerView>,
    pub ids: ClusterIds,
}

/// The layout that a change of the ring leads to.
#[derive(Debug, Clone)]
pub struct ComingLayout {
    pub version: LayoutVersion,
    /// The members that the change removes or replaces as dead.
    pub dead: BTreeSet<NodeId>,
}

/// How many of the newest entries of the layout log are searched for the start of the current change.
const RECENT_ENTRIES: u64 = 8;

/// The answers of several nodes to one call.
#[derive(Clone)]
pub struct Replies<T> {
    /// Each answer, with the name of its node.
    pub answers: Vec<(String, T)>,
    pub silent: Vec<SilentNode>,
    pub names: Names,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    pub name: String,
    pub address: String,
    /// The node that has to answer there. None if the user gave the address: then any node may answer.
    meant: Option<PeerView>,
}

impl NodeAddress {
    /// Any node that answers at this address.
    pub fn at(address: &str) -> NodeAddress {
        NodeAddress { name: address.to_owned(), address: address.to_owned(), meant: None }
    }

    pub fn of(peer: &PeerView) -> NodeAddress {
        NodeAddress { name: peer.name.to_string(), address: peer.address.clone(), meant: Some(peer.clone()) }
    }
}

impl Survey {
    pub async fn over(control: ControlClient, view: ClusterView) -> Survey {
        let ids = cluster_ids(&control, &view).await;
        let (strangers, own) = tell_apart(&view, &ids);
        let peers = complete(own, &control, &view).await;
        Survey { control, view, peers, strangers, ids }
    }

    /// Running nodes of this cluster whose place as a member was taken by another data directory.
    pub async fn displaced(&self) -> Vec<PeerView> {
        let mut displaced = self.control.displaced_nodes(STATUS_LIMIT).await.unwrap_or_default();
        displaced.retain(|peer| !self.ids.is_stranger(peer, self.view.layout.as_ref()));
        displaced
    }

    /// None if the ring is settled, or if the node does not answer.
    pub async fn coming_layout(&self) -> Option<ComingLayout> {
        let transition = self.control.transition(STATUS_LIMIT).await.ok().filter(|it| it.phase != Phase::Settled)?;
        let after = Epoch(transition.epoch.0.saturating_sub(RECENT_ENTRIES));
        let recent = self.control.try_ask(call::log(after), STATUS_LIMIT).await.unwrap_or_default();
        let dead = recent.into_iter().rev().find_map(|entry| match entry.decree {
            LogDecree::Begin { dead, .. } | LogDecree::Force { dead, .. } => Some(dead),
            _ => None,
        });
        Some(ComingLayout { version: transition.newest, dead: dead.unwrap_or_default() })
    }

    pub fn names(&self) -> Names {
        Names::of_view(&self.view)
    }

    /// All nodes, except those that have left and do not run.
    pub fn present_nodes(&self) -> Vec<NodeAddress> {
        present_nodes(&self.peers, self.view.layout.as_ref())
    }

    /// Empty before `cluster init`.
    pub fn members(&self) -> Vec<NodeAddress> {
        let is_member =
            |peer: &&PeerView| self.view.layout.as_ref().is_some_and(|layout| layout.member(peer.node).is_some());
        self.peers.iter().filter(is_member).map(NodeAddress::of).collect()
    }

    /// The counters of these nodes, for a [`TopReport`](crate::top::TopReport).
    pub async fn sample(&self, nodes: &[NodeAddress]) -> Vec<Sample> {
        let ask = async |node: &NodeAddress| {
            let answer = match self.check_identity(node).await {
                Ok(()) => ask_stats(&node.address).await,
                Err(other) => Err(other),
            };
            Sample { node: node.name.clone(), answer }
        };
        join_all(nodes.iter().map(ask)).await
    }

    /// Makes the same call on several nodes at once, each over a connection of its own.
    pub async fn call_each<T, F>(&self, nodes: Vec<NodeAddress>, call: impl Fn(ControlClient) -> F) -> Replies<T>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let call = &call;
        let answers = nodes.iter().map(|node| async move {
            self.check_identity(node).await?;
            let control = connect(&node.address).await.map_err(reason)?;
            call(control).await.map_err(|error| reason(error.into_details()))
        });
        let answers = join_all(answers).await;
        let (answers, silent) = split_answers(nodes, answers);
        Replies { answers, silent, names: self.names() }
    }

    /// Asks several nodes at once. Returns the answers by name, and the nodes that gave none. A node is
    /// skipped if another one answers at its address.
    pub async fn ask_each<T>(
        &self,
        nodes: Vec<NodeAddress>,
        ask: impl AsyncFn(&str) -> Result<T, String>,
    ) -> (Vec<(String, T)>, Vec<SilentNode>) {
        let ask = &ask;
        let answers = nodes.iter().map(|node| async move {
            self.check_identity(node).await?;
            ask(node.address.as_str()).await
        });
        let answers = join_all(answers).await;
        split_answers(nodes, answers)
    }

    /// # Errors
    /// The node does not answer, or another one does at its address.
    pub async fn check_identity(&self, node: &NodeAddress) -> Result<(), String> {
        match &node.meant {
            Some(meant) => self.ids.check(meant, &ask_status(&node.address).await?),
            None => Ok(()),
        }
    }
}

/// All nodes, except those that have left and do not run.
pub fn present_nodes(peers: &[PeerView], layout: Option<&Layout>) -> Vec<NodeAddress> {
    let is_member = |peer: &PeerView| layout.is_none_or(|layout| layout.member(peer.node).is_some());
    peers.iter().filter(|peer| peer.alive || is_member(peer)).map(NodeAddress::of).collect()
}

fn split_answers<T>(nodes: Vec<NodeAddress>, all: Vec<Result<T, String>>) -> (Vec<(String, T)>, Vec<SilentNode>) {
    let (mut answers, mut silent) = (Vec::new(), Vec::new());
    for (NodeAddress { name, .. }, answer) in nodes.into_iter().zip(all) {
        match answer {
            Ok(answer) => answers.push((name, answer)),
            Err(reason) => silent.push(SilentNode { node: name, reason }),
        }
    }
    (answers, silent)
}

/// The status and the metrics of each of these nodes.
pub(crate) async fn answers_of(peers: &[PeerView], ids: &ClusterIds) -> Vec<(PeerView, Answer)> {
    let answers = join_all(peers.iter().map(|peer| answer_of(peer, ids))).await;
    peers.iter().cloned().zip(answers).collect()
}

/// The identity is checked because another node may have taken the address.
async fn answer_of(peer: &PeerView, ids: &ClusterIds) -> Answer {
    let stats = ask_stats(&peer.address).await?;
    ids.check(peer, &stats.status)?;
    Ok(stats)
}

/// The peers of a node, the node itself, and the members that it does not see. Nodes of other clusters are left out.
pub async fn known_nodes(control: &ControlClient, view: &ClusterView) -> Vec<PeerView> {
    let (_, own) = tell_apart(view, &cluster_ids(control, view).await);
    complete(own, control, view).await
}

/// The layout log is read only if gossip shows a cluster id other than the current one.
async fn cluster_ids(control: &ControlClient, view: &ClusterView) -> ClusterIds {
    let Some(layout) = &view.layout else { return ClusterIds::default() };
    let present = ClusterIds::new(layout, &[]);
    if view.peers.iter().all(|peer| present.other(peer.cluster).is_none()) {
        return present;
    }
    ClusterIds::new(layout, &control.layout_log(STATUS_LIMIT).await.unwrap_or_default())
}

/// Splits the peers into the nodes of other clusters, and the rest.
fn tell_apart(view: &ClusterView, ids: &ClusterIds) -> (Vec<PeerView>, Vec<PeerView>) {
    view.peers.iter().cloned().partition(|peer| ids.is_stranger(peer, view.layout.as_ref()))
}

async fn complete(mut peers: Vec<PeerView>, control: &ControlClient, view: &ClusterView) -> Vec<PeerView> {
    if !peers.iter().any(|peer| peer.name == view.seen_by) {
        peers.extend(control.status(STATUS_LIMIT).await.ok().map(as_peer));
    }
    rename_dead_members(&mut peers, view.layout.as_ref());
    add_members(&mut peers, view.layout.as_ref());
    one_per_address(peers, view.layout.as_ref())
}

/// Gives each dead member its name from the layout. Gossip remembers the old name of a renamed member until it hears of
/// the restart, so the member would be listed under both names.
fn rename_dead_members(peers: &mut [PeerView], layout: Option<&Layout>) {
    for peer in peers.iter_mut().filter(|peer| !peer.alive) {
        if let Some(member) = layout.and_then(|layout| layout.member(peer.node)) {
            peer.name = member.name.clone();
        }
    }
}

/// Adds the members that are not seen.
fn add_members(peers: &mut Vec<PeerView>, layout: Option<&Layout>) {
    for member in layout.into_iter().flat_map(|layout| layout.members()) {
        let is_it = |peer: &PeerView| {
            // The name must match, and the id or the address too. A new disk changes only the id, while an unrelated
            // node with the same name differs in both.
            let has_name = peer.name == member.name && (peer.node == member.node || peer.address == member.address);
            // A member that was renamed has its old name until it is started again.
            has_name || (peer.node == member.node && peer.alive)
        };
        if !peers.iter().any(is_it) {
            peers.push(unseen(member));
        }
    }
}

/// A node whose disk was wiped has a new id under the same name and address. Only the entry with the current id is
/// kept.
fn one_per_address(mut peers: Vec<PeerView>, layout: Option<&Layout>) -> Vec<PeerView> {
    let is_member = |peer: &PeerView| layout.is_some_and(|layout| layout.member(peer.node).is_some());
    peers.sort_by_key(|peer| (natural(peer.name.as_str()), peer.address.clone(), !is_member(peer), !peer.alive));
    peers.dedup_by(|later, first| later.name == first.name && later.address == first.address);
    peers
}

fn as_peer(status: NodeStatus) -> PeerView {
    PeerView {
        name: status.name,
        node: status.node,
        zone: status.zone,
        address: status.address,
        alive: true,
        standing: String::new(),
        cluster: status.cluster,
        layout: status.layout,
        build: status.build,
        hints_for: Vec::new(),
    }
}

fn unseen(member: &Member) -> PeerView {
    PeerView {
        name: member.name.clone(),
        node: member.node,
        zone: member.zone.clone(),
        address: member.address.clone(),
        alive: false,
        standing: String::new(),
        cluster: None,
        layout: None,
        build: String::new(),
        hints_for: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use starling_core::ids::NodeId;

    use super::*;
    use crate::examples::{layout, peer};

    #[test]
    fn a_node_that_was_wiped_is_listed_once() {
        let wiped = |id, alive| PeerView { node: NodeId(id), alive, ..peer(2, alive) };
        let listed = |peers: Vec<PeerView>| {
            let peers = one_per_address(peers, Some(&layout()));
            peers.iter().map(|peer| (peer.name.to_string(), peer.node.0)).collect::<Vec<_>>()
        };
        let members = listed(vec![wiped(91, true), peer(10, true), wiped(2, false), peer(1, true)]);
        assert_eq!(members, [("n1".to_owned(), 1), ("n2".to_owned(), 2), ("n10".to_owned(), 10)]);
        let others = listed(vec![wiped(91, false), wiped(92, true), wiped(93, false)]);
        assert_eq!(others, [("n2".to_owned(), 92)], "the one that runs");
    }

    #[test]
    fn a_member_is_listed_beside_a_node_that_was_started_with_its_name() {
        let namesake = PeerView { node: NodeId(91), address: "10.0.0.1:7401".to_owned(), ..peer(2, true) };
        let mut peers = vec![peer(1, true), namesake, peer(3, true), peer(4, true), peer(5, true)];
        add_members(&mut peers, Some(&layout()));
        let added: Vec<u64> = peers[5..].iter().map(|peer| peer.node.0).collect();
        assert_eq!(added, [2]);
    }

    #[test]
    fn a_renamed_member_is_listed_once_during_its_restart() {
        let listed = |alive| {
            let mut peers = vec![PeerView { name: "old".parse().unwrap(), ..peer(4, alive) }];
            rename_dead_members(&mut peers, Some(&layout()));
            add_members(&mut peers, Some(&layout()));
            peers.iter().filter(|peer| peer.node == NodeId(4)).map(|peer| peer.name.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(listed(true), ["old"]);
        assert_eq!(listed(false), ["n4"]);
    }
}
