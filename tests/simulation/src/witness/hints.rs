//! Checks the hints of each key, and that a node drops a held copy only after all primaries have it.

use std::collections::BTreeSet;
use std::sync::Arc;

use starling_core::clock::Clock;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::ring::Ring;
use starling_storage::inspect::HeldRecord;

use super::{Invariant, Witness};
use crate::kernel::network::HostId;
use crate::names;

impl Witness {
    pub(super) fn check_hints(&mut self, host: HostId, key: &ObjectKey) {
        self.count_check(Invariant::HintsConsistent);
        let disk = self.disk(host);
        let (index, record) = (disk.hints_of(key), disk.record(key));
        let markers = record.map(|record| record.hints_for.clone()).unwrap_or_default();
        let list = |nodes: &BTreeSet<NodeId>| {
            nodes.iter().map(|node| self.names.node(*node)).collect::<Vec<String>>().join(" ")
        };
        let mut problem = (index != markers)
            .then(|| format!("the hint index has [{}], and the record [{}]", list(&index), list(&markers)));
        if let Some(record) = record
            && let Some(ring) = self.ring_log.ring_at(record.hinted_in, host)
        {
            problem =
                self.false_confirmation(key, record).or_else(|| self.missing_hint(host, key, record, ring)).or(problem);
        }
        if let Some(problem) = problem {
            let what = format!("{}, {}: {problem}", self.names.host(host), names::key(key));
            self.report_violation(Invariant::HintsConsistent, what);
        }
    }

    /// Finds a missing hint. In each layout in which the holder is not a primary, at least one primary must have
    /// confirmed the copy or be the target of a hint. A holder that is a primary in no layout needs a confirmation or a
    /// hint for every primary.
    fn missing_hint(&self, host: HostId, key: &ObjectKey, record: &HeldRecord, ring: &Ring) -> Option<String> {
        let holder = self.names.identity(host).node;
        // A former primary holds its copy without hints until the ring change retargets it.
        if record.hinted_in.is_none() && self.ring_log.has_been_primary(holder, key) {
            return None;
        }
        let primaries = ring.primaries(key);
        let is_hinted = |primary: &&NodeId| record.hints_for.contains(primary) || record.confirmed_by.contains(primary);
        let mut foreign_layouts = primaries.written().iter().filter(|layout| !layout.contains(&holder));
        let missing = foreign_layouts.find_map(|layout| {
            let one_is_enough = primaries.contains(holder);
            let is_enough = one_is_enough && layout.iter().any(|primary| is_hinted(&primary));
            layout.iter().find(|primary| !is_enough && !is_hinted(primary))
        })?;
        Some(format!("it holds a copy without a hint for {}", self.names.node(*missing)))
    }

    fn false_confirmation(&self, key: &ObjectKey, record: &HeldRecord) -> Option<String> {
        let clock = record.object.clock();
        let lacks = |node: &&NodeId| {
            self.node_indexes.get(node).is_some_and(|index| !self.can_have_confirmed(*index, key, clock))
        };
        let node = record.confirmed_by.iter().find(lacks).filter(|_| !self.is_purged(key))?;
        let held = self.node_indexes.get(node).and_then(|index| self.disks[*index].record(key));
        let held = held.map_or_else(|| "nothing".to_owned(), |held| self.names.clock(held.object.clock()));
        let (node, clock) = (self.names.node(*node), self.names.clock(clock));
        Some(format!("it has a confirmation of {clock} from {node}, which holds {held}"))
    }

    pub(super) fn check_dropped_copy(&mut self, host: HostId, key: &ObjectKey, dropped: &HeldRecord) {
        self.count_check(Invariant::HintsDroppedWhenConfirmed);
        let primaries_in = |ring: Option<&Arc<Ring>>| ring.map(|ring| ring.primaries(key).all()).unwrap_or_default();
        let mut primaries = primaries_in(self.ring_log.ring_at(dropped.hinted_in, host));
        // The same batch may have retargeted the hints. Former primaries then need no copy.
        let present = primaries_in(self.ring_log.ring_of(host));
        primaries.retain(|primary| present.contains(primary));
        let clock = dropped.object.clock();
        let primaries = self.indexes(&primaries).into_iter();
        let missing: Vec<String> = primaries
            .filter(|primary| !self.can_have_confirmed(*primary, key, clock))
            .map(|primary| self.names.host(HostId(primary)))
            .collect();
        if missing.is_empty() {
            // After a rollback of its disk, a node can hand off an older version than before.
            self.confirmed_drops.entry((host.0, key.clone())).or_default().merge(clock);
        } else {
            let what = format!(
                "{} dropped its copy of {} at {}, which {} lacks",
                self.names.host(host),
                names::key(key),
                self.names.clock(clock),
                missing.join(" and ")
            );
            self.report_violation(Invariant::HintsDroppedWhenConfirmed, what);
        }
        self.check_acknowledged_writes(key);
    }

    /// Whether a node can rightly have confirmed this clock. That is so if the node covers the clock now. It is also so
    /// if the node covered the clock earlier, and then lost a disk, removed the tombstone, or handed off its copy as a
    /// former primary. The last case counts because nodes that have not heard of the ring change still rely on that
    /// copy.
    fn can_have_confirmed(&self, index: usize, key: &ObjectKey, clock: &Clock) -> bool {
        let has_removed = self.has_removed_tombstone(index, key) && self.is_removed_tombstone(key, clock);
        let is_former_primary = !self.primaries(key).contains(&index);
        let handed_off = self.confirmed_drops.get(&(index, key.clone())).filter(|_| is_former_primary);
        has_removed
            || self.disks[index].has_covered(key, clock)
            || handed_off.is_some_and(|handed_off| handed_off.covers_all(clock))
    }
}
