//! Recognises the input of an earlier run by its size and a hash of its content.
//!
//! During a run, a change is detected cheaply: only the modification time, the size, and a hash of the first and last
//! megabyte are compared, because reading a large file again can take minutes. Between two runs the modification time
//! may differ, because the file may be a copy.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::error::ImportError;
use crate::input::Input;

/// The length of the first and of the last part that are compared during a run.
const END_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// A pipe gets a name that is derived from its content, so the same data resumes the same import.
    pub path: PathBuf,
    pub size: u64,
    /// The hash of the whole input.
    hash: String,
    /// None for a pipe, because no other process can change its temporary copy.
    stamp: Option<Stamp>,
}

/// Detects a change of the file during a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Stamp {
    modified_ns: u64,
    /// The hash of the first and the last megabyte.
    ends: String,
}

impl Fingerprint {
    /// `hash` covers the whole input. `snapshot` has to be taken before the input was hashed, so that later changes are
    /// noticed.
    ///
    /// # Errors
    /// The input cannot be read.
    pub(crate) fn new(
        input: &Input,
        Snapshot { size, stamp }: Snapshot,
        hash: String,
    ) -> Result<Fingerprint, ImportError> {
        if input.is_piped {
            return Ok(Fingerprint { path: format!("pipe-{hash}").into(), size, hash, stamp: None });
        }
        let path = input.path.canonicalize().map_err(|error| input.read_error(error))?;
        Ok(Fingerprint { path, size, hash, stamp: Some(stamp) })
    }

    /// Covers the content of this file and of the files after it, in their order. With further files, the path is only a name
    /// for the checkpoint and for messages, so each file needs its own [`Fingerprint::check_unchanged`].
    pub fn followed_by<'a>(&self, others: impl ExactSizeIterator<Item = &'a Fingerprint>) -> Fingerprint {
        if others.len() == 0 {
            return self.clone();
        }
        // The name leaves out the number of files, so that a longer list still finds the checkpoint, and is refused.
        let path = format!("{} or a later file", self.path.display()).into();
        let (mut size, mut hash) = (self.size, Xxh3::new());
        hash.update(self.hash.as_bytes());
        for other in others {
            size += other.size;
            hash.update(other.hash.as_bytes());
        }
        Fingerprint { path, size, hash: format!("{:032x}", hash.digest128()), stamp: None }
    }

    /// Whether `other` is the same file or a copy of it.
    pub fn has_content_of(&self, other: &Fingerprint) -> bool {
        (self.size, &self.hash) == (other.size, &other.hash)
    }

    /// # Errors
    /// The file has changed, or cannot be read any more.
    pub fn check_unchanged(&self) -> Result<(), ImportError> {
        let Some(before) = &self.stamp else { return Ok(()) };
        let now = File::open(&self.path).and_then(|file| Snapshot::of_file(&file));
        let now = now.map_err(|source| ImportError::Read { path: self.path.clone(), source })?;
        if (now.size, &now.stamp) == (self.size, before) {
            return Ok(());
        }
        Err(ImportError::Changed { path: self.path.clone() })
    }
}

/// The size of an input and its `Stamp`, taken at one moment.
pub struct Snapshot {
    size: u64,
    stamp: Stamp,
}

impl Snapshot {
    /// # Errors
    /// The input cannot be read.
    pub fn of(input: &Input) -> Result<Snapshot, ImportError> {
        Snapshot::of_file(input.file()).map_err(|error| input.read_error(error))
    }

    fn of_file(mut file: &File) -> io::Result<Snapshot> {
        let metadata = file.metadata()?;
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let modified_ns = u64::try_from(modified).unwrap_or(u64::MAX);
        let (mut hash, mut part) = (Xxh3::new(), Vec::new());
        for from in [0, metadata.len().saturating_sub(END_BYTES)] {
            part.clear();
            file.seek(SeekFrom::Start(from))?;
            file.take(END_BYTES).read_to_end(&mut part)?;
            hash.update(&part);
        }
        let stamp = Stamp { modified_ns, ends: format!("{:032x}", hash.digest128()) };
        Ok(Snapshot { size: metadata.len(), stamp })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::scan::Scan;

    fn of(path: &Path) -> Fingerprint {
        let input = Input::open(path).unwrap();
        let snapshot = Snapshot::of(&input).unwrap();
        Fingerprint::new(&input, snapshot, Scan::of(&input, None).unwrap().hash).unwrap()
    }

    /// Writes a file with a fixed modification time.
    fn write(path: &Path, content: &[u8]) {
        fs::write(path, content).unwrap();
        File::options().write(true).open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }

    #[test]
    fn a_copy_has_the_same_content() {
        let dir = tempfile::tempdir().unwrap();
        let of_content = |content: &[u8], modified: SystemTime| {
            let path = dir.path().join("records");
            write(&path, content);
            File::options().write(true).open(&path).unwrap().set_modified(modified).unwrap();
            of(&path)
        };
        let before = of_content(b"records", SystemTime::UNIX_EPOCH);
        let copy = of_content(b"records", SystemTime::UNIX_EPOCH + Duration::from_secs(1));
        assert!(copy.has_content_of(&before) && copy != before);
        assert!(!of_content(b"recorded", SystemTime::UNIX_EPOCH).has_content_of(&before));
        assert!(!of_content(b"recordz", SystemTime::UNIX_EPOCH).has_content_of(&before));
    }

    #[test]
    fn a_correction_in_the_middle_changes_the_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        let mut content = vec![b'x'; 3 << 20];
        write(&path, &content);
        let before = of(&path);
        content[3 << 19] = b'y';
        write(&path, &content);
        assert!(!of(&path).has_content_of(&before));
    }

    #[test]
    fn a_change_between_the_first_reading_and_the_import_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        write(&path, b"id\n1\n");
        let input = Input::open(&path).unwrap();
        let snapshot = Snapshot::of(&input).unwrap();
        let hash = Scan::of(&input, None).unwrap().hash;
        write(&path, b"id\n2\n");
        assert!(Fingerprint::new(&input, snapshot, hash).unwrap().check_unchanged().is_err());
    }

    #[test]
    fn a_change_is_noticed_although_size_and_time_are_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        let mut content = vec![b'x'; 3 << 20];
        write(&path, &content);
        let before = of(&path);
        before.check_unchanged().unwrap();
        for at in [0, content.len() - 1] {
            content[at] = b'y';
            write(&path, &content);
            assert!(before.check_unchanged().unwrap_err().to_string().ends_with("was changed during the import"));
            content[at] = b'x';
        }
        write(&path, &content);
        before.check_unchanged().unwrap();
        fs::remove_file(&path).unwrap();
        assert!(before.check_unchanged().unwrap_err().to_string().starts_with("cannot read "));
    }
}
