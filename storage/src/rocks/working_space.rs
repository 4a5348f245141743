//! How much free space RocksDB needs to go on.
//!
//! A compaction writes all its output before it deletes its input. `max_compaction_bytes` does not bound the one that
//! starts at level 0: keys are spread evenly, so it takes all of level 0 and all of the base level, and under load the base
//! level grows to many times its target. If that compaction finds no room, level 0 fills up and writes stop for good. So the
//! size of the next compaction is measured, and that much is kept free.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rocksdb::properties::{
    BASE_LEVEL, CUR_SIZE_ALL_MEM_TABLES, LEVELSTATS, LIVE_SST_FILES_SIZE, NUM_RUNNING_COMPACTIONS,
};

use super::RocksEngine;
use super::options::MAX_COMPACTION_BUFFERS;
use crate::engine::{Engine as _, Space};

/// A measurement is used for this long, or until this part of a write buffer has been committed.
const MAX_AGE: Duration = Duration::from_millis(100);
const FRESH_BYTES_DIVISOR: u64 = 4;
/// A compaction exceeds RocksDB's limit by up to one table, and allocates its last output in advance.
const EXTRA_BUFFERS: u64 = 2;

/// The last measurement.
#[derive(Default)]
pub(super) struct CompactionRoom {
    bytes: AtomicU64,
    /// Its time, and how many bytes had been committed by then.
    taken: Mutex<Option<(Instant, u64)>>,
}

impl RocksEngine {
    /// Bytes that the largest compaction may still write.
    pub(super) fn compaction_room(&self) -> u64 {
        // While one thread measures, the others use the last result.
        if let Ok(mut taken) = self.room.taken.try_lock() {
            let committed = self.committed.load(Ordering::Relaxed);
            let is_fresh = |(at, then): (Instant, u64)| {
                at.elapsed() < MAX_AGE && committed - then < self.write_buffer / FRESH_BYTES_DIVISOR
            };
            if !taken.is_some_and(is_fresh) {
                self.room.bytes.store(self.measure_room(), Ordering::Relaxed);
                *taken = Some((Instant::now(), committed));
            }
        }
        self.room.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn memtable_bytes(&self) -> u64 {
        Space::ALL.into_iter().map(|space| self.property(space, CUR_SIZE_ALL_MEM_TABLES)).sum()
    }

    /// One compaction runs at a time, so the largest of any space counts.
    fn measure_room(&self) -> u64 {
        let largest = Space::ALL.into_iter().map(|space| self.largest_compaction(space)).max().unwrap_or(0);
        // Reading the directory is slow for a large store, and matters only when space is short.
        let is_short = self.free_bytes().is_some_and(|free| free / 4 < largest + self.min_free);
        let is_compacting = self.property(Space::Objects, NUM_RUNNING_COMPACTIONS) > 0;
        if is_short && is_compacting { largest.saturating_sub(self.unfinished_output()) } else { largest }
    }

    fn largest_compaction(&self, space: Space) -> u64 {
        let levels = self.db.property_value_cf(self.family(space), LEVELSTATS).ok().flatten().unwrap_or_default();
        let base_level = self.property(space, BASE_LEVEL);
        let from_level_0 = level_bytes(&levels, 0) + level_bytes(&levels, base_level);
        let from_others = self.write_buffer.saturating_mul(MAX_COMPACTION_BUFFERS as u64 + EXTRA_BUFFERS);
        let input = from_level_0.max(from_others).min(self.property(space, LIVE_SST_FILES_SIZE));
        input + self.property(space, CUR_SIZE_ALL_MEM_TABLES)
    }

    /// What the running compaction has written so far. It is missing from the free space already.
    fn unfinished_output(&self) -> u64 {
        let on_disk = self.file_bytes(|name| name.extension().is_some_and(|extension| extension == "sst"));
        on_disk.saturating_sub(Space::ALL.into_iter().map(|space| self.property(space, LIVE_SST_FILES_SIZE)).sum())
    }
}

/// The size of a level by the property `levelstats`, which has a row of level, files and rounded MiB for each. No other
/// property has this size, and a list of all files is too slow for the path of a write.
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
    use crate::engine::Batch;
    use crate::rocks::{OpenMode, RocksOptions};

    #[test]
    fn the_room_for_a_compaction_covers_all_of_level_0_beyond_the_limit_of_rocksdb() {
        let directory = tempfile::tempdir().unwrap();
        let small = RocksOptions { write_buffer: 64 << 10, ..RocksOptions::default() };
        let engine = RocksEngine::open(&directory.path().join("db"), OpenMode::New, small).unwrap();
        for key in 0..3 {
            let mut batch = Batch::default();
            batch.put(Space::Objects, [key], rand::random_iter().take(1 << 20).collect::<Vec<u8>>());
            engine.db.set_options_cf(engine.family(Space::Objects), &[("disable_auto_compactions", "true")]).unwrap();
            engine.commit(batch).unwrap();
            engine.db.flush_cf(engine.family(Space::Objects)).unwrap();
        }
        assert_eq!(engine.measure_room() >> 20, 3);
    }
}
