//! Copies all disks of a cluster at one instant, and brings the cluster back to that instant. Clients and consumers keep
//! running, with the contexts and cursors of the undone time.

use starling_storage::MemoryDisk;

use crate::run::{Simulation, lock};
use crate::witness::ClusterState;

pub(super) struct Snapshot {
    disks: Vec<MemoryDisk>,
    witnessed: ClusterState,
    acknowledged_settings: usize,
}

impl Simulation {
    /// Does nothing in a region that is not linked yet.
    pub(super) fn take_snapshot(&mut self) {
        self.operator_state.snapshot = self.missing_link().is_none().then(|| Snapshot {
            disks: self.servers.iter().map(|server| server.disk.memory.copy()).collect(),
            witnessed: lock(&self.witness).cluster_state(),
            acknowledged_settings: lock(&self.shared).acknowledged_settings.len(),
        });
    }

    /// Leaves all nodes down. Returns false if there is no snapshot.
    pub(super) fn roll_back(&mut self) -> bool {
        for index in 0..self.servers.len() {
            self.take_down(index, true, 1.0);
        }
        let Some(snapshot) = &self.operator_state.snapshot else { return false };
        self.servers.iter().zip(&snapshot.disks).for_each(|(server, copy)| server.disk.memory.restore(copy));
        lock(&self.witness).cluster_rolled_back(snapshot.witnessed.clone());
        lock(&self.shared).undo_settings_after(snapshot.acknowledged_settings);
        self.demand_resets();
        true
    }
}
