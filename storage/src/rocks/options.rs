//! How RocksDB is tuned. `rocks.rs` explains the options that durability and a full disk depend on, and `shape.rs`
//! chooses the sizes.

use std::thread;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode,
    DEFAULT_COLUMN_FAMILY_NAME, Env, LruCacheOptions, Options, ReadOptions,
};

use super::blobs::MIN_BLOB_BYTES;
use super::shape::Shape;
use super::{OpenMode, slow_deletes};
use crate::engine::Space;

/// Sizes in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RocksOptions {
    /// All memory for reads: half for whole records, and half for the blocks of SST files.
    pub block_cache: usize,
    /// The size of each of the two memtables for records. The sizes of SST files and levels follow from it.
    pub write_buffer: usize,
    /// An existing store writes nothing while less disk space than this is free.
    pub min_free: u64,
    /// Saves memory at the cost of speed: fewer SST files may wait in level 0, and only one thread at a time scans
    /// records.
    pub saves_memory: bool,
}

impl RocksOptions {
    /// A disk is large if it has room for this many memtables. It then gets larger and parallel compactions, larger SST
    /// files, and blob files.
    pub const LARGE_DISK_BUFFERS: u64 = 512;
    /// The number of files that RocksDB keeps open, unless the process can spare more descriptors.
    pub const MIN_OPEN_FILES: usize = 512;

    pub(super) fn record_cache(self) -> usize {
        self.block_cache / 2
    }
}

impl Default for RocksOptions {
    fn default() -> Self {
        RocksOptions { block_cache: 64 << 20, write_buffer: 32 << 20, min_free: 0, saves_memory: false }
    }
}

/// The block cache has 16 shards. With RocksDB's default of 64, a shard of a small cache has no room for the block of a
/// large value.
const CACHE_SHARD_BITS: i32 = 4;
/// Spaces with small entries get the memtable size divided by this number. Their memtables still hold more entries than
/// the memtable for records. Their base level is smaller by the same factor, because each compaction of level 0 rewrites
/// that level.
const INDEX_DIVISOR: u64 = 4;
/// Larger blocks make scans and compactions cheaper, but a get and the start of a scan read a whole block of each file.
const RECORD_BLOCK_BYTES: usize = 8 << 10;
/// A scan that reads a third block of a file reads this far ahead. RocksDB would begin with 8 KiB, and a page of a scan
/// would end before the read-ahead has grown. The Rust binding has no setter for this option.
const READ_AHEAD: &str = "block_based_table_factory={initial_auto_readahead_size=131072}";
/// A range of up to this many records would waste most of [`READ_AHEAD`].
const SHORT_RANGE: usize = 64;
/// Files are written back in steps of this size. One large sync at the end of a file would delay the syncs of commits.
const BYTES_PER_SYNC: u64 = 1 << 20;
/// A flush or a compaction gets a tenth of a CPU that requests use too. So requests go first, and the work still ends.
const NICENESS: i32 = 10;
/// With smaller memtables, flushes and compactions are short, so they are neither staggered nor rate-limited.
pub(super) const LARGE_MEMTABLE_BYTES: u64 = 64 << 20;

pub(super) fn database(expect: OpenMode, shape: &Shape, open_files: usize) -> Options {
    let mut options = Options::default();
    options.create_if_missing(expect == OpenMode::New);
    options.create_missing_column_families(expect == OpenMode::New);
    options.set_error_if_exists(expect == OpenMode::New);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_max_open_files(
        i32::try_from(open_files.max(RocksOptions::MIN_OPEN_FILES) - slow_deletes::MAX_FILES).unwrap_or(i32::MAX),
    );
    options.set_max_total_wal_size(shape.max_wal());
    // One job flushes.
    options.set_max_background_jobs(shape.compactions as i32 + 1);
    options.set_max_subcompactions(shape.compactions as u32);
    options.set_bytes_per_sync(BYTES_PER_SYNC);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    options
}

/// Starts the threads for flushes and compactions, which all stores of the process share. They inherit their low
/// priority. If this fails, RocksDB starts them itself.
pub(super) fn start_background_threads(shape: &Shape) {
    let start = || {
        // Linux keeps a priority for each thread.
        if let Err(error) = rustix::process::nice(NICENESS) {
            tracing::debug!(%error, "cannot lower the priority of flushes and compactions");
        }
        if let Ok(mut threads) = Env::new() {
            threads.set_high_priority_background_threads(1);
            threads.set_low_priority_background_threads(shape.compactions as i32);
        }
    };
    thread::scope(|scope| drop(thread::Builder::new().spawn_scoped(scope, start)));
}

pub(super) fn families(sizes: RocksOptions, shape: &Shape) -> Vec<ColumnFamilyDescriptor> {
    let mut cache = LruCacheOptions::default();
    cache.set_capacity(sizes.block_cache - sizes.record_cache());
    cache.set_num_shard_bits(CACHE_SHARD_BITS);
    let cache = Cache::new_lru_cache_opts(&cache);
    let spaces = Space::ALL.map(|space| ColumnFamilyDescriptor::new(space.name(), family(space, &cache, shape)));
    // Nothing is stored in the default column family, but its memtable size matters. RocksDB sizes its first WAL file
    // by the largest memtable of any family, and needs that much free space before it recovers from a full disk.
    let mut unused = Options::default();
    unused.set_write_buffer_size(sizes.write_buffer);
    spaces.into_iter().chain([ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, unused)]).collect()
}

/// A short range reads two blocks at a time. RocksDB reads ahead only in ascending order.
pub(super) fn set_read_ahead(options: &mut ReadOptions, records: usize) {
    if records <= SHORT_RANGE {
        options.set_auto_readahead_size(false);
        // A block can exceed its size by one record.
        options.set_readahead_size(RECORD_BLOCK_BYTES + RECORD_BLOCK_BYTES / 8);
    }
}

fn family(space: Space, cache: &Cache, shape: &Shape) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_bloom_filter(10.0, false);
    table.set_format_version(5);
    table.set_cache_index_and_filter_blocks(true);
    // With more data than memory, a read would otherwise load the whole index and the whole filter of an SST file.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_pin_top_level_index_and_filter(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut options = Options::default();
    match space {
        Space::Objects => {
            table.set_block_size(RECORD_BLOCK_BYTES);
            // Most records that are read or written are not in the memtable, so a Bloom filter pays off. It takes 2% of
            // the memtable.
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(0.02);
            set_blobs(&mut options, cache, shape);
        }
        Space::Trees | Space::Meta | Space::Hints => {}
    }
    options.set_block_based_table_factory(&table);
    set_levels(&mut options, shape, if space == Space::Objects { 1 } else { INDEX_DIVISOR });
    // Existing stores may have SST files that use zstd, so that codec has to stay linked.
    options.set_compression_type(DBCompressionType::Lz4);
    options.get_options_from_string(READ_AHEAD).expect("RocksDB has this option")
}

/// The options at the start. `blobs.rs` changes some of them later.
fn set_blobs(options: &mut Options, cache: &Cache, shape: &Shape) {
    options.set_enable_blob_files(shape.has_large_disk);
    options.set_min_blob_size(MIN_BLOB_BYTES);
    options.set_blob_file_size(shape.buffer);
    options.set_blob_compression_type(DBCompressionType::Lz4);
    options.set_blob_cache(cache);
    // The window is empty. As soon as it has files, RocksDB collects them, however little garbage they have.
    options.set_enable_blob_gc(true);
    options.set_blob_gc_age_cutoff(0.0);
    options.set_blob_gc_force_threshold(0.0);
}

fn set_levels(options: &mut Options, shape: &Shape, divisor: u64) {
    options.set_write_buffer_size(staggered(shape.buffer / divisor) as usize);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_max_bytes_for_level_base(shape.base_level / divisor);
    options.set_target_file_size_base(shape.base_file);
    options.set_target_file_size_multiplier(shape.file_multiplier as i32);
    options.set_max_compaction_bytes(shape.max_compaction());
    options.set_level_zero_file_num_compaction_trigger(shape.level_0_trigger as i32);
    // RocksDB cannot slow down a commit that does not wait, so `brake.rs` does that. RocksDB only stops commits when
    // level 0 is full.
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_hard_pending_compaction_bytes_limit(0);
    options.set_level_zero_slowdown_writes_trigger(shape.level_0_limit as i32);
    options.set_level_zero_stop_writes_trigger(shape.level_0_limit as i32);
}

/// Replicas get the same writes. With equal memtables they would flush at the same moment, which no quorum can hide.
fn staggered(memtable: u64) -> u64 {
    if memtable < LARGE_MEMTABLE_BYTES { memtable } else { rand::random_range(memtable / 3 * 2..=memtable) }
}
