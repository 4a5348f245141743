//! Queries the nodes of the local cluster.

use std::collections::{BTreeMap, BTreeSet};

use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, ask_status};
use starling_client::ControlClient;
use starling_core::ids::ClusterId;
use starling_core::layout::Layout;
use starling_core::name::NodeName;
use starling_local::{LocalCluster, NodeState};
use starling_proto::control::{ClusterView, NodeStatus};

use crate::output::{Failure, Kind};

/// The status of each running node.
pub async fn running(cluster: &LocalCluster) -> Result<Vec<NodeStatus>, Failure> {
    let mut running = Vec::new();
    for node in cluster.view().status()? {
        if !matches!(node.state, NodeState::Running { .. }) {
            continue;
        }
        running.extend(ask_status(&node.address.to_string()).await);
    }
    Ok(running)
}

/// The newest layout that any node knows.
pub async fn newest_layout(cluster: &LocalCluster, statuses: &[NodeStatus]) -> Option<Layout> {
    let mut newest: Option<Layout> = None;
    for status in statuses.iter().filter(|status| status.cluster.is_some()) {
        let Ok((_, view)) = control_of(cluster, &status.name).await else { continue };
        let is_newer = |layout: &Layout| newest.as_ref().is_none_or(|known| known.version() < layout.version());
        newest = view.layout.filter(is_newer).or(newest);
    }
    newest
}

/// Fails if the nodes belong to different clusters, because they would never work together.
pub fn one_cluster<'a>(statuses: impl IntoIterator<Item = &'a NodeStatus>) -> Result<(), Failure> {
    let mut clusters: BTreeMap<ClusterId, BTreeSet<&str>> = BTreeMap::new();
    for status in statuses {
        if let Some(cluster) = status.cluster {
            clusters.entry(cluster).or_default().insert(status.name.as_str());
        }
    }
    if clusters.len() < 2 {
        return Ok(());
    }
    let each = clusters
        .iter()
        .map(|(cluster, names)| format!("{} to {cluster}", Vec::from_iter(names.iter().copied()).join(", ")));
    let each: Vec<String> = each.collect();
    Err(Failure::failed(format!("these nodes belong to different clusters: {}", each.join("; ")))
        .hint("`starling doctor` says what to do"))
}

pub async fn control_of(cluster: &LocalCluster, name: &NodeName) -> Result<(ControlClient, ClusterView), Failure> {
    let address = address_of(cluster, name)?;
    let answer = network::connect_any([address], STATUS_LIMIT).await;
    answer.map_err(|error| Failure::new(Kind::Unreachable, error.to_string()))
}

pub fn address_of(cluster: &LocalCluster, name: &NodeName) -> Result<String, Failure> {
    let status = cluster.view().status()?.into_iter().find(|status| status.name == *name);
    status.map(|status| status.address.to_string()).ok_or_else(|| Failure::failed(format!("no address of {name}")))
}

pub fn joined(names: &[NodeName]) -> String {
    names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}
