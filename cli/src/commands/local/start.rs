//! `starling local start`.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_core::name::NodeName;
use starling_local::{LocalCluster, LocalError, NodeRef};
use starling_proto::control::{NodeStanding, NodeStatus};

use crate::commands::local::nodes::{newest_layout, one_cluster, running};
use crate::commands::local::partition;
use crate::commands::local::wait::{wait_connected, wait_until};
use crate::output::{Failure, Out};
use crate::report::local::{ProcessChange, ProcessReport};

/// Starts single nodes and waits until they answer.
pub async fn start(cluster: &mut LocalCluster, which: &[NodeRef], out: &Out) -> Result<ProcessReport, Failure> {
    const LIMIT: Duration = Duration::from_secs(30);
    let names: Result<Vec<NodeName>, LocalError> =
        which.iter().map(|node| cluster.view().resolve(node.clone())).collect();
    let names = names?;
    let mut nodes = Vec::new();
    for name in &names {
        match cluster.start(name) {
            Ok(pid) => nodes.push(ProcessChange { node: name.to_string(), pid: Some(pid), exit: None }),
            // The other nodes are still started.
            Err(error @ LocalError::AlreadyRunning { .. }) if names.len() > 1 => out.warn(error.to_string()),
            Err(error) => return Err(error.into()),
        }
    }
    let running = running(cluster).await?;
    let layout = newest_layout(cluster, &running).await;
    let is_named = |name: &NodeName| layout.as_ref().is_some_and(|layout| layout.member_named(name).is_some());
    let ready = |status: &NodeStatus| match status.standing {
        NodeStanding::Serving => true,
        // A member without data is not ready yet: it soon finds out that it has to rebuild.
        NodeStanding::Uninitialised => !is_named(&status.name),
        // A node that has left only delivers the copies that it still holds.
        NodeStanding::Left => true,
        // A removed node stays excluded, so there is nothing to wait for.
        NodeStanding::Excluded(_) => layout.is_some() && !is_named(&status.name),
        NodeStanding::Failed(_) | NodeStanding::Stopping => false,
    };
    let statuses = wait_until(cluster, &names, LIMIT, "serve", ready).await?;
    statuses.iter().try_for_each(|status| check_standing(status, layout.is_some(), out))?;
    let serving = |status: &&NodeStatus| status.standing == NodeStanding::Serving;
    // A node that was removed may not know it yet.
    one_cluster(running.iter().chain(&statuses).filter(serving).filter(|status| is_named(&status.name)))?;
    if !cluster.view().partition()?.is_empty() {
        partition::enforce(cluster).await?;
    } else if layout.is_some() {
        // Waits for the connections between the members, so that the next request does not fail.
        let members = running.iter().filter(serving).map(|status| &status.name).chain(&names);
        let members: BTreeSet<NodeName> = members.filter(|name| is_named(name)).cloned().collect();
        let members: Vec<NodeName> = members.into_iter().collect();
        wait_connected(cluster, &members, members.len().saturating_sub(1), LIMIT).await?;
    }
    Ok(ProcessReport { done: "started", nodes })
}

/// Explains why a node that was started does not serve.
fn check_standing(status: &NodeStatus, has_cluster: bool, out: &Out) -> Result<(), Failure> {
    let name = &status.name;
    match &status.standing {
        NodeStanding::Uninitialised if has_cluster => out.warn(format!(
            "{name} is not a member: `starling cluster join {name}` and `starling cluster commit` add it"
        )),
        NodeStanding::Left => {
            out.warn(format!("{name} has left the cluster: it only delivers the copies that it still holds"));
        }
        NodeStanding::Excluded(reason) => {
            return Err(Failure::failed(format!("{name} runs, but does not serve: {reason}")).hint(format!(
                "`starling local stop {name}`, `starling local wipe {name}` and `starling local start {name}` make it a new \
                 node, which can join"
            )));
        }
        _ => {}
    }
    Ok(())
}
