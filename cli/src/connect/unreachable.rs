//! Explains why no seed node has accepted a connection, and what to do about it.

use std::path::Path;
use std::time::Instant;

use starling_admin::names::Names;
use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, ask_status};
use starling_client::ClientError;
use starling_local::NodeState;
use starling_proto::control::{ClusterView, NodeStanding, NodeStatus, PeerView};

use crate::args::{Seeds, Source};
use crate::connect::login;
use crate::output::{Failure, Intent, Kind};

const USE_ANOTHER: &str = "start other members, or name one with --node";

/// Finds out why no seed could serve: no node answers, the nodes belong to no cluster, or they may not serve.
pub async fn explain(error: ClientError, seeds: &Seeds, deadline: Instant) -> Failure {
    let answer = tokio::time::timeout_at(deadline.into(), first_status(seeds)).await;
    let Ok(Some((address, status))) = answer else { return unreachable(&error, seeds) };
    let (conditions, name) = (status.conditions(), status.name);
    let failure = |what: String| Failure::new(Kind::Unreachable, format!("{name} ({address}) {what}"));
    match status.standing {
        NodeStanding::Uninitialised => {
            let message = format!("{name} ({address}) is up, but does not belong to a cluster yet");
            let hint = match member_seen_from(address).await {
                Some(member) => format!(
                    "other nodes do: use one of them (--node {member}), or add this one with `starling cluster join {name}`"
                ),
                None if conditions.sees_cluster => {
                    format!(
                        "its seeds do: use one of them (--node), or add this one there with `starling cluster join {name}`"
                    )
                }
                None => {
                    "if the nodes are new, `starling cluster init` makes them a cluster when all are up; a member that \
                         has lost its disk recovers by itself when the others are up"
                        .to_owned()
                }
            };
            Failure::new(Kind::NoCluster, message).hint(hint)
        }
        NodeStanding::Excluded(reason) => failure(format!("may not serve: {reason}")).hint(USE_ANOTHER),
        NodeStanding::Failed(reason) => failure(format!("has stopped serving: {reason}"))
            .hint("repair its disk and restart it, or name another node with --node"),
        NodeStanding::Left => failure("has left its cluster".to_owned()).hint(USE_ANOTHER),
        NodeStanding::Serving | NodeStanding::Stopping => Failure::from_client(error, Intent::Read, &Names::default()),
    }
}

/// Asks the node at this address for the address of a node that belongs to a cluster.
async fn member_seen_from(address: &str) -> Option<String> {
    let control = network::connect(address).await.ok()?;
    let view = control.cluster(STATUS_LIMIT).await.ok()?;
    members_seen(&view).next().map(|member| member.address.clone())
}

/// The live peers that belong to a cluster. The node with this view may belong to none.
pub fn members_seen(view: &ClusterView) -> impl Iterator<Item = &PeerView> {
    view.peers.iter().filter(|peer| peer.alive && peer.cluster.is_some())
}

async fn first_status(seeds: &Seeds) -> Option<(&str, NodeStatus)> {
    for address in &seeds.addresses {
        if let Ok(status) = ask_status(address).await {
            return Some((address, status));
        }
    }
    None
}

/// The failure when no seed answers, or authentication fails.
pub fn unreachable(error: &ClientError, seeds: &Seeds) -> Failure {
    if error.is_denied() {
        return login::refused(error.to_string());
    }
    let hint = match &seeds.source {
        Source::Flags | Source::Environment | Source::File(_) => {
            format!("check that the nodes run, and the addresses, which come from {}", seeds.source)
        }
        Source::LocalCluster(dir) if has_paused_nodes(dir) => {
            "`starling local status` shows which nodes are paused, and `starling local resume NODE` resumes one"
                .to_owned()
        }
        Source::LocalCluster(_) => {
            "`starling local status` shows which nodes run, and `starling local up` starts them".to_owned()
        }
        Source::Nowhere => {
            "`starling local up` starts a cluster on this machine; name the nodes of another one with --node".to_owned()
        }
    };
    Failure::new(Kind::Unreachable, error.to_string()).hint(hint)
}

fn has_paused_nodes(dir: &Path) -> bool {
    let nodes = starling_local::ClusterView::read(dir).and_then(|view| view.status()).unwrap_or_default();
    nodes.iter().any(|node| matches!(node.state, NodeState::Paused { .. }))
}
