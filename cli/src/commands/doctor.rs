//! `starling doctor`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use starling_admin::identity::ClusterIds;
use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, ask_stats, reason};
use starling_core::ids::NodeId;
use starling_local::{ClusterView, LocalCluster, NodeState};
use starling_proto::control::{PeerHealth, PeerProbe, PeerView, RefusedWrites};
use starling_proto::problems::NodeProblem;

use crate::analysis::diagnosis::{NodeProbe, diagnose};
use crate::args::Global;
use crate::connect::admin::AdminSession;
use crate::connect::login::warn_of_expiry;
use crate::output::{FAILED, Failure, Out};
use crate::report::doctor::DoctorReport;
use crate::report::wall_time;

const EXAMPLES: &str = "\
Examples:
  starling doctor
  starling doctor --node 10.0.0.1:7401
  starling doctor -o json | jq '.findings[] | select(.verdict != \"ok\")'

Exit code 1 if a node cannot serve, will soon stop serving, or would not start again, and if anything else is wrong.
Warnings do not count.";

/// A node connects to 32 others at once, and needs up to five seconds for each.
const REACH_LIMIT: Duration = Duration::from_secs(60);
/// A node needs up to five seconds to read its files.
const PROBLEMS_LIMIT: Duration = Duration::from_secs(10);

/// Check ports, connections and requests between nodes, clocks, disks, limits, configuration files, versions and security, with advice for each problem
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArgs {}

pub async fn run(DoctorArgs {}: DoctorArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let session = AdminSession::open(global).await?;
    let spinner = out.spinner();
    spinner.set_message("each node connects to all others …");
    spinner.enable_steady_tick(Duration::from_millis(100));
    let processes = local_processes();
    let probe = |peer| probe(peer, &session.ids, &processes);
    let probes = join_all(session.peers.iter().map(probe)).await;
    spinner.finish_and_clear();
    let findings = diagnose(
        &probes,
        &session.strangers,
        &session.displaced().await,
        session.view.layout.as_ref(),
        &session.names(),
        wall_time(),
    );
    let report = DoctorReport::new(findings);
    out.print(&report)?;
    warn_of_expiry(out);
    Ok(if report.healthy { ExitCode::SUCCESS } else { FAILED.into() })
}

async fn probe(peer: &PeerView, ids: &ClusterIds, processes: &BTreeMap<String, NodeState>) -> NodeProbe {
    let address = &peer.address;
    let (answer, reached, health, refused_writes) =
        tokio::join!(ask_stats(address), ask_reached(address), ask_health(address), ask_refused_writes(address));
    let (peer, process) = (peer.clone(), processes.get(address).copied());
    match answer.as_ref().ok().and_then(|stats| ids.check(&peer, &stats.status).err()) {
        None => {
            // Only now: the test of its connections has given a node that has just started the time to make them.
            let reports_problems = answer.as_ref().is_ok_and(|stats| stats.status.problems().is_some());
            let problems = if reports_problems { ask_problems(address).await } else { Ok(Vec::new()) };
            NodeProbe { peer, answer, reached, health, refused_writes, problems, process, is_other_node: false }
        }
        // What the other node says about its peers belongs to its own probe.
        Some(other) => {
            let (answer, reached) = (Err(other.clone()), Err(other));
            let (health, refused_writes, problems) = (BTreeMap::new(), Vec::new(), Ok(Vec::new()));
            NodeProbe { peer, answer, reached, health, refused_writes, problems, process, is_other_node: true }
        }
    }
}

/// The processes of `starling local`, by the addresses of their nodes.
fn local_processes() -> BTreeMap<String, NodeState> {
    let nodes = LocalCluster::default_dir().and_then(ClusterView::read).and_then(|view| view.status());
    nodes.unwrap_or_default().into_iter().map(|node| (node.address.to_string(), node.state)).collect()
}

/// Empty if the node does not answer, or is too old for this.
async fn ask_health(address: &str) -> BTreeMap<NodeId, PeerHealth> {
    let asked = async { network::connect(address).await?.peer_health(STATUS_LIMIT).await };
    asked.await.unwrap_or_default()
}

/// Empty if the node does not answer, or is too old for this.
async fn ask_refused_writes(address: &str) -> Vec<RefusedWrites> {
    let asked = async { network::connect(address).await?.refused_writes(STATUS_LIMIT).await };
    asked.await.unwrap_or_default()
}

async fn ask_problems(address: &str) -> Result<Vec<NodeProblem>, String> {
    let asked = async { network::connect(address).await?.problems(PROBLEMS_LIMIT).await };
    asked.await.map_err(reason)
}

async fn ask_reached(address: &str) -> Result<Vec<PeerProbe>, String> {
    let asked = async { network::connect(address).await?.probe_peers(REACH_LIMIT).await };
    asked.await.map_err(reason)
}
