//! A connection for administration, and the nodes of the cluster as that node sees them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use starling_client::{ClientError, ControlClient};
use starling_core::layout::{Layout, Member};
use starling_proto::control::{ClusterView, NodeStatus, PeerView};

use crate::analysis::identity::{ClusterIds, node_named};
use crate::args::Global;
use crate::failure::{Failure, Intent, Kind};
use crate::names::{Names, natural};
use crate::probe::{STATUS_LIMIT, ask_status};
use crate::report::SilentNode;
use crate::session::unreachable;
use crate::settings::Seeds;

pub struct AdminSession {
    pub control: ControlClient,
    pub view: ClusterView,
    /// Members, and nodes that belong to no other cluster, by name.
    pub peers: Vec<PeerView>,
    /// Nodes of other clusters that gossip knows, because they have the same `cluster_name`.
    pub strangers: Vec<PeerView>,
    pub ids: ClusterIds,
}

impl AdminSession {
    pub async fn open(global: &Global) -> Result<AdminSession, Failure> {
        let (control, view) = connect(global, STATUS_LIMIT).await?;
        Ok(AdminSession::over(control, view).await)
    }

    pub async fn over(control: ControlClient, view: ClusterView) -> AdminSession {
        let ids = cluster_ids(&control, &view).await;
        let (strangers, own) = tell_apart(&view, &ids);
        let peers = complete(own, &control, &view).await;
        AdminSession { control, view, peers, strangers, ids }
    }

    /// Running nodes of this cluster that have lost their place to another directory. Earlier builds report none.
    pub async fn displaced(&self) -> Vec<PeerView> {
        let mut displaced = self.control.displaced_nodes(STATUS_LIMIT).await.unwrap_or_default();
        displaced.retain(|peer| !self.ids.is_stranger(peer, self.view.layout.as_ref()));
        displaced
    }

    pub fn names(&self) -> Names {
        Names::of_view(&self.view)
    }

    /// # Errors
    /// [`Kind::NoCluster`] before `cluster init`.
    pub fn layout(&self) -> Result<&Layout, Failure> {
        self.view.layout.as_ref().ok_or_else(|| Failure::no_cluster(&self.view.seen_by))
    }

    /// # Errors
    /// As for [`AdminSession::layout`].
    pub fn members(&self) -> Result<Vec<NodeAddress>, Failure> {
        let layout = self.layout()?;
        Ok(self.peers.iter().filter(|peer| layout.member(peer.node).is_some()).map(NodeAddress::of).collect())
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
        let all = join_all(answers).await;
        let (mut answers, mut silent) = (Vec::new(), Vec::new());
        for (NodeAddress { name, .. }, answer) in nodes.into_iter().zip(all) {
            match answer {
                Ok(answer) => answers.push((name, answer)),
                Err(reason) => silent.push(SilentNode { node: name, reason }),
            }
        }
        (answers, silent)
    }

    /// # Errors
    /// The node does not answer, or another one does at its address.
    pub async fn check_identity(&self, node: &NodeAddress) -> Result<(), String> {
        match &node.meant {
            Some(meant) => self.ids.check(meant, &ask_status(&node.address).await?),
            None => Ok(()),
        }
    }

    pub fn failure(&self, error: ClientError, intent: Intent) -> Failure {
        Failure::from_client(error, intent, &self.names())
    }

    /// The node with this name or address; all nodes if none is given, except those that have left and do not run.
    ///
    /// # Errors
    /// [`Kind::Usage`] if no node of this cluster has this name, or several have.
    pub fn select(&self, node: Option<&str>) -> Result<Vec<NodeAddress>, Failure> {
        select(node, &self.peers, &self.strangers, self.view.layout.as_ref())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    pub name: String,
    pub address: String,
    /// The node that has to answer there. None if the user gave the address: then any node may answer.
    meant: Option<PeerView>,
}

impl NodeAddress {
    fn of(peer: &PeerView) -> NodeAddress {
        NodeAddress { name: peer.name.to_string(), address: peer.address.clone(), meant: Some(peer.clone()) }
    }
}

fn select(
    node: Option<&str>,
    peers: &[PeerView],
    strangers: &[PeerView],
    layout: Option<&Layout>,
) -> Result<Vec<NodeAddress>, Failure> {
    let Some(node) = node else {
        let is_member = |peer: &PeerView| layout.is_none_or(|layout| layout.member(peer.node).is_some());
        return Ok(peers.iter().filter(|peer| peer.alive || is_member(peer)).map(NodeAddress::of).collect());
    };
    if node.contains(':') {
        return Ok(vec![NodeAddress { name: node.to_owned(), address: node.to_owned(), meant: None }]);
    }
    Ok(vec![NodeAddress::of(node_named(node, peers, strangers, layout)?)])
}

/// # Errors
/// [`Kind::Unreachable`] if the only node that was asked did not answer.
pub fn require_answer<T>(answers: &[T], silent: &[SilentNode]) -> Result<(), Failure> {
    match silent {
        [SilentNode { node, reason }] if answers.is_empty() => {
            Err(Failure::new(Kind::Unreachable, format!("{node}: {reason}"))
                .hint("`starling cluster status` shows which nodes are up"))
        }
        _ => Ok(()),
    }
}

/// Connects to the first node that answers. Without --node this is a member if possible: the view of a node that has left is
/// outdated.
pub async fn connect(global: &Global, within: Duration) -> Result<(ControlClient, ClusterView), Failure> {
    let seeds = Seeds::find(&global.nodes, global.config.as_deref())?;
    let (control, view) = ControlClient::connect_any(seeds.addresses.clone(), within)
        .await
        .map_err(|error| unreachable(&error, &seeds))?;
    let members = members_to_ask(&view);
    if global.nodes.is_empty()
        && !is_member(&view)
        && !members.is_empty()
        && let Ok((control, view)) = ControlClient::connect_any(members, within).await
        && is_member(&view)
    {
        return Ok((control, view));
    }
    Ok((control, view))
}

/// The members of the cluster that this view shows. A new node may see several clusters: only the user knows which one is meant,
/// so none is chosen.
fn members_to_ask(view: &ClusterView) -> Vec<String> {
    if let Some(layout) = &view.layout {
        return layout.members().iter().map(|member| member.address.clone()).collect();
    }
    let clusters: BTreeSet<_> = members_seen(view).filter_map(|member| member.cluster).collect();
    let is_clear = clusters.len() == 1;
    members_seen(view).filter(|_| is_clear).map(|member| member.address.clone()).collect()
}

fn is_member(view: &ClusterView) -> bool {
    view.layout.as_ref().is_some_and(|layout| layout.member_named(&view.seen_by).is_some())
}

/// Nodes that belong to a cluster, as seen by a node that may not.
pub fn members_seen(view: &ClusterView) -> impl Iterator<Item = &PeerView> {
    view.peers.iter().filter(|peer| peer.alive && peer.cluster.is_some())
}

/// The peers of a node, the node itself, and the members that it does not see. Without nodes of other clusters.
pub async fn known_nodes(control: &ControlClient, view: &ClusterView) -> Vec<PeerView> {
    let (_, own) = tell_apart(view, &cluster_ids(control, view).await);
    complete(own, control, view).await
}

/// The layout log is read only if gossip shows another id than the present one.
async fn cluster_ids(control: &ControlClient, view: &ClusterView) -> ClusterIds {
    let Some(layout) = &view.layout else { return ClusterIds::default() };
    let present = ClusterIds::new(layout, &[]);
    if view.peers.iter().all(|peer| present.other(peer.cluster).is_none()) {
        return present;
    }
    ClusterIds::new(layout, &control.log(STATUS_LIMIT).await.unwrap_or_default())
}

/// The nodes of other clusters, and all others.
fn tell_apart(view: &ClusterView, ids: &ClusterIds) -> (Vec<PeerView>, Vec<PeerView>) {
    view.peers.iter().cloned().partition(|peer| ids.is_stranger(peer, view.layout.as_ref()))
}

async fn complete(mut peers: Vec<PeerView>, control: &ControlClient, view: &ClusterView) -> Vec<PeerView> {
    if !peers.iter().any(|peer| peer.name == view.seen_by) {
        peers.extend(control.status(STATUS_LIMIT).await.ok().map(as_peer));
    }
    add_members(&mut peers, view.layout.as_ref());
    one_per_address(peers, view.layout.as_ref())
}

/// Adds the members that are not seen.
fn add_members(peers: &mut Vec<PeerView>, layout: Option<&Layout>) {
    for member in layout.into_iter().flat_map(|layout| layout.members()) {
        let is_it = |peer: &PeerView| {
            // A node with a new disk has a new id. Another node with the same name has another address.
            let has_name = peer.name == member.name && (peer.node == member.node || peer.address == member.address);
            // A member that was renamed has its old name until it is started again.
            has_name || (peer.node == member.node && peer.alive)
        };
        if !peers.iter().any(is_it) {
            peers.push(unseen(member));
        }
    }
}

/// A node whose disk was wiped has a new id under the same name and address. Only the present one is kept.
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
    use starling_core::ids::{ClusterId, NodeId};

    use super::*;
    use crate::report::cluster::tests::peer;
    use crate::report::tests::layout;

    #[test]
    fn a_new_node_leads_to_the_members_of_a_cluster_unless_it_sees_two() {
        let member = |number, cluster| PeerView { cluster: Some(ClusterId(cluster)), ..peer(number, true) };
        let asked =
            |peers: Vec<PeerView>| members_to_ask(&ClusterView { seen_by: "n6".parse().unwrap(), layout: None, peers });
        assert_eq!(asked(vec![member(1, 7), member(2, 7), peer(6, true)]), ["127.0.0.1:7401", "127.0.0.1:7402"]);
        assert!(asked(vec![member(1, 7), member(2, 8), peer(6, true)]).is_empty());
    }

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
    fn a_node_is_found_by_name_or_address() {
        let peers = [peer(1, true), peer(5, false)];
        let select = |node| select(node, &peers, &[], None);
        assert_eq!(select(None).unwrap().len(), 2);
        assert_eq!(select(Some("n5")).unwrap(), [NodeAddress::of(&peers[1])]);
        assert_eq!(select(Some("h:1")).unwrap()[0].address, "h:1");
        let refused = select(Some("n9")).unwrap_err();
        assert_eq!(refused.message, "no node is named `n9`; there are n1, n5");
    }

    #[test]
    fn a_node_that_has_left_is_asked_only_while_it_runs() {
        let peers = [peer(1, true), peer(5, false), peer(6, false), peer(7, true)];
        let asked = select(None, &peers, &[], Some(&layout())).unwrap();
        assert_eq!(asked.iter().map(|node| node.name.as_str()).collect::<Vec<_>>(), ["n1", "n5", "n7"]);
        assert!(select(Some("n6"), &peers, &[], Some(&layout())).is_ok(), "a node that is named is always asked");
    }
}
