//! The shape of RocksDB's levels, chosen by the memtable size, the disk and the CPUs.
//!
//! Large compactions rewrite the data less often, and large SST files keep the number of open files low. But the disk
//! reserve has to hold the next compactions (`working_space.rs`). So only a large disk gets them.

use super::RocksOptions;

/// Each level is this many times larger than the level above it. This is RocksDB's default.
const LEVEL_RATIO: u64 = 10;
/// The number of levels below the highest possible base level.
const MAX_LEVELS_BELOW_BASE: u32 = 5;
const MAX_BASE_FILE: u64 = 64 << 20;
/// A compaction may read about this many of the largest SST files, unless it starts at level 0.
const COMPACTION_FILES: u64 = 8;
/// More compactions than this would outrun the one thread that flushes.
const MAX_COMPACTIONS: u64 = 6;
/// Parallel compactions may read at most the size of the disk divided by this number.
const COMPACTIONS_DISK_DIVISOR: u64 = 32;

/// A start has to check and replay the WAL. So the WAL is kept to this size, as far as [`WAL_BUFFERS`] allows.
const WAL_BYTES: u64 = 256 << 20;
/// The least and the greatest size of the WAL, in memtables. A smaller WAL would force flushes of half-empty memtables.
const WAL_BUFFERS: (u64, u64) = (3, 8);

/// Sizes are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    /// The size of a memtable for records.
    pub buffer: u64,
    /// See [`RocksOptions::LARGE_DISK_BUFFERS`].
    pub has_large_disk: bool,
    /// Level 0 is compacted when it has this many SST files.
    pub level_0_trigger: u64,
    /// Commits wait while level 0 has this many SST files. A compaction of level 0 holds one block of each in memory.
    pub level_0_limit: u64,
    /// The target size of the base level, into which level 0 is compacted.
    pub base_level: u64,
    /// The size of SST files in the base level and in the level below it.
    pub base_file: u64,
    /// The files of each further level are this many times larger.
    pub file_multiplier: u64,
    /// The size of SST files in the last level, when the disk is full.
    pub largest_file: u64,
    /// The number of compactions that may run at once, and the number of threads for a compaction of level 0.
    pub compactions: u64,
}

impl Shape {
    pub fn of(options: RocksOptions, disk: u64, cpus: usize) -> Shape {
        let buffer = (options.write_buffer as u64).max(1);
        let has_large_disk = disk / buffer >= RocksOptions::LARGE_DISK_BUFFERS;
        let (level_0_trigger, level_0_limit, base_buffers) = match (options.saves_memory, has_large_disk) {
            (true, _) => (2, 4, 4),
            (false, false) => (4, 12, 4),
            (false, true) => (8, 24, 8),
        };
        let base_level = buffer.saturating_mul(base_buffers);
        let (base_file, file_multiplier) = if has_large_disk { (buffer.min(MAX_BASE_FILE), 2) } else { (buffer, 1) };
        // The logarithm is rounded up.
        let levels_below_base = ((disk / base_level).max(2) - 1).ilog(LEVEL_RATIO) + 1;
        let largest_file = base_file * u64::pow(file_multiplier, levels_below_base.min(MAX_LEVELS_BELOW_BASE) - 1);
        // Half of the CPUs are left to requests.
        let wanted = if has_large_disk && !options.saves_memory { cpus as u64 / 2 } else { 1 };
        let affordable = disk / COMPACTIONS_DISK_DIVISOR / COMPACTION_FILES / largest_file;
        Shape {
            buffer,
            has_large_disk,
            level_0_trigger,
            level_0_limit,
            base_level,
            base_file,
            file_multiplier,
            largest_file,
            compactions: wanted.min(affordable).clamp(1, MAX_COMPACTIONS),
        }
    }

    /// What a compaction may read, unless it starts at level 0.
    pub fn max_compaction(&self) -> u64 {
        self.largest_file.saturating_mul(COMPACTION_FILES)
    }

    /// Above this size of all WAL files, RocksDB flushes the spaces that need the oldest file.
    pub fn max_wal(&self) -> u64 {
        WAL_BYTES.clamp(self.buffer.saturating_mul(WAL_BUFFERS.0), self.buffer.saturating_mul(WAL_BUFFERS.1))
    }
}

#[cfg(test)]
impl Shape {
    /// The shape for memtables of `buffer` MiB on a disk of `disk` GiB, with 16 CPUs.
    pub fn example(buffer: usize, disk: u64) -> Shape {
        Shape::of(RocksOptions { write_buffer: buffer << 20, ..RocksOptions::default() }, disk << 30, 16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_small_disk_has_one_small_compaction_at_a_time() {
        for shape in [0, 1, 15].map(|disk| Shape::example(32, disk)) {
            assert_eq!((shape.compactions, shape.max_compaction(), shape.base_level), (1, 256 * MIB, 128 * MIB));
        }
    }

    #[test]
    fn a_large_disk_has_few_files_and_keeps_little_of_its_space_for_compactions() {
        for (buffer, disk) in [(32, 16), (32, 300), (32, 1000), (128, 64), (128, 100), (128, 1000), (128, 4000)] {
            let shape = Shape::example(buffer, disk);
            assert!((disk << 30) / shape.largest_file <= 8000, "{shape:?}");
            assert!(shape.compactions * shape.max_compaction() <= (disk << 30) / 16, "{shape:?}");
        }
        assert_eq!([32, 128].map(|buffer| Shape::example(buffer, 1000).largest_file), [256 * MIB; 2]);
    }

    #[test]
    fn compactions_get_half_of_the_cpus_unless_memory_is_scarce() {
        let compactions = |saves_memory, cpus| {
            Shape::of(RocksOptions { saves_memory, ..RocksOptions::default() }, 1 << 40, cpus).compactions
        };
        assert_eq!([1, 2, 4, 8, 64].map(|cpus| compactions(false, cpus)), [1, 1, 2, 4, 6]);
        assert_eq!(compactions(true, 64), 1);
    }

    #[test]
    fn the_wal_grows_more_slowly_than_the_memtables() {
        assert_eq!([8, 32, 64, 128].map(|buffer| Shape::example(buffer, 1000).max_wal() / MIB), [64, 256, 256, 384]);
    }
}
