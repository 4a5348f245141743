//! File permissions of a data directory. Only its owner may access it, because it holds the values of all users.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

use super::DirectoryError;

/// The permission bits of the group and of others.
const OF_OTHERS: u32 = 0o077;
const ROOT: u32 = 0;

/// Finds a file that belongs to another user and that this process may not use. This usually happens after a node was
/// once started as root. Another user's file is fine if this process can use it, because Kubernetes grants access to a
/// volume through a group.
///
/// # Errors
/// [`DirectoryError::NotOurs`] with the first such file.
pub(super) fn check(path: &Path) -> Result<(), DirectoryError> {
    let user = geteuid().as_raw();
    let is_unusable = |(file, metadata): &(PathBuf, Metadata)| {
        metadata.uid() != user && rustix::fs::access(file, needed(file, metadata)) == Err(Errno::ACCESS)
    };
    let Some((file, metadata)) = files(path).into_iter().find(is_unusable) else { return Ok(()) };
    let owner = if metadata.uid() == ROOT { "root".to_owned() } else { format!("user {}", metadata.uid()) };
    Err(DirectoryError::NotOurs { path: path.to_owned(), file, owner, user, group: getegid().as_raw() })
}

/// If the directory cannot be read, returns an error that names its owner. Any other error is returned unchanged.
pub(super) fn explain(path: &Path, refusal: DirectoryError) -> DirectoryError {
    let is_unreadable = matches!(refusal, DirectoryError::Io { .. });
    check(path).err().filter(|_| is_unreadable).unwrap_or(refusal)
}

/// The access that the node needs to a file. SST files are only read, and deleting them needs only access to their
/// directory. Lock files are opened for writing.
fn needed(file: &Path, metadata: &Metadata) -> Access {
    let is_lock = file.file_name().is_some_and(|name| name.eq_ignore_ascii_case(super::LOCK));
    match (metadata.is_dir(), is_lock) {
        (true, _) => Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK,
        (false, true) => Access::READ_OK | Access::WRITE_OK,
        (false, false) => Access::READ_OK,
    }
}

/// Removes the permissions of the group and of others where that is possible.
pub(super) fn tighten(path: &Path) {
    let user = geteuid().as_raw();
    let files = files(path);
    if let Some((_, metadata)) = files.first().filter(|(_, metadata)| user == ROOT && metadata.uid() != ROOT) {
        let owner = metadata.uid();
        tracing::warn!(owner, "this node runs as root on somebody else's data directory, who cannot use its new files");
    }
    for (file, metadata) in files.iter().filter(|(_, metadata)| metadata.mode() & OF_OTHERS != 0) {
        let mode = metadata.mode() & !OF_OTHERS;
        if let Err(error) = fs::set_permissions(file, Permissions::from_mode(mode)) {
            tracing::debug!(file = %file.display(), %error, "others keep their rights to a file");
        }
    }
}

/// The directory itself, and everything in it that can be listed. Symbolic links are left out, because they may lead
/// anywhere. `lost+found` is left out too, because it has to belong to root.
fn files(path: &Path) -> Vec<(PathBuf, Metadata)> {
    let mut files: Vec<(PathBuf, Metadata)> = fs::metadata(path).map(|of| (path.to_owned(), of)).into_iter().collect();
    let mut listed = 0;
    while let Some((file, metadata)) = files.get(listed) {
        listed += 1;
        if metadata.is_dir() {
            let entries = fs::read_dir(file).into_iter().flatten();
            let found = |entry: io::Result<fs::DirEntry>| {
                let entry = entry.ok().filter(|entry| entry.file_name() != super::LOST_AND_FOUND)?;
                Some((entry.path(), entry.metadata().ok()?))
            };
            let found: Vec<_> = entries.filter_map(found).filter(|(_, metadata)| !metadata.is_symlink()).collect();
            files.extend(found);
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_keeps_rights_to_a_directory_and_its_files() {
        let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (store, table, link) = (dir.path().join("db"), dir.path().join("db/1.sst"), dir.path().join("link"));
        let linked = elsewhere.path().join("public");
        fs::create_dir(&store).unwrap();
        fs::write(&table, "").unwrap();
        fs::write(&linked, "").unwrap();
        std::os::unix::fs::symlink(&linked, &link).unwrap();
        let open = [(dir.path(), 0o755), (&store, 0o775), (&table, 0o644), (&linked, 0o644)];
        for (file, mode) in open {
            fs::set_permissions(file, Permissions::from_mode(mode)).unwrap();
        }
        tighten(dir.path());
        let modes = open.map(|(file, _)| fs::metadata(file).unwrap().mode() & 0o777);
        assert_eq!(modes, [0o700, 0o700, 0o600, 0o644]);
        assert!(check(dir.path()).is_ok());
    }

    #[test]
    fn the_node_needs_no_rights_to_lost_and_found() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("lost+found/#12")).unwrap();
        let checked: Vec<PathBuf> = files(dir.path()).into_iter().map(|(file, _)| file).collect();
        assert_eq!(checked, [dir.path()]);
    }
}
