//! Checks that a new primary, and a member with a new disk, has all data before it counts in reads (R8, R16).

use starling_core::clock::Clock;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::ring::Ring;
use starling_core::token::Partition;
use starling_storage::Identity;

use super::ring_log::RingEvent;
use super::{Invariant, Witness};
use crate::kernel::network::HostId;
use crate::kernel::time::SimTime;
use crate::names;

impl Witness {
    /// Whether reads have begun to use another sibling mode for the bucket after that time.
    pub fn has_changed_mode(&self, bucket: &BucketName, after: SimTime) -> bool {
        let rings = self.ring_log.rings_during(&(after.0..=after.0));
        rings.last().zip(self.ring()).is_some_and(|(then, now)| then.mode_since(bucket) < now.mode_since(bucket))
    }

    pub(super) fn ring_event(&mut self, host: HostId, event: RingEvent) {
        if let Some(ring) = self.ring() {
            self.ledger().ring_synced(ring);
        }
        match event {
            RingEvent::LayoutBegun(version) => {
                self.held_at_layout.insert((version, host.0), self.disk(host).clocks());
            }
            RingEvent::DirectoryRegistered(directory) => {
                self.held_at_registration.insert((directory, host.0), self.disk(host).clocks());
            }
            RingEvent::ReadsSwitched { before, after } => self.check_new_primaries(&before, &after),
            RingEvent::Other => {}
        }
    }

    /// Runs when reads switch to a new layout. Each new primary must have everything that the old primaries held when
    /// they began to write to both layouts.
    fn check_new_primaries(&mut self, before: &Ring, after: &Ring) {
        self.count_check(Invariant::NewPrimariesComplete);
        let mut problems = Vec::new();
        for source in before.read().members().iter().map(|member| member.node) {
            let Some(index) = self.node_indexes.get(&source) else { continue };
            let Some(held) = self.held_at_layout.get(&(after.read().version(), *index)) else { continue };
            if before.is_dead(source) || self.disks[*index].has_lost_a_disk() {
                continue;
            }
            for (key, clock) in held {
                let old_primaries = before.read().primaries_of(key);
                if !old_primaries.contains(&source) || self.is_removed_tombstone(key, clock) || self.is_purged(key) {
                    continue;
                }
                let lacks = |node: &NodeId| {
                    let index = self.node_indexes.get(node);
                    index.is_some_and(|index| !self.disks[*index].has_covered(key, clock))
                };
                let new_primaries = after.read().primaries_of(key).into_iter();
                let new_primaries = new_primaries.filter(|node| !old_primaries.contains(node));
                problems.extend(new_primaries.filter(lacks).map(|node| {
                    let (node, source) = (self.names.node(node), self.names.node(source));
                    format!("reads use {node}, which lacks what {source} held of {}", names::key(key))
                }));
            }
        }
        for problem in problems {
            self.report_violation(Invariant::NewPrimariesComplete, problem);
        }
    }

    /// Checks a partition that a node with a new disk has declared rebuilt. The node must have everything that each
    /// other primary held when that primary learned of the new disk.
    pub(super) fn check_rebuilt(&mut self, host: HostId, partition: Partition) {
        let Identity { node, directory, .. } = self.identities[host.0].clone();
        let Some(ring) = self.ring_log.ring_of(host).cloned() else { return };
        let layout = ring.read();
        let primaries: Vec<NodeId> = layout.primaries(partition, layout.replicas()).collect();
        if !primaries.contains(&node) {
            return;
        }
        self.count_check(Invariant::RebuiltDisksComplete);
        for source in primaries.into_iter().filter(|source| *source != node && !ring.is_dead(*source)) {
            let index = self.node_indexes[&source];
            if self.disks[index].has_lost_a_disk() {
                continue;
            }
            let lacks = |(key, clock): (&ObjectKey, &Clock)| {
                let is_own = layout.partition_of(key) == partition && layout.primaries_of(key).contains(&node);
                let is_complete = self.disk(host).covers(key, clock) || self.is_removed_tombstone(key, clock);
                (is_own && !is_complete && !self.is_purged(key)).then(|| names::key(key))
            };
            let missing = match self.held_at_registration.get(&(directory, index)) {
                Some(held) => held.iter().find_map(lacks),
                None => Some(format!("all keys, because {} has not heard of the new disk", self.names.node(source))),
            };
            if let Some(missing) = missing {
                let (host, source) = (self.names.host(host), self.names.node(source));
                let what = format!(
                    "{host} declares partition {partition} complete, but lacks what {source} held of {missing}"
                );
                self.report_violation(Invariant::RebuiltDisksComplete, what);
            }
        }
    }
}
