//! Checks RocksDB's WAL files before RocksDB replays them.
//!
//! After a crash the last WAL file may end in a torn commit, which was never synced. Anything else that is missing was
//! acknowledged, and the store must not open as if nothing had happened (R3). No recovery mode of RocksDB 11.8 accepts
//! a torn commit and rejects all other losses. The closest mode accepts a torn tail, but has these problems:
//!
//! - A damaged length in the last block looks like a torn tail, and a zeroed header looks like unused space. RocksDB
//!   silently drops the commits behind them. It does so in every WAL file, and then replays the next file.
//! - A torn commit whose header is intact counts as damage. A power cut can leave such a commit, because a file system
//!   writes blocks in any order.
//! - One flipped bit in the type of a record makes RocksDB loop forever.
//! - RocksDB does not notice that a whole WAL file is missing.
//!
//! A commit is one logical record, and it is synced before the next one is written. So only the last commit can be
//! torn, and an intact commit after a bad record proves real damage. The intact commit can be in a later file, because
//! RocksDB begins a new WAL file when a memtable is full, and at each start. After a start, the first commit reuses the
//! sequence number of the torn commit. Any other number proves that the damaged commit was acknowledged.
//!
//! If no commit follows, the tail is cut off, and RocksDB finds only whole commits. If the last commit was damaged and
//! not torn, the synced mark reveals the loss afterwards (`rocks/synced_mark.rs`), just as it reveals a WAL that is too
//! short.
//!
//! The format is that of RocksDB's `db/log_format.h`. A WAL file has blocks of 32 KiB with physical records. Each
//! record has a header (masked CRC-32C of the type and the payload, length, type) and a payload. The end of a block
//! that is too short for a header is filled with zeros. A commit is one `FULL` record, or a `FIRST`, any number of
//! `MIDDLE` and a `LAST` record. It begins with its sequence number and the number of its changes.

use std::fs::{self, File};
use std::io::{self, BufReader, IoSliceMut, Read, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use rustix::fs::{Advice, FlockOperation};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

const BLOCK: usize = 32 * 1024;
const HEADER: usize = 7;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// A commit begins with its sequence number (u64) and the number of its changes (u32), both little-endian.
const COMMIT_HEAD: usize = 12;
/// The smallest page size of any system.
pub(crate) const PAGE: usize = 4096;
/// The number of attempts to drop a file from the page cache. It is limited, because a file on tmpfs can never be
/// dropped.
const DROP_ATTEMPTS: usize = 20;
const DROP_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum WalDamage {
    #[error("its log is missing, and with it all writes since the last flush")]
    Missing,
    #[error("its log {} is damaged at byte {damaged}, before a commit at byte {commit}", file.display())]
    Inside { file: PathBuf, damaged: u64, commit: u64 },
    #[error("its log {} is damaged at byte {damaged}, before the commits in {}", file.display(), next.display())]
    Before { file: PathBuf, damaged: u64, next: PathBuf },
    #[error("its log cannot be read: {0}")]
    Io(#[from] io::Error),
}

/// Checks the WAL files of the store in `path`, if there is a store. Cuts off a torn commit or padding at their end.
///
/// # Errors
/// [`WalDamage`] if more than the last commit is missing.
pub(crate) fn check(path: &Path) -> Result<(), WalDamage> {
    if !path.join("CURRENT").exists() || torn_logs(path)?.is_empty() {
        return Ok(());
    }
    // Another process may be writing this very commit. RocksDB refuses the store then.
    let Some(_lock) = lock(path)? else { return Ok(()) };
    for Log { file, contents } in torn_logs(path)? {
        let (end, length) = (contents.end, fs::metadata(&file)?.len());
        let mut log = File::options().read(true).write(true).open(&file)?;
        log.seek(SeekFrom::Start(end))?;
        let is_padding = BufReader::new(&log).bytes().all(|byte| matches!(byte, Ok(0)));
        if !is_padding {
            tracing::warn!(file = %file.display(), end, length, "cut off an incomplete commit at the end of the log");
        }
        log.set_len(end)?;
        log.sync_all()?;
    }
    Ok(())
}

/// Syncs the WAL files and drops them from the page cache, so that the next reader sees what is on the disk.
///
/// The last commit may have failed in its sync. Linux then keeps the pages that it could not write, marks them as clean,
/// and reports success for the next sync. Without the page cache, such a commit is torn, and [`check`] cuts it off.
///
/// # Errors
/// [`WalDamage::Io`]
pub(crate) fn sync(path: &Path) -> Result<(), WalDamage> {
    for file in log_files(path)? {
        let log = File::open(file)?;
        log.sync_all()?;
        drop_from_cache(&log)?;
    }
    Ok(())
}

/// Returns whether the file is completely out of the page cache. The caller cannot check this again, because each check
/// makes Linux read ahead.
fn drop_from_cache(log: &File) -> io::Result<bool> {
    // Linux keeps pages that something still uses, such as the journal of the file system.
    for _ in 0..DROP_ATTEMPTS {
        rustix::fs::fadvise(log, 0, None, Advice::DontNeed)?;
        if !is_cached(log)? {
            return Ok(true);
        }
        thread::sleep(DROP_PAUSE);
    }
    Ok(false)
}

/// Whether any page of the file can be read without the disk.
fn is_cached(file: &File) -> io::Result<bool> {
    let mut pages = (0..file.metadata()?.len()).step_by(PAGE);
    let is_read = |at| preadv2(file, &mut [IoSliceMut::new(&mut [0])], at, ReadWriteFlags::NOWAIT).is_ok();
    Ok(pages.any(is_read))
}

/// Takes the lock that RocksDB uses, and holds it until the returned file is dropped. Returns none if another process
/// has the lock.
fn lock(path: &Path) -> io::Result<Option<File>> {
    let file = File::options().write(true).create(true).truncate(false).open(path.join("LOCK"))?;
    match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(file)),
        Err(Errno::AGAIN | Errno::ACCESS) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

struct Log {
    file: PathBuf,
    contents: Contents,
}

/// The WAL files that end in a torn commit or in padding.
fn torn_logs(path: &Path) -> Result<Vec<Log>, WalDamage> {
    let mut logs = Vec::new();
    for file in log_files(path)? {
        let contents = Contents::read(File::open(&file)?)?;
        if let (Some(damaged), Some(commit)) = (contents.torn, contents.commit_after) {
            return Err(WalDamage::Inside { file, damaged, commit });
        }
        logs.push(Log { file, contents });
    }
    // RocksDB creates a WAL file when it opens a store, and keeps the file when it closes the store.
    if logs.is_empty() {
        return Err(WalDamage::Missing);
    }
    if let Some((log, damaged, next)) = find_damage_between(logs.iter().map(|log| &log.contents)) {
        let [file, next] = [log, next].map(|index| logs[index].file.clone());
        return Err(WalDamage::Before { file, damaged, next });
    }
    logs.retain(|log| log.contents.torn.is_some());
    Ok(logs)
}

/// All WAL files, in the order in which they were written.
pub(crate) fn log_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        let number = file.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        if let Some(number) = number.filter(|_| file.extension().is_some_and(|extension| extension == "log")) {
            logs.push((number, file));
        }
    }
    logs.sort_unstable();
    Ok(logs.into_iter().map(|(_, file)| file).collect())
}

/// Looks for a WAL file whose bad tail is real damage, as proved by a commit in a later file. Returns the damaged file,
/// the position in it, and the later file. Returns none if the later commits continue where the damaged file ends.
fn find_damage_between<'a>(logs: impl Iterator<Item = &'a Contents>) -> Option<(usize, u64, usize)> {
    let (mut torn, mut expected) = (None, None);
    for (index, log) in logs.enumerate() {
        if let Some(Range { start, end }) = &log.sequences {
            if let Some((log, damaged)) = torn.take().filter(|_| expected != Some(*start)) {
                return Some((log, damaged, index));
            }
            expected = Some(*end);
        }
        torn = torn.or(log.torn.map(|position| (index, position)));
    }
    None
}

/// What the check has found in one WAL file.
#[derive(Debug, Default, PartialEq, Eq)]
struct Contents {
    /// The range of sequence numbers of the file's changes; none if the file has no whole commit.
    sequences: Option<Range<u64>>,
    /// Where the last whole commit ends.
    end: u64,
    /// The position of the first damaged byte after `end`. Without damage, the position at which an unfinished commit
    /// begins.
    torn: Option<u64>,
    /// The first commit after `torn`. It proves that more than the last commit is damaged.
    commit_after: Option<u64>,
}

impl Contents {
    /// Reads until the end, or until damage is proved.
    fn read(mut log: impl Read) -> io::Result<Contents> {
        let (mut contents, mut unfinished) = (Contents::default(), None);
        let mut block = Vec::with_capacity(BLOCK);
        let mut block_start = 0;
        while contents.commit_after.is_none() {
            block.clear();
            log.by_ref().take(BLOCK as u64).read_to_end(&mut block)?;
            if block.is_empty() {
                contents.torn = contents.torn.or(unfinished.map(|Unfinished { begin, .. }| begin));
                break;
            }
            let mut at = 0;
            while at + HEADER <= block.len() && contents.commit_after.is_none() {
                let position = block_start + at as u64;
                if let Some(record) = Record::at(&block[at..]) {
                    contents.add(position, &record, &mut unfinished);
                    at += record.length();
                } else {
                    // The length cannot be trusted, so the next record can begin at any byte.
                    contents.torn = contents.torn.or(Some(position));
                    at += 1;
                }
            }
            block_start += block.len() as u64;
        }
        Ok(contents)
    }

    fn add(&mut self, position: u64, record: &Record, unfinished: &mut Option<Unfinished>) {
        match record.kind {
            FULL | FIRST => {
                self.torn = self.torn.or(unfinished.take().map(|Unfinished { begin, .. }| begin));
                if self.torn.is_some() {
                    self.commit_after = Some(position);
                    return;
                }
                *unfinished = Some(Unfinished { begin: position, head: Vec::with_capacity(COMMIT_HEAD) });
            }
            MIDDLE | LAST => {}
            // Other types are RocksDB's notes about the WAL itself, which it writes only if asked to.
            _ => return,
        }
        // After damage, this record is the rest of the damaged commit.
        if self.torn.is_some() {
            return;
        }
        let Some(commit) = unfinished else {
            self.torn = Some(position);
            return;
        };
        let missing = COMMIT_HEAD - commit.head.len();
        commit.head.extend(record.payload.iter().take(missing));
        if matches!(record.kind, FULL | LAST) {
            match commit.sequences() {
                Some(Range { start, end }) => {
                    let start = self.sequences.as_ref().map_or(start, |before| before.start);
                    self.sequences = Some(start..end);
                    self.end = position + record.length() as u64;
                }
                None => self.torn = Some(commit.begin),
            }
            *unfinished = None;
        }
    }
}

/// A commit whose last record is still to come.
struct Unfinished {
    begin: u64,
    /// At most [`COMMIT_HEAD`] bytes.
    head: Vec<u8>,
}

impl Unfinished {
    /// The sequence numbers of the commit's changes; none if the commit is too short to have any.
    fn sequences(&self) -> Option<Range<u64>> {
        let (sequence, rest) = self.head.split_first_chunk()?;
        let start = u64::from_le_bytes(*sequence);
        let changes = u32::from_le_bytes(*rest.first_chunk()?);
        Some(start..start.saturating_add(changes.into()))
    }
}

/// A physical record with a correct checksum.
struct Record<'a> {
    kind: u8,
    payload: &'a [u8],
}

impl Record<'_> {
    fn at(bytes: &[u8]) -> Option<Record<'_>> {
        let [c0, c1, c2, c3, l0, l1, kind] = *bytes.first_chunk::<HEADER>()?;
        let length = HEADER + usize::from(u16::from_le_bytes([l0, l1]));
        let type_and_payload = bytes.get(HEADER - 1..length)?;
        let is_intact = masked_checksum(type_and_payload) == u32::from_le_bytes([c0, c1, c2, c3]);
        is_intact.then_some(Record { kind, payload: &type_and_payload[1..] })
    }

    fn length(&self) -> usize {
        HEADER + self.payload.len()
    }
}

fn masked_checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn record(kind: u8, payload: &[u8]) -> Vec<u8> {
        let type_and_payload = [&[kind], payload].concat();
        let length = u16::try_from(payload.len()).unwrap();
        [&masked_checksum(&type_and_payload).to_le_bytes()[..], &length.to_le_bytes(), &type_and_payload].concat()
    }

    fn find(log: &[u8]) -> Option<(u64, u64)> {
        let contents = Contents::read(log).unwrap();
        contents.torn.zip(contents.commit_after)
    }

    /// The beginning of a commit.
    fn head(sequence: u64, changes: u32) -> Vec<u8> {
        [&sequence.to_le_bytes()[..], &changes.to_le_bytes()].concat()
    }

    #[test]
    fn a_flipped_bit_is_damage_unless_it_is_in_the_last_commit() {
        let log: Vec<u8> = (0..4).flat_map(|n| record(FULL, &[n; 30])).collect();
        let last = log.len() - 37;
        assert_eq!(find(&log), None);
        for bit in 0..log.len() * 8 {
            let mut damaged = log.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(find(&damaged).is_some(), bit / 8 < last, "bit {bit}");
        }
    }

    #[test]
    fn a_torn_commit_of_several_blocks_is_no_damage_wherever_it_has_holes() {
        let fragment = |kind| record(kind, &[7; BLOCK - HEADER]);
        let before = record(FULL, &[1; BLOCK - HEADER]);
        let torn = [fragment(FIRST), fragment(3), fragment(3), fragment(4)].concat();
        for hole in 0..4 {
            let mut log = [before.clone(), torn.clone()].concat();
            log[(1 + hole) * BLOCK..][..4096].fill(0);
            assert_eq!(find(&log), None, "a hole in fragment {hole}");
            log.extend(record(FULL, b"more"));
            assert_eq!(find(&log), Some(((1 + hole as u64) * BLOCK as u64, 5 * BLOCK as u64)));
        }
    }

    #[test]
    fn after_a_sync_logs_are_read_from_the_disk() {
        // A temporary directory can be in memory only.
        let program = std::env::current_exe().unwrap();
        let store = tempfile::tempdir_in(program.parent().unwrap()).unwrap();
        let path = store.path().join("000001.log");
        fs::write(&path, [7_u8; 2 * BLOCK]).unwrap();
        let log = File::open(path).unwrap();
        // Some file systems, such as overlayfs, do not say what is cached.
        let probe = preadv2(&log, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT);
        if probe == Err(Errno::OPNOTSUPP) {
            return;
        }
        assert!(is_cached(&log).unwrap());
        log.sync_all().unwrap();
        assert!(drop_from_cache(&log).unwrap());
    }

    #[test]
    fn the_padding_of_a_block_is_no_damage() {
        let mut log = record(FULL, &[1; BLOCK - HEADER - 6]);
        log.extend([0; 6]);
        log.extend(record(FULL, b"in the next block"));
        assert_eq!(find(&log), None);
    }

    /// The first record of a commit fills the rest of its block, which can be too short for the head of the commit.
    #[test]
    fn the_sequence_numbers_of_a_commit_are_found_in_any_number_of_records() {
        let filler = record(FULL, &[&head(5, 3)[..], &[0; BLOCK - 2 * HEADER - COMMIT_HEAD - 2]].concat());
        let commit = [head(8, 2), vec![1; 100]].concat();
        let log = [filler, record(FIRST, &commit[..2]), record(LAST, &commit[2..])].concat();
        let all = Contents { sequences: Some(5..10), end: log.len() as u64, torn: None, commit_after: None };
        assert_eq!(Contents::read(&log[..]).unwrap(), all);
        let unfinished = Contents::read(&log[..BLOCK]).unwrap();
        let begin = (BLOCK - HEADER - 2) as u64;
        assert_eq!(unfinished, Contents { sequences: Some(5..8), end: begin, torn: Some(begin), commit_after: None });
    }

    #[test]
    fn a_damaged_end_of_a_log_is_no_damage_if_the_next_commit_has_its_place() {
        let log = |sequences: Option<Range<u64>>, torn| Contents { sequences, torn, ..Contents::default() };
        let find = |logs: &[Contents]| find_damage_between(logs.iter());
        let (torn, empty) = (log(Some(1..5), Some(90)), || log(None, None));
        assert_eq!(find(&[torn, empty(), log(Some(5..7), None)]), None, "it was never acknowledged");
        let torn = log(Some(1..5), Some(90));
        assert_eq!(find(&[torn, empty(), log(Some(6..7), None)]), Some((0, 90, 2)), "commit 5 is missing");
        assert_eq!(find(&[log(Some(1..5), None), log(None, Some(0)), log(Some(6..7), None)]), Some((1, 0, 2)));
        assert_eq!(find(&[log(Some(1..5), None), log(Some(6..7), Some(9)), empty()]), None, "nothing follows");
    }
}
