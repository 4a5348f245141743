//! Injects the planned faults and ends them again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use starling_core::replica::DiskRoom;
use starling_storage::{Identity, MemoryEngine, begin_restored, inspect, salvage};

use super::{DiskLoss, Simulation, lock};
use crate::kernel::network::{HostId, Link, LinkQuality};
use crate::kernel::time::{SimTime, TICK};
use crate::scenario::InjectedFault;
use crate::witness::RollbackDetection;

/// The time within which healthy peers learn of a commit.
const PROGRESS_DELAY: Duration = Duration::from_secs(3);

impl Simulation {
    pub(super) fn start_fault(&mut self, index: usize) {
        let scenario = Arc::clone(&self.scenario);
        let scheduled = &scenario.faults[index];
        let fault = &scheduled.fault;
        self.transcript.note("fault", format!("{} begins: {}", scheduled.number, scenario.describe_fault(fault)));
        self.active_faults.insert(index);
        let had_effect = self.inject(fault);
        // Do not count a rollback yet: it takes effect only when the fault ends and the copy is restored.
        if had_effect && !matches!(fault, InjectedFault::DiskRollback { .. }) {
            self.injected.push(fault.name());
        }
    }

    /// Returns false if the fault had no effect, for example because the node was already down.
    fn inject(&mut self, fault: &InjectedFault) -> bool {
        match fault {
            InjectedFault::Partition { cuts, .. } | InjectedFault::WanCut { cuts, .. } => {
                cuts.iter().for_each(|link| self.network.cut(*link))
            }
            InjectedFault::Operator(action) => return self.start_action(*action),
            InjectedFault::Kill { node } => return self.take_down(node.0, true, 1.0),
            InjectedFault::PowerLoss { nodes, unsynced_kept } => {
                let were_up: Vec<bool> =
                    nodes.iter().map(|node| self.take_down(node.0, false, *unsynced_kept)).collect();
                return were_up.contains(&true);
            }
            InjectedFault::Pause { node } => {
                self.supervision[node.0].paused += 1;
                self.servers[node.0].pause(true);
                lock(&self.witness).pause_began(*node);
                return self.servers[node.0].is_up();
            }
            InjectedFault::Restart { node } => {
                self.stop(node.0);
                return self.servers[node.0].is_up();
            }
            InjectedFault::ConnectionResets { between: (a, b) } => self.network.reset_connections(*a, *b),
            InjectedFault::SilentConnections { links, only } => return self.network.silence_connections(links, *only),
            InjectedFault::NameOutage { outage, .. } => self.name_service.begin(*outage),
            InjectedFault::MembershipChange { joins, leaves } => self.request_membership_change(joins, leaves),
            InjectedFault::DeadMember { node, replacement } => {
                self.destroy(node.0);
                self.request_removal(*node, *replacement);
            }
            InjectedFault::ExpelledMember { node, cuts } => {
                cuts.iter().for_each(|link| self.network.cut(*link));
                self.request_removal(*node, None);
            }
            InjectedFault::LateShipments { links, delay } => self.network.delay_connections(links, *delay),
            InjectedFault::ReplicaCountChange { bucket, replicas } => self.request_replica_count(bucket, *replicas),
            InjectedFault::WeightChange { node, weight } => self.request_weight(*node, *weight),
            InjectedFault::SettingChange { node, setting, value } => self.request_setting(*node, *setting, *value),
            InjectedFault::FailingSync { node, unsynced_kept } => {
                self.supervision[node.0].unsynced_kept = *unsynced_kept;
                self.servers[node.0].disk.memory.fail_syncs(1);
            }
            InjectedFault::DiskWipe { node } => {
                self.take_down(node.0, false, 0.0);
                self.wipe_disk(node.0);
            }
            InjectedFault::DamagedRecord { node, position } => {
                return self.servers[node.0].disk.damage_record(*position);
            }
            InjectedFault::DiskRollback { node, stopped: false } => {
                let copy = self.servers[node.0].disk.memory.copy();
                self.disk_copies.insert(node.0, (self.now, copy));
            }
            InjectedFault::DiskRollback { node, stopped: true } => {
                self.supervision[node.0].copy_disk_on_exit = true;
                self.stop(node.0);
            }
            InjectedFault::ClockJump { node, millis } => self.servers[node.0].clock.jump(*millis),
            InjectedFault::DegradedLinks { .. }
            | InjectedFault::SlowDisk { .. }
            | InjectedFault::WriteStall { .. }
            | InjectedFault::FullDisk { .. }
            | InjectedFault::ClockDrift { .. } => self.apply_conditions(),
        }
        true
    }

    /// Does nothing if the fault is not active.
    pub(super) fn end_fault(&mut self, index: usize) {
        if !self.active_faults.remove(&index) {
            return;
        }
        let scenario = Arc::clone(&self.scenario);
        let scheduled = &scenario.faults[index];
        let fault = &scheduled.fault;
        self.transcript.note("fault", format!("{} ends: {}", scheduled.number, scenario.describe_fault(fault)));
        match fault {
            InjectedFault::Partition { cuts, .. } | InjectedFault::WanCut { cuts, .. } => {
                cuts.iter().for_each(|link| self.network.repair(*link))
            }
            InjectedFault::Kill { node } | InjectedFault::DiskWipe { node } | InjectedFault::Restart { node } => {
                self.bring_up(node.0);
            }
            InjectedFault::ExpelledMember { node, cuts } => {
                self.destroy(node.0);
                cuts.iter().for_each(|link| self.network.repair(*link));
            }
            InjectedFault::Operator(action) => self.end_action(*action),
            InjectedFault::LateShipments { links, .. } => self.network.delay_connections(links, Duration::ZERO),
            InjectedFault::PowerLoss { nodes, .. } => nodes.iter().for_each(|node| self.bring_up(node.0)),
            InjectedFault::Pause { node } => {
                self.supervision[node.0].paused -= 1;
                let paused = self.supervision[node.0].paused > 0;
                self.servers[node.0].pause(paused);
                if !paused {
                    lock(&self.witness).pause_ended(*node);
                }
            }
            InjectedFault::FailingSync { node, .. } => self.servers[node.0].disk.memory.fail_syncs(0),
            InjectedFault::ClockJump { node, millis } => self.servers[node.0].clock.jump(-millis),
            InjectedFault::NameOutage { outage, .. } => self.name_service.end(*outage),
            InjectedFault::DiskRollback { node, .. } => {
                if self.restore_disk_copy(node.0) {
                    self.injected.push(fault.name());
                }
            }
            InjectedFault::DegradedLinks { .. }
            | InjectedFault::SlowDisk { .. }
            | InjectedFault::WriteStall { .. }
            | InjectedFault::FullDisk { .. }
            | InjectedFault::ClockDrift { .. } => self.apply_conditions(),
            InjectedFault::ConnectionResets { .. }
            | InjectedFault::SilentConnections { .. }
            | InjectedFault::MembershipChange { .. }
            | InjectedFault::DeadMember { .. }
            | InjectedFault::ReplicaCountChange { .. }
            | InjectedFault::WeightChange { .. }
            | InjectedFault::SettingChange { .. }
            | InjectedFault::DamagedRecord { .. } => {}
        }
    }

    /// Sets network, disks and clocks to the combined effect of all active faults.
    pub(super) fn apply_conditions(&mut self) {
        let scenario = Arc::clone(&self.scenario);
        let mut degraded: BTreeMap<Link, LinkQuality> = BTreeMap::new();
        let count = self.servers.len();
        let (mut factors, mut full, mut drifts) = (vec![1; count], vec![false; count], vec![0; count]);
        let mut stalled: Vec<HostId> = Vec::new();
        for index in &self.active_faults {
            match &scenario.faults[*index].fault {
                InjectedFault::DegradedLinks { links, quality } => {
                    for link in links {
                        degraded.entry(*link).and_modify(|other| *other = other.worst_of(*quality)).or_insert(*quality);
                    }
                }
                InjectedFault::SlowDisk { node, factor } => factors[node.0] = (*factor).max(factors[node.0]),
                InjectedFault::WriteStall { nodes } => stalled.extend(nodes),
                InjectedFault::FullDisk { node } => full[node.0] = true,
                InjectedFault::ClockDrift { node, millis } => drifts[node.0] += millis,
                _ => {}
            }
        }
        self.network.set_link_qualities(degraded);
        for (index, server) in self.servers.iter().enumerate() {
            server.disk.set_slowdown(factors[index]);
            server.disk.set_stalled(stalled.contains(&server.host));
            let when_full = if index.is_multiple_of(2) { DiskRoom::ForDeletes } else { DiskRoom::None };
            server.disk.set_room(if full[index] { when_full } else { DiskRoom::Enough });
            server.clock.drift(drifts[index]);
        }
    }

    /// Stops the node cleanly and keeps it down.
    pub(super) fn stop(&mut self, index: usize) {
        self.supervision[index].down += 1;
        self.servers[index].terminate();
    }

    /// Kills the node and keeps it down. If `has_power` is false, its connections fall silent instead of being reset.
    /// Returns false if the node was already down.
    pub(super) fn take_down(&mut self, index: usize, has_power: bool, unsynced_kept: f64) -> bool {
        let was_up = self.servers[index].is_up();
        self.supervision[index].down += 1;
        self.supervision[index].restart_at = None;
        self.servers[index].kill(&self.network, has_power, unsynced_kept);
        was_up
    }

    /// Starts the node, unless another fault keeps it down.
    pub(super) fn bring_up(&mut self, index: usize) {
        self.supervision[index].down = self.supervision[index].down.saturating_sub(1);
        self.start_unless_down(index);
    }

    /// The member and its disk are lost for good.
    fn destroy(&mut self, index: usize) {
        self.take_down(index, false, 0.0);
        self.wipe_disk(index);
        self.dead_members.insert(index);
    }

    pub(super) fn wipe_disk(&mut self, index: usize) {
        let identity = self.names.identity_after_wipe(HostId(index)).clone();
        self.replace_disk(index, identity);
    }

    /// Replaces the disk by an empty one.
    pub(super) fn replace_disk(&mut self, index: usize, identity: Identity) {
        lock(&self.witness).disk_replaced(HostId(index), &identity);
        self.servers[index].wipe(identity, self.scenario.seed);
        let rolled_back_to = SimTime::default();
        let loss = DiskLoss { at: self.now, rolled_back_to, is_new: true, detection: RollbackDetection::Certain };
        self.disk_losses.entry(index).or_default().push(loss);
        self.observe_disk(index);
        self.apply_conditions();
    }

    /// Replaces a damaged disk by a new disk that holds all records that are still readable.
    pub(super) fn salvage_disk(&mut self, index: usize, identity: Identity) {
        let damaged = MemoryEngine::open(self.servers[index].disk.memory.clone());
        self.replace_disk(index, identity);
        let new = MemoryEngine::open(self.servers[index].disk.memory.clone());
        salvage(&damaged, &new).expect("the log of a damaged disk can be read");
        begin_restored(&damaged, &new, &self.servers[index].identity).expect("the new disk can be written");
    }

    /// Replaces the disk by its earlier copy. Returns false if there is no copy.
    fn restore_disk_copy(&mut self, index: usize) -> bool {
        if std::mem::take(&mut self.supervision[index].copy_disk_on_exit) {
            // The node has not stopped in time, so nothing was copied.
            self.bring_up(index);
            return false;
        }
        let Some((rolled_back_to, copy)) = self.disk_copies.remove(&index) else { return false };
        self.servers[index].kill(&self.network, true, 1.0);
        self.servers[index].disk.memory.restore(&copy);
        let engine = MemoryEngine::open(copy);
        let started = inspect::starts(&engine).expect("the product reads what it writes");
        let records: Vec<_> = inspect::records(&engine).filter_map(Result::ok).collect();
        let epoch = inspect::epoch(&engine).expect("the product reads what it writes");
        let is_witnessed = self.have_peers_seen_progress(index, rolled_back_to);
        let detection = lock(&self.witness).disk_rolled_back(HostId(index), started, epoch, records, is_witnessed);
        let loss = DiskLoss { at: self.now, rolled_back_to, is_new: false, detection };
        self.disk_losses.entry(index).or_default().push(loss);
        self.start_unless_down(index);
        true
    }

    /// Whether the peers must know that the node has synced more than its copy holds (R34). Any other fault may have kept
    /// that from them.
    fn have_peers_seen_progress(&self, index: usize, copied: SimTime) -> bool {
        let faults = self.scenario.faults.iter().filter(|it| !matches!(it.fault, InjectedFault::Operator(_)));
        let reported = SimTime::from_start(self.now.since_start().saturating_sub(PROGRESS_DELAY));
        faults.count() == 1 && lock(&self.witness).has_synced_record(HostId(index), copied + TICK..reported)
    }
}
