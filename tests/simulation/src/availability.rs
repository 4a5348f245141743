//! Decides which requests must succeed.
//!
//! Every request must succeed unless one of the excuses below applies. A fault excuses a request only through the nodes
//! and links that the request needs. A change of the ring is no fault: it only changes which nodes these are.
//!
//! `request.rs` says what a request needs, `faults.rs` what the planned faults have hit, and `timeline.rs` records what
//! the plan cannot tell. `regions.rs` adds the excuses of writes across regions, and `uncertain_writes.rs` those
//! of forgotten and concurrent writes.

mod faults;
mod regions;
mod request;
mod retry_budget;
#[cfg(test)]
mod tests;
mod timeline;
mod uncertain_writes;

use std::collections::BTreeSet;
use std::time::Duration;

use starling_core::quorum::Level;

use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::scenario::Scenario;
use crate::witness::QuorumSize;
use crate::workload::{MAJORITY, has_sloppy_buckets};

use faults::{Faults, has_just_lost_power, known_down};
pub use faults::{is_disturbed, is_without_faults};
pub use regions::excuse;
pub use request::{Access, Failure, Request};
pub use retry_budget::excuse_by_budget;
pub use timeline::{Placement, Timeline};

/// Requests need this long to notice that a node is silent and to use another one.
const FAILOVER: Duration = Duration::from_secs(2);

const SIBLING_LIMIT: Excuse =
    Excuse("failed write: refused at a limit of three siblings", Ceiling { percent: 25, times: 20 });
const STALE_CONTEXT: Excuse =
    Excuse("failed removal: its context covers collected, lost or distant writes", Ceiling { percent: 40, times: 6 });
const NO_MEMBER: Excuse =
    Excuse("failed request: sent directly to a node that has left", Ceiling { percent: 55, times: 70 });
const FAULTY_TARGET: Excuse = Excuse(
    "failed request: sent directly to a faulty node, or on a silenced connection",
    Ceiling { percent: 100, times: 35 },
);
const BAD_LINKS: Excuse =
    Excuse("failed request: faulty links among its client and its primaries", Ceiling { percent: 70, times: 50 });
const LOST_PACKETS: Excuse =
    Excuse("failed request: lost packets among its client and its primaries", Ceiling { percent: 40, times: 8 });
const NO_QUORUM: Excuse =
    Excuse("failed request: too few healthy nodes for its quorum", Ceiling { percent: 100, times: 45 });
const UNJUDGED_RETRY: Excuse = Excuse(
    "failed write: its quorum is less than a majority, but its retry has to read one",
    Ceiling { percent: 10, times: 5 },
);
const SEVERAL_FAILOVERS: Excuse = Excuse(
    "failed request: had to get past a faulty host and another faulty or departed one",
    Ceiling { percent: 20, times: 25 },
);
const NO_TIME: Excuse = Excuse("failed request: less than 2 s to get past a fault", Ceiling { percent: 55, times: 4 });
const LOSSY_PAIR: Excuse = Excuse(
    "unknown sloppy write: 2 s to get past one of two primaries, which keeps losing packets",
    Ceiling { percent: 5, times: 3 },
);
const WRONG_CLOCKS: Excuse = Excuse("failed write: several clocks are wrong", Ceiling { percent: 10, times: 3 });
const SCAN: Excuse =
    Excuse("failed scan: a node is faulty, and the bucket has only two replicas", Ceiling { percent: 20, times: 3 });
const DAMAGED_HINTS: Excuse =
    Excuse("failed scan of a sloppy bucket: it needs the hints on a damaged disk", Ceiling { percent: 5, times: 20 });
const SLOW_HOLDER: Excuse = Excuse(
    "failed read or conditional write: it has waited for a faulty node with hints",
    Ceiling { percent: 5, times: 5 },
);
const STALLED: Excuse =
    Excuse("failed conditional write or update: its first primary is stalled", Ceiling { percent: 5, times: 10 });
const UNCONFIRMED: Excuse = Excuse(
    "unknown write: a faulty node may have applied it, and a retry can be refused",
    Ceiling { percent: 10, times: 8 },
);
const MOVED: Excuse = Excuse(
    "unknown conditional write or update: its key has moved to another first primary",
    Ceiling { percent: 5, times: 3 },
);
const HALF_OPEN: Excuse = Excuse(
    "unknown conditional write or update: sent on a connection from before a power cut",
    Ceiling { percent: 5, times: 3 },
);
const CLOSED: Excuse =
    Excuse("failed strict request: its partition is closed after two lost disks", Ceiling { percent: 20, times: 100 });
const CLOSED_HOME: Excuse = Excuse(
    "failed request: a closed partition may hold another key of a transaction",
    Ceiling { percent: 20, times: 100 },
);
const FAULTY_PAIR: Excuse = Excuse(
    "failed request: a node is faulty, and the keys of transactions have two replicas",
    Ceiling { percent: 20, times: 30 },
);
const HELD_BY_FAULTY: Excuse =
    Excuse("failed request: a faulty coordinator has held keys with its intents", Ceiling { percent: 20, times: 10 });
const NOT_LINKED: Excuse =
    Excuse("failed write: its context has arrived before a late link", Ceiling { percent: 20, times: 10 });
const FILLING: Excuse = Excuse("failed request: a new link still fills its bucket", Ceiling { percent: 20, times: 50 });

/// What has happened around the requests of one cluster.
pub struct Circumstances<'a> {
    pub scenario: &'a Scenario,
    pub timeline: &'a Timeline,
}

impl Circumstances<'_> {
    /// Why the request may fail. `None` if it must succeed.
    fn excuse(&self, request: &Request, placement: &Placement) -> Option<Excuse> {
        let faults = Faults::during(self.scenario, self.timeline, request);
        let client = self.scenario.client_host(request.session);
        let hosts: BTreeSet<HostId> = match request.access {
            Access::Scan | Access::WithIntents => (0..self.scenario.nodes).map(HostId).chain([client]).collect(),
            _ => placement.known_primaries.iter().copied().chain(request.direct).chain([client]).collect(),
        };
        // One retransmission fits into every deadline, unless a fault takes its time too.
        let tolerated_losses = usize::from(faults.is_empty());
        let has_lost_packets = self.scenario.link_quality.loss > 0.0
            && self.timeline.lost_packets(&hosts, &request.during) > tolerated_losses;
        self.excuse_by_rule(request, placement, &faults)
            .or_else(|| self.excuse_by_fault(request, placement, &faults, &hosts))
            .or_else(|| self.excuse_by_hints(request, &faults, &hosts))
            .or_else(|| self.excuse_by_power_cut(request, placement))
            .or_else(|| self.excuse_by_intents(request))
            .or(has_lost_packets.then_some(LOST_PACKETS))
    }

    /// The faulty hosts during a request, for the report of a violation.
    pub fn faulty_hosts(&self, request: &Request) -> BTreeSet<HostId> {
        Faults::during(self.scenario, self.timeline, request).hosts
    }

    /// Whether the healthy nodes know, throughout a write, that too few primaries are up for it.
    pub fn lacks_primaries(&self, write: &Request, placement: &Placement) -> bool {
        let down = known_down(self.scenario, &write.during);
        let faults = Faults::during(self.scenario, self.timeline, write);
        let lacks_primaries = |primaries: &Vec<HostId>| {
            primaries.iter().filter(|node| !down.contains(node)).count() < quorum_of(write, primaries).primaries
        };
        faults.links.is_empty() && placement.layouts.iter().all(lacks_primaries)
    }

    /// The refusals that the product promises even while all nodes of this cluster are healthy.
    fn excuse_by_rule(&self, request: &Request, placement: &Placement, faults: &Faults) -> Option<Excuse> {
        let may_lack_context = self.scenario.region.is_some()
            || !faults.is_empty()
            || self.timeline.has_dropped(&request.key, *request.during.end());
        let depends_on_first_attempt = !request.is_repeated || request.failure == Some(Failure::Unknown);
        let first_primaries: BTreeSet<HostId> = placement.layouts.iter().map(|primaries| primaries[0]).collect();
        first_of([
            (MOVED, is_unconfirmed(request) && placement.has_switched && first_primaries.len() > 1),
            (SIBLING_LIMIT, request.failure == Some(Failure::TooManySiblings) && self.has_sibling_limit()),
            (STALE_CONTEXT, request.failure == Some(Failure::StaleContext) && may_lack_context),
            (
                NO_MEMBER,
                depends_on_first_attempt && request.direct.is_some_and(|node| !placement.members.contains(&node)),
            ),
            (CLOSED, self.timeline.is_closed(&request.key, *request.during.end())),
            (
                NOT_LINKED,
                request.failure == Some(Failure::UnlinkedContext) && self.timeline.lacked_link(&request.during),
            ),
            (FILLING, self.timeline.was_filling(request.key.bucket(), &request.during)),
        ])
    }

    /// `hosts` are the client and the nodes that the request may have to use.
    fn excuse_by_fault(
        &self,
        request: &Request,
        placement: &Placement,
        faults: &Faults,
        hosts: &BTreeSet<HostId>,
    ) -> Option<Excuse> {
        if faults.is_empty() {
            return None;
        }
        let faulty = faults.hosts.intersection(hosts).count();
        let is_faulty_pair = faulty > 0 && placement.layouts.iter().any(|primaries| primaries.len() < 3);
        let is_unknown = request.failure == Some(Failure::Unknown);
        let is_sloppy = placement.layouts.iter().any(|primaries| quorum_of(request, primaries).is_sloppy());
        let is_write = !matches!(request.access, Access::Read | Access::Scan | Access::WithIntents);
        let needs_majority = is_write && !is_sloppy && (is_unknown || request.is_repeated);
        let lacks_majority = || !has_quorum(&Request { levels: MAJORITY, ..request.clone() }, placement, faults);
        let is_lossy = || self.timeline.lost_packets(hosts, &request.during) > 1;
        let has_left = |node: &HostId| !placement.members.contains(node) && !faults.hosts.contains(node);
        let needs_first_primary = request.access == Access::AtFirstPrimary;
        let is_stalled = placement.layouts.iter().any(|primaries| faults.stalled.contains(&primaries[0]));
        let may_refuse_retry =
            needs_first_primary || (self.has_sibling_limit() && request.key.bucket().properties().has_siblings());
        let is_unreachable = |node: HostId| faults.hosts.contains(&node) || faults.silenced.contains(&node);
        first_of([
            (FAULTY_TARGET, !request.is_repeated && request.direct.is_some_and(is_unreachable)),
            (BAD_LINKS, faults.links.iter().any(|(from, to)| hosts.contains(from) && hosts.contains(to))),
            (NO_QUORUM, !has_quorum(request, placement, faults)),
            (UNJUDGED_RETRY, needs_majority && lacks_majority()),
            (SCAN, request.access == Access::Scan && is_faulty_pair),
            (FAULTY_PAIR, request.access == Access::WithIntents && is_faulty_pair),
            (SEVERAL_FAILOVERS, faulty > 1 || (faulty == 1 && placement.known_primaries.iter().any(has_left))),
            (WRONG_CLOCKS, faults.wrong_clocks.len() > 1 && request.access != Access::Read),
            (STALLED, needs_first_primary && is_stalled),
            // A read also asks the fallbacks that hold hints.
            (NO_TIME, request.timeout < FAILOVER && (faulty > 0 || request.access != Access::Write)),
            (UNCONFIRMED, faulty > 0 && may_refuse_retry && is_unknown),
            // The healthy primary waits for the other one, so the client takes both for slow.
            (LOSSY_PAIR, is_faulty_pair && is_sloppy && is_unknown && has_missed_short_deadline(request) && is_lossy()),
        ])
    }

    /// Reads and scans also ask the fallbacks that hold hints.
    fn excuse_by_hints(&self, request: &Request, faults: &Faults, hosts: &BTreeSet<HostId>) -> Option<Excuse> {
        let holders = self.timeline.hint_holders(&request.during);
        let is_damaged = |node: &HostId| self.timeline.incomplete_nodes(&request.during).contains(node);
        let is_cut = |a: HostId, b: HostId| faults.links.contains(&(a, b)) || faults.links.contains(&(b, a));
        let is_faulty = |node: &HostId| faults.hosts.contains(node) || hosts.iter().any(|host| is_cut(*host, *node));
        let has_waited = (is_unconfirmed(request) && request.key.bucket().properties().has_siblings())
            || (request.access == Access::Read
                && !request.key.bucket().properties().uses_paxos()
                && has_missed_short_deadline(request));
        first_of([
            (DAMAGED_HINTS, request.access == Access::Scan && has_sloppy_buckets() && holders.iter().any(is_damaged)),
            (SLOW_HOLDER, has_waited && holders.iter().any(is_faulty)),
        ])
    }

    fn excuse_by_power_cut(&self, request: &Request, placement: &Placement) -> Option<Excuse> {
        let is_half_open = |node: &HostId| has_just_lost_power(self.scenario, *node, &request.during);
        (is_unconfirmed(request) && placement.known_primaries.iter().any(is_half_open)).then_some(HALF_OPEN)
    }

    /// A slow coordinator that still answers keeps its keys until its deadline.
    fn excuse_by_intents(&self, request: &Request) -> Option<Excuse> {
        if request.access != Access::WithIntents {
            return None;
        }
        let faulty = self.faulty_hosts(request);
        first_of([
            (CLOSED_HOME, self.timeline.is_any_closed(*request.during.end())),
            (HELD_BY_FAULTY, faulty.iter().any(|node| self.timeline.may_hold_keys(*node, &request.during))),
        ])
    }

    fn has_sibling_limit(&self) -> bool {
        self.scenario.max_siblings < 100
    }
}

fn is_unconfirmed(request: &Request) -> bool {
    request.access == Access::AtFirstPrimary && request.failure == Some(Failure::Unknown)
}

/// Whether the request has used up a timeout that suffices for only one failover.
fn has_missed_short_deadline(request: &Request) -> bool {
    let took = Duration::from_nanos(request.during.end() - request.during.start());
    request.timeout <= FAILOVER && took >= request.timeout
}

fn first_of<const N: usize>(excuses: [(Excuse, bool); N]) -> Option<Excuse> {
    excuses.into_iter().find_map(|(excuse, holds)| holds.then_some(excuse))
}

fn quorum_of(request: &Request, primaries: &[HostId]) -> QuorumSize {
    QuorumSize::of(request.levels.replicas, request.levels.primaries, primaries.len())
}

/// Whether the healthy nodes can form the request's quorum in each layout.
fn has_quorum(request: &Request, placement: &Placement, faults: &Faults) -> bool {
    placement.layouts.iter().all(|primaries| {
        let healthy = primaries.iter().filter(|node| !faults.hosts.contains(node)).count();
        // A coordinator cannot tell which fallback is healthy, so one counts only if all are.
        let others: Vec<&HostId> = placement.members.iter().filter(|node| !primaries.contains(node)).collect();
        let has_fallback = others.iter().any(|node| placement.staying.contains(node))
            && faults.links.is_empty()
            && others.iter().all(|node| !faults.hosts.contains(node));
        let quorum = quorum_of(request, primaries);
        let can_write = quorum.is_met(healthy + usize::from(has_fallback), healthy);
        let default_read = QuorumSize::of(Level::Default, Level::Default, primaries.len());
        match request.access {
            Access::Read | Access::Scan | Access::WithIntents => quorum.is_met(healthy, healthy),
            Access::Write | Access::AcrossRegions { reads: false, .. } => can_write,
            Access::ReadThenWrite | Access::AtFirstPrimary | Access::AcrossRegions { reads: true, .. } => {
                can_write && default_read.is_met(healthy, healthy)
            }
        }
    })
}
