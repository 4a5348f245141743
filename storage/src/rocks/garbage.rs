//! Counts the bytes that deletes have left in RocksDB's files, and decides which ranges of keys are worth a compaction.
//!
//! RocksDB cannot count them: it treats Starling's tombstones as ordinary values, and does not know how much a delete frees.
//! Garbage is counted by space and by the first two bytes of the key. For records these bytes are the partition.
//!
//! The file `STARLING-GARBAGE` in a store keeps the counts across restarts. Each entry has the position of the space in
//! [`Space::ALL`] (u8), the two bytes, and the count (u64, big-endian). The file is not synced, because a wrong count only
//! causes or delays a compaction.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use crate::engine::{Batch, Space, key_prefix};

const NAME: &str = "STARLING-GARBAGE";
const ENTRY_BYTES: usize = 11;

/// A range is compacted only if its garbage is at least the bytes that the compaction would rewrite, divided by this
/// number.
const SHARE_DIVISOR: u64 = 10;
/// This divisor replaces `SHARE_DIVISOR` at [`Urgency::Low`].
const LOW_SHARE_DIVISOR: u64 = 2;
/// The garbage of the range also has to be at least the memtable size divided by this number.
const MIN_DIVISOR: u64 = 2;
/// On a full disk, this divisor and the next one replace `SHARE_DIVISOR` and `MIN_DIVISOR`.
const FULL_SHARE_DIVISOR: u64 = 100;
const FULL_MIN_DIVISOR: u64 = 256;
/// On a full disk, the range with the largest share of garbage is compacted once the garbage of the whole store reaches
/// the memtable size divided by this number. Otherwise scattered deletes could use up the room for deletes before any
/// range reaches the thresholds.
const FULL_TOTAL_DIVISOR: u64 = 4;

/// Decides how much garbage a range needs before it is compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Garbage was compacted recently. Under steady deletes, the normal threshold would rewrite ten bytes for each
    /// freed byte.
    Low,
    Normal,
    DiskFull,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Garbage {
    /// Uncompressed bytes.
    counts: BTreeMap<(Space, u16), u64>,
    /// Bytes that were added or removed since the counts were saved.
    unsaved: u64,
}

/// The keys with one prefix. `start` and `end` are their byte offsets in the SST files of their space, from an
/// arbitrary origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    pub prefix: u16,
    pub garbage: u64,
    pub start: u64,
    pub end: u64,
}

/// The prefixes from `first` to `last`, which are compacted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub space: Space,
    pub first: u16,
    pub last: u16,
    pub garbage: u64,
    /// Bytes that the compaction reads.
    pub cost: u64,
}

impl Garbage {
    /// Loads the counts. A missing file means no garbage.
    pub fn load(store: &Path) -> Garbage {
        let bytes = std::fs::read(store.join(NAME)).unwrap_or_default();
        let entry = |&[space, high, low, ref count @ ..]: &[u8; ENTRY_BYTES]| {
            let space = *Space::ALL.get(usize::from(space))?;
            Some(((space, u16::from_be_bytes([high, low])), u64::from_be_bytes(*count)))
        };
        Garbage { counts: bytes.as_chunks().0.iter().filter_map(entry).collect(), unsaved: 0 }
    }

    /// Writes the file if the counts have changed by more than `tolerance` bytes.
    pub fn save(&mut self, store: &Path, tolerance: u64) {
        if self.unsaved <= tolerance {
            return;
        }
        let entry = |(&(space, prefix), count): (&(Space, u16), &u64)| {
            [&[space as u8][..], &prefix.to_be_bytes(), &count.to_be_bytes()].concat()
        };
        let bytes: Vec<u8> = self.counts.iter().flat_map(entry).collect();
        // Overwritten in place, so that a kill leaves no empty file.
        let file = File::options().write(true).create(true).truncate(false).open(store.join(NAME));
        match file.and_then(|mut file| file.write_all(&bytes).and_then(|()| file.set_len(bytes.len() as u64))) {
            Ok(()) => self.unsaved = 0,
            Err(error) => tracing::debug!(%error, "cannot save the counts of deleted bytes"),
        }
    }

    /// Adds the garbage that a committed batch has left behind.
    pub fn add(&mut self, batch: &Batch) {
        let deletes = batch.changes().iter().filter(|change| change.value.is_none());
        let keys = deletes.map(|change| (change.space, key_prefix(&change.key), change.key.len() as u64));
        for (space, prefix, bytes) in keys.chain(batch.garbage().iter().copied()) {
            let count = self.counts.entry((space, prefix)).or_default();
            *count = count.saturating_add(bytes);
            self.unsaved = self.unsaved.saturating_add(bytes);
        }
    }

    /// Subtracts what a compaction of the span has removed. `before` holds the counts from before the compaction.
    pub fn remove(&mut self, span: &Span, before: &Garbage) {
        for (place, removed) in before.counts.range((span.space, span.first)..=(span.space, span.last)) {
            let left = self.counts.remove(place).unwrap_or(0).saturating_sub(*removed);
            self.counts.extend((left > 0).then_some((*place, left)));
            self.unsaved = self.unsaved.saturating_add(*removed);
        }
    }

    /// Prefixes with their garbage, ascending.
    pub fn of(&self, space: Space) -> impl Iterator<Item = (u16, u64)> {
        self.counts.range((space, 0)..=(space, u16::MAX)).map(|((_, prefix), bytes)| (*prefix, *bytes))
    }
}

/// Joins ascending extents into spans of up to `unit` bytes. RocksDB rewrites whole files, so compacting less than
/// `unit` bytes costs as much as compacting `unit` bytes.
pub(super) fn spans(space: Space, extents: &[Extent], unit: u64) -> Vec<Span> {
    let (mut spans, mut rest) = (Vec::new(), extents);
    while let Some(first) = rest.first() {
        let count = rest.partition_point(|extent| extent.end - first.start <= unit).max(1);
        let (joined, last) = (&rest[..count], rest[count - 1]);
        let garbage = joined.iter().fold(0, |sum: u64, extent| sum.saturating_add(extent.garbage));
        let cost = unit.max(last.end - first.start);
        spans.push(Span { space, first: first.prefix, last: last.prefix, garbage, cost });
        rest = &rest[count..];
    }
    spans
}

/// The spans that are worth a compaction, with the largest share of garbage first.
pub(super) fn worth_compacting(mut spans: Vec<Span>, write_buffer: u64, urgency: Urgency) -> Vec<Span> {
    let share = |span: &Span| span.garbage as f64 / span.cost.max(1) as f64;
    spans.sort_by(|one, other| share(other).total_cmp(&share(one)));
    let total = spans.iter().fold(0, |sum: u64, span| sum.saturating_add(span.garbage));
    let must_compact = urgency == Urgency::DiskFull && total >= write_buffer / FULL_TOTAL_DIVISOR;
    let last_resort = spans.first().copied().filter(|_| must_compact);
    let (share, min) = match urgency {
        Urgency::Low => (LOW_SHARE_DIVISOR, MIN_DIVISOR),
        Urgency::Normal => (SHARE_DIVISOR, MIN_DIVISOR),
        Urgency::DiskFull => (FULL_SHARE_DIVISOR, FULL_MIN_DIVISOR),
    };
    spans.retain(|span| span.garbage >= (span.cost / share).max(write_buffer / min));
    if spans.is_empty() { Vec::from_iter(last_resort) } else { spans }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const BUFFER: u64 = 32 * MIB;

    /// The ranges that are compacted in a store of 256 partitions of this size.
    fn compacted(size: u64, garbage: impl Fn(u16) -> u64, urgency: Urgency) -> Vec<(u16, u16)> {
        let extent = |prefix| {
            let start = u64::from(prefix) * size;
            Extent { prefix, garbage: garbage(prefix), start, end: start + size }
        };
        let extents: Vec<Extent> = (0..256).map(extent).filter(|extent| extent.garbage > 0).collect();
        let chosen = worth_compacting(spans(Space::Objects, &extents, 8 * BUFFER), BUFFER, urgency);
        chosen.iter().map(|span| (span.first, span.last)).collect()
    }

    #[test]
    fn a_large_store_is_not_rewritten_for_a_few_deletes() {
        assert_eq!(compacted(2048 * MIB, |_| 100 * MIB, Urgency::Normal), []);
        assert_eq!(compacted(2048 * MIB, |_| 1 << 10, Urgency::DiskFull), []);
        let scattered = |partition| if partition % 16 == 0 { 4 * MIB } else { 0 };
        assert_eq!(
            compacted(8 * MIB, scattered, Urgency::Normal),
            [],
            "the files hold the neighbouring partitions too"
        );
    }

    #[test]
    fn partitions_that_have_moved_away_are_compacted_without_the_others() {
        let moved = |partition| if [7, 200].contains(&partition) { 2048 * MIB } else { MIB };
        assert_eq!(compacted(2048 * MIB, moved, Urgency::Normal), [(7, 7), (200, 200)]);
    }

    #[test]
    fn small_partitions_are_compacted_together() {
        assert_eq!(compacted(2 * MIB, |_| MIB, Urgency::Normal), [(0, 127), (128, 255)]);
    }

    #[test]
    fn soon_after_a_compaction_half_of_a_range_has_to_be_garbage() {
        let garbage = |partition| if partition == 7 { 1024 * MIB } else { 512 * MIB };
        assert_eq!(compacted(2048 * MIB, garbage, Urgency::Normal).len(), 256);
        assert_eq!(compacted(2048 * MIB, garbage, Urgency::Low), [(7, 7)]);
    }

    #[test]
    fn on_a_full_disk_less_garbage_is_worth_a_compaction() {
        assert_eq!(compacted(2048 * MIB, |_| 100 * MIB, Urgency::DiskFull).len(), 256);
        assert_eq!(compacted(2048 * MIB, |partition| MIB + u64::from(partition == 9), Urgency::DiskFull), [(9, 9)]);
    }

    #[test]
    fn garbage_that_arrives_during_a_compaction_stays_counted() {
        let mut batch = Batch::default();
        batch.delete(Space::Objects, *b"\0\x01key");
        batch.note_garbage(Space::Objects, b"\0\x01key", 95);
        let mut garbage = Garbage::default();
        garbage.add(&batch);
        let (before, span) =
            (garbage.clone(), Span { space: Space::Objects, first: 1, last: 1, garbage: 100, cost: 0 });
        garbage.add(&batch);
        garbage.remove(&span, &before);
        assert_eq!(garbage.of(Space::Objects).collect::<Vec<_>>(), [(1, 100)]);
        garbage.remove(&span, &before);
        assert!(garbage.counts.is_empty());
    }

    /// The file is part of the on-disk format. If this test fails, fix the code and not the test.
    #[test]
    fn the_file_of_counts_is_frozen_and_a_torn_entry_is_ignored() {
        const FIXTURE: &[u8] = b"\x01\x01\x02\0\0\0\0\0\0\x03\x04\x03\0\x05\0\0\0\0\0\0\0\x06";
        let store = tempfile::tempdir().unwrap();
        let counts = BTreeMap::from([((Space::Objects, 0x0102), 0x0304), ((Space::Trees, 5), 6)]);
        Garbage { counts: counts.clone(), unsaved: 1 }.save(store.path(), 0);
        assert_eq!(std::fs::read(store.path().join(NAME)).unwrap(), FIXTURE);
        std::fs::write(store.path().join(NAME), [FIXTURE, b"\x01\0"].concat()).unwrap();
        assert_eq!(Garbage::load(store.path()).counts, counts);
    }
}
