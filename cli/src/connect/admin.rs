//! A connection to one node for administration, with that node's view of the cluster.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::time::Duration;

use starling_admin::declaration::{NoCluster, Surveyed, Viewer};
use starling_admin::probe::{STATUS_LIMIT, is_denial};
use starling_admin::survey::{NodeAddress, Replies, Survey, present_nodes};
use starling_admin::{SilentNode, network};
use starling_client::{ClientError, ControlClient};
use starling_core::access::Permission;
use starling_core::layout::Layout;
use starling_proto::control::{ClusterView, PeerView, call};

use crate::args::Global;
use crate::connect::identity::node_named;
use crate::connect::login::log_in;
use crate::connect::unreachable::{members_seen, unreachable};
use crate::output::{Failure, Intent, Kind};

/// A [`Survey`] whose errors are [`Failure`]s.
pub struct AdminSession(pub Survey);

impl Deref for AdminSession {
    type Target = Survey;

    fn deref(&self) -> &Survey {
        &self.0
    }
}

impl AdminSession {
    pub async fn open(global: &Global) -> Result<AdminSession, Failure> {
        let (control, view) = connect(global, STATUS_LIMIT).await?;
        Ok(AdminSession(Survey::over(control, view).await))
    }

    /// # Errors
    /// [`Kind::NoCluster`] before `cluster init`.
    pub fn layout(&self) -> Result<&Layout, Failure> {
        self.view.layout.as_ref().ok_or_else(|| Failure::no_cluster(&self.view.seen_by))
    }

    /// # Errors
    /// As for [`AdminSession::layout`].
    pub fn members(&self) -> Result<Vec<NodeAddress>, Failure> {
        self.layout().map(|_| self.0.members())
    }

    /// A report about the whole cluster.
    pub async fn report<R: Surveyed>(&self) -> Result<R, Failure> {
        Ok(R::combine(self.answers::<R>(None).await?, Viewer::Asker))
    }

    /// A report about the nodes that [`AdminSession::select`] finds. It fails as [`require_answer`] does.
    pub async fn report_of<R: Surveyed<Answers = Replies<T>>, T>(&self, node: Option<&str>) -> Result<R, Failure> {
        let replies = self.answers::<R>(node).await?;
        require_answer(&replies.answers, &replies.silent)?;
        Ok(R::combine(replies, Viewer::Asker))
    }

    /// The answers from which a report is made.
    pub async fn answers<R: Surveyed>(&self, node: Option<&str>) -> Result<R::Answers, Failure> {
        R::ask(self, self.select(node)?).await.map_err(|NoCluster| Failure::no_cluster(&self.view.seen_by))
    }

    pub fn failure(&self, error: ClientError, intent: Intent) -> Failure {
        Failure::from_client(error, intent, &self.names())
    }

    /// Selects the node with this name or address. Without a name, selects all nodes except those that have left and do
    /// not run.
    ///
    /// # Errors
    /// [`Kind::Usage`] if no node of this cluster has this name, or several have.
    pub fn select(&self, node: Option<&str>) -> Result<Vec<NodeAddress>, Failure> {
        select(node, &self.peers, &self.strangers, self.view.layout.as_ref())
    }
}

fn select(
    node: Option<&str>,
    peers: &[PeerView],
    strangers: &[PeerView],
    layout: Option<&Layout>,
) -> Result<Vec<NodeAddress>, Failure> {
    let Some(node) = node else { return Ok(present_nodes(peers, layout)) };
    if node.contains(':') {
        return Ok(vec![NodeAddress::at(node)]);
    }
    Ok(vec![NodeAddress::of(node_named(node, peers, strangers, layout)?)])
}

/// # Errors
/// [`Kind::Unreachable`] if only one node was asked, and it did not answer. [`Kind::Denied`] if no node answered, and a
/// node denied the permission.
pub fn require_answer<T>(answers: &[T], silent: &[SilentNode]) -> Result<(), Failure> {
    let denial = silent.iter().find(|node| answers.is_empty() && is_denial(&node.reason));
    if let Some(SilentNode { reason, .. }) = denial {
        return Err(Failure::denied(reason));
    }
    match silent {
        [SilentNode { node, reason }] if answers.is_empty() => {
            Err(Failure::new(Kind::Unreachable, format!("{node}: {reason}"))
                .hint("`starling cluster status` shows which nodes are up"))
        }
        _ => Ok(()),
    }
}

/// Connects to the first node that answers. Without --node it prefers a member, because a node that has left has an
/// outdated view.
pub async fn connect(global: &Global, within: Duration) -> Result<(ControlClient, ClusterView), Failure> {
    let seeds = log_in(global)?;
    let (control, view) = match network::connect_any(seeds.addresses.clone(), within).await {
        Ok(found) => found,
        // If connecting alone succeeds, the credentials are valid and only the permission is missing.
        Err(error) if error.is_denied() && network::connect_first(&seeds.addresses).await.is_ok() => {
            return Err(Failure::denied(error.to_string()));
        }
        Err(error) => return Err(unreachable(&error, &seeds)),
    };
    Ok(if global.nodes.is_empty() { prefer_member(control, view, within).await } else { (control, view) })
}

/// Reconnects to a member that this node knows, unless the node is a member itself or no member answers.
pub async fn prefer_member(
    control: ControlClient,
    view: ClusterView,
    within: Duration,
) -> (ControlClient, ClusterView) {
    let members = members_to_ask(&view);
    if !is_member(&view)
        && !members.is_empty()
        && let Ok((control, view)) = network::connect_any(members, within).await
        && is_member(&view)
    {
        return (control, view);
    }
    (control, view)
}

/// Connects to the first seed that accepts the credentials.
pub async fn connect_to_seed(global: &Global) -> Result<ControlClient, Failure> {
    let seeds = log_in(global)?;
    network::connect_first(&seeds.addresses).await.map_err(|error| unreachable(&error, &seeds))
}

/// Commands check this before optional calls, because each refused call adds a line to the audit log.
pub async fn may_read_metrics(control: &ControlClient) -> bool {
    let includes_metrics = |grant: &Permission| grant.includes(&Permission::Metrics);
    let whoami = control.ask(call::whoami(), STATUS_LIMIT).await.ok();
    whoami.is_none_or(|whoami| whoami.user.is_none() || whoami.grants.iter().any(includes_metrics))
}

/// The addresses of the members that this view shows. If a new node sees several clusters, the list is empty, because
/// only the user knows which cluster is meant.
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

#[cfg(test)]
mod tests {
    use crate::examples::{layout, peer};
    use starling_core::ids::ClusterId;

    use super::*;

    #[test]
    fn a_new_node_leads_to_the_members_of_a_cluster_unless_it_sees_two() {
        let member = |number, cluster| PeerView { cluster: Some(ClusterId(cluster)), ..peer(number, true) };
        let asked =
            |peers: Vec<PeerView>| members_to_ask(&ClusterView { seen_by: "n6".parse().unwrap(), layout: None, peers });
        assert_eq!(asked(vec![member(1, 7), member(2, 7), peer(6, true)]), ["127.0.0.1:7401", "127.0.0.1:7402"]);
        assert!(asked(vec![member(1, 7), member(2, 8), peer(6, true)]).is_empty());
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
