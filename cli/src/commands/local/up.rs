//! `starling local up`: starts all processes, and waits until the nodes serve.
//!
//! It waits until each node answers, and then until gossip has found all nodes. New nodes form a cluster, or join the
//! existing cluster. Finally it waits until all members serve. Each step has a time limit, and an error shows the end
//! of the node's log.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use starling_admin::names::Names;
use starling_admin::network;
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::survey::known_nodes;
use starling_client::{ClientError, ring_change};
use starling_core::change::Change;
use starling_core::layout::Layout;
use starling_core::name::{NodeName, RegionName};
use starling_local::{ClusterView, Launch, LocalCluster, LocalError, NodeState, Ports, Shape};
use starling_proto::control::{Committed, Init, NodeStanding, NodeStatus, Transfers};
use starling_proto::is_debug_build;
use starling_proto::zone_delays::ZoneDelays;

use crate::args::{Global, parse_duration};
use crate::commands::cluster::{Rules, init, wait_settled};
use crate::commands::local::nodes::{address_of, control_of, joined, newest_layout, one_cluster, running};
use crate::commands::local::wait::{wait_connected, wait_until, wait_visible};
use crate::commands::local::{local_nodes, partition, secure};
use crate::connect::login::log_in_locally;
use crate::output::{Failure, Intent, Out};
use crate::report::local::UpReport;

const EXAMPLES: &str = "\
Examples:
  starling local up                        five nodes in three zones
  starling local up --nodes 3 --zones 1
  starling local up --base-port 9001 --bucket sessions:lww
  starling local up --secure               with TLS, users and roles
  starling local up -- --log debug         flags for the nodes
  starling local up --nodes 7              add nodes until there are seven
  starling local up --spare                with a node for `cluster replace`
  starling local up --round-trip 80ms      one cluster in three regions
  starling local up --regions eu,us --round-trip 80ms

After `down`, `up` starts the same nodes with their data. Nodes that have left the cluster are stopped again, unless \
they still have copies to deliver.

A secure cluster has its certificates in DIR/cluster-certs, and stays secure. Commands that find it log in as root, unless \
--user or --token-file name somebody else.";

const DEFAULT_NODES: usize = 5;
const DEFAULT_ZONES: usize = 3;
/// The time limit for stopping a node that has no data to deliver.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// Start the nodes of the local cluster, create it if there is none, and add new nodes
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct UpArgs {
    /// The number of nodes [default: unchanged, or 5 in a new cluster, or 3 in a new region]
    #[arg(long, value_name = "N")]
    pub nodes: Option<usize>,
    /// The number of zones [default: 3, or one per node if there are fewer]
    #[arg(long, value_name = "Z")]
    zones: Option<usize>,
    /// The port of the first node; the other nodes use the following ports [default: 7401]
    #[arg(long, value_name = "PORT")]
    pub base_port: Option<u16>,
    /// Also run a spare node, which is no member until you join it or let it replace another node
    #[arg(long)]
    spare: bool,
    /// Create certificates, and require TLS and authentication; also works for an existing cluster that is down
    #[arg(long)]
    pub secure: bool,
    /// Run a cluster for each of these regions, and link all their buckets: names, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub regions: Vec<RegionName>,
    /// The round trip between two regions, up to 400ms. Without regions, it is the round trip between the zones, up to
    /// 200ms, or three of them such as 10ms,70ms,80ms [default: unchanged, or 0ms]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, value_delimiter = ',')]
    pub round_trip: Vec<Duration>,
    #[command(flatten)]
    rules: Rules,
    /// The longest time for each step
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub within: Duration,
    /// Flags for the nodes; if the nodes start with them, later starts use them too
    #[arg(last = true, value_name = "NODE FLAGS")]
    flags: Vec<String>,
    /// Start the nodes without the flags of earlier starts
    #[arg(long, conflicts_with = "flags")]
    no_flags: bool,
}

impl UpArgs {
    /// Turns `--round-trip` into flags for the nodes of the cluster in `dir`. Their other flags stay.
    pub fn with_zone_delays(mut self, dir: &Path) -> Result<UpArgs, Failure> {
        if self.round_trip.is_empty() {
            return Ok(self);
        }
        let words: Vec<String> = self.round_trip.iter().map(|took| format!("{}ms", took.as_millis())).collect();
        let delays =
            words.join(",").parse::<ZoneDelays>().map_err(|error| Failure::usage(format!("--round-trip: {error}")))?;
        if self.zones.is_some_and(|zones| zones != DEFAULT_ZONES) {
            return Err(Failure::usage("--round-trip needs three zones").hint("leave out --zones"));
        }
        if self.nodes.is_some_and(|nodes| nodes < DEFAULT_ZONES) {
            return Err(Failure::usage("--round-trip needs three zones").hint("start at least three nodes"));
        }
        if self.flags.is_empty() && !self.no_flags {
            self.flags = ClusterView::read(dir).map(|view| view.flags().to_vec()).unwrap_or_default();
        }
        self.flags.retain(|flag| flag != "--chaos" && !flag.starts_with("--chaos-round-trip="));
        self.flags.extend(["--chaos".to_owned(), format!("--chaos-round-trip={delays}")]);
        Ok(self)
    }
}

pub async fn run(
    args: UpArgs,
    dir: &Path,
    is_default_dir: bool,
    global: &Global,
    out: &Out,
) -> Result<UpReport, Failure> {
    args.rules.check()?;
    check_flags(&args.flags)?;
    secure::check(dir, args.secure, (args.no_flags || !args.flags.is_empty()).then_some(&args.flags))?;
    if let Some(nodes) = args.nodes {
        forget_last_nodes(dir, nodes, global).await?;
    }
    let (mut cluster, created) = open_or_create(&args, dir)?;
    if args.secure {
        cluster.secure()?;
    }
    log_in_locally(cluster.view(), global)?;
    if !cluster.view().partition()?.is_empty() {
        out.note("healing the network partition …");
        partition::heal(&mut cluster).await?;
    }
    let new_launch =
        (args.no_flags || !args.flags.is_empty()).then(|| Launch { args: args.flags, ..Launch::default() });
    let former_launch = new_launch.clone().map(|launch| cluster.set_launch(launch)).transpose()?;
    let limit = args.within;
    let (mut started, awake, statuses) = match start_all(&mut cluster, limit, out).await {
        Ok(all) => all,
        Err(failure) => {
            if let Some(launch) = former_launch {
                cluster.set_launch(launch)?;
                out.warn("the nodes do not start with these flags, so later starts do not use them");
            }
            return Err(failure);
        }
    };
    let layout = newest_layout(&cluster, &statuses).await;
    let (mut awake, mut statuses) =
        stop_former_members(&mut cluster, &mut started, awake, statuses, layout.as_ref(), out).await?;
    let mut spares = cluster.view().spares();
    spares.retain(|spare| layout.as_ref().is_none_or(|layout| layout.member_named(spare).is_none()));
    spares.retain(|spare| statuses.iter().any(|status| status.name == *spare && status.cluster.is_none()));
    awake.retain(|name| !spares.contains(name));
    statuses.retain(|status| !spares.contains(&status.name));
    let names = cluster.view().names().into_iter().filter(|name| !spares.contains(name)).collect();
    if let Some((former, new)) = former_launch.zip(new_launch)
        && started.is_empty()
        && former.args != new.args
    {
        cluster.set_launch(former)?;
        return Err(Failure::failed("the nodes already run with other flags")
            .hint("run `starling local down`, and then this command again"));
    }
    let exists = statuses.iter().any(|status| status.cluster.is_some());
    if layout.as_ref().is_some_and(|layout| !args.rules.hold_in(layout)) {
        return Err(Failure::usage(
            "the cluster runs, but it was created with other --replicas, --partitions or --bucket",
        )
        .hint("leave them out; `starling cluster replicas` and `starling bucket set` change the rules of a cluster"));
    }
    let mut identity = statuses.iter().find_map(|status| status.cluster).map(|id| id.to_string());
    let mut joined = Vec::new();
    if statuses.iter().any(|status| status.standing == NodeStanding::Uninitialised) {
        wait_visible(&cluster, &awake, limit).await?;
        joined = new_nodes(&cluster, &statuses).await?;
        if joined.is_empty() && !exists {
            identity = make_cluster(&cluster, &statuses, names, args.rules.into_init(), limit).await?;
        } else if !joined.is_empty() {
            join(&cluster, &statuses, &joined, limit, out).await?;
        }
        // Other uninitialised nodes are members that have lost their disks: they recover by themselves.
    }
    wait_until(&mut cluster, &awake, limit, "serve", |status| status.standing == NodeStanding::Serving).await?;
    if !started.is_empty() {
        one_cluster(running(&cluster).await?.iter().filter(|status| awake.contains(&status.name)))?;
        wait_visible(&cluster, &awake, limit).await?;
        wait_connected(&mut cluster, &awake, awake.len().saturating_sub(1), limit).await?;
    }
    if args.spare && spares.is_empty() {
        spares.push(start_spare(&mut cluster, &awake, limit).await?);
        started.extend(spares.clone());
    }
    for spare in &spares {
        out.warn(format!(
            "{spare} is a spare: `starling cluster replace NODE {spare}` or `starling cluster join {spare}` uses it"
        ));
    }
    if statuses.iter().any(|status| is_debug_build(&status.build)) {
        out.warn("the nodes are not optimised; for real data or benchmarks, use the binaries of `make install`");
    }
    let running = local_nodes(cluster.view()).await?;
    let text = |names: Vec<NodeName>| names.iter().map(ToString::to_string).collect();
    let (started, joined) = (text(started), text(joined));
    let dir = cluster.view().dir().to_owned();
    Ok(UpReport { dir, created, started, joined, cluster: identity, running, is_default_dir })
}

/// Returns when the `members` know the new node, so that a change of the ring can name it.
async fn start_spare(cluster: &mut LocalCluster, members: &[NodeName], limit: Duration) -> Result<NodeName, Failure> {
    let spare = cluster.add_spare()?;
    cluster.start(&spare)?;
    wait_until(cluster, std::slice::from_ref(&spare), limit, "answer", |_| true).await?;
    wait_visible(cluster, &[members, std::slice::from_ref(&spare)].concat(), limit).await?;
    Ok(spare)
}

/// Refuses the flags that `starling local` sets differently for each node.
fn check_flags(flags: &[String]) -> Result<(), Failure> {
    const OURS: [&str; 4] = ["--name", "--zone", "--data-dir", "--listen"];
    let is_ours = |flag: &&String| OURS.iter().any(|ours| flag.split('=').next() == Some(ours));
    match flags.iter().find(is_ours) {
        Some(flag) => Err(Failure::usage(format!("`starling local` gives each node its own {flag}"))
            .hint("use --base-port, --zones and --dir instead")),
        None => Ok(()),
    }
}

/// Starts all nodes that do not run, and waits until they answer. Returns the nodes that it started, all nodes that are
/// not paused, and the statuses of the latter.
async fn start_all(
    cluster: &mut LocalCluster,
    limit: Duration,
    out: &Out,
) -> Result<(Vec<NodeName>, Vec<NodeName>, Vec<NodeStatus>), Failure> {
    let mut started = cluster.start_all()?;
    if !started.is_empty() {
        out.note(format!("starting {} …", joined(&started)));
    }
    let awake = awake(cluster, out)?;
    if awake.is_empty() {
        return Err(Failure::failed("all nodes are paused").hint("`starling local resume NODE …` resumes them"));
    }
    loop {
        let answer = wait_until(cluster, &awake, limit, "answer", |status| status.standing != NodeStanding::Stopping);
        let failure = match answer.await {
            Ok(statuses) => return Ok((started, awake, statuses)),
            Err(failure) => failure,
        };
        // After an interrupted `down`, some nodes were still stopping. Start those that have exited since.
        let mut has_stopped = false;
        for name in awake.iter().filter(|name| !started.contains(name)).cloned().collect::<Vec<_>>() {
            if cluster.exited(&name)?.is_some() {
                cluster.start(&name)?;
                started.push(name);
                has_stopped = true;
            }
        }
        if !has_stopped {
            return Err(failure);
        }
    }
}

/// Shrinks the list of nodes towards --nodes, from its end. Only nodes that are not members and have no data are
/// removed.
async fn forget_last_nodes(dir: &Path, nodes: usize, global: &Global) -> Result<(), Failure> {
    // The caller opens the cluster again, and reports errors.
    let Ok(mut cluster) = LocalCluster::open(dir) else { return Ok(()) };
    log_in_locally(cluster.view(), global)?;
    let running = running(&cluster).await?;
    if let Some(layout) = newest_layout(&cluster, &running).await {
        cluster.forget_unused(nodes, |name| layout.member_named(name).is_some())?;
    }
    Ok(())
}

fn open_or_create(args: &UpArgs, dir: &Path) -> Result<(LocalCluster, bool), Failure> {
    match LocalCluster::open(dir) {
        Ok(mut cluster) => {
            require_same_shape(args, &cluster)?;
            cluster.grow(args.nodes.unwrap_or(0))?;
            Ok((cluster, false))
        }
        Err(LocalError::NoCluster { .. }) => Ok((LocalCluster::create(dir, shape(args))?, true)),
        Err(error) => Err(error.into()),
    }
}

fn shape(args: &UpArgs) -> Shape {
    let nodes = args.nodes.unwrap_or(DEFAULT_NODES);
    let mut shape = Shape { nodes, zones: args.zones.unwrap_or(DEFAULT_ZONES.min(nodes)), ..Shape::default() };
    if let Some(port) = args.base_port {
        shape.ports = Ports::From(port);
    }
    shape
}

/// The shape of an existing cluster does not change, except that nodes can be added.
fn require_same_shape(args: &UpArgs, cluster: &LocalCluster) -> Result<(), Failure> {
    let view = cluster.view();
    let addresses = view.addresses();
    let zones: BTreeSet<_> = view.status()?.into_iter().map(|node| node.zone).collect();
    let first_port = addresses.first().map(std::net::SocketAddr::port);
    let differs = args.nodes.is_some_and(|nodes| nodes < addresses.len())
        || args.zones.is_some_and(|wanted| wanted != zones.len())
        || args.base_port.is_some_and(|port| Some(port) != first_port);
    if !differs {
        return Ok(());
    }
    let (nodes, zones, dir) = (addresses.len(), zones.len(), view.dir().display());
    let port = first_port.unwrap_or_default();
    Err(Failure::usage(format!("the cluster in {dir} has {nodes} nodes in {zones} zones from port {port}")).hint(
        "`starling local up` without these options starts it. A higher --nodes adds nodes; a lower one drops the last nodes if they \
         have left (`starling cluster leave`) and were stopped and wiped. For another cluster, use another --dir, or run \
         `starling local wipe` first",
    ))
}

/// The nodes that are not paused.
fn awake(cluster: &LocalCluster, out: &Out) -> Result<Vec<NodeName>, Failure> {
    let mut awake = Vec::new();
    for name in cluster.view().names() {
        match cluster.view().state(&name)? {
            NodeState::Paused { .. } => {
                out.warn(format!("{name} stays paused: `starling local resume {name}` resumes it"));
            }
            NodeState::Running { .. } | NodeState::Stopped | NodeState::Died { .. } => awake.push(name),
        }
    }
    Ok(awake)
}

/// Nodes that have left the cluster or were removed from it never serve. Stops those that this command has started, unless they
/// still have to deliver copies. Returns the other nodes.
async fn stop_former_members(
    cluster: &mut LocalCluster,
    started: &mut Vec<NodeName>,
    mut awake: Vec<NodeName>,
    mut statuses: Vec<NodeStatus>,
    layout: Option<&Layout>,
    out: &Out,
) -> Result<(Vec<NodeName>, Vec<NodeStatus>), Failure> {
    // A renamed member still runs under its old name, and a node that has lost its disk has a new id.
    let is_member = |status: &NodeStatus| {
        layout.is_none_or(|layout| layout.member(status.node).or(layout.member_named(&status.name)).is_some())
    };
    let is_former =
        |status: &NodeStatus| status.standing == NodeStanding::Left || (status.cluster.is_some() && !is_member(status));
    let (mut stopped, mut running) = (Vec::new(), Vec::new());
    for NodeStatus { name, standing, .. } in statuses.iter().filter(|status| is_former(status)) {
        let has_copies = *standing == NodeStanding::Left && has_copies(&address_of(cluster, name)?).await;
        if started.contains(name) && !has_copies {
            cluster.stop(name, STOP_LIMIT)?;
            stopped.push(name.clone());
        } else {
            running.push(name.clone());
        }
    }
    let again = "after `starling local wipe NODE` and `starling local start NODE` a node can join again";
    if !stopped.is_empty() {
        out.warn(format!("not members any more, so they were stopped again: {}; {again}", joined(&stopped)));
    }
    if !running.is_empty() {
        out.warn(format!(
            "not members any more: {}; `starling local stop NODE` stops a node, {again}",
            joined(&running)
        ));
    }
    statuses.retain(|status| !is_former(status));
    started.retain(|name| !stopped.contains(name));
    awake.retain(|name| statuses.iter().any(|status| status.name == *name));
    Ok((awake, statuses))
}

/// Whether a node that has left still has to deliver copies. The node reports no copies once the layout log says that
/// it is empty.
async fn has_copies(address: &str) -> bool {
    let asked = async { network::connect(address).await?.transfers(STATUS_LIMIT).await };
    asked.await.map_or(true, |transfers: Transfers| transfers.held > 0)
}

/// The nodes that belong to no cluster yet and can join the existing cluster.
async fn new_nodes(cluster: &LocalCluster, statuses: &[NodeStatus]) -> Result<Vec<NodeName>, Failure> {
    let Some(member) = statuses.iter().find(|status| status.cluster.is_some()) else { return Ok(Vec::new()) };
    let (_, view) = control_of(cluster, &member.name).await?;
    let is_named = |name: &NodeName| view.layout.as_ref().is_some_and(|layout| layout.member_named(name).is_some());
    let unnamed = statuses.iter().filter(|status| status.cluster.is_none() && !is_named(&status.name));
    Ok(unnamed.map(|status| status.name.clone()).collect())
}

/// Adds nodes to the cluster, and waits until they have their share of the data.
async fn join(
    cluster: &LocalCluster,
    statuses: &[NodeStatus],
    joining: &[NodeName],
    limit: Duration,
    out: &Out,
) -> Result<(), Failure> {
    let serves = |status: &&NodeStatus| status.cluster.is_some() && status.standing == NodeStanding::Serving;
    let member = statuses.iter().find(serves);
    let member = member.ok_or_else(|| Failure::failed("no member serves, so no node can join"))?;
    let (control, view) = control_of(cluster, &member.name).await?;
    let failed = |error: ClientError| Failure::from_client(error, Intent::Write(None), &Names::of_view(&view));
    if control.plan(limit).await.map_err(failed)?.is_some() {
        let message = format!("{} cannot join: other changes are staged on {}", joined(joining), member.name);
        return Err(Failure::failed(message).hint("run `starling cluster commit` or `starling cluster unstage` first"));
    }
    out.note(format!("adding {} to the cluster …", joined(joining)));
    let join = |name: &NodeName| Change::Join { name: name.clone(), weight: 1 };
    let changes: Vec<Change> = joining.iter().map(join).collect();
    let version = match ring_change::propose(&control, &changes).await {
        Ok(Committed::Chosen(version)) => version,
        not_chosen => {
            // Discards the staged changes, so that the same command can be run again.
            control.unstage(limit).await.map_err(failed)?;
            not_chosen.map_err(failed)?;
            return Err(
                Failure::failed("another change of the ring was chosen first").hint("run the same command again")
            );
        }
    };
    wait_settled(&known_nodes(&control, &view).await, &BTreeSet::new(), version, limit, out).await
}

/// Runs `cluster init` on any node.
async fn make_cluster(
    cluster: &LocalCluster,
    statuses: &[NodeStatus],
    members: Vec<NodeName>,
    rules: Init,
    limit: Duration,
) -> Result<Option<String>, Failure> {
    let Some(through) = statuses.first() else { return Ok(None) };
    let (control, _) = control_of(cluster, &through.name).await?;
    let layout = init(&control, Init { members, ..rules }, limit).await?;
    Ok(Some(layout.cluster().to_string()))
}
