//! `starling doctor`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use starling_admin::declaration::{Surveyed as _, Viewer};
use starling_admin::doctor::{DoctorReport, LocalProcess};
use starling_local::{ClusterView, LocalCluster, NodeState};

use crate::args::Global;
use crate::connect::admin::AdminSession;
use crate::connect::login::warn_of_expiry;
use crate::output::{FAILED, Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling doctor
  starling doctor --node 10.0.0.1:7401
  starling doctor -o json | jq '.findings[] | select(.verdict != \"ok\")'

Exit code 1 if a node cannot serve, will soon stop serving, or would not start again, and if anything else is wrong.
Warnings do not count.";

/// Check ports, connections and requests between nodes, clocks, disks, limits, configuration files, versions and security, with advice for each problem
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArgs {}

pub async fn run(DoctorArgs {}: DoctorArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let session = AdminSession::open(global).await?;
    let spinner = out.spinner();
    spinner.set_message("each node connects to all others …");
    spinner.enable_steady_tick(Duration::from_millis(100));
    let mut examination = session.answers::<DoctorReport>(None).await?;
    spinner.finish_and_clear();
    let local = LocalCluster::default_dir().and_then(ClusterView::read).and_then(|view| view.status());
    let local: Vec<_> =
        local.unwrap_or_default().into_iter().map(|node| (node.address.to_string(), node.state)).collect();
    examination.add_processes(&local_processes(local));
    let report = DoctorReport::combine(examination, Viewer::Asker);
    out.print(&report)?;
    warn_of_expiry(out);
    Ok(if report.healthy { ExitCode::SUCCESS } else { FAILED.into() })
}

/// The processes of `starling local`, by the addresses of their nodes. Returns an empty map if no process is alive. The node
/// that answered then belongs to another cluster, which may use the same ports.
fn local_processes(nodes: Vec<(String, NodeState)>) -> BTreeMap<String, LocalProcess> {
    if !nodes.iter().any(|(_, state)| state.is_alive()) {
        return BTreeMap::new();
    }
    let process = |state| match state {
        NodeState::Running { .. } => LocalProcess::Running,
        NodeState::Paused { .. } => LocalProcess::Paused,
        NodeState::Stopped | NodeState::Died { .. } => LocalProcess::Stopped,
    };
    nodes.into_iter().map(|(address, state)| (address, process(state))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_cluster_that_is_down_is_not_taken_for_the_examined_cluster() {
        let stopped = || ("127.0.0.1:7401".to_owned(), NodeState::Stopped);
        let running = ("127.0.0.1:7402".to_owned(), NodeState::Running { pid: 1 });
        assert!(local_processes(vec![stopped()]).is_empty());
        assert_eq!(local_processes(vec![stopped(), running]).len(), 2);
    }
}
