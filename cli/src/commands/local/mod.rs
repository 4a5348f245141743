//! `starling local`: a cluster of real nodes on this machine.
//!
//! The crate `starling-local` manages the processes, with blocking calls. To learn whether a node works, these commands
//! ask the node.

mod logs;
mod nodes;
mod partition;
mod processes;
mod regions;
mod secure;
mod start;
mod up;
mod wait;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use futures::future::join_all;
use starling_admin::network;
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::security::warnings;
use starling_admin::units::wall_time;
use starling_core::name::RegionName;
use starling_local::{ClusterView, LocalCluster, LocalRegions, NodeRef, NodeStatus};
use starling_proto::control;

use crate::args::{Global, parse_duration};
use crate::connect::login::log_in_locally;
use crate::output::{Failure, Out};
use crate::report::local::{LocalNode, LocalNodes, LocalStatusReport, PartitionReport};

const EXAMPLES: &str = "\
Examples:
  starling local up                    five nodes in three zones
  starling local up --secure           with TLS, users and roles
  starling local kill 2                like a crash
  starling local status
  starling local start 2
  starling local partition 1,2 3,4,5   cut the network; `heal` repairs it
  starling local up --spare            one more node, which does not join
  starling local down                  stop all; `up` continues with the data
  starling local wipe                  delete everything
  starling local up --regions eu,us    two linked clusters
  starling local kill --region us      all nodes of one region

In a secure cluster these commands always log in as root.";

/// Run a cluster of real nodes on this machine
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct LocalArgs {
    /// The directory for data and logs [default: STARLING_LOCAL_DIR, else ~/.local/share/starling/local]
    #[arg(long, global = true, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Act on this region only; without it, up, status, down and wipe act on all regions
    #[arg(long, global = true, value_name = "NAME")]
    region: Option<RegionName>,
    #[command(subcommand)]
    command: LocalCommand,
}

#[derive(Debug, Subcommand)]
enum LocalCommand {
    Up(up::UpArgs),
    /// Stop all nodes and keep their data
    #[command(after_help = "Examples:\n  starling local down\n  starling local down --within 2m")]
    Down(Within),
    /// Show the processes and the states of the nodes
    #[command(after_help = "Examples:\n  starling local status\n  starling local status -o json | jq '.nodes[].pid'")]
    Status,
    /// Kill nodes (SIGKILL), like a crash
    #[command(after_help = "Examples:\n  starling local kill 2\n  starling local kill n2 n3")]
    Kill(Which),
    /// Pause nodes (SIGSTOP): they keep their connections and do not answer
    #[command(after_help = "Examples:\n  starling local pause 2")]
    Pause(Which),
    /// Resume paused nodes (SIGCONT)
    #[command(after_help = "Examples:\n  starling local resume 2")]
    Resume(Which),
    /// Stop nodes gracefully (SIGTERM)
    #[command(after_help = "Examples:\n  starling local stop 2")]
    Stop(StopArgs),
    /// Start nodes, and wait until they serve
    #[command(after_help = "Examples:\n  starling local start 2\n  starling local start n2 n3")]
    Start(Which),
    Partition(partition::PartitionArgs),
    /// End a network partition, and wait until the nodes are connected again
    #[command(after_help = "Examples:\n  starling local heal")]
    Heal,
    Logs(logs::LogsArgs),
    /// Delete all nodes with their data; or delete only the data of some nodes, like a lost disk
    #[command(
        after_help = "Examples:\n  starling local wipe\n  starling local wipe 2                    only the data of n2"
    )]
    Wipe(processes::WipeArgs),
    /// Carry and delay the traffic between local regions; `up` runs this in the background
    #[command(hide = true, after_help = "Examples:\n  starling local relay")]
    Relay,
    /// Keep the nodes at these addresses cut off from each other; `partition` runs this in the background
    #[command(hide = true, after_help = "Examples:\n  starling local hold-partition 127.0.0.1:7401 127.0.0.1:7402")]
    HoldPartition {
        /// The addresses of one side, separated by commas
        #[arg(value_name = "SIDE")]
        sides: Vec<String>,
    },
}

#[derive(Debug, Args)]
struct Which {
    /// A number or a name: 2 and n2 are the same [default with --region: all its nodes]
    #[arg(value_name = "NODE")]
    nodes: Vec<NodeRef>,
}

#[derive(Debug, Args)]
struct Within {
    /// The longest time for the nodes to stop
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    within: Duration,
}

#[derive(Debug, Args)]
struct StopArgs {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    limit: Within,
}

pub async fn run(args: LocalArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let is_default_dir = args.dir.is_none();
    let dir = args.dir.map_or_else(LocalCluster::default_dir, Ok)?;
    let all = LocalRegions::read(&dir)?;
    let region = args.region.as_ref().map(|name| regions::find(&all, name)).transpose()?;
    let (has_regions, is_one_region) = (!all.names.is_empty(), region.is_some());
    let is_all_regions = has_regions && !is_one_region;
    let dir = region.map_or(dir, |region| region.dir);
    let nodes_of = |which: Which| which.or_all(is_one_region.then_some(dir.as_path()));
    match args.command {
        LocalCommand::Up(up) if has_regions || !up.regions.is_empty() => {
            out.print(&regions::up(up, &all, args.region.as_ref(), global, out).await?)?;
        }
        LocalCommand::Status if is_all_regions => out.print(&regions::status(&all, global).await?)?,
        LocalCommand::Down(limit) if is_all_regions => {
            out.print(&on_a_thread(move || regions::down(&all, limit.within)).await?)?;
        }
        LocalCommand::Wipe(args) if is_all_regions && args.nodes.is_empty() => {
            out.print(&regions::wipe(&args, &all, out)?)?;
        }
        LocalCommand::HoldPartition { sides } => partition::hold(&sides).await?,
        LocalCommand::Relay => regions::relay(&all).await?,
        _ if is_all_regions => {
            let names: Vec<&str> = all.names.iter().map(RegionName::as_str).collect();
            return Err(Failure::usage("each region has its own nodes")
                .hint(format!("add --region with one of {}", names.join(", "))));
        }
        LocalCommand::Up(args) => {
            out.print(&up::run(args.with_zone_delays(&dir)?, &dir, is_default_dir, global, out).await?)?
        }
        LocalCommand::Status => out.print(&status(&ClusterView::read(&dir)?, global).await?)?,
        LocalCommand::Down(limit) => {
            let mut cluster = LocalCluster::open(&dir)?;
            out.print(&on_a_thread(move || processes::down(&mut cluster, limit.within)).await?)?;
        }
        LocalCommand::Kill(which) => {
            let nodes = nodes_of(which)?;
            out.print(&processes::kill(&mut LocalCluster::open(&dir)?, &nodes)?)?;
        }
        LocalCommand::Pause(which) => {
            let nodes = nodes_of(which)?;
            out.print(&processes::pause(&mut LocalCluster::open(&dir)?, &nodes)?)?;
        }
        LocalCommand::Resume(which) => {
            let nodes = nodes_of(which)?;
            out.print(&processes::resume(&mut LocalCluster::open(&dir)?, &nodes)?)?;
        }
        LocalCommand::Stop(args) => {
            let (nodes, within) = (nodes_of(args.which)?, args.limit.within);
            let mut cluster = LocalCluster::open(&dir)?;
            out.print(&on_a_thread(move || processes::stop(&mut cluster, &nodes, within)).await?)?;
        }
        LocalCommand::Start(which) => {
            let nodes = nodes_of(which)?;
            let mut cluster = LocalCluster::open(&dir)?;
            log_in_locally(cluster.view(), global)?;
            if has_regions {
                regions::start_relay(&all)?;
            }
            out.print(&start::start(&mut cluster, &nodes, out).await?)?
        }
        LocalCommand::Partition(args) => {
            out.print(&partition::partition(args, &mut LocalCluster::open(&dir)?, out).await?)?
        }
        LocalCommand::Heal => {
            let mut cluster = LocalCluster::open(&dir)?;
            log_in_locally(cluster.view(), global)?;
            out.print(&partition::heal(&mut cluster).await?)?;
        }
        LocalCommand::Logs(args) => logs::run(args, &ClusterView::read(&dir)?, out).await?,
        LocalCommand::Wipe(args) => out.print(&processes::wipe(args, LocalCluster::open(&dir)?, out)?)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs blocking work on its own thread, so that the shell can still handle ctrl-C.
async fn on_a_thread<T: Send + 'static>(
    act: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(act).await;
    done.unwrap_or_else(|panic| Err(Failure::failed(format!("a thread ended early: {panic}"))))
}

impl Which {
    /// The named nodes, or else all nodes of the region in this directory.
    fn or_all(self, region: Option<&Path>) -> Result<Vec<NodeRef>, Failure> {
        if !self.nodes.is_empty() {
            return Ok(self.nodes);
        }
        let dir = region.ok_or_else(|| Failure::usage("name at least one node, such as 2 or n2"))?;
        Ok(ClusterView::read(dir)?.names().into_iter().map(NodeRef::Name).collect())
    }
}

impl LocalArgs {
    /// A hint that says what keeps running after ctrl-C. The nodes are not in this command's process group, so ctrl-C
    /// does not reach them.
    pub fn interrupt_hint(&self) -> Option<String> {
        let dir = self.dir.as_ref().map(|dir| format!(" --dir {}", dir.display())).unwrap_or_default();
        match self.command {
            LocalCommand::Up(_) | LocalCommand::Start(_) => Some(format!(
                "the nodes that were started keep running: `starling local up{dir}` continues, `starling local down{dir}` \
                 stops them"
            )),
            LocalCommand::Down(_) | LocalCommand::Stop(_) => {
                Some(format!("the nodes are still stopping: `starling local status{dir}` shows which are left"))
            }
            LocalCommand::Status
            | LocalCommand::Kill(_)
            | LocalCommand::Pause(_)
            | LocalCommand::Resume(_)
            | LocalCommand::Logs(_)
            | LocalCommand::Relay
            | LocalCommand::Partition(_)
            | LocalCommand::Heal
            | LocalCommand::HoldPartition { .. }
            | LocalCommand::Wipe(_) => None,
        }
    }
}

async fn status(view: &ClusterView, global: &Global) -> Result<LocalStatusReport, Failure> {
    log_in_locally(view, global)?;
    let partition = PartitionReport::new(&view.partition()?);
    Ok(LocalStatusReport { dir: view.dir().to_owned(), partition, running: local_nodes(view).await? })
}

/// The processes, with the states that running nodes report.
async fn local_nodes(view: &ClusterView) -> Result<LocalNodes, Failure> {
    let processes = view.status()?;
    let answers = join_all(processes.iter().map(ask)).await;
    let statuses: Vec<&control::NodeStatus> = answers.iter().flatten().map(|(status, _)| status).collect();
    let (warnings, now) = (warnings(&statuses, wall_time()), SystemTime::now());
    let nodes = processes.into_iter().zip(answers).map(|(process, answer)| LocalNode::new(process, answer, now));
    Ok(LocalNodes { nodes: nodes.collect(), certs_dir: view.certs_dir(), warnings })
}

/// The status of a node, and its HTTP address.
async fn ask(process: &NodeStatus) -> Option<(control::NodeStatus, Option<SocketAddr>)> {
    if !matches!(process.state, starling_local::NodeState::Running { .. }) {
        return None;
    }
    let control = network::connect(&process.address.to_string()).await.ok()?;
    // A node of another cluster may have taken the port.
    let status = control.status(STATUS_LIMIT).await.ok().filter(|status| status.name == process.name)?;
    Some((status, control.http_address(STATUS_LIMIT).await.ok().flatten()))
}
