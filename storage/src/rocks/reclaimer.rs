//! A thread that gives the space of deleted data back to the disk.
//!
//! RocksDB flushes and compacts only when new writes push it to. An idle or full node gets no writes, so deleted values
//! would stay in its WAL and SST files for good. `garbage.rs` decides what is compacted, and `blobs.rs` decides when
//! blob files are collected. `delete_markers.rs` finds the deleted keys that slow reads down.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rocksdb::properties::LIVE_SST_FILES_SIZE;
use rocksdb::{BottommostLevelCompaction, CompactOptions, Range};
use starling_core::replica::DiskRoom;

use super::blobs::{BlobOptions, RecordFiles};
use super::garbage::{Extent, Garbage, Span, Urgency, spans, worth_compacting};
use super::{RocksEngine, compaction_rate, slow_deletes};
use crate::disk_space::DiskSpace;
use crate::engine::{Engine as _, Space};
use crate::shared::lock;

/// The time between two passes on a full disk.
const TICK: Duration = Duration::from_millis(500);
/// The time between two passes on a disk that is not full. It is longer, so that one compaction covers many deletes.
const INTERVAL: Duration = Duration::from_secs(5);
/// After a compaction has found no room, RocksDB cancels all compactions until it checks the disk again. It does that
/// every 5 s.
const RECOVERY: Duration = Duration::from_secs(6);
/// On a full disk, memtables are flushed whenever the commits add up to the memtable size divided by this number. The
/// flush frees their WAL files.
const FLUSH_DIVISOR: u64 = 4;
/// The WAL has escaped its limit when it is larger by the limit divided by this number.
const WAL_EXCESS_DIVISOR: u64 = 2;
/// Compactions and deletes of files are slowed down only while this many times the reserve of the disk is free.
const FREE_RESERVES_TO_THROTTLE: u64 = 4;
/// After a compaction of delete markers, the next one waits this many times as long as that compaction took.
const MARKER_REST: u32 = 9;
/// After a pass with compactions, the urgency is low for this many times as long as that pass took, up to a limit.
const GARBAGE_REST: u32 = 30;
const MAX_GARBAGE_REST: Duration = Duration::from_secs(600);
/// Most data is in the last of RocksDB's seven levels.
const COMPRESSION_RATIO: &str = "rocksdb.compression-ratio-at-level6";

/// Dropping the reclaimer ends its threads, and cancels all flushes and compactions of the engine.
pub(crate) struct Reclaimer {
    engine: Arc<RocksEngine>,
    running: Vec<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl Reclaimer {
    /// Returns none for a read-only engine.
    pub fn start(engine: Arc<RocksEngine>, disk_reserve: u64) -> io::Result<Option<Reclaimer>> {
        if engine.is_read_only {
            return Ok(None);
        }
        let (stop, stopped) = mpsc::channel();
        let worker = Worker::new(Arc::clone(&engine), disk_reserve, stopped);
        let thread = thread::Builder::new().name("reclaimer".to_owned()).spawn(move || worker.run())?;
        let mut reclaimer = Reclaimer { engine: Arc::clone(&engine), running: vec![(stop, thread)] };
        let ((stop, stopped), store) = (mpsc::channel(), engine.path.clone());
        let has_room = move || {
            let needed = |free| FREE_RESERVES_TO_THROTTLE.saturating_mul(disk_reserve.max(engine.working_space(free)));
            engine.free_bytes().is_some_and(|free| free > needed(free))
        };
        reclaimer.running.push((stop, slow_deletes::start(store, stopped, has_room.clone())?));
        let (stop, stopped) = mpsc::channel();
        reclaimer.running.push((stop, compaction_rate::start(Arc::clone(&reclaimer.engine), stopped, has_room)?));
        Ok(Some(reclaimer))
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        let (stops, threads): (Vec<_>, Vec<_>) = self.running.drain(..).unzip();
        drop(stops);
        self.engine.db.cancel_all_background_work(false);
        // A panic has been logged already.
        threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

struct Worker {
    engine: Arc<RocksEngine>,
    disk_reserve: u64,
    /// Never gets a message. Dropping the sender ends the thread.
    stopped: mpsc::Receiver<()>,
    /// The engine's committed bytes at the last flush.
    flushed: u64,
    /// The engine's committed bytes when the WAL was last measured.
    wal_checked: u64,
    blob_options: Option<BlobOptions>,
    last_pass: Instant,
    /// No compaction begins before this time.
    not_before: Instant,
    markers_not_before: Instant,
    low_urgency_until: Instant,
}

impl Worker {
    fn new(engine: Arc<RocksEngine>, disk_reserve: u64, stopped: mpsc::Receiver<()>) -> Worker {
        let now = Instant::now();
        Worker {
            disk_reserve,
            stopped,
            flushed: 0,
            wal_checked: 0,
            blob_options: Some(RecordFiles::default().options(&engine.shape)),
            last_pass: now,
            not_before: now,
            markers_not_before: now,
            low_urgency_until: now,
            engine,
        }
    }

    fn run(mut self) {
        while self.stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            self.save();
            if let Err(error) = self.tick() {
                tracing::debug!(%error, "cannot give space back to the disk yet");
            }
        }
        self.save();
    }

    fn tick(&mut self) -> Result<(), rocksdb::Error> {
        let is_full = DiskSpace::of(&*self.engine, self.disk_reserve).room() != DiskRoom::Enough;
        self.steer_blobs(is_full);
        self.limit_wal()?;
        if !is_full && self.last_pass.elapsed() < INTERVAL {
            return Ok(());
        }
        let outcome = self.pass(is_full).and_then(|()| if is_full { Ok(()) } else { self.compact_markers() });
        self.last_pass = Instant::now();
        outcome
    }

    fn steer_blobs(&mut self, is_full: bool) {
        if let Err(error) = self.engine.steer_blobs(&mut self.blob_options, is_full) {
            tracing::debug!(%error, "cannot change the options for blob files");
        }
    }

    /// A race can turn off RocksDB's own limit. If a flush ends just as RocksDB finds the WAL too large, RocksDB marks
    /// the current file as being flushed, and then waits for that flush for good (`DBImpl::SwitchWAL`).
    fn limit_wal(&mut self) -> Result<(), rocksdb::Error> {
        let (committed, limit) = (self.engine.committed.load(Ordering::Relaxed), self.engine.shape.max_wal());
        if committed - self.wal_checked < self.engine.shape.buffer {
            return Ok(());
        }
        self.wal_checked = committed;
        let is_wal = |name: &Path| name.extension().is_some_and(|extension| extension == "log");
        if self.engine.files(is_wal).map(|file| file.len()).sum::<u64>() > limit + limit / WAL_EXCESS_DIVISOR {
            self.flush()?;
        }
        Ok(())
    }

    fn pass(&mut self, is_full: bool) -> Result<(), rocksdb::Error> {
        let unflushed = self.engine.committed.load(Ordering::Relaxed) - self.flushed;
        if is_full && unflushed >= self.engine.shape.buffer / FLUSH_DIVISOR {
            self.flush()?;
        }
        if !self.may_compact() {
            return Ok(());
        }
        let garbage = lock(&self.engine.garbage).clone();
        let spans = Space::ALL.into_iter().flat_map(|space| self.spans_of(space, &garbage)).collect();
        let began = Instant::now();
        let urgency = match is_full {
            true => Urgency::DiskFull,
            false if began < self.low_urgency_until => Urgency::Low,
            false => Urgency::Normal,
        };
        let spans = worth_compacting(spans, self.engine.shape.buffer, urgency);
        if spans.is_empty() || !self.flush()? {
            return Ok(());
        }
        for span in spans {
            self.compact(&span);
            // The Rust binding of RocksDB does not report a compaction that was cancelled or found no room.
            if !self.may_compact() {
                break;
            }
            lock(&self.engine.garbage).remove(&span, &garbage);
            self.save();
            // A pass can take hours.
            self.steer_blobs(is_full);
            self.limit_wal()?;
        }
        // A disk that was full a moment ago still needs the space.
        let rest = if is_full { Duration::ZERO } else { (began.elapsed() * GARBAGE_REST).min(MAX_GARBAGE_REST) };
        self.low_urgency_until = self.low_urgency_until.max(Instant::now() + rest);
        Ok(())
    }

    /// This frees little space, so it does not run on a full disk.
    fn compact_markers(&mut self) -> Result<(), rocksdb::Error> {
        let began = Instant::now();
        if began < self.markers_not_before {
            return Ok(());
        }
        let Some(run) = self.engine.scans.markers.take() else { return Ok(()) };
        if !self.may_compact() || !self.flush()? {
            return Ok(());
        }
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // A file that is only moved to the last level would keep its markers.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.engine.db.compact_range_cf_opt(self.engine.family(run.space), Some(run.from), Some(run.until), &options);
        // Reads during the compaction have found the same markers again.
        self.engine.scans.markers.take();
        self.markers_not_before = Instant::now() + began.elapsed() * MARKER_REST;
        Ok(())
    }

    /// Flushes every space, because a WAL file stays as long as any space needs it. Returns false without flushing if
    /// the disk has no room, because a failed flush would stop the store.
    fn flush(&mut self) -> Result<bool, rocksdb::Error> {
        let engine = &self.engine;
        if engine.free_bytes().is_some_and(|free| free < engine.min_free + engine.memtable_bytes()) {
            return Ok(false);
        }
        self.flushed = engine.committed.load(Ordering::Relaxed);
        Space::ALL.into_iter().try_for_each(|space| engine.db.flush_cf(engine.family(space)))?;
        Ok(true)
    }

    fn may_compact(&mut self) -> bool {
        let (engine, now) = (&self.engine, Instant::now());
        if engine.free_bytes().is_some_and(|free| free < engine.compaction_room(free) + engine.min_free / 2) {
            self.not_before = now + RECOVERY;
        }
        now >= self.not_before && self.stopped.try_recv() == Err(TryRecvError::Empty)
    }

    fn spans_of(&self, space: Space, garbage: &Garbage) -> Vec<Span> {
        let (engine, family) = (&self.engine, self.engine.family(space));
        let bounds: Vec<Vec<u8>> =
            garbage.of(space).flat_map(|(prefix, _)| [prefix.to_be_bytes().to_vec(), key_after(prefix)]).collect();
        if bounds.is_empty() {
            return Vec::new();
        }
        // The ranges alternate: the keys of one prefix, then the keys between that prefix and the next.
        let ranges: Vec<Range> = bounds.windows(2).map(|pair| Range::new(&pair[0], &pair[1])).collect();
        let sizes = engine.db.get_approximate_sizes_cf(family, &ranges);
        let mut next = 0;
        let extent = |((prefix, garbage), sizes): ((u16, u64), &[u64])| {
            let start = next;
            next += sizes.iter().sum::<u64>();
            Extent { prefix, garbage, start, end: start + sizes[0] }
        };
        let extents: Vec<Extent> = garbage.of(space).zip(sizes.chunks(2)).map(extent).collect();
        let unit = engine.shape.max_compaction();
        let spans = spans(space, &extents, unit.min(engine.property(space, LIVE_SST_FILES_SIZE)));
        // Garbage is counted before compression.
        let ratio = engine.db.property_value_cf(family, COMPRESSION_RATIO).ok().flatten();
        let ratio = ratio.and_then(|ratio| ratio.parse::<f64>().ok()).unwrap_or(1.0).max(1.0);
        spans.into_iter().map(|span| Span { cost: (span.cost as f64 * ratio) as u64, ..span }).collect()
    }

    /// RocksDB splits this compaction into steps of its usual size, and runs its own compactions between the steps.
    fn compact(&self, span: &Span) {
        tracing::debug!(?span, "compacting a range with deleted data");
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        let (from, to) = (span.first.to_be_bytes(), key_after(span.last));
        self.engine.db.compact_range_cf_opt(self.engine.family(span.space), Some(from), Some(to), &options);
    }

    fn save(&self) {
        lock(&self.engine.garbage).save(&self.engine.path, 0);
    }
}

/// An upper bound for the keys with this prefix. For the last prefix it is a run of 0xff bytes, which no key reaches: a
/// record key continues with text, and a hint key continues with the rest of a random id.
fn key_after(prefix: u16) -> Vec<u8> {
    prefix.checked_add(1).map_or_else(|| vec![u8::MAX; 9], |next| next.to_be_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use starling_core::range::{self, Direction};

    use super::*;
    use crate::engine::Batch;
    use crate::rocks::delete_markers::{MIN_MARKERS, skipped_markers};
    use crate::rocks::shape::Shape;
    use crate::rocks::{OpenMode, RocksOptions, database};
    use crate::wal_check::log_files;

    #[test]
    fn delete_markers_are_compacted_after_a_read_has_skipped_them() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db");
        let engine = Arc::new(RocksEngine::open(&path, OpenMode::New, RocksOptions::default()).unwrap());
        for (space, direction, live) in
            [(Space::Objects, Direction::Ascending, 1), (Space::Trees, Direction::Descending, 0)]
        {
            let mut batch = Batch::default();
            (0..2 * MIN_MARKERS).for_each(|key| batch.delete(space, key.to_be_bytes()));
            batch.put(space, [live], vec![1]);
            engine.commit(batch).unwrap();
            let span = range::Span { from: vec![0_u8].into(), until: vec![2_u8].into(), direction };
            let skipped = || {
                let before = skipped_markers();
                engine.visit(space, &span, 1, &mut |_, _| ControlFlow::Break(())).unwrap();
                skipped_markers() - before
            };
            assert!(skipped() >= MIN_MARKERS);
            let (_stop, stopped) = mpsc::channel();
            Worker::new(Arc::clone(&engine), 0, stopped).compact_markers().unwrap();
            assert_eq!(skipped(), 0, "{space:?}");
        }
    }

    #[test]
    fn the_wal_shrinks_although_the_limit_of_rocksdb_is_off() {
        let directory = tempfile::tempdir().unwrap();
        let small = RocksOptions { write_buffer: 256 << 10, ..RocksOptions::default() };
        let (path, shape) = (directory.path().join("db"), Shape::of(small, 0, 1));
        let mut unlimited = database(OpenMode::New, &shape, RocksOptions::MIN_OPEN_FILES);
        unlimited.set_max_total_wal_size(u64::MAX);
        let engine = Arc::new(RocksEngine::open_with(&path, OpenMode::New, small, shape, &unlimited).unwrap());
        for key in 0..16 {
            let mut batch = Batch::default();
            // This space never fills its memtable, so it needs every WAL file.
            batch.put(Space::Meta, [key], vec![1]);
            batch.put(Space::Objects, [key], vec![1; 256 << 10]);
            engine.commit(batch).unwrap();
        }
        let wal = || log_files(&path).unwrap().iter().flat_map(std::fs::metadata).map(|file| file.len()).sum::<u64>();
        assert!(wal() > 2 * shape.max_wal());
        let (_reclaimer, began) = (Reclaimer::start(engine, 0).unwrap(), Instant::now());
        while wal() > shape.max_wal() {
            assert!(began.elapsed() < Duration::from_secs(60), "the WAL still has {} bytes", wal());
            thread::sleep(TICK / 10);
        }
    }
}
