//! Pads the WAL with zeros, so that a sync does not have to write file system metadata.
//!
//! The sync of a file that has grown also writes its new length and its new blocks to the journal of the file system. A
//! commit that overwrites zeros needs neither update. RocksDB could get the same effect by recycling old WAL files. But
//! our recovery mode does not allow recycling, and the old records in those files would hide a torn tail.
//!
//! The zeros are appended through another descriptor, while RocksDB writes at its own offset. An append can never
//! overwrite a commit, even if it comes late or goes to an older WAL file. After a crash, `wal_check.rs` cuts the zeros
//! off like a torn tail.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::wal_check::{PAGE, log_files};

/// The number of zeros that are appended at once. The next sync has to write them.
const STEP: usize = 256 << 10;
/// Padding writes each byte of the WAL twice. That pays off only if at least this many commits share a step.
const MIN_COMMITS: usize = 16;

pub(super) struct LogPadding {
    store: PathBuf,
    /// The WAL file that was padded last, and its length after the padding.
    padded: Option<(File, u64)>,
    /// The bytes committed since the last step.
    bytes: usize,
    commits: usize,
}

impl LogPadding {
    pub fn new(store: &Path) -> LogPadding {
        LogPadding { store: store.to_owned(), padded: None, bytes: 0, commits: 0 }
    }

    /// Appends more zeros if this commit has used up the previous zeros.
    pub fn note_commit(&mut self, bytes: usize) {
        (self.bytes, self.commits) = (self.bytes + bytes, self.commits + 1);
        if self.bytes < STEP {
            return;
        }
        let last = self.padded.take();
        if self.commits >= MIN_COMMITS {
            // Without padding, syncs are only slower.
            self.padded = self.pad(last).inspect_err(|error| tracing::debug!(%error, "cannot pad the log")).ok();
        }
        (self.bytes, self.commits) = (0, 0);
    }

    fn pad(&self, last: Option<(File, u64)>) -> io::Result<(File, u64)> {
        let mut log = match last {
            // The commits and their headers are longer than the padding, so the file should have grown. If it has not,
            // RocksDB has begun another WAL file.
            Some((log, length)) if log.metadata()?.len() > length => log,
            Some(_) | None => {
                File::options().append(true).open(log_files(&self.store)?.pop().ok_or(io::ErrorKind::NotFound)?)?
            }
        };
        // Write one page at a time. Linux would cache a single large write in large pages, and each sync would have to
        // scan a whole large page.
        (0..STEP / PAGE).try_for_each(|_| log.write_all(&[0; PAGE]))?;
        let length = log.metadata()?.len();
        Ok((log, length))
    }
}
