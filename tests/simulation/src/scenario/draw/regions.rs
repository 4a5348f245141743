//! Draws the scenarios of a run with regions.
//!
//! Tombstone GC needs every node of every region, so it rarely finishes among many faults. Half of the runs therefore have
//! only a few faults, which are timed to keep an old version of a deleted key around.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use starling_core::name::ObjectKey;

use super::{MIN_MEMBERS, SETUP_WITH_FAULTS, both_ways, early_name_outage, one_way, usual_link_quality};
use crate::kernel::network::{HostId, LinkQuality};
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::SimTime;
use crate::scenario::{
    InjectedFault, Region, SHORT_LIVED_KEYS, Scenario, ScheduledFault, ShortLife, WanCut, has_turnover,
};
use crate::workload;

/// The time for creating the clusters and linking them.
const SETUP: Duration = Duration::from_secs(12);
const CLIENTS: usize = 2;
/// How many short-lived keys meet a timed fault. The layout is not known yet, so one key could miss the faulty node.
const TIMED_KEYS: usize = 4;

impl Scenario {
    pub fn of_regions(seed: u64) -> Vec<Scenario> {
        let rng = &mut rng_for(seed, "regions");
        let is_timed = rng.random_bool(0.5);
        let mut regions = without_faults(seed, !is_timed, rng);
        let mut keys = short_lived_keys();
        if is_timed {
            add_timed_fault(&mut regions, keys.split_off(SHORT_LIVED_KEYS - TIMED_KEYS), rng);
        } else {
            let early = &mut rng_for(seed, "early faults");
            if early.random_bool(0.15) {
                regions.iter_mut().for_each(|region| region.add_early_faults(early));
            }
            regions.iter_mut().for_each(|region| region.add_local_faults(rng));
            if has_turnover(seed) {
                regions[0].add_turnover();
            }
        }
        let cuts = if is_timed { usize::from(rng.random_bool(0.3)) } else { rng.random_range(1..=3) };
        for _ in 0..cuts {
            any(&mut regions, rng).add_wan_fault(rng);
        }
        for key in keys {
            let writer = any(&mut regions, rng);
            let written = writer.load_start() + millis(0..16_000, rng);
            writer.region_mut().lives.push(ShortLife { key, written, deleted: written + millis(0..4_000, rng) });
        }
        let clocks: Vec<_> = regions.iter().map(Scenario::clock_errors).collect();
        for scenario in &mut regions {
            scenario.faults.sort_by_key(|scheduled| scheduled.start);
            let region = scenario.region_mut();
            region.other_clocks = region.others().into_iter().map(|other| clocks[other].clone()).collect();
        }
        let faults = regions.iter_mut().flat_map(|region| &mut region.faults);
        faults.enumerate().for_each(|(number, scheduled)| scheduled.number = number);
        regions
    }

    /// Faults while the clusters are created and linked.
    fn add_early_faults(&mut self, rng: &mut SimRng) {
        self.setup = SETUP_WITH_FAULTS;
        self.faults = (0..rng.random_range(0..=2)).map(|_| self.early_fault(rng)).collect();
        if self.has_names && rng.random_bool(0.5) {
            self.faults.push(early_name_outage(rng));
        }
    }

    fn add_local_faults(&mut self, rng: &mut SimRng) {
        let loses_data = self.add_overlapping_faults(rng);
        self.faults.extend(self.membership_changes(rng));
        if !loses_data {
            self.faults.extend(self.dead_member(rng));
        }
        self.faults.extend(self.rule_changes(rng));
        self.faults.extend(self.setting_changes(rng));
        self.faults.extend(self.silent_connections(rng));
        if rng.random_bool(0.1) {
            self.faults.push(self.clock_ahead(rng));
        }
        let has_outage = self.faults.iter().any(|it| matches!(it.fault, InjectedFault::NameOutage { .. }));
        if self.has_names && rng.random_bool(0.3) && !has_outage {
            self.faults.extend(self.name_outage(rng));
        }
    }

    /// Many cuts last longer than a short change log.
    fn add_wan_fault(&mut self, rng: &mut SimRng) {
        let (start, duration) = (self.load_start() + millis(0..12_000, rng), millis(500..24_000, rng));
        let region = self.region_mut().clone();
        let (own, foreign) = (&region.nodes[region.number], region.foreign_nodes());
        let (shape, cuts) = match rng.random_range(0..10) {
            0..2 => return self.add_late_shipments(start, rng),
            2 => (WanCut::OneWay, one_way(own, &foreign)),
            3 => (WanCut::OneNode, both_ways(&own[..1], &foreign)),
            4..8 if region.nodes.len() > 2 => {
                let other = *region.others().choose(rng).expect("not empty");
                (WanCut::Bridge, both_ways(own, &region.nodes[other]))
            }
            _ => (WanCut::Isolated, both_ways(own, &foreign)),
        };
        self.schedule(start, duration, InjectedFault::WanCut { shape, cuts: cuts.into_iter().collect() });
    }

    /// The delay leaves time for new connections, two surveys and a GC round.
    fn add_late_shipments(&mut self, start: SimTime, rng: &mut SimRng) {
        let region = self.region_mut();
        let other = *region.others().choose(rng).expect("not empty");
        let receivers = if rng.random_bool(0.5) { region.foreign_nodes() } else { region.nodes[other].clone() };
        let links = one_way(&region.nodes[region.number], &receivers).into_iter().collect();
        self.schedule(start, self.load, InjectedFault::LateShipments { links, delay: millis(6_000..20_000, rng) });
    }

    /// One member misses the deletes that follow `start`.
    fn add_stale_member(&mut self, start: SimTime, rng: &mut SimRng) {
        let node = HostId(self.members - 1);
        if self.members > MIN_MEMBERS && rng.random_bool(0.5) {
            let hosts: Vec<HostId> = (0..self.host_count()).map(HostId).collect();
            let cuts = both_ways(&[node], &hosts).into_iter().collect();
            self.schedule(start, self.load, InjectedFault::ExpelledMember { node, cuts });
        } else {
            // The member still answers surveys.
            self.schedule(start, millis(6_000..18_000, rng), InjectedFault::WriteStall { nodes: [node].into() });
        }
    }

    /// The fault ends with the load at the latest.
    pub(super) fn schedule(&mut self, start: SimTime, duration: Duration, fault: InjectedFault) {
        let duration = duration.min(self.load_end().since_start() - start.since_start());
        self.faults.push(ScheduledFault { number: 0, start, duration, fault });
    }

    pub(super) fn region_mut(&mut self) -> &mut Region {
        self.region.as_mut().expect("the scenario is that of a region")
    }
}

fn without_faults(run_seed: u64, has_spares: bool, rng: &mut SimRng) -> Vec<Scenario> {
    let mut sizes: Vec<usize> = vec![3, 4, 5];
    sizes.shuffle(rng);
    sizes.truncate(rng.random_range(2..=3));
    let hosts_of = |(number, members): (usize, &usize)| -> Vec<HostId> {
        let spares = usize::from(has_spares && rng.random_bool(0.6));
        let spares = if has_spares && number == 0 && has_turnover(run_seed) { 2 } else { spares };
        (0..members + spares).map(|node| HostId(node).in_region(number)).collect()
    };
    let nodes: Vec<Vec<HostId>> = sizes.iter().enumerate().map(hosts_of).collect();
    let mut keys: Vec<ObjectKey> = (0..rng.random_range(2..=6)).map(|number| workload::key(number, rng)).collect();
    keys.extend(workload::neighbours(&keys[0]));
    keys.extend(short_lived_keys());
    let loss = if rng.random_bool(0.2) { 0.02 } else { 0.0 };
    let wan = LinkQuality { delay: millis(10..120, rng), jitter: millis(0..10, rng), loss };
    let (link_quality, load) = (usual_link_quality(rng), millis(24_000..32_000, rng));
    let operations: usize = rng.random_range(20..=60);
    let scenario = |(number, members): (usize, usize)| Scenario {
        seed: rng.random(),
        nodes: nodes[number].len(),
        members,
        clients: CLIENTS,
        operations,
        active_clients: CLIENTS,
        active_operations: operations,
        keys: keys.clone(),
        strict: None,
        region: Some(Region {
            number,
            run_seed,
            nodes: nodes.clone(),
            members: sizes.clone(),
            wan,
            lives: Vec::new(),
            other_clocks: Vec::new(),
        }),
        max_siblings: 100,
        expiring_puts: 0.2,
        has_names: rng.random_bool(0.5),
        link_quality,
        setup: SETUP,
        load,
        faults: Vec::new(),
    };
    sizes.iter().copied().enumerate().map(scenario).collect()
}

fn short_lived_keys() -> Vec<ObjectKey> {
    let key = |number: usize| ObjectKey::new(workload::bucket_name(workload::CARTS), format!("s{number}"));
    (0..SHORT_LIVED_KEYS).map(|number| key(number).expect("a valid key")).collect()
}

/// One region writes and deletes the keys, while their values stay in a delayed message or on a stale node.
fn add_timed_fault(regions: &mut [Scenario], keys: Vec<ObjectKey>, rng: &mut SimRng) {
    let writer = rng.random_range(0..regions.len());
    let written = regions[writer].load_start() + millis(1_000..3_000, rng);
    let shipped = written + Duration::from_secs(1);
    let deletes_from = match rng.random_range(0..5) {
        0..2 => {
            regions[writer].add_late_shipments(written, rng);
            written
        }
        2..4 => {
            any(regions, rng).add_stale_member(shipped, rng);
            shipped
        }
        _ => {
            // A fallback gets the values while a primary is down, and then cannot drop its copies.
            let region = &mut regions[writer];
            let (start, node) = (region.load_start(), HostId(0));
            region.schedule(start, shipped.since_start() - start.since_start(), InjectedFault::Kill { node });
            region.add_stale_member(shipped, rng);
            shipped
        }
    };
    let life = |key| ShortLife { key, written, deleted: deletes_from + millis(100..3_000, rng) };
    regions[writer].region_mut().lives.extend(keys.into_iter().map(life));
}

pub(super) fn any<'a>(regions: &'a mut [Scenario], rng: &mut SimRng) -> &'a mut Scenario {
    let number = rng.random_range(0..regions.len());
    &mut regions[number]
}

pub(super) fn millis(range: Range<u64>, rng: &mut SimRng) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_numbered_across_regions_and_each_region_loses_at_most_one_disk() {
        for regions in (0..200).map(Scenario::of_regions) {
            let faults = regions.iter().flat_map(|region| &region.faults);
            assert!(faults.enumerate().all(|(number, scheduled)| scheduled.number == number));
            for region in &regions {
                assert!(region.faults.iter().filter(|scheduled| scheduled.fault.loses_data()).count() <= 1);
            }
        }
    }
}
