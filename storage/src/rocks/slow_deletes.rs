//! Frees the space of deleted files in small steps.
//!
//! A compaction deletes a gigabyte at once. The file system then discards those blocks, and all syncs wait meanwhile.
//! RocksDB's own rate limit frees at least 64 MiB in one step. So a thread keeps the store's newest large files open, which
//! makes RocksDB's delete remove only the name. The thread then truncates the file step by step. After a crash, the
//! kernel frees the rest.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// The most files that are kept open. Older files are deleted rarely, and few at a time.
pub(super) const MAX_FILES: usize = 96;
const STEP_BYTES: u64 = 2 << 20;
/// The pause after a step is this many times as long as the step.
const PAUSE_FACTOR: u32 = 5;
const LIST_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until `stopped` is disconnected. While `has_room` is false, files are freed at once.
pub(super) fn start(
    store: PathBuf,
    stopped: mpsc::Receiver<()>,
    has_room: impl Fn() -> bool + Send + 'static,
) -> io::Result<thread::JoinHandle<()>> {
    thread::Builder::new().name("deleter".to_owned()).spawn(move || {
        let (mut files, mut pause, mut listed) = (OpenFiles::default(), LIST_INTERVAL, Instant::now());
        while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            if listed.elapsed() >= LIST_INTERVAL {
                listed = Instant::now();
                if !has_room() || files.update(&store).is_err() {
                    files = OpenFiles::default();
                }
            }
            let began = Instant::now();
            pause = if files.free_step() { LIST_INTERVAL.min(began.elapsed() * PAUSE_FACTOR) } else { LIST_INTERVAL };
        }
    })
}

#[derive(Default)]
struct OpenFiles {
    /// By RocksDB's file number.
    live: BTreeMap<u64, File>,
    deleted: Vec<File>,
}

impl OpenFiles {
    fn update(&mut self, store: &Path) -> io::Result<()> {
        let paths = fs::read_dir(store)?.flatten().map(|entry| entry.path());
        let present: BTreeMap<u64, PathBuf> = paths.filter_map(|path| Some((number_of(&path)?, path))).collect();
        self.deleted.extend(self.live.extract_if(.., |number, _| !present.contains_key(number)).map(|(_, file)| file));
        let mut known = std::mem::take(&mut self.live);
        let newest = present.iter().rev().take(MAX_FILES.saturating_sub(self.deleted.len()));
        for (number, path) in newest {
            let is_large = || path.metadata().is_ok_and(|file| file.len() > STEP_BYTES);
            let open = || is_large().then(|| File::options().write(true).open(path).ok()).flatten();
            self.live.extend(known.remove(number).or_else(open).map(|file| (*number, file)));
        }
        Ok(())
    }

    /// Returns false if nothing is left to free. A file that still has a name, such as a hard link, is only closed.
    fn free_step(&mut self) -> bool {
        let Some(file) = self.deleted.pop() else { return false };
        let unnamed = file.metadata().ok().filter(|file| file.nlink() == 0);
        if unnamed.and_then(|file| file.len().checked_sub(STEP_BYTES)).is_some_and(|rest| file.set_len(rest).is_ok()) {
            self.deleted.push(file);
        }
        true
    }
}

/// Only WAL, SST and blob files have a number.
fn number_of(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_without_any_name_is_truncated() {
        let (store, mut files) = (tempfile::tempdir().unwrap(), OpenFiles::default());
        let [live, linked, deleted] = ["000001.sst", "000002.sst", "000003.log"].map(|name| store.path().join(name));
        let handles = [&live, &linked, &deleted].map(|path| File::create(path).unwrap());
        handles.iter().for_each(|file| file.set_len(3 * STEP_BYTES).unwrap());
        let steps_left = || handles.each_ref().map(|file| file.metadata().unwrap().len() / STEP_BYTES);
        files.update(store.path()).unwrap();
        fs::hard_link(&linked, store.path().join("copy")).unwrap();
        [linked, deleted].iter().for_each(|path| fs::remove_file(path).unwrap());
        files.update(store.path()).unwrap();
        assert!(files.free_step());
        assert_eq!(steps_left(), [3, 3, 2]);
        while files.free_step() {}
        assert_eq!(steps_left(), [3, 3, 0]);
    }
}
