//! How much free space RocksDB needs to keep running.
//!
//! A compaction writes all its output before it deletes its input. `max_compaction_bytes` does not bound a compaction
//! that starts at level 0. Keys are spread evenly, so such a compaction takes all of level 0 and all of the base level.
//! Under load the base level grows to many times its target. If that compaction finds no room, level 0 fills up and
//! writes stop for good. So the size of the next compaction is measured, and that much is kept free.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rocksdb::properties::{
    BASE_LEVEL, CUR_SIZE_ALL_MEM_TABLES, LEVELSTATS, LIVE_SST_FILES_SIZE, NUM_RUNNING_COMPACTIONS, NUM_RUNNING_FLUSHES,
};

use super::RocksEngine;
use crate::engine::Space;
use crate::shared::lock;

/// A measurement is reused for this long. It is repeated earlier if the committed bytes or the free space have changed
/// by the memtable size divided by `FRESH_BYTES_DIVISOR`.
const MAX_AGE: Duration = Duration::from_millis(100);
const FRESH_BYTES_DIVISOR: u64 = 4;
/// Extra room, in SST files. A compaction exceeds RocksDB's limit by up to one SST file, and allocates its last output
/// file in advance.
const EXTRA_FILES: u64 = 2;
/// A finished file takes at most this many bytes more than its length.
const MAX_ROUNDING: u64 = 128 << 10;

/// The room for compactions, and the state in which it was measured.
#[derive(Clone, Copy)]
pub(super) struct Measurement {
    room: u64,
    blob_window: u64,
    at: Instant,
    committed: u64,
    free: u64,
}

impl RocksEngine {
    /// Bytes that the largest compactions may still write to SST files. `free` is the free space of the disk.
    pub(super) fn compaction_room(&self, free: u64) -> u64 {
        self.measurement(free).room
    }

    /// Like [`RocksEngine::compaction_room`], but with what the garbage collection of blob files may write.
    pub(super) fn compaction_and_blob_room(&self, free: u64) -> u64 {
        let Measurement { room, blob_window, .. } = self.measurement(free);
        room + blob_window
    }

    fn measurement(&self, free: u64) -> Measurement {
        let mut last = lock(&self.measurement);
        let committed = self.committed.load(Ordering::Relaxed);
        let is_fresh = |last: &Measurement| {
            let change = (committed - last.committed).max(free.abs_diff(last.free));
            last.at.elapsed() < MAX_AGE && change < self.shape.buffer / FRESH_BYTES_DIVISOR
        };
        let measure = || Measurement {
            room: self.measure_room(free),
            blob_window: self.record_files().window(&self.shape),
            at: Instant::now(),
            committed,
            free,
        };
        let fresh = last.filter(is_fresh).unwrap_or_else(measure);
        *last.insert(fresh)
    }

    pub(super) fn memtable_bytes(&self) -> u64 {
        Space::ALL.into_iter().map(|space| self.property(space, CUR_SIZE_ALL_MEM_TABLES)).sum()
    }

    fn measure_room(&self, free: u64) -> u64 {
        let mut of_spaces = Space::ALL.map(|space| self.largest_compactions(space));
        of_spaces.sort_unstable();
        let largest: u64 = of_spaces.iter().rev().take(self.shape.compactions as usize).sum();
        // Reading the directory is slow for a large store, and matters only when space is short.
        let is_short = free / 4 < largest + self.min_free;
        let is_running = |jobs| self.property(Space::Objects, jobs) > 0;
        let is_writing = || is_running(NUM_RUNNING_COMPACTIONS) || is_running(NUM_RUNNING_FLUSHES);
        if is_short && is_writing() { largest.saturating_sub(self.unfinished_output()) } else { largest }
    }

    /// What the compactions of one space may write at once. Only one of them can start at level 0.
    fn largest_compactions(&self, space: Space) -> u64 {
        let levels = self.db.property_value_cf(self.family(space), LEVELSTATS).ok().flatten().unwrap_or_default();
        let base_level = self.property(space, BASE_LEVEL);
        let from_level_0 = level_bytes(&levels, 0) + level_bytes(&levels, base_level);
        let from_other = self.shape.max_compaction() + EXTRA_FILES * self.shape.largest_file;
        let input = from_level_0.max(from_other) + (self.shape.compactions - 1) * from_other;
        input.min(self.property(space, LIVE_SST_FILES_SIZE)) + self.property(space, CUR_SIZE_ALL_MEM_TABLES)
    }

    /// The bytes that the running compactions and flushes have written so far. The free space already reflects these
    /// bytes.
    fn unfinished_output(&self) -> u64 {
        // The last output file has more space allocated than its length. Rounding to whole blocks is ignored, as it is
        // in RocksDB's own sizes.
        let taken = |file: Metadata| file.len().max((file.blocks() * 512).saturating_sub(MAX_ROUNDING));
        let is_table = |name: &Path| name.extension().is_some_and(|extension| extension == "sst");
        let on_disk: u64 = self.files(is_table).map(taken).sum();
        on_disk.saturating_sub(Space::ALL.into_iter().map(|space| self.property(space, LIVE_SST_FILES_SIZE)).sum())
    }
}

/// The size of a level, parsed from the property `levelstats`. That property has one row for each level, with the
/// number of files and the size in whole MiB. No other property has this size, and listing all files is too slow for
/// the write path.
fn level_bytes(levels: &str, level: u64) -> u64 {
    let size = |row: &str| {
        let mut numbers = row.split_whitespace().map(|number| number.parse::<u64>().ok());
        (numbers.next()?? == level).then(|| numbers.nth(1))??
    };
    levels.lines().find_map(size).unwrap_or(0) << 20
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Batch, Engine as _};
    use crate::rocks::shape::Shape;
    use crate::rocks::{OpenMode, RocksOptions, database};

    #[test]
    fn the_room_for_a_compaction_covers_all_of_level_0_beyond_the_limit_of_rocksdb() {
        let directory = tempfile::tempdir().unwrap();
        let small = RocksOptions { write_buffer: 64 << 10, ..RocksOptions::default() };
        let (path, shape) = (directory.path().join("db"), Shape::of(small, 0, 1));
        let database = database(OpenMode::New, &shape, RocksOptions::MIN_OPEN_FILES);
        let engine = RocksEngine::open_with(&path, OpenMode::New, small, shape, &database).unwrap();
        for key in 0..3 {
            let mut batch = Batch::default();
            batch.put(Space::Objects, [key], rand::random_iter().take(1 << 20).collect::<Vec<u8>>());
            engine.db.set_options_cf(engine.family(Space::Objects), &[("disable_auto_compactions", "true")]).unwrap();
            engine.commit(batch).unwrap();
            engine.db.flush_cf(engine.family(Space::Objects)).unwrap();
        }
        assert_eq!(engine.measure_room(u64::MAX) >> 20, 3);
    }
}
