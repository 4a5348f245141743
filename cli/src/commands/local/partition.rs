//! `starling local partition` and `heal`. The nodes cut their own connections, as in a chaos experiment.

use std::collections::BTreeSet;
use std::env;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use starling_admin::names::Names;
use starling_admin::probe::STATUS_LIMIT;
use starling_core::name::NodeName;
use starling_local::{ClusterView, LocalCluster, NodeRef, NodeState};
use starling_proto::conditions::ChaosMode;
use starling_proto::control::{InjectedFaults, NodeStanding, NodeStatus};

use crate::commands::local::nodes::{address_of, control_of, joined, running};
use crate::commands::local::start::start;
use crate::commands::local::wait::{wait_until, wait_visible};
use crate::output::{Failure, Intent, Out};
use crate::report::local::PartitionReport;

const EXAMPLES: &str = "\
Examples:
  starling local partition 1,2 3,4,5
  starling local partition 3               n3 against all others
  starling local heal

The nodes that are not named form one more side. Clients still reach every node. To see what one side can do, use \
HTTP on a node of that side. The partition lasts until `heal`, `up` or `down`, also if a node restarts. Nodes that run without --chaos \
are first restarted with that flag.";

const CHAOS_FLAG: &str = "--chaos";
/// The time limit for each step.
const LIMIT: Duration = Duration::from_secs(30);

/// Cut the network between groups of nodes
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct PartitionArgs {
    /// The nodes of one side, separated by commas
    #[arg(value_name = "SIDE", required = true)]
    sides: Vec<String>,
}

pub async fn partition(args: PartitionArgs, cluster: &mut LocalCluster, out: &Out) -> Result<PartitionReport, Failure> {
    if cluster.view().certs_dir().is_some() {
        return Err(Failure::usage("the nodes of a secure cluster accept no injected faults")
            .hint("use a cluster without --secure in another --dir, or `starling local pause`"));
    }
    let sides = sides_of(&args.sides, cluster.view())?;
    allow_faults(cluster, out).await?;
    let mut holder = Command::new(env::current_exe().map_err(|error| Failure::io("find this binary", &error))?);
    holder.args(["local", "hold-partition"]);
    for side in addresses_of(&sides, cluster)? {
        holder.arg(side.join(","));
    }
    cluster.hold_partition(sides.clone(), holder)?;
    enforce(cluster).await?;
    Ok(PartitionReport::new(&sides))
}

/// Gives the partition to the running nodes now, because the holder repeats it only twice a second.
pub async fn enforce(cluster: &LocalCluster) -> Result<(), Failure> {
    let sides = addresses_of(&cluster.view().partition()?, cluster)?;
    for NodeStatus { name, address, .. } in running(cluster).await? {
        if sides.iter().any(|side| side.contains(&address)) {
            let cut_from = sides.iter().filter(|side| !side.contains(&address)).flatten().cloned().collect();
            inject(cluster, &name, InjectedFaults { cut_from, ..InjectedFaults::default() }).await?;
        }
    }
    Ok(())
}

fn addresses_of(sides: &[Vec<NodeName>], cluster: &LocalCluster) -> Result<Vec<Vec<String>>, Failure> {
    sides.iter().map(|side| side.iter().map(|name| address_of(cluster, name)).collect()).collect()
}

/// Returns when the running members are connected again.
pub async fn heal(cluster: &mut LocalCluster) -> Result<PartitionReport, Failure> {
    cluster.release_partition()?;
    let statuses = running(cluster).await?;
    for status in statuses.iter().filter(|status| status.conditions().chaos == ChaosMode::HasFaults) {
        inject(cluster, &status.name, InjectedFaults::default()).await?;
    }
    let serving = statuses.iter().filter(|status| status.standing == NodeStanding::Serving);
    let names: Vec<NodeName> = serving.map(|status| status.name.clone()).collect();
    wait_visible(cluster, &names, LIMIT).await?;
    wait_until(cluster, &names, LIMIT, "connect to the others", |status| status.connected.len() + 1 >= names.len())
        .await?;
    Ok(PartitionReport::new(&[]))
}

/// Runs in the background until it is killed. Each side is a list of addresses.
pub async fn hold(sides: &[String]) -> Result<(), Failure> {
    let parse = |side: &String| side.split(',').map(str::parse).collect::<Result<Vec<SocketAddr>, _>>();
    let sides =
        sides.iter().map(parse).collect::<Result<Vec<_>, _>>().map_err(|error| Failure::usage(error.to_string()))?;
    starling_chaos::partition::hold(&sides).await;
    Ok(())
}

fn sides_of(words: &[String], view: &ClusterView) -> Result<Vec<Vec<NodeName>>, Failure> {
    let mut rest: BTreeSet<NodeName> = view.names().into_iter().collect();
    let mut sides = Vec::new();
    for word in words {
        let mut side = Vec::new();
        for node in word.split(',').map(str::trim) {
            let name = view.resolve(node.parse::<NodeRef>().map_err(|error| Failure::usage(error.to_string()))?)?;
            if !rest.remove(&name) {
                return Err(Failure::usage(format!("{name} is named twice")));
            }
            side.push(name);
        }
        sides.push(side);
    }
    if !rest.is_empty() {
        sides.push(view.names().into_iter().filter(|name| rest.contains(name)).collect());
    }
    if sides.len() < 2 {
        return Err(
            Failure::usage("a partition needs two sides").hint("for example, `starling local partition 1,2 3,4,5`")
        );
    }
    Ok(sides)
}

/// Restarts one node at a time, so that the cluster keeps serving.
async fn allow_faults(cluster: &mut LocalCluster, out: &Out) -> Result<(), Failure> {
    if !cluster.view().flags().iter().any(|flag| flag.starts_with(CHAOS_FLAG)) {
        let is_paused = |name: &NodeName| matches!(cluster.view().state(name), Ok(NodeState::Paused { .. }));
        if let Some(name) = cluster.view().names().into_iter().find(is_paused) {
            return Err(Failure::failed(format!("{name} has to restart with {CHAOS_FLAG}, but is paused"))
                .hint(format!("run `starling local resume {name}` first")));
        }
        cluster.add_flag(CHAOS_FLAG)?;
    }
    let mut statuses = running(cluster).await?;
    statuses.retain(|status| status.conditions().chaos == ChaosMode::Disabled);
    let names: Vec<NodeName> = statuses.into_iter().map(|status| status.name).collect();
    if !names.is_empty() {
        out.note(format!("restarting {} with {CHAOS_FLAG}, which allows faults …", joined(&names)));
    }
    for name in names {
        tokio::task::block_in_place(|| cluster.stop(&name, LIMIT))?;
        start(cluster, &[NodeRef::Name(name)], out).await?;
    }
    Ok(())
}

async fn inject(cluster: &LocalCluster, name: &NodeName, faults: InjectedFaults) -> Result<(), Failure> {
    let (control, view) = control_of(cluster, name).await?;
    let injected = control.inject_faults(Some(faults), STATUS_LIMIT).await;
    injected.map(drop).map_err(|error| Failure::from_client(error, Intent::Write(None), &Names::of_view(&view)))
}
