//! Runs several clusters side by side, links them, and compares them. A run without regions counts as one region here.

use std::time::Duration;

use starling_core::clock::Clock;
use starling_core::name::{ObjectKey, RegionName};
use starling_core::region::{LinkOptions, LinkRequest, Patterns};
use starling_proto::control::call;
use starling_proto::region::LinkStatus;

use super::strict::{TIMEOUT, control_of};
use super::{Simulation, lock};
use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::time::{self, SimTime};
use crate::scenario::{InjectedFault, Region};
use crate::{names, workload};

/// The bucket of the final checks is not linked. Each region writes the same key there, and must see only its own write.
const LINKED: [&str; 6] = [workload::CARTS, workload::SESSIONS, workload::PAIRS, "counters", "sets", "maps"];
/// The pause between two attempts. A link is refused until the other cluster exists.
const LINK_PAUSE: Duration = Duration::from_millis(400);

impl Simulation {
    /// This region, and then the others.
    pub(super) fn regions(&self) -> impl Iterator<Item = &Simulation> + Clone {
        std::iter::once(self).chain(&self.others)
    }

    /// Takes a step that does not call `tick`.
    pub(super) fn in_all_regions(&mut self, step: fn(&mut Simulation)) {
        step(self);
        self.others.iter_mut().for_each(step);
    }

    /// Takes a step in one region after another, while all regions keep running. Returns the first failure.
    pub(super) fn region_by_region(&mut self, step: fn(&mut Simulation) -> Option<String>) -> Option<String> {
        step(self).or_else(|| {
            (0..self.others.len()).find_map(|other| {
                self.trade_places(other);
                let failure = step(self).map(|failure| self.with_region(failure));
                self.trade_places(other);
                failure
            })
        })
    }

    /// Makes another region the one whose ticks advance all regions.
    fn trade_places(&mut self, other: usize) {
        let mut others = std::mem::take(&mut self.others);
        std::mem::swap(self, &mut others[other]);
        self.others = others;
    }

    pub(super) fn find_in_regions(&self, find: fn(&Simulation) -> Option<String>) -> Option<String> {
        self.regions().find_map(|region| find(region).map(|found| region.with_region(found)))
    }

    fn with_region(&self, problem: String) -> String {
        match self.scenario.region_number() {
            Some(number) => format!("in region {}, {problem}", names::region(number)),
            None => problem,
        }
    }

    pub(super) fn check_claims(&self) {
        for region in self.regions() {
            let others = self.regions().filter(|other| other.names.region() != region.names.region());
            lock(&region.witness).check_claims(others.map(|other| &*other.witness));
        }
    }

    pub(super) fn missing_link(&self) -> Option<String> {
        let linked = lock(&self.witness).ring()?.regions().len();
        (linked < self.scenario.region_count()).then(|| "the other regions were not linked in time".to_owned())
    }

    /// When the messages that were sent at the start of a delay have arrived.
    pub(super) fn last_late_shipment(&self) -> SimTime {
        let faults = self.regions().flat_map(|region| &region.scenario.faults);
        let arrivals = faults.filter_map(|scheduled| match scheduled.fault {
            InjectedFault::LateShipments { delay, .. } => Some(scheduled.start + delay),
            _ => None,
        });
        arrivals.max().unwrap_or_default()
    }

    pub(super) fn region_mismatch(&self) -> Option<String> {
        self.others.iter().find_map(|other| {
            let key = self.scenario.keys.iter().find(|key| self.live_version(key) != other.live_version(key))?;
            Some(other.with_region(format!("{} differs from the first region", names::key(key))))
        })
    }

    /// None if the key only waits for GC. A tombstone need not reach a region that holds nothing (R33).
    fn live_version(&self, key: &ObjectKey) -> Option<Clock> {
        let witness = lock(&self.witness);
        let primary = witness.primaries(key).into_iter().find(|primary| !self.is_away(*primary))?;
        let object = &witness.disk(HostId(primary)).record(key)?.object;
        let stays = object.gc_reason().is_none() || !witness.shown_values(key, object, time::wall()).is_empty();
        stays.then(|| object.clock().clone())
    }

    /// Finds a node that reports a problem or a backlog.
    pub(super) fn busy_link(&self) -> Option<String> {
        let is_busy = |link: &&LinkStatus| {
            link.problem.is_some()
                || !link.link.filling.is_empty()
                || link.unshipped + link.unconfirmed + link.set_aside > 0
                || link.uncompared > 0
        };
        self.serving_nodes().into_iter().find_map(|index| {
            let status = self.servers[index].node()?.regions.status();
            let link = status.links.iter().find(is_busy)?;
            Some(format!("a link of n{} is not drained: {link:?}", index + 1))
        })
    }
}

pub(super) fn region_name(number: usize) -> RegionName {
    names::region(number).parse().expect("a valid name")
}

/// Each link names all nodes of the other region, including those that are not members yet or that will leave.
pub(super) fn link_request(region: &Region, other: usize) -> LinkRequest {
    LinkRequest {
        name: region_name(other),
        addresses: region.nodes[other].iter().map(|node| node.address().to_string()).collect(),
        buckets: Patterns(LINKED.iter().map(|bucket| bucket.parse().expect("a valid pattern")).collect()),
        rate: None,
    }
}

pub(super) async fn link_all(network: &NetworkHandle, region: &Region, deadline: SimTime) -> Result<(), String> {
    for other in region.others() {
        while let Err(error) = link(network, link_request(region, other)).await {
            if time::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(LINK_PAUSE).await;
        }
    }
    Ok(())
}

async fn link(network: &NetworkHandle, request: LinkRequest) -> Result<(), String> {
    let control = control_of(network, 0).await?;
    control
        .try_ask(call::link_region(request, LinkOptions { merge: true, ..LinkOptions::ALL_GAPS }), TIMEOUT)
        .await
        .map_err(|error| error.to_string())
}
