//! Follows a whole cluster back to a snapshot, or to empty disks. The ledger keeps the dots of the undone time, because
//! clients and other regions still know them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use starling_checker::ValueId;
use starling_core::clock::{Clock, Dot};
use starling_core::ids::RequestId;
use starling_core::layout::LayoutVersion;
use starling_core::name::ObjectKey;
use starling_storage::Identity;

use super::ledger::CurrentDots;
use super::ring_log::RingLog;
use super::tombstones::Unmarked;
use super::{Clocks, DiskMirror, Invariant, Witness};
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::names;

/// The part of the witness's knowledge that goes back with the disks.
#[derive(Clone)]
pub struct ClusterState {
    at: SimTime,
    ring_log: RingLog,
    held_at_layout: BTreeMap<(LayoutVersion, usize), Clocks>,
    disks: Vec<DiskMirror>,
    confirmed_drops: BTreeMap<(usize, ObjectKey), Clock>,
    acknowledged: BTreeMap<ObjectKey, BTreeMap<RequestId, usize>>,
    removed_here: Clocks,
    unmarked: Unmarked,
    /// None in a region, whose undone writes can live on in other regions.
    dots: Option<CurrentDots>,
}

impl Witness {
    pub fn cluster_state(&self) -> ClusterState {
        ClusterState {
            at: time::now(),
            ring_log: self.ring_log.clone(),
            held_at_layout: self.held_at_layout.clone(),
            disks: self.disks.clone(),
            confirmed_drops: self.confirmed_drops.clone(),
            acknowledged: self.acknowledged.clone(),
            removed_here: self.removed_here.clone(),
            unmarked: self.unmarked.clone(),
            dots: self.names.region().is_none().then(|| self.ledger().current_dots()),
        }
    }

    pub fn cluster_rolled_back(&mut self, state: ClusterState) {
        self.rollbacks.push(state.at..time::now());
        let histories = self.ledger().histories();
        self.ended_histories = histories;
        self.is_outdated = self.names.region().is_some();
        // Another region may already count these disks for a write that waits for regions.
        for (index, disk) in self.disks.iter().enumerate().filter(|_| self.is_outdated) {
            disk.clocks().iter().for_each(|(key, clock)| self.ledger().disk_lost(self.public_id(index), key, clock));
        }
        for (disk, copy) in self.disks.iter().zip(&state.disks) {
            let undone = disk.records().filter(|record| !copy.covers(&record.place.key, record.object.clock()));
            undone.for_each(|record| self.timeline.copy_dropped(&record.place.key, time::now()));
        }
        self.return_to(state);
    }

    pub fn cluster_replaced(&mut self, identities: Vec<Identity>) {
        self.return_to(ClusterState {
            at: time::now(),
            ring_log: RingLog::new(identities.len()),
            held_at_layout: BTreeMap::new(),
            disks: identities.iter().map(|identity| DiskMirror::new(identity.directory)).collect(),
            confirmed_drops: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            removed_here: BTreeMap::new(),
            unmarked: BTreeMap::new(),
            dots: None,
        });
        (self.identities, self.is_outdated) = (identities, false);
    }

    fn return_to(&mut self, state: ClusterState) {
        self.ring_log.return_to(state.ring_log);
        self.held_at_layout = state.held_at_layout;
        self.disks = state.disks;
        self.confirmed_drops = state.confirmed_drops;
        self.acknowledged = state.acknowledged;
        self.removed_here = state.removed_here;
        self.unmarked = state.unmarked;
        self.pending_calls.clear();
        self.index_calls.clear();
        self.strict.cluster_rolled_back();
        if let Some(dots) = state.dots {
            self.ledger().return_to(dots);
        }
    }

    /// Whether the clock covers a write that no disk has, and that tombstone GC has not removed.
    pub fn is_undone(&self, key: &ObjectKey, clock: &Clock) -> bool {
        let mut known = self.ledger().removed_tombstones(key);
        self.disks.iter().filter_map(|disk| disk.record(key)).for_each(|record| known.merge(record.object.clock()));
        !known.covers_all(clock)
    }

    /// A tail may bring back what this region holds of the keys whose tombstones were removed.
    pub fn tail_begins(&mut self) {
        let mut values = BTreeSet::new();
        for record in self.disks.iter().flat_map(DiskMirror::records) {
            let (key, object) = (&record.place.key, &record.object);
            if self.ledger().removed_tombstones(key).is_empty() {
                continue;
            }
            self.ledger().in_tails.entry(key.clone()).or_default().merge(object.clock());
            let shown = self.shown_values(key, object, time::wall());
            values
                .extend(shown.iter().flat_map(|value| ValueId::shown_in(key, value)).map(|value| (key.clone(), value)));
        }
        self.values_in_tail = values;
    }

    /// Whether the node has synced a record during this time.
    pub fn has_synced_record(&self, host: HostId, during: Range<SimTime>) -> bool {
        self.record_syncs.iter().any(|(node, at)| *node == host && during.contains(at))
    }

    /// A node cannot know which of its histories the undone time has continued, so it must continue none (R3).
    pub(super) fn check_history_is_open(&mut self, key: &ObjectKey, minted: &Dot) {
        if self.ended_histories.contains(&minted.history) {
            let (key, dot) = (names::key(key), self.names.dot(minted));
            let what = format!("{key}: {dot} continues a history from before the rollback");
            self.report_violation(Invariant::OneValuePerDot, what);
        }
    }
}
