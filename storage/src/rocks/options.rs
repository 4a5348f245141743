//! How RocksDB is tuned. `rocks.rs` explains the options that durability and a full disk depend on.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode,
    DEFAULT_COLUMN_FAMILY_NAME, LruCacheOptions, Options,
};

use super::OpenMode;
use crate::engine::Space;

/// Sizes in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RocksOptions {
    /// All memory for reads: half for whole records, and half for the blocks of SST files.
    pub block_cache: usize,
    /// The size of each of the two memtables for records. SST files have the same size.
    pub write_buffer: usize,
    /// An existing store writes nothing while less disk space than this is free.
    pub min_free: u64,
    /// Saves memory at the cost of speed: fewer SST files may wait in level 0, and only one thread at a time scans
    /// records.
    pub saves_memory: bool,
}

impl RocksOptions {
    pub(super) fn record_cache(self) -> usize {
        self.block_cache / 2
    }

    /// The maximum number of SST files in level 0. Commits wait while there are more. A compaction of level 0 reads all
    /// its files at once, and holds one block of each file in memory.
    pub(super) fn max_new_tables(self) -> i32 {
        if self.saves_memory { 4 } else { 12 }
    }
}

impl Default for RocksOptions {
    fn default() -> Self {
        RocksOptions { block_cache: 64 << 20, write_buffer: 32 << 20, min_free: 0, saves_memory: false }
    }
}

/// A compaction may read about this many times the memtable size, unless it starts at level 0.
pub(super) const MAX_COMPACTION_BUFFERS: usize = 8;
/// The size of the base level, in memtables. It equals the number of SST files that one compaction merges into that
/// level.
const FIRST_LEVEL_BUFFERS: usize = 4;

/// The maximum size of all WAL files, in memtables. Above this size RocksDB flushes. The limit matters because a start
/// has to check and replay the WAL, and because the WAL takes disk space.
const MAX_LOG_BUFFERS: usize = 8;

/// The block cache has 16 shards. With RocksDB's default of 64, a shard of a small cache has no room for the block of a
/// large value.
const CACHE_SHARD_BITS: i32 = 4;
/// Spaces with small entries get the memtable size divided by this number. Their memtables still hold more entries than
/// the memtable for records.
const INDEX_BUFFER_DIVISOR: usize = 4;

pub(super) fn database(expect: OpenMode, sizes: RocksOptions) -> Options {
    let mut options = Options::default();
    options.create_if_missing(expect == OpenMode::New);
    options.create_missing_column_families(expect == OpenMode::New);
    options.set_error_if_exists(expect == OpenMode::New);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_max_open_files(512);
    options.set_max_total_wal_size(sizes.write_buffer.saturating_mul(MAX_LOG_BUFFERS) as u64);
    options.set_max_background_jobs(2);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    options
}

pub(super) fn families(sizes: RocksOptions) -> Vec<ColumnFamilyDescriptor> {
    let mut cache = LruCacheOptions::default();
    cache.set_capacity(sizes.block_cache - sizes.record_cache());
    cache.set_num_shard_bits(CACHE_SHARD_BITS);
    let cache = Cache::new_lru_cache_opts(&cache);
    let spaces = Space::ALL.map(|space| ColumnFamilyDescriptor::new(space.name(), family(space, &cache, sizes)));
    // Nothing is stored in the default column family, but its memtable size matters. RocksDB sizes its first WAL file
    // by the largest memtable of any family, and needs that much free space before it recovers from a full disk.
    let mut unused = Options::default();
    unused.set_write_buffer_size(sizes.write_buffer);
    spaces.into_iter().chain([ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, unused)]).collect()
}

fn family(space: Space, cache: &Cache, sizes: RocksOptions) -> Options {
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
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(match space {
        Space::Objects => sizes.write_buffer,
        Space::Meta | Space::Hints | Space::Trees => sizes.write_buffer / INDEX_BUFFER_DIVISOR,
    });
    if space == Space::Objects {
        // Most records that are read or written are not in the memtable, so a Bloom filter pays off. It takes 2% of the
        // memtable.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(0.02);
    }
    options.set_target_file_size_base(sizes.write_buffer as u64);
    options.set_max_compaction_bytes(sizes.write_buffer.saturating_mul(MAX_COMPACTION_BUFFERS) as u64);
    options.set_max_bytes_for_level_base(sizes.write_buffer.saturating_mul(FIRST_LEVEL_BUFFERS) as u64);
    // RocksDB's own slowdown is turned off, because `write_stall.rs` slows writes down. RocksDB only stops them.
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_level_zero_file_num_compaction_trigger(if sizes.saves_memory { 2 } else { 4 });
    options.set_level_zero_slowdown_writes_trigger(sizes.max_new_tables());
    options.set_level_zero_stop_writes_trigger(sizes.max_new_tables());
    // Existing stores may have SST files that use zstd, so that codec has to stay linked.
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_level_compaction_dynamic_level_bytes(true);
    options
}
