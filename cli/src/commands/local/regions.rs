//! `starling local` for regions: one cluster for each region, linked through relays that delay the traffic.

use std::env;
use std::process::Command;
use std::time::Duration;

use starling_admin::units::millis;
use starling_chaos::links;
use starling_core::name::RegionName;
use starling_core::region::MAX_REGIONS;
use starling_local::{
    ClusterView, LocalCluster, LocalError, LocalRegion, LocalRegions, NodeState, REGION_PORT_STRIDE, Relay,
};

use crate::args::Global;
use crate::commands::local::processes::{self, WipeArgs};
use crate::commands::local::up::{self, UpArgs};
use crate::output::{Failure, Out};
use crate::report::local::{LocalRegionNodes, LocalRegionsReport, ProcessChange, ProcessReport};

/// The size of a new region.
const DEFAULT_NODES: usize = 3;
/// Keeps a dial, which takes two round trips, below a second.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(400);

pub fn find(regions: &LocalRegions, name: &RegionName) -> Result<LocalRegion, Failure> {
    regions.all().into_iter().find(|region| region.name == *name).ok_or_else(|| {
        Failure::usage(format!("there is no region `{name}` in {}", regions.dir().display()))
            .hint("`starling local status` lists the regions, and `starling local up --regions eu,us` creates some")
    })
}

/// Starts all regions, or `only` one of them.
pub async fn up(
    args: UpArgs,
    before: &LocalRegions,
    only: Option<&RegionName>,
    global: &Global,
    out: &Out,
) -> Result<LocalRegionsReport, Failure> {
    let regions = planned(&args, before)?;
    // Without --regions, the links of existing regions stay as the user has left them.
    let mut must_link = !args.regions.is_empty();
    for region in regions.all().into_iter().filter(|region| only.is_none_or(|only| *only == region.name)) {
        out.note(format!("region {}:", region.name));
        let mut args = args.clone();
        args.base_port = Some(region.base_port);
        if existing(ClusterView::read(&region.dir))?.is_none() {
            args.nodes = args.nodes.or(Some(DEFAULT_NODES));
        }
        let report = up::run(args, &region.dir, false, global, out).await?;
        must_link |= report.created;
        // The relay process reads the regions and their nodes only at its start.
        if regions != *before || report.created || !report.joined.is_empty() {
            regions.stop_relay()?;
            regions.save()?;
        }
    }
    start_relay(&regions)?;
    if must_link {
        link(&regions, args.within, out).await?;
    }
    status(&regions, global).await
}

pub async fn status(regions: &LocalRegions, global: &Global) -> Result<LocalRegionsReport, Failure> {
    let mut shown = Vec::new();
    for (LocalRegion { name, dir, relay, .. }, view) in views(regions)? {
        let running = super::status(&view, global).await?.running;
        shown.push(LocalRegionNodes { region: name.into(), dir, relay, running });
    }
    Ok(LocalRegionsReport {
        round_trip_ms: millis(regions.round_trip),
        relay_pid: regions.relay_pid()?,
        regions: shown,
    })
}

/// If one region does not stop, the other regions are still stopped.
pub fn down(regions: &LocalRegions, within: Duration) -> Result<ProcessReport, Failure> {
    let stop = |region: &LocalRegion| -> Result<Vec<ProcessChange>, Failure> {
        let Some(mut cluster) = existing(LocalCluster::open(&region.dir))? else { return Ok(Vec::new()) };
        Ok(in_region(region, processes::down(&mut cluster, within)?))
    };
    let stopped: Vec<_> = regions.all().iter().map(stop).collect();
    regions.stop_relay()?;
    Ok(ProcessReport { done: "stopped", nodes: stopped.into_iter().collect::<Result<Vec<_>, _>>()?.concat() })
}

pub fn wipe(args: &WipeArgs, regions: &LocalRegions, out: &Out) -> Result<ProcessReport, Failure> {
    let views = views(regions)?;
    for (region, view) in &views {
        if view.status()?.iter().any(|node| node.state.is_alive()) {
            return Err(Failure::failed(format!("the region {} is still running", region.name))
                .hint("first run `starling local down`"));
        }
    }
    if args.must_ask(out)? {
        let question = format!("Delete all regions with all their data in {}?", regions.dir().display());
        out.confirm(&question, processes::DECLINED)?;
    }
    let mut nodes = Vec::new();
    for (region, _) in &views {
        let confirmed = WipeArgs { nodes: Vec::new(), yes: true };
        nodes.extend(in_region(region, processes::wipe(confirmed, LocalCluster::open(&region.dir)?, out)?));
    }
    regions.forget()?;
    Ok(ProcessReport { done: "wiped", nodes })
}

/// Starts `starling local relay` in the background, unless it runs.
pub fn start_relay(regions: &LocalRegions) -> Result<(), Failure> {
    let mut command = Command::new(env::current_exe().map_err(|error| Failure::io("find this binary", &error))?);
    command.args(["local", "relay", "--dir"]).arg(regions.dir());
    Ok(regions.start_relay(command)?)
}

/// Runs the relay of each region until this process is killed.
pub async fn relay(regions: &LocalRegions) -> Result<(), Failure> {
    let mut relays = Vec::new();
    for (region, view) in views(regions)? {
        let nodes = view.addresses().iter().map(ToString::to_string).collect();
        relays.push(Relay::start(region.relay.port(), nodes, regions.round_trip).await?);
    }
    if relays.is_empty() {
        return Err(Failure::usage(format!("there are no regions in {}", regions.dir().display()))
            .hint("`starling local up --regions eu,us` creates regions, and starts their relay"));
    }
    std::future::pending().await
}

/// The regions after this command. Regions can be added, and an existing cluster becomes the first region.
fn planned(args: &UpArgs, before: &LocalRegions) -> Result<LocalRegions, Failure> {
    let first = existing(ClusterView::read(before.dir()))?;
    if args.secure || first.as_ref().is_some_and(|view| view.certs_dir().is_some()) {
        return Err(Failure::usage("`starling local` does not link secure clusters")
            .hint("create the regions without --secure, in another --dir"));
    }
    let mut regions = before.clone();
    for name in &args.regions {
        if !regions.names.contains(name) {
            regions.names.push(name.clone());
        }
    }
    let first_port = first.and_then(|view| view.addresses().first().map(|address| address.port()));
    regions.base_port = args.base_port.or(first_port).unwrap_or(before.base_port);
    regions.round_trip = args.round_trip.first().copied().unwrap_or(before.round_trip);
    let (count, port) = (regions.names.len(), regions.base_port);
    let mistake = match () {
        () if !(2..=MAX_REGIONS).contains(&count) => {
            format!("choose 2 to {MAX_REGIONS} regions in all, as in --regions eu,us")
        }
        () if args.round_trip.len() > 1 => "linked regions have one --round-trip for all links".to_owned(),
        () if regions.round_trip > MAX_ROUND_TRIP => format!("--round-trip can be at most {MAX_ROUND_TRIP:?}"),
        () if !before.names.is_empty() && port != before.base_port => {
            format!("the regions begin at port {}, which cannot change", before.base_port)
        }
        () if usize::from((u16::MAX - port) / REGION_PORT_STRIDE) < count => {
            format!("each region needs {REGION_PORT_STRIDE} ports: choose a lower --base-port")
        }
        () => return Ok(regions),
    };
    Err(Failure::usage(mistake))
}

/// Links each region to all others, and waits until the links work.
async fn link(regions: &LocalRegions, limit: Duration, out: &Out) -> Result<(), Failure> {
    out.note("linking the regions …");
    let (views, mut all_nodes) = (views(regions)?, Vec::new());
    for (region, view) in &views {
        let running = view.status()?.into_iter().filter(|node| matches!(node.state, NodeState::Running { .. }));
        let nodes: Vec<String> = running.map(|node| node.address.to_string()).collect();
        for (other, _) in views.iter().filter(|(other, _)| other != region) {
            links::link(&nodes, other.name.clone(), other.relay, limit).await.map_err(|error| {
                Failure::failed(format!("{} cannot link {}: {error}", region.name, other.name))
                    .hint(format!("the nodes keep running; `starling local up --regions {}` tries again", other.name))
            })?;
        }
        all_nodes.extend(nodes);
    }
    if let Err(error) = links::wait_until_connected(&all_nodes, views.len().saturating_sub(1), limit).await {
        return Err(
            Failure::failed(error.to_string()).hint("the nodes keep running; `starling region status` shows the links")
        );
    }
    Ok(())
}

/// The regions that have a cluster.
fn views(regions: &LocalRegions) -> Result<Vec<(LocalRegion, ClusterView)>, LocalError> {
    let mut views = Vec::new();
    for region in regions.all() {
        let view = existing(ClusterView::read(&region.dir))?;
        views.extend(view.map(|view| (region, view)));
    }
    Ok(views)
}

fn existing<T>(cluster: Result<T, LocalError>) -> Result<Option<T>, LocalError> {
    match cluster {
        Err(LocalError::NoCluster { .. }) => Ok(None),
        cluster => cluster.map(Some),
    }
}

/// Names the nodes as `eu/n1`.
fn in_region(region: &LocalRegion, report: ProcessReport) -> Vec<ProcessChange> {
    let rename = |change: ProcessChange| ProcessChange { node: format!("{}/{}", region.name, change.node), ..change };
    report.nodes.into_iter().map(rename).collect()
}
