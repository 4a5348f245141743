//! Checks before an experiment whether existing nodes are suitable. Changes nothing on them.

use std::net::SocketAddr;

use futures::future::join_all;
use starling_client::{ClientError, ControlClient};
use starling_core::layout::{Layout, Member};
use starling_core::name::NodeName;
use starling_local::ClusterView;
use starling_proto::conditions::ChaosMode;
use starling_proto::control::NodeStanding;

use crate::address_book::AddressBook;
use crate::backend::Backend;
use crate::experiment::{InvalidExperiment, Target};
use crate::fault::FaultKind;
use crate::plan::FaultSchedule;
use crate::test_cluster::{REQUEST_TIMEOUT, run_blocking};
use crate::{ChaosError, Experiment};

/// Checks the existing nodes of an experiment, if it uses any.
///
/// # Errors
/// [`ChaosError::InvalidExperiment`] if they are not suitable.
pub async fn check(experiment: &Experiment, plan: &FaultSchedule) -> Result<(), ChaosError> {
    match find_nodes(&experiment.target).await? {
        Some(backend) => check_nodes(&backend, experiment, plan).await.map(drop),
        None => Ok(()),
    }
}

/// Finds the existing nodes; `None` if the experiment starts its own.
pub async fn find_nodes(target: &Target) -> Result<Option<Backend>, ChaosError> {
    Ok(match target.clone() {
        Target::Own => None,
        Target::Local(dir) => {
            let members = local_members(&ClusterView::read(&dir).map_err(|error| nodes_not_found(error.into()))?).await;
            Some(run_blocking(move || Backend::local(&dir, members)).await?.map_err(nodes_not_found)?)
        }
        Target::Containers(names) => {
            Some(run_blocking(move || Backend::containers(names)).await?.map_err(nodes_not_found)?)
        }
    })
}

/// The nodes of a local cluster, without spares and without those that have left. All nodes if none knows a layout.
pub async fn local_members(view: &ClusterView) -> Vec<NodeName> {
    let ask = async |address: SocketAddr| {
        let control = ControlClient::connect_over(&AddressBook::default(), &address.to_string()).await.ok()?;
        let status = control.status(REQUEST_TIMEOUT).await.ok()?;
        let layout = control.cluster(REQUEST_TIMEOUT).await.ok()?.layout;
        layout.filter(|_| status.standing == NodeStanding::Serving)
    };
    let newest =
        join_all(view.addresses().into_iter().map(ask)).await.into_iter().flatten().max_by_key(Layout::version);
    // A renamed member still runs under its old name.
    let is_member = |name: &NodeName, address: SocketAddr| {
        let is_it = |member: &Member| member.name == *name || member.address == address.to_string();
        newest.as_ref().is_none_or(|layout| layout.members().iter().any(is_it))
    };
    let nodes = view.names().into_iter().zip(view.addresses());
    nodes.filter(|(name, address)| is_member(name, *address)).map(|(name, _)| name).collect()
}

/// Converts a failure to find the nodes into a usage error, because before the start it means that the arguments are
/// wrong.
fn nodes_not_found(error: ChaosError) -> ChaosError {
    match error {
        error @ (ChaosError::Containers(_) | ChaosError::Local(_)) => {
            InvalidExperiment::NodesNotFound(error.to_string()).into()
        }
        error => error,
    }
}

/// Checks that the nodes are all members of one cluster and accept the planned faults. Returns their names and advertised
/// addresses.
pub async fn check_nodes(
    backend: &Backend,
    experiment: &Experiment,
    plan: &FaultSchedule,
) -> Result<Vec<(NodeName, String)>, ChaosError> {
    let network = backend.network();
    let is_injected_by_node = |kind| matches!(kind, FaultKind::Network | FaultKind::Machine);
    let needs_chaos_mode = plan.steps.iter().any(|step| is_injected_by_node(step.action.fault().kind()));
    let (mut nodes, mut layout): (Vec<(NodeName, String)>, Option<Layout>) = (Vec::new(), None);
    for address in backend.addresses().map_err(nodes_not_found)? {
        let silent = |error: ClientError| -> ChaosError {
            if error.is_denied() {
                error.into()
            } else {
                InvalidExperiment::NodeSilent(address.clone(), error.to_string()).into()
            }
        };
        let control = ControlClient::connect_over(&*network, &address).await.map_err(silent)?;
        let status = control.status(REQUEST_TIMEOUT).await.map_err(silent)?;
        let own_layout = control.cluster(REQUEST_TIMEOUT).await.map_err(silent)?.layout;
        let is_same_cluster = |layout: &Layout| status.cluster == Some(layout.cluster());
        let is_member = own_layout.is_some() && layout.as_ref().is_none_or(is_same_cluster);
        if status.standing != NodeStanding::Serving || !is_member {
            return Err(InvalidExperiment::NotAMember(status.name.to_string()).into());
        }
        if needs_chaos_mode && status.conditions().chaos == ChaosMode::Disabled {
            return Err(InvalidExperiment::ChaosModeDisabled(status.name.to_string()).into());
        }
        layout = own_layout;
        network.update(&status.address, &address);
        nodes.push((status.name, status.address));
    }
    if nodes.len() != plan.nodes {
        return Err(InvalidExperiment::OtherNodeCount { found: nodes.len(), expected: plan.nodes }.into());
    }
    let is_found = |name: &NodeName| nodes.iter().any(|(found, _)| found == name);
    if let Some(missing) = layout.iter().flat_map(Layout::members).find(|member| !is_found(&member.name)) {
        return Err(InvalidExperiment::MemberMissing(missing.name.to_string()).into());
    }
    layout.map_or(Ok(()), |layout| experiment.levels()?.check(layout.replicas()))?;
    Ok(nodes)
}
