//! A directory as the target.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{self, Path};
use std::sync::Arc;

use object_store::local::LocalFileSystem;

use super::Store;

pub(super) fn open(path: &Path) -> object_store::Result<Store> {
    Ok(Arc::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true).with_automatic_cleanup(true)))
}

/// Makes a private directory. Syncs the parent of each new directory, or else a power failure could lose the synced files.
pub(super) fn make(path: &Path) -> object_store::Result<()> {
    let path = path::absolute(path).map_err(failed)?;
    let missing = path.ancestors().take_while(|directory| !directory.exists()).count();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(failed)?;
    // A parent that may be written but not read cannot be synced.
    let mut parents = path.ancestors().skip(1).take(missing).filter_map(|parent| File::open(parent).ok());
    parents.try_for_each(|parent| parent.sync_all()).map_err(failed)
}

/// The names in a directory. Opens no entry, because only root can read the `lost+found` at the top of a disk.
pub(super) fn names(path: &Path) -> object_store::Result<Vec<String>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    entries.map(|entry| Ok(entry.map_err(failed)?.file_name().to_string_lossy().into_owned())).collect()
}

pub(super) fn remove(path: &Path) -> object_store::Result<()> {
    match fs::remove_dir_all(path) {
        // A backup may be writing there. It notices that its generation is gone, and a later prune deletes its files.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::DirectoryNotEmpty) => Ok(()),
        removed => removed.map_err(failed),
    }
}

fn failed(error: io::Error) -> object_store::Error {
    object_store::Error::Generic { store: "directory", source: error.into() }
}
