//! The file `STARLING-SYNCED` holds a lower bound on the number of changes that a store has synced. A WAL that was cut
//! off exactly after a commit looks complete, and only this number reveals that commits are missing.
//!
//! The file contains RocksDB's sequence number (u64, big-endian) and the CRC-32C of that number. The file itself is not
//! synced, because that would cost as much as the sync of a commit. After a power cut the number can be too small, but
//! never too large. If only the process is killed, the number is exact.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Mutex;

use rustix::fs::{AtFlags, StatxFlags, statx};

use crate::shared::lock;

const NAME: &str = "STARLING-SYNCED";
const BYTES: usize = 12;

pub(super) struct SyncedMark {
    file: File,
    /// The highest number written since the store was opened. It is needed because commits can finish out of order. If
    /// an earlier run lost its last changes, the file can hold a higher number, which the first commit then replaces.
    highest: Mutex<u64>,
}

impl SyncedMark {
    pub fn open(store: &Path) -> io::Result<SyncedMark> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(store.join(NAME))?;
        Ok(SyncedMark { file, highest: Mutex::new(0) })
    }

    /// None before the first commit, and if the file was damaged by a power cut.
    pub fn read(&self) -> Option<u64> {
        let mut bytes = [0; BYTES];
        self.file.read_exact_at(&mut bytes, 0).ok()?;
        let (number, _checksum) = bytes.split_first_chunk::<8>()?;
        let number = u64::from_be_bytes(*number);
        (encode(number) == bytes).then_some(number)
    }

    /// Writes the number, unless another thread has written a higher number. If the write fails, the stored number
    /// stays too small, which is safe.
    pub fn write(&self, changes: u64) {
        let mut highest = lock(&self.highest);
        if changes > *highest && self.file.write_all_at(&encode(changes), 0).is_ok() {
            *highest = changes;
        }
    }

    /// Whether the store was deleted while it was open. RocksDB would continue with files that nobody can find again.
    pub fn is_deleted(&self) -> bool {
        // Ask only for the link count. After a file's timestamps were read, Linux journals a new timestamp at the next
        // write.
        match statx(&self.file, "", AtFlags::EMPTY_PATH, StatxFlags::NLINK) {
            Ok(file) => file.stx_nlink == 0,
            Err(_unsupported) => self.file.metadata().is_ok_and(|file| file.nlink() == 0),
        }
    }
}

fn encode(changes: u64) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    bytes[..8].copy_from_slice(&changes.to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[..8]);
    bytes[8..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_smaller_number_does_not_replace_a_higher_one() {
        let store = tempfile::tempdir().unwrap();
        let mark = SyncedMark::open(store.path()).unwrap();
        [7, 9, 8].into_iter().for_each(|changes| mark.write(changes));
        assert_eq!(mark.read(), Some(9));

        // The store was opened again, and its last changes are lost.
        let mark = SyncedMark::open(store.path()).unwrap();
        mark.write(5);
        assert_eq!(mark.read(), Some(5));
    }
}
