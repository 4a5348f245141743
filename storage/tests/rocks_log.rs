//! Which WAL files are accepted at a start (R3). A torn tail is accepted, because a crash during an unsynced write
//! leaves one. Anything else that is missing or damaged was acknowledged, so the store is refused.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]
#![cfg(feature = "rocksdb")]

mod support;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use starling_storage::{Batch, Engine, EngineError, OpenMode, RocksEngine, RocksOptions, Space};
use support::machine::SMALL;

/// Bytes of a record's header in the WAL: checksum (4), length (2), type (1).
const HEADER: usize = 7;
/// The WAL consists of blocks of this size. A physical record never spans two blocks.
const BLOCK: usize = 32 * 1024;

/// The files that a killed process leaves. The WAL is kept apart from the other files.
struct Image {
    files: Vec<(String, Vec<u8>)>,
    log_number: u64,
    log: Vec<u8>,
    /// The position in the WAL at which the header of each commit begins.
    starts: Vec<usize>,
    values: Vec<Vec<u8>>,
}

/// A store with these values under the keys 0, 1, 2, ..., one commit each, copied while its engine is open.
fn image(values: Vec<Vec<u8>>) -> Image {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let engine = RocksEngine::open(&path, OpenMode::New, SMALL).unwrap();
    let log_path = the_log(&path);
    let mut starts = Vec::new();
    for (n, value) in values.iter().enumerate() {
        starts.push(usize::try_from(fs::metadata(&log_path).unwrap().len()).unwrap());
        let mut batch = Batch::default();
        batch.put(Space::Objects, [u8::try_from(n).unwrap()], value.clone());
        engine.commit(batch).unwrap();
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(&path).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        if entry.path() != log_path && name != "LOCK" {
            files.push((name, fs::read(entry.path()).unwrap()));
        }
    }
    let log_number = log_path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
    Image { files, log_number, log: fs::read(&log_path).unwrap(), starts, values }
}

/// Six commits of about 50 bytes.
fn small_image() -> Image {
    image((0..6u8).map(|n| vec![b'a' + n; 20]).collect())
}

fn the_log(path: &Path) -> PathBuf {
    let files = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let logs: Vec<PathBuf> =
        files.filter(|file| file.extension().is_some_and(|extension| extension == "log")).collect();
    assert_eq!(logs.len(), 1, "{logs:?}");
    logs[0].clone()
}

#[derive(Debug, PartialEq, Eq)]
enum Start {
    /// The commits that are there.
    With(Vec<usize>),
    Refused,
}

impl Image {
    /// Writes the files to a new directory, with this WAL or without any.
    fn lay_out(&self, log: Option<&[u8]>) -> tempfile::TempDir {
        self.lay_out_logs(log.as_slice())
    }

    /// Writes the files to a new directory, with these consecutive WAL files.
    fn lay_out_logs(&self, logs: &[&[u8]]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, bytes) in &self.files {
            fs::write(dir.path().join(name), bytes).unwrap();
        }
        for (log, number) in logs.iter().zip(self.log_number..) {
            fs::write(dir.path().join(format!("{number:06}.log")), log).unwrap();
        }
        dir
    }

    /// Opens a store from the files, with this WAL or without any.
    fn start_with(&self, log: Option<&[u8]>) -> Start {
        self.start_with_logs(log.as_slice())
    }

    fn start_with_logs(&self, logs: &[&[u8]]) -> Start {
        let dir = self.lay_out_logs(logs);
        match open_unless_it_hangs(dir.path().to_owned()) {
            Err(EngineError::Damaged(_)) => Start::Refused,
            Err(other) => panic!("an unexpected kind of error: {other}"),
            Ok(engine) => Start::With(self.found_in(&engine)),
        }
    }

    fn found_in(&self, engine: &RocksEngine) -> Vec<usize> {
        let found = engine.scan(Space::Objects, b"", None, usize::MAX).unwrap();
        let number = |key: &[u8]| usize::from(key[0]);
        for (key, value) in &found {
            assert_eq!(*value, self.values[number(key)], "a commit came back changed");
        }
        found.iter().map(|(key, _)| number(key)).collect()
    }

    fn all(&self) -> Start {
        Start::With((0..self.values.len()).collect())
    }

    fn all_but_the_last(&self) -> Start {
        Start::With((0..self.values.len() - 1).collect())
    }
}

fn open_unless_it_hangs(path: PathBuf) -> Result<RocksEngine, EngineError> {
    let (answer, opened) = mpsc::channel();
    thread::spawn(move || drop(answer.send(RocksEngine::open(&path, OpenMode::Existing, SMALL))));
    opened.recv_timeout(Duration::from_secs(20)).expect("opening a damaged store hangs")
}

fn flipped(log: &[u8], at: usize, bits: u8) -> Vec<u8> {
    let mut damaged = log.to_vec();
    damaged[at] ^= bits;
    damaged
}

#[test]
fn an_undamaged_log_is_replayed_in_full() {
    let image = small_image();
    assert_eq!(image.start_with(Some(&image.log)), image.all());
}

#[test]
fn any_flipped_bit_in_the_header_of_a_record_before_the_last_is_refused() {
    let image = small_image();
    for record in [0, 2] {
        for at in image.starts[record]..image.starts[record] + HEADER {
            for bit in 0..8 {
                let started = image.start_with(Some(&flipped(&image.log, at, 1 << bit)));
                assert_eq!(started, Start::Refused, "bit {bit} of byte {at}, in record {record}");
            }
        }
    }
}

#[test]
fn any_damaged_byte_in_the_body_of_a_record_before_the_last_is_refused() {
    let image = small_image();
    for at in image.starts[2] + HEADER..image.starts[3] {
        assert_eq!(image.start_with(Some(&flipped(&image.log, at, 0xff))), Start::Refused, "byte {at}");
    }
}

#[test]
fn a_zeroed_record_is_refused() {
    let image = small_image();
    let (from, to) = (image.starts[2], image.starts[3]);
    let mut zeroed = image.log.clone();
    zeroed[from..to].fill(0);
    assert_eq!(image.start_with(Some(&zeroed)), Start::Refused);
}

#[test]
fn a_log_with_a_hole_is_refused_wherever_the_hole_begins() {
    let image = image((0..20u8).map(|n| vec![n; 9_000]).collect());
    assert!(image.log.len() > 5 * BLOCK);
    // At the start of a block, at the header of a record, and in the middle of a value.
    for from in [BLOCK, image.starts[5], 2 * BLOCK + 4096] {
        let mut damaged = image.log.clone();
        damaged[from..from + 4096].fill(0);
        assert_eq!(image.start_with(Some(&damaged)), Start::Refused, "zeroes from {from}");
        let mut garbage = image.log.clone();
        garbage[from..from + 512].fill(0xa5);
        assert_eq!(image.start_with(Some(&garbage)), Start::Refused, "garbage from {from}");
    }
}

/// RocksDB begins a new WAL file when a memtable is full. Damage at the end of the previous file looks like a torn
/// tail.
#[test]
fn damage_at_the_end_of_a_log_is_refused_if_commits_follow_in_a_later_log() {
    let image = small_image();
    let (first, second) = image.log.split_at(image.starts[3]);
    assert_eq!(image.start_with_logs(&[first, second]), image.all());
    let last = image.starts[2];
    let mut zeroed = first.to_vec();
    zeroed[last..].fill(0);
    let longer = flipped(first, last + 5, 0x10);
    let other_body = flipped(first, first.len() - 1, 1);
    for damaged in [&zeroed, &longer, &other_body] {
        assert_eq!(image.start_with_logs(&[damaged, second]), Start::Refused);
        assert_eq!(image.start_with_logs(&[damaged, b"", second]), Start::Refused, "an empty log in between");
    }
}

/// If the start after a crash is interrupted too, the WAL file with the torn commit can remain.
#[test]
fn a_torn_commit_is_accepted_if_the_later_log_continues_in_its_place() {
    let image = small_image();
    let torn = flipped(&image.log[..image.starts[4]], image.starts[4] - 1, 1);
    assert_eq!(image.start_with_logs(&[&torn, &image.log[image.starts[3]..]]), image.all());
    assert_eq!(image.start_with_logs(&[&torn, b""]), Start::With(vec![0, 1, 2]));
}

#[test]
fn a_missing_log_is_refused() {
    let image = small_image();
    assert_eq!(image.start_with(None), Start::Refused);
}

#[test]
fn a_torn_last_record_is_accepted_wherever_it_was_torn() {
    let image = small_image();
    let last = image.starts[5];
    for length in last..image.log.len() {
        assert_eq!(image.start_with(Some(&image.log[..length])), image.all_but_the_last(), "cut at {length}");
    }
}

/// The WAL itself does not show that it was longer.
#[test]
fn synced_commits_that_are_missing_at_the_end_of_a_log_are_reported() {
    let image = small_image();
    let lost = |log: &[u8]| {
        let dir = image.lay_out(Some(log));
        let engine = RocksEngine::open(dir.path(), OpenMode::Existing, SMALL).unwrap();
        let lost = engine.lost();
        drop(engine);
        let again = RocksEngine::open(dir.path(), OpenMode::Existing, SMALL).unwrap();
        assert_eq!(again.lost(), lost, "the loss is reported until the next commit");
        again.commit(Batch::default()).unwrap();
        lost
    };
    assert_eq!(lost(&image.log), None);
    assert_eq!(lost(&[&image.log[..], &[0xff; 100]].concat()), None, "an unsynced commit is no loss");
    let expected = "the end of its log is missing: of 6 synced changes, 4 are there";
    assert_eq!(lost(&image.log[..image.starts[4]]).as_deref(), Some(expected));
    assert!(lost(&image.log[..image.log.len() - 1]).is_some());
}

#[test]
fn without_a_valid_synced_mark_no_loss_is_reported() {
    let image = small_image();
    for mark in [None, Some(&b"nonsense, and more of it"[..])] {
        let dir = image.lay_out(Some(&image.log[..image.starts[4]]));
        fs::remove_file(dir.path().join("STARLING-SYNCED")).unwrap();
        if let Some(mark) = mark {
            fs::write(dir.path().join("STARLING-SYNCED"), mark).unwrap();
        }
        assert_eq!(RocksEngine::open(dir.path(), OpenMode::Existing, SMALL).unwrap().lost(), None);
    }
}

#[test]
fn a_torn_record_of_many_blocks_is_accepted() {
    let image = image(vec![vec![1; 100], vec![2; 100], vec![3; 5 * BLOCK]]);
    for length in [image.starts[2] + 1, BLOCK, BLOCK + 3, 2 * BLOCK + HEADER, 3 * BLOCK + 17, image.log.len() - 1] {
        assert_eq!(image.start_with(Some(&image.log[..length])), image.all_but_the_last(), "cut at {length}");
    }
}

/// A power cut in the middle of a commit. The file system has written some of its pages, and the header is intact.
#[test]
fn a_torn_last_commit_is_accepted_wherever_it_has_holes() {
    const PAGE: usize = 4096;
    let image = image(vec![vec![1; 100], vec![2; 100], vec![3; 3 * BLOCK]]);
    for hole in (PAGE..image.log.len()).step_by(PAGE) {
        let mut torn = image.log.clone();
        let end = torn.len().min(hole + PAGE);
        torn[hole..end].fill(0);
        assert_eq!(image.start_with(Some(&torn)), image.all_but_the_last(), "a hole from {hole}");
    }
}

#[test]
fn no_flipped_bit_in_the_last_record_prevents_a_start() {
    let image = small_image();
    for at in image.starts[5]..image.starts[5] + HEADER + 1 {
        for bit in 0..8 {
            let started = image.start_with(Some(&flipped(&image.log, at, 1 << bit)));
            assert_eq!(started, image.all_but_the_last(), "bit {bit} of byte {at}");
        }
    }
}

/// A damaged last commit looks like a torn commit. The synced mark tells them apart.
#[test]
fn a_damaged_last_commit_is_reported_as_lost_if_it_was_synced() {
    let (image, before) = (small_image(), image((0..5u8).map(|n| vec![b'a' + n; 20]).collect()));
    let damaged = flipped(&image.log, image.log.len() - 1, 1);
    let lost = |mark: &Image| {
        let dir = image.lay_out(Some(&damaged));
        let (name, mark) = mark.files.iter().find(|(name, _)| name == "STARLING-SYNCED").unwrap();
        fs::write(dir.path().join(name), mark).unwrap();
        RocksEngine::open(dir.path(), OpenMode::Existing, SMALL).unwrap().lost()
    };
    assert_eq!(lost(&before), None);
    let expected = "the end of its log is missing: of 6 synced changes, 5 are there";
    assert_eq!(lost(&image).as_deref(), Some(expected));
}

#[test]
fn garbage_after_the_last_record_counts_as_a_torn_record() {
    let image = small_image();
    let noise: Vec<u8> = (0..300u32).map(|n| (n * n * 31 + n * 7 + 3) as u8).collect();
    for tail in [&[0; 3][..], &[0; 500], &[0xff; 5], &[0xff; 500], &noise] {
        assert_eq!(image.start_with(Some(&[&image.log, tail].concat())), image.all(), "{} bytes", tail.len());
    }
}

#[test]
fn a_log_with_a_torn_tail_can_be_opened_repeatedly() {
    let image = small_image();
    let dir = image.lay_out(Some(&image.log[..image.log.len() - 1]));
    for _ in 0..3 {
        let engine = RocksEngine::open(dir.path(), OpenMode::Existing, SMALL).unwrap();
        assert_eq!(image.found_in(&engine), [0, 1, 2, 3, 4]);
    }
}

#[test]
fn recovered_commits_no_longer_depend_on_the_log() {
    let image = small_image();
    let dir = image.lay_out(Some(&image.log));
    let engine = RocksEngine::open(dir.path(), OpenMode::Existing, SMALL).unwrap();
    assert_eq!(fs::metadata(the_log(dir.path())).unwrap().len(), 0, "there is a new, empty log");
    assert!(engine.used_bytes() > 0, "the commits are in table files");
}

#[test]
fn a_store_that_is_deleted_while_open_refuses_commits() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let engine = RocksEngine::open(&path, OpenMode::New, SMALL).unwrap();
    let mut batch = Batch::default();
    batch.put(Space::Objects, [1], vec![1]);
    engine.commit(batch.clone()).unwrap();
    fs::remove_dir_all(&path).unwrap();
    assert!(matches!(engine.commit(batch), Err(EngineError::NotDurable(reason)) if reason.contains("was deleted")));
}

#[test]
fn an_expected_store_that_is_missing_is_not_created() {
    let dir = tempfile::tempdir().unwrap();
    for path in [dir.path().to_owned(), dir.path().join("nowhere")] {
        for _ in 0..2 {
            let refused = RocksEngine::open(&path, OpenMode::Existing, SMALL);
            assert!(matches!(refused, Err(EngineError::Damaged(reason)) if reason.contains("CURRENT is missing")));
        }
        assert!(!path.join("CURRENT").exists());
    }
}

#[test]
fn an_existing_store_is_not_opened_as_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    drop(RocksEngine::open(dir.path(), OpenMode::New, SMALL).unwrap());
    assert!(matches!(RocksEngine::open(dir.path(), OpenMode::New, SMALL), Err(EngineError::Open { .. })));
    assert!(RocksEngine::open(dir.path(), OpenMode::Existing, SMALL).is_ok(), "the refusal has changed nothing");
}

#[test]
fn a_store_can_be_opened_only_once_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let first = RocksEngine::open(dir.path(), OpenMode::New, SMALL).unwrap();
    assert!(matches!(RocksEngine::open(dir.path(), OpenMode::Existing, SMALL), Err(EngineError::Open { .. })));
    drop(first);
    assert!(
        RocksEngine::open(dir.path(), OpenMode::Existing, RocksOptions::default()).is_ok(),
        "the sizes can change between starts"
    );
}

/// So many small commits that the WAL is padded with zeros.
fn padded_image() -> (Image, usize) {
    let image = image((1..=150).map(|n| vec![n; 4000]).collect());
    let end = image.log.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    assert!(image.log.len() > end + BLOCK, "the log is not padded");
    (image, end)
}

#[test]
fn commits_overwrite_the_padding_of_a_log_and_are_replayed_in_full() {
    let (image, end) = padded_image();
    assert!(end < 150 * 4100, "there are zeros between the commits");
    assert_eq!(image.start_with(Some(&image.log)), image.all());
    assert_eq!(image.start_with_logs(&[&image.log, &[]]), image.all());
}

#[test]
fn only_the_last_commit_of_a_padded_log_may_be_torn() {
    let (image, end) = padded_image();
    let zeroed = |at: usize| {
        let mut log = image.log.clone();
        log[at..at + 512].fill(0);
        image.start_with(Some(&log))
    };
    assert_eq!(zeroed(end - 1000), image.all_but_the_last());
    assert_eq!(zeroed(end - 6000), Start::Refused);
}
