//! The file of `--cursor-file`. It has the cursor on one line.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use rustix::io::{FdFlags, fcntl_setfd};
use starling_client::watch::Cursor;
use starling_core::feed::MAX_CURSOR_BYTES;

use crate::output::Failure;

/// The size limit of an encoded cursor and of the file. Base64 adds only a third, so every cursor fits.
const MAX_TEXT_BYTES: usize = 2 * MAX_CURSOR_BYTES;

pub struct CursorFile {
    path: PathBuf,
}

/// An exclusive lock for a cursor file. The command of `--exec` inherits the lock. If the command outlives a killed
/// `watch`, no new consumer can start, so the command cannot overwrite newer results with its old page.
pub struct ConsumerLock(File);

impl CursorFile {
    /// Checks that a cursor can be saved, before any event is printed.
    pub fn open(path: &Path) -> Result<CursorFile, Failure> {
        if path.exists() && !path.is_file() {
            return Err(Failure::usage(format!("the cursor file {} is not a regular file", path.display()))
                .hint("name a file with --cursor-file; it need not exist yet"));
        }
        let file = CursorFile { path: path.to_owned() };
        let probe = path.with_added_extension(format!("tmp.{}", std::process::id()));
        match File::create(&probe).and_then(|_| fs::remove_file(&probe)) {
            Ok(()) => Ok(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(Failure::usage(format!("the directory of the cursor file {} does not exist", path.display()))
                    .hint("create that directory, or name another file"))
            }
            Err(error) => Err(file.cannot("write", &error)),
        }
    }

    pub fn lock(&self) -> Result<ConsumerLock, Failure> {
        let path = self.path.with_added_extension("lock");
        let file =
            File::options().create(true).append(true).open(&path).map_err(|error| self.cannot("lock", &error))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Failure::failed(format!("the cursor file {} is in use", self.path.display()))
                .hint(format!(
                    "another `watch --exec`, or its command, still runs: `fuser {}` lists them",
                    path.display()
                )),
            TryLockError::Error(error) => self.cannot("lock", &error),
        })?;
        fcntl_setfd(&file, FdFlags::empty()).map_err(|error| self.cannot("lock", &error.into()))?;
        Ok(ConsumerLock(file))
    }

    /// None if the file does not exist. A file without a cursor is an error, because beginning elsewhere would skip events.
    pub fn read(&self) -> Result<Option<Cursor>, Failure> {
        let mut bytes = Vec::new();
        let read = File::open(&self.path).and_then(|file| file.take(MAX_TEXT_BYTES as u64 + 1).read_to_end(&mut bytes));
        let length = match read {
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.cannot("read", &error)),
        };
        let text = String::from_utf8_lossy(&bytes);
        let flaw = match parse_cursor(text.trim()) {
            _ if length > MAX_TEXT_BYTES => "is too large to be a cursor",
            Some(cursor) => return Ok(Some(cursor)),
            None if text.trim().is_empty() => "is empty",
            None => "does not contain a cursor",
        };
        Err(Failure::usage(format!("the cursor file {} {flaw}", self.path.display()))
            .hint("name another file, or delete this file to begin where --from says"))
    }

    /// Replaces the file atomically.
    pub fn write(&self, cursor: &Cursor) -> Result<(), Failure> {
        starling_security::replace_file(&self.path, format!("{cursor}\n").as_bytes())
            .map_err(|error| self.cannot("write", &error))
    }

    fn cannot(&self, verb: &str, error: &io::Error) -> Failure {
        Failure::io(format_args!("{verb} the cursor file {}", self.path.display()), error)
    }
}

/// Unlocks explicitly, because a daemon that the command has started may still have the file open.
impl Drop for ConsumerLock {
    fn drop(&mut self) {
        drop(self.0.unlock());
    }
}

/// Checks only the length and the alphabet. A node checks the rest.
pub fn parse_cursor(text: &str) -> Option<Cursor> {
    let is_url_safe = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    (is_url_safe && (1..=MAX_TEXT_BYTES).contains(&text.len())).then(|| Cursor::from(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_cursor_is_read_back_and_no_other_file_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let file = CursorFile::open(&dir.path().join("carts.cursor")).unwrap();
        assert_eq!((file.read(), fs::read_dir(dir.path()).unwrap().count()), (Ok(None), 0));
        for cursor in ["AQ-longer_one", "AQ"].map(|text| Cursor::from(text.to_owned())) {
            file.write(&cursor).unwrap();
            assert_eq!((file.read(), fs::read_dir(dir.path()).unwrap().count()), (Ok(Some(cursor)), 1));
        }
    }

    #[test]
    fn a_file_without_a_cursor_is_refused_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("carts.cursor");
        for (bytes, flaw) in [
            (Vec::new(), "is empty"),
            (b" \n".to_vec(), "is empty"),
            (b"AQ\nAQ\n".to_vec(), "does not contain a cursor"),
            (b"AQ\xff".to_vec(), "does not contain a cursor"),
            (vec![b'A'; MAX_TEXT_BYTES + 1], "is too large to be a cursor"),
        ] {
            fs::write(&path, &bytes).unwrap();
            let message = CursorFile::open(&path).unwrap().read().unwrap_err().message;
            assert!(message.ends_with(flaw) && fs::read(&path).unwrap() == bytes, "{message}");
        }
    }

    #[test]
    fn a_path_that_cannot_hold_a_cursor_is_refused_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let refusal = |path: &Path| CursorFile::open(path).err().unwrap().message;
        assert!(refusal(dir.path()).ends_with("is not a regular file"));
        assert!(refusal(&dir.path().join("missing/carts.cursor")).ends_with("does not exist"));
    }
}
