//! Blob files, which spare compactions from rewriting large records.
//!
//! A flush writes large records to a blob file, and the SST files only point to them. A blob file is deleted when
//! nothing points to it. RocksDB's garbage collection achieves this for a *window* of the oldest blob files: it compacts
//! each SST file that points into the window, and moves the live records to new blob files. By default, the window is a
//! quarter of all files, and every compaction moves records. That would rewrite more than the blob files save, and need
//! more space than a node keeps free. So the reclaimer opens a window only while there is much garbage, and the disk
//! reserve includes that window.
//!
//! Each window may cost a compaction of all SST files. So a store that has mostly small records writes no blob files.

use std::path::Path;

use rocksdb::properties::LIVE_SST_FILES_SIZE;

use super::RocksEngine;
use super::shape::Shape;
use crate::engine::{Engine as _, Space};

/// Smaller records stay in SST files. A scan needs one random read for each record in a blob file, and only records of
/// this size keep a disk near its sequential rate.
pub(super) const MIN_BLOB_BYTES: u64 = 64 << 10;
/// Blob files are written while they are this many times larger than the SST files, or while the SST files are small.
const MIN_BLOB_RATIO: u64 = 4;
/// Garbage is collected while it is at least the size of all files of records divided by this number.
const SHARE_DIVISOR: u64 = 5;
/// The garbage also has to be at least the memtable size divided by this number. On a full disk, that is enough.
const MIN_DIVISOR: u64 = 4;
/// A window that is larger than an ordinary compaction has at most the size of the blob files divided by this number.
const WINDOW_DIVISOR: u64 = 16;

/// The bytes in the files of [`Space::Objects`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RecordFiles {
    sst: u64,
    /// Includes the garbage.
    blobs: u64,
    blob_garbage: u64,
}

/// The options of RocksDB that follow the contents of the store.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct BlobOptions {
    writes_blobs: bool,
    base_level: u64,
    /// The share of the blob files that are in the window.
    cutoff: f64,
}

impl RecordFiles {
    /// The most bytes that garbage collection writes before it frees any. The window grows with the SST files, because
    /// it costs a compaction of those files.
    pub fn window(self, shape: &Shape) -> u64 {
        shape.max_compaction().max(self.sst.min(self.blobs / WINDOW_DIVISOR)).min(self.blobs)
    }

    fn is_worth_collecting(self, shape: &Shape, disk_is_full: bool) -> bool {
        let share = if disk_is_full { 0 } else { (self.sst + self.blobs) / SHARE_DIVISOR };
        self.blob_garbage > share.max(shape.buffer / MIN_DIVISOR)
    }

    /// The options while no garbage is collected.
    pub fn options(self, shape: &Shape) -> BlobOptions {
        // RocksDB sizes its levels by SST files alone. Without a correction, the base level could hide overwrites of
        // most records, and their garbage would stay unknown.
        let halvings = (1 + self.blobs / self.sst.max(1)).ilog2();
        BlobOptions {
            writes_blobs: shape.has_large_disk && self.sst <= shape.base_level.max(self.blobs / MIN_BLOB_RATIO),
            base_level: (shape.base_level >> halvings).max(1),
            cutoff: 0.0,
        }
    }
}

impl RocksEngine {
    pub(super) fn record_files(&self) -> RecordFiles {
        RecordFiles {
            sst: self.property(Space::Objects, LIVE_SST_FILES_SIZE),
            blobs: self.property(Space::Objects, "rocksdb.live-blob-file-size"),
            blob_garbage: self.property(Space::Objects, "rocksdb.live-blob-file-garbage-size"),
        }
    }

    /// Gives RocksDB the options that suit the store now, unless they equal `current`.
    pub(super) fn steer_blobs(&self, current: &mut Option<BlobOptions>, is_full: bool) -> Result<(), rocksdb::Error> {
        let files = self.record_files();
        let mut wanted = files.options(&self.shape);
        if files.is_worth_collecting(&self.shape, is_full) {
            let free = self.free_bytes().unwrap_or(u64::MAX);
            let spare = free.saturating_sub(self.compaction_room(free) + self.min_free);
            let count = self.property(Space::Objects, "rocksdb.num-blob-files");
            wanted.cutoff = cutoff(&blob_file_sizes(&self.path), count, files.window(&self.shape).min(spare));
        }
        // After an error, it is unknown which options RocksDB has.
        if current.take() != Some(wanted) {
            let options: [(&str, &str); 3] = [
                ("enable_blob_files", &wanted.writes_blobs.to_string()),
                ("max_bytes_for_level_base", &wanted.base_level.to_string()),
                ("blob_garbage_collection_age_cutoff", &wanted.cutoff.to_string()),
            ];
            self.db.set_options_cf(self.family(Space::Objects), &options)?;
        }
        *current = Some(wanted);
        Ok(())
    }
}

/// The sizes of the blob files, oldest first.
fn blob_file_sizes(store: &Path) -> Vec<u64> {
    let number_and_size = |file: std::fs::DirEntry| {
        let number: u64 = file.file_name().to_str()?.strip_suffix(".blob")?.parse().ok()?;
        Some((number, file.metadata().ok()?.len()))
    };
    let mut files: Vec<_> =
        std::fs::read_dir(store).into_iter().flatten().flatten().filter_map(number_and_size).collect();
    files.sort_unstable();
    files.into_iter().map(|(_, size)| size).collect()
}

/// The share of `count` blob files that selects the oldest files that begin within `window` bytes.
fn cutoff(sizes: &[u64], count: u64, window: u64) -> f64 {
    let starts = sizes.iter().scan(0, |end, size| Some(std::mem::replace(end, *end + size)));
    match starts.take_while(|start| *start < window).count() {
        0 => 0.0,
        // RocksDB rounds down.
        files => ((files as f64 + 0.5) / count.max(1) as f64).min(1.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn files(sst: u64, blobs: u64, blob_garbage: u64) -> RecordFiles {
        RecordFiles { sst: sst * GIB, blobs: blobs * GIB, blob_garbage: blob_garbage * GIB }
    }

    #[test]
    fn only_a_store_of_mostly_large_records_on_a_large_disk_writes_blob_files() {
        let stores = [files(0, 0, 0), files(5, 200, 0), files(2, 0, 0), files(100, 200, 0)];
        let writes = |disk| stores.map(|store| store.options(&Shape::example(128, disk)).writes_blobs);
        assert_eq!((writes(1000), writes(10)), ([true, true, false, false], [false; 4]));
    }

    #[test]
    fn the_base_level_points_to_about_as_many_bytes_as_without_blob_files() {
        let base_level = |store: RecordFiles| store.options(&Shape::example(128, 1000)).base_level;
        assert_eq!([files(0, 0, 0), files(9, 1, 0), files(1, 255, 0)].map(base_level), [GIB, GIB, GIB / 256]);
    }

    #[test]
    fn garbage_is_collected_from_a_fifth_of_the_store_and_earlier_on_a_full_disk() {
        let stores = [files(10, 90, 0), files(10, 90, 19), files(10, 90, 21)];
        let collects = |is_full| stores.map(|store| store.is_worth_collecting(&Shape::example(128, 1000), is_full));
        assert_eq!((collects(false), collects(true)), ([false, false, true], [false, true, true]));
    }

    #[test]
    fn the_window_is_a_small_part_of_a_large_store() {
        let stores = [files(400, 0, 0), files(0, 1, 0), files(0, 480, 0), files(5, 480, 0), files(100, 160, 0)];
        assert_eq!(stores.map(|store| store.window(&Shape::example(128, 1000)) / GIB), [0, 1, 2, 5, 10]);
    }

    #[test]
    fn the_cutoff_selects_the_oldest_files_by_their_sizes() {
        let selected = |window| (cutoff(&[50, 10, 10, 1, 1, 1, 1], 7, window) * 7.0) as usize;
        assert_eq!([0, 1, 50, 51, 70, 999].map(selected), [0, 1, 1, 2, 3, 7]);
    }
}
