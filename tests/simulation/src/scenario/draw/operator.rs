//! Adds the operator's actions to the scenarios of a run. They have a random stream of their own.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_core::object::SiblingMode;

use super::both_ways;
use super::regions::{any, millis};
use crate::kernel::network::HostId;
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::SimTime;
use crate::scenario::{InjectedFault, OperatorAction, PartitionShape, Scenario, ScheduledFault, WanCut};
use crate::workload;

/// Long enough for two rollbacks, and for requests that must succeed after a single rollback.
const LOAD: Duration = Duration::from_secs(36);
/// The time in which a node stops cleanly.
const STOP: Duration = Duration::from_millis(1_500);
/// No packet within a cluster is under way for this long.
const DOWNTIME: Duration = Duration::from_secs(1);
/// The time that a link usually takes.
const LINKING: Duration = Duration::from_secs(4);

impl Scenario {
    /// Takes the scenario of a single cluster, or one scenario for each region.
    pub fn add_operator(clusters: &mut [Scenario]) {
        let rng = &mut rng_for(clusters[0].run_seed(), "the operator's actions");
        let kept_faults = if rng.random_bool(0.5) { 0.0 } else { 0.5 };
        clusters.iter_mut().for_each(|cluster| cluster.make_room(kept_faults, rng));
        if rng.random_bool(0.3) {
            add_mode_change(clusters, rng);
        }
        match clusters {
            [cluster] => cluster.add_cluster_actions(rng),
            _ => add_region_actions(clusters, rng),
        }
        clusters.iter_mut().for_each(|cluster| cluster.faults.sort_by_key(|scheduled| scheduled.start));
        let faults = clusters.iter_mut().flat_map(|cluster| &mut cluster.faults);
        faults.enumerate().for_each(|(number, scheduled)| scheduled.number = number);
    }

    /// Keeps a share of the faults. No disk is lost, so nothing but a rollback excuses a lost write. No member leaves,
    /// because a rollback may undo the join that makes up for it.
    fn make_room(&mut self, share: f64, rng: &mut SimRng) {
        self.faults.retain(|ScheduledFault { fault, .. }| {
            let shrinks = matches!(fault, InjectedFault::MembershipChange { leaves, .. } if !leaves.is_empty());
            !(fault.loses_data() || fault.is_permanent() || shrinks) && rng.random_bool(share)
        });
        for scheduled in self.faults.iter_mut().filter(|scheduled| scheduled.fault.changes_ring()) {
            scheduled.duration += LOAD - self.load;
        }
        self.load = LOAD;
    }

    fn add_cluster_actions(&mut self, rng: &mut SimRng) {
        let start = self.load_start() + millis(2_000..6_000, rng);
        if rng.random_bool(0.25) {
            let node = HostId(rng.random_range(0..self.members));
            self.schedule(start, millis(1_000..12_000, rng), InjectedFault::DiskRollback { node, stopped: false });
        } else {
            let copied = self.add_snapshot(start, rng);
            let mut back = self.act(copied + millis(500..8_000, rng), DOWNTIME, OperatorAction::Rollback);
            if rng.random_bool(0.3) {
                back = self.act(back + millis(500..4_000, rng), DOWNTIME, OperatorAction::Rollback);
            }
            if rng.random_bool(0.4) {
                self.add_rolling_restart(back);
            } else if rng.random_bool(0.4) {
                // Few later writes hide what this rollback leaves behind.
                self.act(self.load_start() + (LOAD - millis(1_500..4_000, rng)), DOWNTIME, OperatorAction::Rollback);
            }
        }
        if rng.random_bool(0.3) {
            let (gap, staggered) = (millis(0..3_000, rng), if rng.random_bool(0.5) { 2 } else { self.nodes });
            let action = OperatorAction::StaggeredRollback { gap, staggered };
            self.act(self.load_end(), Duration::ZERO, action);
        }
    }

    /// Returns when the disks are copied.
    fn add_snapshot(&mut self, start: SimTime, rng: &mut SimRng) -> SimTime {
        let stopped = rng.random_bool(0.6);
        self.act(start, if stopped { STOP } else { Duration::ZERO }, OperatorAction::Snapshot { stopped })
    }

    /// The clients are cut off meanwhile, so each key gets its first write after the restarts.
    fn add_rolling_restart(&mut self, start: SimTime) {
        let mut elapsed = STOP;
        for node in (0..self.members).map(HostId) {
            self.schedule(start + elapsed, DOWNTIME, InjectedFault::Restart { node });
            elapsed += DOWNTIME * 2;
        }
        let hosts: Vec<HostId> = (0..self.nodes + self.clients).map(HostId).collect();
        let cuts = both_ways(&hosts[..self.nodes], &hosts[self.nodes..]).into_iter().collect();
        let cut = InjectedFault::Partition { shape: PartitionShape::FromClients, cuts, period: None };
        self.schedule(start, elapsed, cut);
    }

    /// Returns when the action ends.
    fn act(&mut self, start: SimTime, duration: Duration, action: OperatorAction) -> SimTime {
        self.schedule(start, duration, InjectedFault::Operator(action));
        start + duration
    }
}

fn add_mode_change(clusters: &mut [Scenario], rng: &mut SimRng) {
    let bucket = workload::bucket(clusters[0].single_keys().choose(rng).expect("not empty"));
    let mode = if bucket == workload::SESSIONS { SiblingMode::Keep } else { SiblingMode::LastWriteWins };
    let first = any(clusters, rng);
    let start = first.load_start() + millis(2_000..32_000, rng);
    first.act(start, millis(0..4_000, rng), OperatorAction::SiblingMode { bucket, mode });
}

fn add_region_actions(regions: &mut [Scenario], rng: &mut SimRng) {
    let mut linked = regions[0].load_start();
    if rng.random_bool(0.5) {
        let first = linked + millis(300..6_000, rng);
        for region in regions.iter_mut() {
            linked = linked.max(region.act(first + millis(0..2_000, rng), LINKING, OperatorAction::LateLink));
        }
    }
    if rng.random_bool(0.4) {
        let region = any(regions, rng);
        let other = *region.region_mut().others().choose(rng).expect("not empty");
        region.act(linked + millis(0..16_000, rng), millis(500..12_000, rng), OperatorAction::PauseLink { other });
    }
    // The checker demands fresh reads of the first region, so that region stays.
    let number = rng.random_range(1..regions.len());
    match rng.random_range(0..10) {
        0..5 => add_region_rollback(regions, number, linked, rng),
        5..9 => {
            regions[number].act(linked + millis(0..20_000, rng), Duration::ZERO, OperatorAction::Unlink);
        }
        _ => {}
    }
}

/// The snapshot holds some short-lived keys, whose tombstones are often removed everywhere before the rollback.
fn add_region_rollback(regions: &mut [Scenario], number: usize, linked: SimTime, rng: &mut SimRng) {
    let region = &mut regions[number];
    let copied = region.add_snapshot(linked + millis(2_000..4_000, rng), rng);
    let undone = if rng.random_bool(0.2) { millis(100..3_000, rng) } else { millis(8_000..16_000, rng) };
    region.act(copied + undone, DOWNTIME, OperatorAction::Rollback);
    if rng.random_bool(0.4) {
        // The region takes writes before another region can tell it of the rollback.
        let hosts = region.region_mut();
        let cuts = both_ways(&hosts.nodes[number], &hosts.foreign_nodes()).into_iter().collect();
        let cut = InjectedFault::WanCut { shape: WanCut::Isolated, cuts };
        region.schedule(copied + undone, millis(3_000..10_000, rng), cut);
    }
    for life in regions.iter_mut().flat_map(|region| &mut region.region_mut().lives).step_by(2) {
        (life.written, life.deleted) = (linked, copied + millis(500..2_000, rng));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_ends_within_the_load() {
        for mut clusters in
            (0..300).flat_map(|seed| [vec![Scenario::from_seed(seed, false)], Scenario::of_regions(seed)])
        {
            Scenario::add_operator(&mut clusters);
            for cluster in &clusters {
                assert!(cluster.faults.iter().all(|it| it.start + it.duration <= cluster.load_end()));
            }
        }
    }
}
