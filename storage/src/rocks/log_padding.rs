//! Zeros at the end of the log, so that a sync writes no metadata.
//!
//! The sync of a file that has grown also writes its new length and its new blocks to the journal of the file system. A
//! commit that overwrites zeros needs neither. RocksDB can reuse old logs for this, but not in our recovery mode, and
//! their old records would hide a torn tail.
//!
//! The zeros are appended through another descriptor, while RocksDB writes at its own offset. An append cannot overwrite a
//! commit, whenever it happens and to whichever log. After a crash, `wal_check.rs` cuts the zeros off like a torn tail.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::wal_check::{PAGE, log_files};

/// Zeros that are appended at once. The next sync has to write them.
const STEP: usize = 256 << 10;
/// Padding writes each byte of the log twice. That pays only if this many commits share a step.
const MIN_COMMITS: usize = 16;

pub(super) struct LogPadding {
    store: PathBuf,
    /// The log that got the last step, and its length after that.
    padded: Option<(File, u64)>,
    /// Since the last step.
    bytes: usize,
    commits: usize,
}

impl LogPadding {
    pub fn new(store: &Path) -> LogPadding {
        LogPadding { store: store.to_owned(), padded: None, bytes: 0, commits: 0 }
    }

    /// Appends further zeros if this commit has used up the last ones.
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
            // With their headers, the commits have outgrown the zeros, unless RocksDB has begun another log.
            Some((log, length)) if log.metadata()?.len() > length => log,
            Some(_) | None => {
                File::options().append(true).open(log_files(&self.store)?.pop().ok_or(io::ErrorKind::NotFound)?)?
            }
        };
        // Linux would cache one large write in large pages, and each sync would have to look through such a page.
        (0..STEP / PAGE).try_for_each(|_| log.write_all(&[0; PAGE]))?;
        let length = log.metadata()?.len();
        Ok((log, length))
    }
}
