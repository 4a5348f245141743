//! Waits for nodes that were started. After a time limit, the error shows their last state.

use std::time::{Duration, Instant};

use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, ask_status};
use starling_admin::state::State;
use starling_core::name::NodeName;
use starling_local::LocalCluster;
use starling_proto::control::{NodeStanding, NodeStatus, call};
use starling_proto::deadline_in;

use crate::commands::local::nodes::{address_of, joined};
use crate::output::Failure;

const POLL: Duration = Duration::from_millis(50);
/// A starting node waits at most a second for its peers.
const INTRODUCTION_LIMIT: Duration = Duration::from_millis(1500);
/// Lines of the log that an error shows.
const LOG_LINES: usize = 5;

/// Waits until every node answers and is `ready`. `what` completes the error "it did not …".
pub async fn wait_until(
    cluster: &mut LocalCluster,
    names: &[NodeName],
    limit: Duration,
    what: &str,
    ready: impl Fn(&NodeStatus) -> bool,
) -> Result<Vec<NodeStatus>, Failure> {
    let deadline = deadline_in(limit);
    let mut statuses = Vec::new();
    for name in names {
        let address = address_of(cluster, name)?;
        loop {
            if let Some(exit) = cluster.exited(name)? {
                return Err(ended(cluster, name, &exit.to_string()));
            }
            let answer = ask_status(&address).await;
            if let Some(failure) = answer.as_ref().ok().and_then(|status| cannot_serve(cluster, status)) {
                return Err(failure);
            }
            if answer.as_ref().is_ok_and(&ready) {
                statuses.extend(answer);
                break;
            }
            if Instant::now() >= deadline {
                return Err(late(cluster, name, limit, what, &answer));
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(statuses)
}

/// Returns a failure if the node will not serve, however long the command waits.
fn cannot_serve(cluster: &LocalCluster, status: &NodeStatus) -> Option<Failure> {
    let name = &status.name;
    match &status.standing {
        NodeStanding::Failed(reason) => {
            Some(Failure::failed(format!("{name} does not serve: {reason}")).hint(see_log(cluster, name)))
        }
        // A member with a new disk is excluded until its directory is registered.
        NodeStanding::Excluded(_)
        | NodeStanding::Uninitialised
        | NodeStanding::Serving
        | NodeStanding::Stopping
        | NodeStanding::Left => None,
    }
}

fn late(
    cluster: &LocalCluster,
    name: &NodeName,
    limit: Duration,
    what: &str,
    answer: &Result<NodeStatus, String>,
) -> Failure {
    let last = match answer {
        Ok(status) => {
            let (state, reason) = State::of(status);
            format!("it is {state}{}", reason.map(|reason| format!(": {reason}")).unwrap_or_default())
        }
        Err(reason) => reason.clone(),
    };
    let message = format!("{name} was started, but did not {what} within {} s: {last}", limit.as_secs());
    with_log(cluster, name, message)
}

fn ended(cluster: &LocalCluster, name: &NodeName, exit: &str) -> Failure {
    with_log(cluster, name, format!("{name} was started and has ended ({exit})"))
}

fn with_log(cluster: &LocalCluster, name: &NodeName, message: String) -> Failure {
    let lines = cluster.log_tail(name, LOG_LINES).unwrap_or_default();
    // A node logs this text if its data cannot be used any more.
    let needs_new_disk = lines.iter().any(|line| line.contains("empty data directory"));
    let hint = if needs_new_disk { replace_data(cluster, name) } else { see_log(cluster, name) };
    let lines: String = lines.iter().map(|line| format!("\n  {line}")).collect();
    Failure::failed(format!("{message}; its log ends with{lines}")).hint(hint)
}

fn see_log(cluster: &LocalCluster, name: &NodeName) -> String {
    let dir = dir_flag(cluster);
    format!("`starling local logs {name}{dir}` shows more; `starling local down{dir}` stops all nodes")
}

fn replace_data(cluster: &LocalCluster, name: &NodeName) -> String {
    let dir = dir_flag(cluster);
    format!(
        "`starling local wipe {name}{dir}` deletes its data, and after `starling local start {name}{dir}` it recovers them \
         from the others"
    )
}

/// The option that a command needs to find this cluster.
fn dir_flag(cluster: &LocalCluster) -> String {
    let dir = cluster.view().dir();
    match LocalCluster::default_dir() {
        Ok(default) if default == dir => String::new(),
        _ => format!(" --dir {}", dir.display()),
    }
}

/// Waits until one node sees all others.
pub async fn wait_visible(cluster: &LocalCluster, names: &[NodeName], limit: Duration) -> Result<(), Failure> {
    let Some(first) = names.first() else { return Ok(()) };
    let address = address_of(cluster, first)?;
    let deadline = deadline_in(limit);
    loop {
        let missing = unseen_by(&address, first, names).await;
        if missing.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let message = format!("{first} does not see {} after {} s", joined(&missing), limit.as_secs());
            return Err(Failure::failed(message).hint("gossip uses UDP on the ports of the nodes: check the firewall"));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until each node is connected to this many others, so the first request does not fail.
pub async fn wait_connected(
    cluster: &mut LocalCluster,
    names: &[NodeName],
    others: usize,
    limit: Duration,
) -> Result<(), Failure> {
    wait_until(cluster, names, limit, "connect to the others", |status| status.connected.len() >= others).await?;
    // A connected node serves only after it has fetched the settings of its peers. A partition may lack its majority for
    // good, so the end of this wait is no error.
    let deadline = deadline_in(INTRODUCTION_LIMIT);
    for name in names {
        let address = address_of(cluster, name)?;
        while lacks_majority(&address).await && Instant::now() < deadline {
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}

async fn lacks_majority(address: &str) -> bool {
    let Ok(control) = network::connect(address).await else { return false };
    control.ask(call::lacks_majority(), STATUS_LIMIT).await.unwrap_or(false)
}

async fn unseen_by(address: &str, first: &NodeName, names: &[NodeName]) -> Vec<NodeName> {
    let asked = async { network::connect(address).await?.cluster(STATUS_LIMIT).await };
    let Ok(view) = asked.await else { return names.to_vec() };
    let sees = |name: &NodeName| view.peers.iter().any(|peer| peer.alive && peer.name == *name);
    names.iter().filter(|name| *name != first && !sees(name)).cloned().collect()
}
