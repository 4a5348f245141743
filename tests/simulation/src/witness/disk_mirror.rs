//! The synced contents of one disk, reconstructed from its batches.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use starling_core::clock::Clock;
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::ObjectKey;
use starling_core::token::{Partition, PartitionCount};
use starling_storage::engine::Change;
use starling_storage::inspect::{self, HeldRecord};
use starling_storage::{Batch, Space};

use crate::kernel::time::SimTime;

/// The clocks on all earlier disks of a node.
#[derive(Clone)]
pub struct LostDisks {
    /// When the most recent of these disks was lost.
    pub at: SimTime,
    pub clocks: BTreeMap<ObjectKey, Clock>,
}

#[derive(Clone)]
pub struct DiskMirror {
    pub directory: DirectoryId,
    lost: Option<LostDisks>,
    records: BTreeMap<ObjectKey, HeldRecord>,
    /// The hint index: the targets of each key.
    hints: BTreeMap<ObjectKey, BTreeSet<NodeId>>,
    trees: BTreeMap<Vec<u8>, Bytes>,
    /// The records that the last batch changed, as they were before it.
    replaced: BTreeMap<ObjectKey, Option<HeldRecord>>,
}

impl DiskMirror {
    pub fn new(directory: DirectoryId) -> DiskMirror {
        let (records, hints, trees, replaced) = Default::default();
        DiskMirror { directory, lost: None, records, hints, trees, replaced }
    }

    pub fn after_loss(directory: DirectoryId, lost: LostDisks) -> DiskMirror {
        DiskMirror { lost: Some(lost), ..DiskMirror::new(directory) }
    }

    pub fn has_lost_a_disk(&self) -> bool {
        self.lost.is_some()
    }

    pub fn lost_clocks(&self) -> BTreeMap<ObjectKey, Clock> {
        self.lost.as_ref().map(|lost| lost.clocks.clone()).unwrap_or_default()
    }

    pub fn record(&self, key: &ObjectKey) -> Option<&HeldRecord> {
        self.records.get(key)
    }

    pub fn records(&self) -> impl Iterator<Item = &HeldRecord> {
        self.records.values()
    }

    pub fn clocks(&self) -> BTreeMap<ObjectKey, Clock> {
        self.records().map(|record| (record.place.key.clone(), record.object.clock().clone())).collect()
    }

    pub fn hints_of(&self, key: &ObjectKey) -> BTreeSet<NodeId> {
        self.hints.get(key).cloned().unwrap_or_default()
    }

    /// All hints, each with its target.
    pub fn hints(&self) -> impl Iterator<Item = (&ObjectKey, NodeId)> {
        self.hints.iter().flat_map(|(key, targets)| targets.iter().map(move |target| (key, *target)))
    }

    pub fn covers(&self, key: &ObjectKey, clock: &Clock) -> bool {
        self.record(key).is_some_and(|held| held.object.clock().covers_all(clock))
    }

    /// Whether this disk or a lost predecessor covers the clock. Lost disks count, because a confirmation that was
    /// given before the loss was correct.
    pub fn has_covered(&self, key: &ObjectKey, clock: &Clock) -> bool {
        self.has_covered_since(SimTime::default(), key, clock)
    }

    /// Like `has_covered`, but lost disks count only if the latest loss was at `time` or later.
    pub fn has_covered_since(&self, time: SimTime, key: &ObjectKey, clock: &Clock) -> bool {
        let lost = self.lost.as_ref().filter(|lost| lost.at >= time).and_then(|lost| lost.clocks.get(key));
        self.covers(key, clock) || lost.is_some_and(|lost| lost.covers_all(clock))
    }

    /// Sets the contents of a disk that was restored from an old copy.
    pub fn restore(&mut self, records: impl IntoIterator<Item = HeldRecord>, partitions: PartitionCount) {
        for record in records {
            let key = record.place.key.clone();
            self.hints.insert(key.clone(), record.hints_for.clone());
            self.records.insert(key, record);
        }
        self.trees = inspect::trees_of(self.records.values(), partitions);
    }

    /// Compares the hash tree leaves of a partition with its records. The tree's sums are only in memory, so the final
    /// checks verify those.
    pub fn has_correct_tree(&self, partition: Partition, partitions: PartitionCount) -> bool {
        let records = self.records.values().filter(|record| record.place.partition == partition);
        let expected = inspect::trees_of(records, partitions);
        let is_compared = |(key, _): &(&Vec<u8>, &Bytes)| {
            !inspect::is_sum(key) && inspect::tree_partition(key).is_ok_and(|of| of == partition)
        };
        self.trees.iter().filter(is_compared).eq(expected.iter().filter(is_compared))
    }

    /// Returns the keys whose records or hints have changed.
    pub fn apply(&mut self, batch: &Batch) -> BTreeSet<ObjectKey> {
        self.replaced.clear();
        batch.changes().iter().filter_map(|change| self.apply_change(change)).collect()
    }

    fn apply_change(&mut self, change: &Change) -> Option<ObjectKey> {
        match change.space {
            Space::Meta => None,
            Space::Objects => Some(self.apply_to_records(change)),
            Space::Trees if inspect::index_entry(&change.key).is_some() => None,
            Space::Trees => {
                match &change.value {
                    Some(value) => self.trees.insert(change.key.clone(), value.clone()),
                    None => self.trees.remove(&change.key),
                };
                None
            }
            Space::Hints => Some(self.apply_to_hints(change)),
        }
    }

    fn apply_to_records(&mut self, change: &Change) -> ObjectKey {
        let key = inspect::record_place(&change.key).expect("nodes write valid keys").key;
        let record = change.value.as_ref().map(|value| inspect::record(&change.key, value));
        let replaced = match record {
            Some(record) => self.records.insert(key.clone(), record.expect("nodes write valid records")),
            None => self.records.remove(&key),
        };
        self.replaced.entry(key.clone()).or_insert(replaced);
        key
    }

    fn apply_to_hints(&mut self, change: &Change) -> ObjectKey {
        let hint = inspect::hint_place(&change.key).expect("nodes write valid hints");
        let targets = self.hints.entry(hint.place.key.clone()).or_default();
        if change.value.is_some() {
            targets.insert(hint.target);
        } else {
            targets.remove(&hint.target);
        }
        hint.place.key
    }

    /// The record before and after the last batch.
    pub fn last_change(&self, key: &ObjectKey) -> (Option<HeldRecord>, Option<HeldRecord>) {
        let after = self.records.get(key).cloned();
        let before = self.replaced.get(key).cloned().unwrap_or_else(|| after.clone());
        (before, after)
    }
}
