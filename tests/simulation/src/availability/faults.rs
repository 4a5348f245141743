//! Which hosts and links the injected faults may have disturbed during a request.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Request, Timeline};
use crate::kernel::network::{HostId, Link};
use crate::kernel::time::SimTime;
use crate::scenario::{InjectedFault, OperatorAction, Scenario, ScheduledFault};

/// The time after the end of a fault by which all nodes must have started, found each other and reconnected.
pub const RECOVERY: Duration = Duration::from_secs(5);

/// Nodes read each other's clocks every ten seconds, a link between regions retries less often than a peer, and a starting
/// node waits for DNS.
const SLOW_RECOVERY: Duration = Duration::from_secs(12);

/// The time within which nodes replace connections that were reset or fell silent.
const RECONNECT: Duration = Duration::from_secs(3);

/// How long a silenced client connection can go unnoticed. The client notices at its next request. Without a request,
/// TCP closes the connection after this time.
const SILENT_FOR: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct Faults {
    /// The faulty nodes, and the client if its connections fell silent.
    pub hosts: BTreeSet<HostId>,
    /// The faulty links for which no single node is to blame.
    pub links: BTreeSet<Link>,
    /// The nodes whose connections with the client fell silent in the middle of the request.
    pub silenced: BTreeSet<HostId>,
    pub stalled: BTreeSet<HostId>,
    pub wrong_clocks: BTreeSet<HostId>,
}

impl Faults {
    pub fn during(scenario: &Scenario, timeline: &Timeline, request: &Request) -> Faults {
        let mut faults = Faults::planned(scenario, request.session, &request.during);
        faults.hosts.extend(timeline.incomplete_nodes(&request.during));
        faults.hosts.extend(timeline.stopping_nodes(&request.during));
        faults
    }

    pub fn is_empty(&self) -> bool {
        self.hosts.is_empty() && self.links.is_empty()
    }

    fn planned(scenario: &Scenario, session: usize, during: &RangeInclusive<u64>) -> Faults {
        let mut faults = Faults::default();
        for scheduled in scenario.faults.iter().filter(|scheduled| has_effect(scenario, scheduled, during)) {
            let is_active = *during.start() <= (scheduled.start + scheduled.duration).0;
            faults.add(scenario, scenario.client_host(session), &scheduled.fault, is_active);
        }
        faults
    }

    /// A fault that is not active has ended before the request, but the nodes may still recover from it.
    fn add(&mut self, scenario: &Scenario, client: HostId, fault: &InjectedFault, is_active: bool) {
        match fault {
            InjectedFault::Kill { node }
            | InjectedFault::Pause { node }
            | InjectedFault::Restart { node }
            | InjectedFault::SlowDisk { node, .. }
            | InjectedFault::FailingSync { node, .. }
            | InjectedFault::FullDisk { node }
            | InjectedFault::DiskWipe { node }
            | InjectedFault::DiskRollback { node, .. }
            | InjectedFault::DeadMember { node, .. }
            | InjectedFault::ExpelledMember { node, .. } => self.hosts.extend([node]),
            InjectedFault::ClockJump { node, .. } | InjectedFault::ClockDrift { node, .. } => {
                self.hosts.insert(*node);
                self.wrong_clocks.insert(*node);
            }
            InjectedFault::PowerLoss { nodes, .. } => self.hosts.extend(nodes),
            InjectedFault::Operator(action) => {
                self.hosts.extend((0..scenario.nodes).map(HostId).filter(|_| action.stops_all_nodes()));
            }
            InjectedFault::WriteStall { nodes } => {
                self.hosts.extend(nodes);
                self.stalled.extend(nodes.iter().filter(|_| is_active));
            }
            InjectedFault::Partition { cuts: links, .. } | InjectedFault::DegradedLinks { links, .. } => {
                match common_node(scenario, links) {
                    Some(node) => self.hosts.extend([node]),
                    None => self.links.extend(links),
                }
            }
            InjectedFault::ConnectionResets { between } => self.links.extend([*between]),
            InjectedFault::SilentConnections { links, .. } => match client_of(scenario, links) {
                Some(silenced) if silenced == client => {
                    self.hosts.insert(client);
                    self.silenced.extend(ends(links).filter(|_| is_active));
                }
                Some(_) => {}
                None => self.links.extend(links),
            },
            // The timeline knows whether a record was damaged, and for how long.
            InjectedFault::DamagedRecord { .. } => {}
            // Nodes fall back to their peers' last known addresses.
            InjectedFault::NameOutage { .. } => {}
            // A region serves without the other regions.
            InjectedFault::WanCut { .. } | InjectedFault::LateShipments { .. } => {}
            InjectedFault::SettingChange { .. }
            | InjectedFault::MembershipChange { .. }
            | InjectedFault::ReplicaCountChange { .. }
            | InjectedFault::WeightChange { .. } => {}
        }
    }
}

/// Whether only complete primaries can have answered a client's reads during these nanoseconds of the run. After a ring
/// change, a former primary may answer as a fallback.
pub fn is_without_faults(scenario: &Scenario, session: usize, during: RangeInclusive<u64>) -> bool {
    scenario.link_quality.loss == 0.0
        && !has_moved_data(scenario, *during.end())
        && Faults::planned(scenario, session, &during).is_empty()
}

/// Whether a host or a link is faulty, or the ring may be changing.
pub fn is_disturbed(scenario: &Scenario, session: usize, during: &RangeInclusive<u64>) -> bool {
    !Faults::planned(scenario, session, during).is_empty()
        || scenario
            .faults
            .iter()
            .any(|scheduled| scheduled.fault.changes_ring() && has_effect(scenario, scheduled, during))
}

/// The nodes that are killed or without power throughout these nanoseconds, and have been for so long that all nodes know it.
pub fn known_down(scenario: &Scenario, during: &RangeInclusive<u64>) -> BTreeSet<HostId> {
    let mut down = BTreeSet::new();
    for ScheduledFault { fault, start, duration, .. } in &scenario.faults {
        let end = (*start + *duration).min(scenario.load_end());
        let is_known = (*start + RECOVERY).0 <= *during.start() && *during.end() < end.0;
        match fault {
            InjectedFault::Kill { node } if is_known => down.extend([node]),
            InjectedFault::PowerLoss { nodes, .. } if is_known => down.extend(nodes),
            _ => {}
        }
    }
    down
}

/// A node that loses power resets no connection. So an idle client notices the restart only with its next request.
pub fn has_just_lost_power(scenario: &Scenario, node: HostId, during: &RangeInclusive<u64>) -> bool {
    scenario.faults.iter().any(|ScheduledFault { fault, start, .. }| {
        matches!(fault, InjectedFault::PowerLoss { nodes, .. } if nodes.contains(&node))
            && (start.0..=(*start + SILENT_FOR).0).contains(during.start())
    })
}

pub fn has_link_fault(scenario: &Scenario, during: &RangeInclusive<u64>) -> bool {
    scenario.faults.iter().any(|scheduled| hits_link(&scheduled.fault) && has_effect(scenario, scheduled, during))
}

fn hits_link(fault: &InjectedFault) -> bool {
    matches!(
        fault,
        InjectedFault::WanCut { .. }
            | InjectedFault::LateShipments { .. }
            | InjectedFault::Operator(OperatorAction::PauseLink { .. } | OperatorAction::LateLink)
    )
}

fn has_moved_data(scenario: &Scenario, by: u64) -> bool {
    let mut begun = scenario.faults.iter().filter(|scheduled| scheduled.start.0 <= by);
    begun.any(|ScheduledFault { fault, .. }| fault.changes_ring() || fault.loses_data())
}

fn has_effect(scenario: &Scenario, scheduled: &ScheduledFault, during: &RangeInclusive<u64>) -> bool {
    let (start, end) = (scheduled.start, scheduled.start + scheduled.duration);
    let recovery = if lacks_dns(scenario, end) { SLOW_RECOVERY } else { RECOVERY };
    let (from, until) = match &scheduled.fault {
        InjectedFault::SilentConnections { links, .. } if client_of(scenario, links).is_some() => {
            (start, start + SILENT_FOR)
        }
        InjectedFault::ConnectionResets { .. } | InjectedFault::SilentConnections { .. } => (start, start + RECONNECT),
        // A snapshot disturbs nothing until the node returns to it.
        InjectedFault::DiskRollback { stopped: false, .. } => (end, end + recovery),
        InjectedFault::LateShipments { delay, .. } => (start, end + *delay + SLOW_RECOVERY),
        InjectedFault::ClockJump { .. } | InjectedFault::ClockDrift { .. } => (start, end + SLOW_RECOVERY),
        fault if hits_link(fault) => (start, end + SLOW_RECOVERY),
        _ => (start, end + recovery),
    };
    from.0 <= *during.end() && *during.start() <= until.0
}

fn lacks_dns(scenario: &Scenario, at: SimTime) -> bool {
    let mut outages = scenario.faults.iter().filter(|it| matches!(it.fault, InjectedFault::NameOutage { .. }));
    outages.any(|outage| outage.start <= at + RECOVERY && at <= outage.start + outage.duration)
}

fn ends(links: &BTreeSet<Link>) -> impl Iterator<Item = HostId> {
    links.iter().flat_map(|(from, to)| [*from, *to])
}

/// The client at one end of the links, or `None` if all links are between nodes.
fn client_of(scenario: &Scenario, links: &BTreeSet<Link>) -> Option<HostId> {
    ends(links).find(|host| host.0 >= scenario.nodes)
}

/// The only node that is an end of every link.
fn common_node(scenario: &Scenario, links: &BTreeSet<Link>) -> Option<HostId> {
    let is_on_all = |node: &HostId| links.iter().all(|(from, to)| from == node || to == node);
    let mut nodes = (0..scenario.nodes).map(HostId).filter(is_on_all);
    match (nodes.next(), nodes.next()) {
        (Some(node), None) => Some(node),
        _ => None,
    }
}
