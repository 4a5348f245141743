//! Stops, kills, pauses and resumes processes, and deletes their data.

use std::time::Duration;

use clap::Args;
use starling_core::name::NodeName;
use starling_local::{Exit, LocalCluster, LocalError, NodeRef, NodeState};

use crate::commands::local::nodes::joined;
use crate::output::{Failure, Out};
use crate::report::local::{ProcessChange, ProcessReport};

pub const DECLINED: &str = "nothing was deleted";

#[derive(Debug, Args)]
pub struct WipeArgs {
    /// Delete only the data of these nodes, which stay members
    #[arg(value_name = "NODE")]
    pub nodes: Vec<NodeRef>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

impl WipeArgs {
    /// Whether the user has to confirm. Fails if nobody can be asked.
    pub fn must_ask(&self, out: &Out) -> Result<bool, Failure> {
        if !self.yes && !out.can_ask() {
            return Err(Failure::usage("there is no terminal to ask for a confirmation")
                .hint("use -y to delete the data without a question"));
        }
        Ok(!self.yes)
    }
}

pub fn down(cluster: &mut LocalCluster, within: Duration) -> Result<ProcessReport, Failure> {
    let nodes = alive(cluster)?;
    cluster.release_partition()?;
    cluster.stop_all(within)?;
    Ok(ProcessReport { done: "stopped", nodes })
}

pub fn kill(cluster: &mut LocalCluster, which: &[NodeRef]) -> Result<ProcessReport, Failure> {
    each(cluster, "killed", which, |cluster, name| cluster.kill(name).map(Some))
}

pub fn pause(cluster: &mut LocalCluster, which: &[NodeRef]) -> Result<ProcessReport, Failure> {
    each(cluster, "paused", which, |cluster, name| cluster.pause(name).map(|()| None))
}

pub fn resume(cluster: &mut LocalCluster, which: &[NodeRef]) -> Result<ProcessReport, Failure> {
    each(cluster, "resumed", which, |cluster, name| cluster.resume(name).map(|()| None))
}

pub fn stop(cluster: &mut LocalCluster, which: &[NodeRef], within: Duration) -> Result<ProcessReport, Failure> {
    each(cluster, "stopped", which, |cluster, name| cluster.stop(name, within).map(Some))
}

pub fn wipe(args: WipeArgs, mut cluster: LocalCluster, out: &Out) -> Result<ProcessReport, Failure> {
    let ask = args.must_ask(out)?;
    if !args.nodes.is_empty() {
        let names = resolve(&cluster, &args.nodes)?;
        if ask {
            out.confirm(
                &format!(
                    "Delete all data of {}? The node recovers it from the others, as far as they have copies",
                    joined(&names)
                ),
                DECLINED,
            )?;
        }
        return each(&mut cluster, "wiped", &args.nodes, |cluster, name| cluster.wipe_node(name).map(|()| None));
    }
    let nodes = cluster.view().names().iter().map(|name| process_change(name, None, None)).collect();
    // While nodes run, the wipe fails, so there is nothing to confirm.
    if ask && alive(&cluster)?.is_empty() {
        let (dir, count) = (cluster.view().dir().display(), cluster.view().names().len());
        out.confirm(&format!("Delete {count} nodes with all their data in {dir}?"), DECLINED)?;
    }
    cluster.wipe()?;
    Ok(ProcessReport { done: "wiped", nodes })
}

/// The names without duplicates: `2` and `n2` are the same node.
fn resolve(cluster: &LocalCluster, which: &[NodeRef]) -> Result<Vec<NodeName>, LocalError> {
    let mut names = Vec::new();
    for node in which {
        let name = cluster.view().resolve(node.clone())?;
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(names)
}

/// Changes the process of each node. If that fails for one node, the other nodes are still changed.
fn each(
    cluster: &mut LocalCluster,
    done: &'static str,
    which: &[NodeRef],
    change: impl Fn(&mut LocalCluster, &NodeName) -> Result<Option<Exit>, LocalError>,
) -> Result<ProcessReport, Failure> {
    let (mut nodes, mut failures) = (Vec::new(), Vec::new());
    for name in resolve(cluster, which)? {
        let pid = pid_of(cluster.view().state(&name)?);
        match change(cluster, &name) {
            Ok(exit) => nodes.push(process_change(&name, pid, exit)),
            Err(error) => failures.push(Failure::from(error)),
        }
    }
    let Some(first) = failures.first() else { return Ok(ProcessReport { done, nodes }) };
    let mut messages: Vec<String> = failures.iter().map(|failure| failure.message.clone()).collect();
    if !nodes.is_empty() {
        let others: Vec<&str> = nodes.iter().map(|node| node.node.as_str()).collect();
        messages.push(format!("{done}: {}", others.join(", ")));
    }
    Err(Failure { message: messages.join("; "), ..first.clone() })
}

fn alive(cluster: &LocalCluster) -> Result<Vec<ProcessChange>, Failure> {
    let mut nodes = Vec::new();
    for name in cluster.view().names() {
        let state = cluster.view().state(&name)?;
        if state.is_alive() {
            nodes.push(process_change(&name, pid_of(state), None));
        }
    }
    Ok(nodes)
}

/// The exit status of a process is known only if this command started it.
fn process_change(name: &NodeName, pid: Option<u32>, exit: Option<Exit>) -> ProcessChange {
    let exit = exit.and_then(|exit| match exit {
        Exit::Status(status) => Some(status.to_string()),
        Exit::Unknown => None,
    });
    ProcessChange { node: name.to_string(), pid, exit }
}

fn pid_of(state: NodeState) -> Option<u32> {
    match state {
        NodeState::Running { pid } | NodeState::Paused { pid } => Some(pid),
        NodeState::Stopped | NodeState::Died { .. } => None,
    }
}
