//! Writes small files so that a crash or a power failure leaves either the old or the new content.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use rustix::process::geteuid;

use crate::configs::random;

/// Only the owner can read the file.
const PRIVATE: u32 = 0o600;
/// The umask decides who can read the file.
const ORDINARY: u32 = 0o666;

/// Atomically replaces or creates a file, and syncs the file and its directory. Only one process at a time may write the
/// file: the temporary file has a fixed name, so that killed writers do not fill the directory.
///
/// # Errors
/// The directory cannot be written.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    drop(fs::remove_file(&temporary));
    create(&temporary, bytes, ORDINARY, None)?;
    rename(&temporary, path)
}

/// Like [`replace_file`], with mode 0600. Several processes may write at once.
///
/// # Errors
/// The directory cannot be written.
pub fn write_secret(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_secret(path, bytes, None)
}

/// Creates a file with mode 0600. Fails if the file exists.
pub(crate) fn create_secret(path: &Path, bytes: &[u8]) -> io::Result<()> {
    create(path, bytes, PRIVATE, None)?;
    sync_directory_of(path)
}

/// The owner and the mode of a file that replaces another.
#[derive(Clone, Copy)]
pub(crate) struct Ownership {
    user: u32,
    group: u32,
    mode: u32,
}

impl Ownership {
    pub fn of_certificate(old: &Metadata) -> Ownership {
        Ownership { user: old.uid(), group: old.gid(), mode: 0o600 | (old.mode() & 0o044) }
    }

    /// The ownership for a replaced key. The key stays group-readable only if root owns it and this process runs as
    /// root.
    pub fn of_key(old: &Metadata) -> Ownership {
        let readers = if old.uid() == 0 && geteuid().is_root() { old.mode() & 0o040 } else { 0 };
        Ownership { mode: 0o600 | readers, ..Ownership::of_certificate(old) }
    }

    fn apply_to(self, file: &File) -> io::Result<()> {
        // Only root can change the owner of a file.
        if geteuid().is_root() {
            fchown(file, Some(self.user), Some(self.group))?;
        }
        file.set_permissions(Permissions::from_mode(self.mode))
    }
}

pub(crate) fn replace_secret(path: &Path, bytes: &[u8], ownership: Option<Ownership>) -> io::Result<()> {
    let temporary = path.with_file_name(format!(".{:016x}.tmp", u64::from_be_bytes(random())));
    create(&temporary, bytes, PRIVATE, ownership)?;
    rename(&temporary, path)
}

fn rename(temporary: &Path, path: &Path) -> io::Result<()> {
    fs::rename(temporary, path).inspect_err(|_| drop(fs::remove_file(temporary)))?;
    sync_directory_of(path)
}

fn create(path: &Path, bytes: &[u8], mode: u32, ownership: Option<Ownership>) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    let owned = ownership.map_or(Ok(()), |ownership| ownership.apply_to(&file));
    let written = owned.and_then(|()| file.write_all(bytes)).and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(path)))
}

fn sync_directory_of(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    match File::open(directory.unwrap_or(Path::new(".")))?.sync_all() {
        // Some network file systems cannot sync a directory.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        synced => synced,
    }
}
