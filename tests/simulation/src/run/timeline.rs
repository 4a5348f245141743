//! Watches the nodes that stop, have lost data or wait for a fill, because only the run can tell how long they stay
//! faulty.

use super::{Simulation, lock};
use crate::kernel::network::HostId;

impl Simulation {
    pub(super) fn update_timeline(&mut self) {
        for (index, server) in self.servers.iter().enumerate() {
            let (is_damaged, has_lost_disk) = (server.disk.memory.is_damaged(), self.disk_losses.contains_key(&index));
            let is_rebuilding = || server.store().is_some_and(|store| store.rebuilding_count() > 0);
            if is_damaged || (has_lost_disk && (!self.serves(index) || is_rebuilding())) {
                lock(&self.witness).timeline.node_incomplete(server.host, self.now);
            }
            if server.is_stopping() {
                lock(&self.witness).timeline.node_stopping(server.host, self.now);
            }
            if lock(&self.witness).disk(server.host).hints().next().is_some() {
                lock(&self.witness).timeline.hints_held(server.host, self.now);
            }
            if self.scenario.region.is_some()
                && lock(&self.shared).finished_clients < self.scenario.active_clients
                && let Some(ring) = server.node().and_then(|node| node.cluster.store.ring())
            {
                let filling = ring.mesh().links.values().flat_map(|link| &link.filling);
                filling.for_each(|bucket| lock(&self.witness).timeline.bucket_filling(bucket, self.now));
                if self.scenario.links_late() && ring.mesh().links.len() + 1 < self.scenario.region_count() {
                    lock(&self.witness).timeline.link_missing(self.now);
                }
            }
            // One lost disk must close nothing.
            if self.disk_losses.len() > 1 {
                for partition in server.store().map(|store| store.closed_partitions()).unwrap_or_default() {
                    lock(&self.witness).timeline.partition_closed(partition, self.now);
                }
            }
        }
    }

    /// Whether a member has lost data and does not serve. A node that has left the ring is not missed.
    pub(super) fn lacks_member(&self) -> bool {
        (0..self.servers.len()).any(|index| self.is_away(index) && lock(&self.witness).is_member(HostId(index)))
    }
}
