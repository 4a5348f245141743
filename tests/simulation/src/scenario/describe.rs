//! Scenarios and faults as text.

use std::collections::BTreeSet;

use super::{DAY, InjectedFault, PartitionShape, Scenario, ScheduledFault, WanCut};
use crate::kernel::network::{HostId, Link, LinkQuality};
use crate::name_service::NameOutage;
use crate::{names, workload};

impl InjectedFault {
    /// The name under which the report counts the fault.
    pub fn name(&self) -> &'static str {
        match self {
            InjectedFault::Partition { shape, .. } => match shape {
                PartitionShape::OneNode => "partition: one node",
                PartitionShape::Halves => "partition: halves",
                PartitionShape::MajorityRing => "partition: majority ring",
                PartitionShape::Bridge => "partition: bridge",
                PartitionShape::OneWay => "partition: one way",
                PartitionShape::FromClients => "partition: from clients",
                PartitionShape::AloneWithClients => "partition: alone with clients",
                PartitionShape::DeafNode => "partition: deaf node",
            },
            InjectedFault::Operator(action) => action.name(),
            InjectedFault::Kill { .. } => "kill -9",
            InjectedFault::PowerLoss { .. } => "power cut",
            InjectedFault::Pause { .. } => "pause",
            InjectedFault::Restart { .. } => "restart",
            InjectedFault::DegradedLinks { .. } => "delay, loss, reordering",
            InjectedFault::ConnectionResets { .. } => "broken connections",
            InjectedFault::SilentConnections { .. } => "silent connections",
            InjectedFault::NameOutage { outage: NameOutage { only: Some(_), .. }, .. } => "a name does not resolve",
            InjectedFault::NameOutage { outage: NameOutage { is_silent: true, .. }, .. } => "silent name service",
            InjectedFault::NameOutage { outage: NameOutage { is_silent: false, .. }, .. } => "names do not resolve",
            InjectedFault::SlowDisk { .. } => "slow disk",
            InjectedFault::WriteStall { .. } => "write stall",
            InjectedFault::FailingSync { .. } => "failing sync",
            InjectedFault::FullDisk { .. } => "full disk",
            InjectedFault::ClockJump { millis: DAY.., .. } => "clock far ahead",
            InjectedFault::ClockJump { .. } => "clock jump",
            InjectedFault::ClockDrift { .. } => "clock drift",
            InjectedFault::MembershipChange { joins, leaves } => match (joins.is_empty(), leaves.is_empty()) {
                (false, true) => "nodes join",
                (true, _) => "nodes leave",
                (false, false) => "nodes join and leave",
            },
            InjectedFault::DeadMember { replacement: Some(_), .. } => "a member is lost for good, and replaced",
            InjectedFault::DeadMember { replacement: None, .. } => "a member is lost for good, and removed",
            InjectedFault::ReplicaCountChange { .. } => "copies of a bucket",
            InjectedFault::WeightChange { .. } => "weight of a member",
            InjectedFault::SettingChange { .. } => "setting of a bucket",
            InjectedFault::DiskWipe { .. } => "wiped disk",
            InjectedFault::DamagedRecord { .. } => "damaged disk",
            InjectedFault::DiskRollback { stopped: true, .. } => "old copy of a stopped directory",
            InjectedFault::DiskRollback { stopped: false, .. } => "old copy of a running directory",
            InjectedFault::WanCut { shape, .. } => match shape {
                WanCut::Isolated => "cut between regions: isolated",
                WanCut::Bridge => "cut between regions: bridge",
                WanCut::OneWay => "cut between regions: one way",
                WanCut::OneNode => "cut between regions: one node",
            },
            InjectedFault::LateShipments { .. } => "late messages between regions",
            InjectedFault::ExpelledMember { .. } => "a member is cut off and removed, but reaches other regions",
        }
    }
}

impl Scenario {
    pub fn describe(&self) -> String {
        let Scenario { nodes, load, .. } = self;
        let seed = match &self.region {
            None => self.seed.to_string(),
            Some(region) => {
                format!("{}, region {} ({:?} away)", region.run_seed, names::region(region.number), region.wan.delay)
            }
        };
        let operations = self.active_operations;
        let keys: Vec<String> = self.keys.iter().map(names::key).collect();
        let (clients, keys) =
            if workload::has_tables() { (1, "tables".to_owned()) } else { (self.active_clients, keys.join(" ")) };
        let mut text = format!(
            "seed {seed}: {nodes} nodes{spare}, {clients} clients of up to {operations} operations, {:.1} s of load on {keys}\n",
            load.as_secs_f64(),
            spare = if self.members < *nodes { format!(", {} of them members", self.members) } else { String::new() },
        );
        for ScheduledFault { number, start, duration, fault } in &self.faults {
            let (end, fault) = (*start + *duration, self.describe_fault(fault));
            text.push_str(&format!("  fault {number}, {start} s to {end} s: {fault}\n"));
        }
        text
    }

    /// `slow disk: n2, 30 times as slow`
    pub fn describe_fault(&self, fault: &InjectedFault) -> String {
        format!("{}: {}", fault.name(), self.describe_parameters(fault))
    }

    fn describe_parameters(&self, fault: &InjectedFault) -> String {
        let host = |host: &HostId| self.host_name(*host);
        match fault {
            InjectedFault::Partition { cuts, .. } => self.describe_links(cuts),
            InjectedFault::Operator(action) => action.describe_parameters(),
            InjectedFault::WanCut { cuts, .. } => describe_wan(cuts),
            InjectedFault::LateShipments { links, delay } => format!("{}, by {delay:?}", describe_wan(links)),
            InjectedFault::Kill { node }
            | InjectedFault::Pause { node }
            | InjectedFault::Restart { node }
            | InjectedFault::FullDisk { node }
            | InjectedFault::DiskWipe { node }
            | InjectedFault::ExpelledMember { node, .. }
            | InjectedFault::DamagedRecord { node, .. }
            | InjectedFault::DiskRollback { node, .. } => host(node),
            InjectedFault::PowerLoss { nodes, unsynced_kept } => {
                let nodes: Vec<String> = nodes.iter().map(host).collect();
                format!("{}, {:.0} % of the unsynced log left", nodes.join(" "), unsynced_kept * 100.0)
            }
            InjectedFault::WriteStall { nodes } => nodes.iter().map(host).collect::<Vec<String>>().join(" "),
            InjectedFault::FailingSync { node, unsynced_kept } => {
                format!("{}, {:.0} % of the unsynced log left", host(node), unsynced_kept * 100.0)
            }
            InjectedFault::DegradedLinks { links, quality } => {
                let LinkQuality { delay, jitter, loss } = quality;
                let links = self.describe_links(links);
                format!("{links}: {delay:?} delay, {jitter:?} jitter, {:.0} % lost", loss * 100.0)
            }
            InjectedFault::MembershipChange { joins, leaves } => {
                let joins = joins.iter().map(|node| format!("{} joins", host(node)));
                let leaves = leaves.iter().map(|node| format!("{} leaves", host(node)));
                joins.chain(leaves).collect::<Vec<String>>().join(", ")
            }
            InjectedFault::DeadMember { node, replacement: Some(replacement) } => {
                format!("{}, by {}", host(node), host(replacement))
            }
            InjectedFault::DeadMember { node, replacement: None } => host(node),
            InjectedFault::ReplicaCountChange { bucket, replicas } => format!("{replicas} of each object in {bucket}"),
            InjectedFault::WeightChange { node, weight } => format!("{weight} for {}", host(node)),
            InjectedFault::SettingChange { node, setting, value } => {
                format!("{}={} on {}", setting.name(), value.unwrap_or("default"), host(node))
            }
            InjectedFault::ConnectionResets { between: (a, b) } => format!("{} and {}", host(a), host(b)),
            InjectedFault::SilentConnections { links, only } => {
                let count = if only.is_some() { "one of " } else { "" };
                format!("{count}{}", self.describe_links(links))
            }
            InjectedFault::NameOutage { outage, is_permanent } => {
                let whose = outage.only.map_or("all names".to_owned(), |only| self.host_name(only));
                let except = if outage.hosts_know_themselves { ", except on the host itself" } else { "" };
                let end = if *is_permanent { ", until the end of the run" } else { "" };
                format!("{whose}{except}{end}")
            }
            InjectedFault::SlowDisk { node, factor } => format!("{}, {factor} times as slow", host(node)),
            InjectedFault::ClockJump { node, millis: millis @ DAY.. } => {
                format!("{}, by {} days", host(node), millis / DAY)
            }
            InjectedFault::ClockJump { node, millis } => format!("{}, by {millis} ms", host(node)),
            InjectedFault::ClockDrift { node, millis } => format!("{}, by {millis} ms a second", host(node)),
        }
    }

    /// `n1↔n2 n3→n1`
    fn describe_links(&self, links: &BTreeSet<Link>) -> String {
        let mut described: Vec<String> = Vec::new();
        for (from, to) in links {
            let arrow = match (links.contains(&(*to, *from)), from < to) {
                (true, true) => "↔",
                // A two-way link is printed only once, together with its opposite direction.
                (true, false) => continue,
                (false, _) => "→",
            };
            described.push(format!("{}{arrow}{}", self.host_name(*from), self.host_name(*to)));
        }
        let hosts = self.nodes + self.clients;
        if described.len() == hosts * (hosts - 1) / 2 { "all links".to_owned() } else { described.join(" ") }
    }

    fn host_name(&self, host: HostId) -> String {
        names::host(host, self.nodes, self.clients)
    }
}

/// `a→b b→a`
fn describe_wan(links: &BTreeSet<Link>) -> String {
    let pairs: BTreeSet<(usize, usize)> =
        links.iter().filter_map(|(from, to)| from.region().zip(to.region())).collect();
    let pairs = pairs.into_iter().map(|(from, to)| format!("{}→{}", names::region(from), names::region(to)));
    pairs.collect::<Vec<String>>().join(" ")
}
