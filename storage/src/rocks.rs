//! RocksDB as an engine.
//!
//! Every commit is written with a sync, and RocksDB shows it to reads only after that. `record_cache.rs` makes reads
//! cheaper, and `log_padding.rs` makes syncs cheaper. `shape.rs` and `blobs.rs` keep compactions cheap,
//! `compaction_rate.rs` spreads them over time, and `brake.rs` slows commits down when compactions are behind.
//!
//! After a crash, a store opens only if nothing but a torn tail of the WAL is missing (R3). Three checks ensure this:
//!
//! - The recovery mode accepts a torn last record. The default mode would stop at the first damaged record, and
//!   silently drop acknowledged writes behind it.
//! - `wal_check.rs` finds the damage that this mode overlooks.
//! - `synced_mark.rs` finds a WAL that was cut off exactly after a commit.
//!
//! Recovered commits are written to synced SST files before `open` returns, so they no longer depend on the WAL. That
//! is why `avoid_flush_during_recovery` stays off.
//!
//! # A full disk
//!
//! RocksDB looks at the free space only after a write has failed, and a failed write stops the store (R13). So:
//!
//! - The store keeps room for the next compaction, which writes before it can delete anything (`working_space.rs`).
//! - With less than [`RocksOptions::min_free`] free, commits are refused before they reach RocksDB. The remaining space
//!   is for memtables that still have to be flushed.
//! - If less than `min_free` is free at the start, the store is opened for reads only, and nothing is written.
//! - A disk without free inodes counts as full.
//! - A commit never waits inside RocksDB for a flush that finds no room (`write_stall.rs`). A commit that would have to
//!   wait for a compaction without room is refused at once.
//! - The space of deleted data is freed even if no further writes arrive (`reclaimer.rs`).

use std::fmt::Display;
use std::fs::{File, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use bytes::Bytes;
use rocksdb::properties::ESTIMATE_PENDING_COMPACTION_BYTES;
use rocksdb::{
    CStrLike, ColumnFamily, DBPinnableSlice, DBWithThreadMode, ErrorKind, Options, ReadOptions, ReadTier,
    SingleThreaded, WriteBatch, WriteOptions,
};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use starling_core::range::{Direction, Span};

use self::brake::{Backlog, Brake};
use self::garbage::Garbage;
use self::log_padding::LogPadding;
use self::miss_streak::MissStreak;
pub use self::options::RocksOptions;
use self::options::{LARGE_MEMTABLE_BYTES, database, families, set_read_ahead, start_background_threads};
use self::parallel_reads::ParallelReads;
use self::rate_limiter::RateLimiter;
pub(crate) use self::reclaimer::Reclaimer;
use self::record_cache::RecordCache;
use self::scan::Scans;
use self::shape::Shape;
use self::synced_mark::SyncedMark;
use self::working_space::Measurement;
use self::write_stall::WriteStall;
use crate::disk_space::DiskSpace;
use crate::engine::{Batch, Change, Engine, EngineError, EngineStats, Entry, InMemory, Space, Visitor};
use crate::shared::lock;
use crate::trees;
use crate::wal_check::{self, WalDamage};

mod blobs;
mod brake;
mod compaction_rate;
mod delete_markers;
mod garbage;
mod log_padding;
mod miss_streak;
mod options;
mod parallel_reads;
mod rate_limiter;
mod reclaimer;
mod record_cache;
mod scan;
mod shape;
mod slow_deletes;
mod synced_mark;
mod working_space;
mod write_stall;

/// "Single-threaded" only means that spaces cannot be added or removed while the database is open.
type Db = DBWithThreadMode<SingleThreaded>;

/// An upper bound on the bytes that RocksDB adds to each change in a batch.
const CHANGE_HEADER: usize = 24;

/// The garbage counts are saved when they have changed by the memtable size divided by this number. A killed process
/// loses at most that much of the counts.
const UNSAVED_GARBAGE_DIVISOR: u64 = 4;

/// This many inodes are enough to open a store and to flush each space once.
const MIN_FREE_INODES: u64 = 32;
/// A file that exists only while the engine tests whether the disk takes writes. RocksDB ignores files with such names.
const PROBE: &str = "STARLING-PROBE";

/// What has to be in the directory before a store is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    New,
    Existing,
}

pub struct RocksEngine {
    db: Db,
    path: PathBuf,
    directory: File,
    synced: WriteOptions,
    /// For reads that must not wait for the disk.
    in_memory: ReadOptions,
    misses: [MissStreak; Space::ALL.len()],
    parallel_reads: ParallelReads,
    scans: Scans,
    shape: Shape,
    mark: SyncedMark,
    brake: Mutex<Brake>,
    rate_limiter: Option<RateLimiter>,
    stall: WriteStall,
    cache: RecordCache,
    padding: Mutex<LogPadding>,
    lost: Option<String>,
    min_free: u64,
    /// Bytes of all commits since the engine was opened.
    committed: AtomicU64,
    measurement: Mutex<Option<Measurement>>,
    garbage: Mutex<Garbage>,
    is_read_only: bool,
    /// Set by the first failed commit. RocksDB itself would accept later commits as soon as a full disk has room again.
    failed: AtomicBool,
}

impl RocksEngine {
    /// # Errors
    /// - [`EngineError::Damaged`] if the store is damaged
    /// - [`EngineError::Open`] if another process uses the store, or if the store's presence or absence contradicts
    ///   `expect`
    pub fn open(path: &Path, expect: OpenMode, options: RocksOptions) -> Result<RocksEngine, EngineError> {
        RocksEngine::open_with_files(path, expect, options, RocksOptions::MIN_OPEN_FILES)
    }

    /// Like [`RocksEngine::open`], but RocksDB keeps up to `open_files` SST files and blob files open.
    pub(crate) fn open_with_files(
        path: &Path,
        expect: OpenMode,
        options: RocksOptions,
        open_files: usize,
    ) -> Result<RocksEngine, EngineError> {
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let shape = Shape::of(options, DiskSpace::size_of_disk(path).unwrap_or(0), cpus);
        start_background_threads(&shape);
        let mut database = database(expect, &shape, open_files);
        let rate_limiter = (shape.buffer >= LARGE_MEMTABLE_BYTES).then(|| RateLimiter::add_to(&mut database));
        let mut engine = RocksEngine::open_with(path, expect, options, shape, &database)?;
        engine.rate_limiter = rate_limiter;
        Ok(engine)
    }

    fn open_with(
        path: &Path,
        expect: OpenMode,
        options: RocksOptions,
        shape: Shape,
        database: &Options,
    ) -> Result<RocksEngine, EngineError> {
        if expect == OpenMode::Existing {
            if let Some(file) = missing_file(path) {
                return Err(EngineError::Damaged(format!("its file {file} is missing")));
            }
            wal_check::check(path).map_err(|error| log_refused(path, &error))?;
        }
        let min_free = if expect == OpenMode::Existing { options.min_free } else { 0 };
        let has_room = File::open(path).ok().as_ref().and_then(free_bytes).is_none_or(|free| free >= min_free);
        let (db, is_read_only) = open_database(path, expect, options, &shape, database, has_room)?;
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        synced.set_no_slowdown(true);
        let mut in_memory = ReadOptions::default();
        in_memory.set_read_tier(ReadTier::BlockCache);
        let mark = SyncedMark::open(path).map_err(|error| refused(path, &error))?;
        let (expected, found) = (mark.read(), db.latest_sequence_number());
        let lost = expected
            .filter(|expected| *expected > found)
            .map(|expected| format!("the end of its log is missing: of {expected} synced changes, {found} are there"));
        let directory = File::open(path).map_err(|error| refused(path, &error))?;
        let padding = Mutex::new(LogPadding::new(path));
        let garbage = Mutex::new(Garbage::load(path));
        let (path, failed) = (path.to_owned(), AtomicBool::new(false));
        Ok(RocksEngine {
            db,
            path,
            directory,
            synced,
            in_memory,
            misses: Default::default(),
            parallel_reads: ParallelReads::default(),
            scans: Scans::new(options),
            shape,
            mark,
            brake: Mutex::new(Brake::new(shape, Instant::now())),
            rate_limiter: None,
            stall: WriteStall::new(),
            cache: RecordCache::new(options.record_cache()),
            padding,
            lost,
            min_free,
            committed: AtomicU64::new(0),
            measurement: Mutex::default(),
            garbage,
            is_read_only,
            failed,
        })
    }

    fn make_durable(&self, batch: &Batch) -> Result<(), EngineError> {
        let began = Instant::now();
        while !self.try_commit(batch)? {
            let lacks_room = || self.free_bytes().is_some_and(|free| free < self.compaction_room(free));
            if self.new_tables() >= self.shape.level_0_limit && lacks_room() {
                return Err(EngineError::DiskFull);
            }
            self.stall.pause(began)?;
        }
        // This number may include commits of other threads. Those commits are synced too, because RocksDB counts a
        // commit only after its sync.
        self.mark.write(self.db.latest_sequence_number());
        let mut garbage = lock(&self.garbage);
        garbage.add(batch);
        garbage.save(&self.path, self.shape.buffer / UNSAVED_GARBAGE_DIVISOR);
        Ok(())
    }

    /// Returns false if RocksDB takes no write at the moment. Nothing was written then.
    fn try_commit(&self, batch: &Batch) -> Result<bool, EngineError> {
        self.check_writable()?;
        let size = |change: &Change| CHANGE_HEADER + change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
        let mut writes = WriteBatch::with_capacity_bytes(batch.changes().iter().map(size).sum());
        let families = Space::ALL.map(|space| self.family(space));
        // Group the entries of `Trees` by kind, because a memtable inserts a key faster if it follows the previous key.
        // The stable sort keeps the changes of each key in order.
        let mut changes: Vec<&Change> = batch.changes().iter().collect();
        changes.sort_by_key(|change| (change.space == Space::Trees).then(|| change.key.first().copied()));
        for Change { space, key, value } in changes {
            match value {
                Some(value) => writes.put_cf(families[*space as usize], key, value),
                None => writes.delete_cf(families[*space as usize], key),
            }
        }
        let bytes = writes.size_in_bytes();
        match self.db.write_opt(writes, &self.synced) {
            Ok(()) => {
                self.committed.fetch_add(bytes as u64, Ordering::Relaxed);
                let delay = lock(&self.brake).delay(bytes, Instant::now(), || self.backlog());
                thread::sleep(delay);
                lock(&self.padding).note_commit(bytes);
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::Incomplete => Ok(false),
            Err(error) => {
                self.failed.store(true, Ordering::Release);
                let reason = error.to_string();
                Err(if is_no_space(&error) { EngineError::OutOfSpace(reason) } else { EngineError::NotDurable(reason) })
            }
        }
    }

    fn backlog(&self) -> Backlog {
        Backlog { level_0: self.new_tables(), debt: self.compaction_debt() }
    }

    /// The number of SST files in level 0, in the space that has the most.
    fn new_tables(&self) -> u64 {
        let tables = |space| self.db.property_int_value_cf(self.family(space), "rocksdb.num-files-at-level0").ok()?;
        Space::ALL.into_iter().filter_map(tables).max().unwrap_or(0)
    }

    fn compaction_debt(&self) -> u64 {
        Space::ALL.into_iter().map(|space| self.property(space, ESTIMATE_PENDING_COMPACTION_BYTES)).sum()
    }

    fn check_writable(&self) -> Result<(), EngineError> {
        if self.failed.load(Ordering::Acquire) {
            return Err(EngineError::NotDurable("an earlier commit has failed".to_owned()));
        }
        if self.mark.is_deleted() {
            self.failed.store(true, Ordering::Release);
            return Err(EngineError::NotDurable("its directory was deleted while it was open".to_owned()));
        }
        if self.is_read_only || self.free_bytes().is_some_and(|free| free < self.min_free) {
            return Err(EngineError::DiskFull);
        }
        Ok(())
    }

    fn property(&self, space: Space, name: impl CStrLike) -> u64 {
        self.db.property_int_value_cf(self.family(space), name).ok().flatten().unwrap_or(0)
    }

    /// The store's files whose names pass the filter.
    fn files(&self, filter: impl Fn(&Path) -> bool) -> impl Iterator<Item = Metadata> {
        // RocksDB may delete a file between the two calls.
        let files = std::fs::read_dir(&self.path).into_iter().flatten().flatten();
        files.filter(move |file| filter(file.file_name().as_ref())).filter_map(|file| file.metadata().ok())
    }

    fn family(&self, space: Space) -> &ColumnFamily {
        self.db.cf_handle(space.name()).expect("every space is opened with the store")
    }
}

/// Opens the database. If the disk has no room for writes, it is opened read-only. Also returns whether it is
/// read-only.
fn open_database(
    path: &Path,
    expect: OpenMode,
    options: RocksOptions,
    shape: &Shape,
    database: &Options,
    has_room: bool,
) -> Result<(Db, bool), EngineError> {
    let open_error = |error: rocksdb::Error| {
        let is_damage = expect == OpenMode::Existing && is_damage(&error);
        if is_damage { EngineError::Damaged(error.to_string()) } else { refused(path, &error) }
    };
    if has_room {
        match Db::open_cf_descriptors(database, path, families(options, shape)) {
            Err(error) if expect == OpenMode::Existing && is_no_space(&error) => {}
            opened => return opened.map(|db| (db, false)).map_err(open_error),
        }
    }
    tracing::error!(path = %path.display(), "the disk is full: the store is opened for reads only");
    // The last commit stays in the WAL. It is synced now, because it must not be lost after it has been served to
    // readers (R3).
    wal_check::sync(path).and_then(|()| wal_check::check(path)).map_err(|error| log_refused(path, &error))?;
    let db = Db::open_cf_descriptors_read_only(database, path, families(options, shape), false).map_err(open_error)?;
    Ok((db, true))
}

fn refused(path: &Path, reason: &dyn Display) -> EngineError {
    EngineError::Open { path: path.to_owned(), reason: reason.to_string() }
}

/// The error for a WAL that was not accepted. A block that the disk cannot read is damage. Other system errors may be
/// temporary.
fn log_refused(path: &Path, error: &WalDamage) -> EngineError {
    match error {
        WalDamage::Io(io) if io.raw_os_error() != Some(Errno::IO.raw_os_error()) => refused(path, error),
        WalDamage::Io(_) | WalDamage::Missing | WalDamage::Inside { .. } | WalDamage::Before { .. } => {
            EngineError::Damaged(error.to_string())
        }
    }
}

/// Whether a file of the store has wrong contents, cannot be read by the disk, or is missing.
fn is_damage(error: &rocksdb::Error) -> bool {
    let is_lost = || has_cause(error, &["Input/output error", "No such file or directory"]);
    error.kind() == ErrorKind::Corruption || is_lost()
}

fn is_no_space(error: &rocksdb::Error) -> bool {
    has_cause(error, &["No space left on device", "Disk quota exceeded"])
}

/// Checks the message, because the Rust binding of RocksDB reports only the text of the system's error.
fn has_cause(error: &rocksdb::Error, causes: &[&str]) -> bool {
    error.kind() == ErrorKind::IOError && causes.iter().any(|cause| error.as_ref().contains(cause))
}

/// Free bytes that new files can use; 0 without free inodes, because every flush needs a new file.
fn free_bytes(directory: &File) -> Option<u64> {
    let stat = rustix::fs::fstatvfs(directory).ok()?;
    // A file system that creates inodes as needed reports a total of 0.
    let has_inodes = stat.f_files == 0 || stat.f_favail >= MIN_FREE_INODES;
    Some(if has_inodes { stat.f_bavail * stat.f_frsize } else { 0 })
}

/// Allocates some space and frees it again. This is the only way to detect a quota.
fn try_to_allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let probe = path.join(PROBE);
    let mut file = File::create(&probe)?;
    // Removed at once, so that a crash leaves nothing behind. The space stays taken until the file is closed.
    std::fs::remove_file(&probe)?;
    match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes.max(1)) {
        // This file system cannot reserve space, so write some bytes instead.
        Err(Errno::OPNOTSUPP) => {
            io::copy(&mut io::Read::take(io::repeat(0), 1 << 20), &mut file)?;
            file.sync_all()
        }
        allocated => Ok(allocated?),
    }
}

/// The name of `CURRENT` or of the manifest, if that file is missing. RocksDB would report only that it cannot open a
/// file, and not that the store is damaged.
fn missing_file(path: &Path) -> Option<String> {
    const CURRENT: &str = "CURRENT";
    let manifest = match std::fs::read_to_string(path.join(CURRENT)) {
        Ok(text) => text.trim_end().to_owned(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Some(CURRENT.to_owned()),
        // RocksDB reports the same error.
        Err(_) => return None,
    };
    let is_missing = path.join(&manifest).try_exists().is_ok_and(|exists| !exists);
    is_missing.then_some(manifest)
}

/// Why a search in memory has no result.
enum NotInMemory {
    Unknown,
    Failed(rocksdb::Error),
}

impl Engine for RocksEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.cache
            .get_or_read(space, key, || self.db.get_pinned_cf(self.family(space), key).map(copied))
            .map_err(failed)
    }

    fn get_cached(&self, space: Space, key: &[u8]) -> Option<Bytes> {
        self.cache.get(space, key)
    }

    fn caches_all_records(&self) -> bool {
        !self.cache.is_outgrown()
    }

    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        let search = || match self.db.get_pinned_cf_opt(self.family(space), key, &self.in_memory) {
            Err(error) if error.kind() == ErrorKind::Incomplete => None,
            found => Some(found.map(copied).map_err(NotInMemory::Failed)),
        };
        match self
            .cache
            .get_or_read(space, key, || self.misses[space as usize].attempt(search).ok_or(NotInMemory::Unknown)?)
        {
            Ok(found) => Ok(found.map_or(InMemory::Absent, InMemory::Present)),
            Err(NotInMemory::Unknown) => Ok(InMemory::Unknown),
            Err(NotInMemory::Failed(error)) => Err(failed(error)),
        }
    }

    /// Adds nothing to the cache, because the caller is about to change these entries.
    fn get_many(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let mut values: Vec<Option<Bytes>> = keys.iter().map(|key| self.cache.get(space, key)).collect();
        let missed: Vec<usize> = (0..keys.len()).filter(|at| values[*at].is_none()).collect();
        let is_sorted = keys.is_sorted();
        let read = |part: &[usize]| {
            let found = self.db.batched_multi_get_cf(self.family(space), part.iter().map(|at| keys[*at]), is_sorted);
            found.into_iter().map(|value| value.map(copied)).collect()
        };
        for (at, value) in missed.iter().zip(self.parallel_reads.read(&missed, read)) {
            values[*at] = value.map_err(failed)?;
        }
        Ok(values)
    }

    fn scan(&self, space: Space, from: &[u8], until: Option<&[u8]>, limit: usize) -> Result<Vec<Entry>, EngineError> {
        let mut options = ReadOptions::default();
        // A scan of records or leaves reads most blocks only once. Caching them would evict the blocks that requests
        // need.
        options.fill_cache(space != Space::Objects && !(space == Space::Trees && trees::is_leaf(from)));
        if let Some(until) = until {
            options.set_iterate_upper_bound(until);
        }
        let open = || self.db.raw_iterator_cf_opt(self.family(space), options);
        self.scans.page(space, open, from, limit).map_err(failed)
    }

    fn visit(&self, space: Space, span: &Span, expected: usize, visitor: Visitor<'_>) -> Result<(), EngineError> {
        if span.is_empty() {
            return Ok(());
        }
        let mut options = ReadOptions::default();
        options.set_iterate_range(&span.from[..]..&span.until[..]);
        if space == Space::Objects && span.direction == Direction::Ascending {
            set_read_ahead(&mut options, expected);
        }
        let open = || self.db.raw_iterator_cf_opt(self.family(space), options);
        self.scans.visit(space, open, span, visitor).map_err(failed)
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        self.cache.write_through(&batch, || self.make_durable(&batch))
    }

    fn lost(&self) -> Option<String> {
        self.lost.clone()
    }

    fn free_bytes(&self) -> Option<u64> {
        free_bytes(&self.directory)
    }

    fn can_write(&self) -> bool {
        let allocated = try_to_allocate(&self.path, self.min_free);
        allocated.inspect_err(|error| tracing::debug!(%error, "the disk takes no new data")).is_ok()
    }

    fn used_bytes(&self) -> u64 {
        self.files(|_| true).map(|file| file.len()).sum()
    }

    /// Includes half of `min_free`, which is left for tombstone GC and the node's own state after deletes have stopped.
    fn working_space(&self, free: u64) -> u64 {
        self.compaction_and_blob_room(free) + self.min_free + self.min_free / 2
    }

    fn stats(&self) -> EngineStats {
        let (cache_hits, cache_misses) = self.cache.hits_and_misses();
        EngineStats { compaction_debt: self.compaction_debt(), cache_hits, cache_misses }
    }
}

fn copied(value: Option<DBPinnableSlice>) -> Option<Bytes> {
    value.as_deref().map(Bytes::copy_from_slice)
}

fn failed(error: rocksdb::Error) -> EngineError {
    let reason = error.to_string();
    if is_damage(&error) { EngineError::Damaged(reason) } else { EngineError::Io(reason) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rocksdb::statistics::Ticker;

    use super::*;

    /// Killing the process cannot test this, because the kernel keeps unsynced writes. So the test reads RocksDB's
    /// statistics.
    #[test]
    fn every_commit_syncs_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let shape = Shape::of(RocksOptions::default(), 0, 1);
        let mut counting = database(OpenMode::New, &shape, RocksOptions::MIN_OPEN_FILES);
        counting.enable_statistics();
        let path = directory.path().join("db");
        let engine = RocksEngine::open_with(&path, OpenMode::New, RocksOptions::default(), shape, &counting).unwrap();
        let before = counting.get_ticker_count(Ticker::WalFileSynced);
        for number in 1..=5_u64 {
            let mut batch = Batch::default();
            batch.put(Space::Objects, number.to_be_bytes(), vec![1]);
            engine.commit(batch).unwrap();
            assert_eq!(counting.get_ticker_count(Ticker::WalFileSynced) - before, number);
        }
    }

    #[test]
    fn a_commit_does_not_wait_for_flushes_without_a_limit() {
        let directory = tempfile::tempdir().unwrap();
        let small = RocksOptions { write_buffer: 64 << 10, ..RocksOptions::default() };
        let shape = Shape::of(small, 0, 1);
        let mut slow_flushes = database(OpenMode::New, &shape, RocksOptions::MIN_OPEN_FILES);
        slow_flushes.set_ratelimiter(64 << 10, 100_000, 10);
        let mut engine =
            RocksEngine::open_with(&directory.path().join("db"), OpenMode::New, small, shape, &slow_flushes).unwrap();
        let batch = |key: u8| {
            let mut batch = Batch::default();
            batch.put(Space::Objects, [key], rand::random_iter().take(64 << 10).collect::<Vec<u8>>());
            batch
        };
        engine.stall.limit = Duration::from_millis(10);
        let refused = (0..20).find(|key| matches!(engine.commit(batch(*key)), Err(EngineError::Stalled))).unwrap();
        assert_eq!(engine.get(Space::Objects, &[refused]).unwrap(), None);
        engine.stall = WriteStall::new();
        engine.commit(batch(refused)).unwrap();
        assert!(engine.new_tables() > 0, "it has waited for a flush");
    }
}
