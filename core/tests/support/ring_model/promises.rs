//! What has to hold after every step, and in the end.

use starling_core::ids::NodeId;
use starling_core::ring::Phase;

use super::{Run, WriteNumber, Writes, holds, writes_in};
use crate::support::ensure;

impl Run {
    /// A copy on any node counts in each layout in effect. Each acknowledged write has the copies of its quorum, except those
    /// on lost disks.
    pub(super) fn check(&self) -> Result<(), String> {
        let preference = self.ring.preference(&self.key);
        for node in self.nodes.keys() {
            let owed = preference.primaries().confirmers_of(*node);
            let counts = |primaries: &Vec<NodeId>| primaries.iter().any(|p| p == node || owed.contains(p));
            ensure!(
                preference.primaries().written().iter().all(counts),
                "a copy on {node} does not count in each layout"
            );
        }
        for (write, acknowledged) in &self.acknowledged {
            let holders = self.nodes.values().filter(|node| holds(node, *write)).count();
            let due = acknowledged.copies.saturating_sub(self.lost_copies_of(*write));
            ensure!(holders >= due, "write {write} has {holders} copies instead of {due}");
        }
        Ok(())
    }

    /// Without further failures the ring settles, all primaries have all data, and no other node has any.
    pub(super) fn end_without_failures(&mut self) -> Result<(), String> {
        self.in_flight.clear();
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        for round in 0..40 {
            for id in &all {
                for _ in 0..self.log.len() {
                    self.send_next_decree(*id, *id);
                    self.deliver_all()?;
                }
            }
            // If the only member has lost its disk, all data is lost.
            let Some(by) = all.iter().copied().find(|id| self.serves(*id)) else { return Ok(()) };
            if round == 0 {
                self.register(by);
                continue;
            }
            self.run_anti_entropy();
            for id in &all {
                self.compare(*id);
                self.pull(*id);
                self.offer(*id);
                self.deliver_all()?;
            }
            self.ask_progress(by);
            self.deliver_all()?;
            self.advance(by);
        }
        ensure!(self.ring.phase() == Phase::Settled, "the ring is still in phase {}", self.ring.phase());
        let rebuilding = self.nodes.iter().find(|(id, node)| self.serves(**id) && !node.has_all_data());
        ensure!(rebuilding.is_none(), "{:?} still rebuilds its data", rebuilding.map(|(id, _)| id));
        let primaries = self.ring.primaries(&self.key).all();
        for (id, node) in &self.nodes {
            if primaries.contains(id) && !node.disk_lost {
                let due: Writes = self.acknowledged.keys().copied().filter(|write| self.survives(*write)).collect();
                let missing: Vec<WriteNumber> = due.into_iter().filter(|write| !holds(node, *write)).collect();
                ensure!(missing.is_empty() || !self.all_disks_work(), "at the end {id} lacks {missing:?}");
            } else if !self.ring.is_dead(*id) && self.ring.departure_of(*id).is_none() {
                let held = writes_in(&node.record.object);
                ensure!(held.is_empty(), "{id} is no primary and still holds {held:?}");
            }
        }
        Ok(())
    }

    /// With a lost disk, hints for its node stay undelivered.
    fn all_disks_work(&self) -> bool {
        self.nodes.values().all(|node| !node.disk_lost)
    }
}
