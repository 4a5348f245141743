//! Removes the cluster directories of old test runs. A failed or interrupted test keeps its directory for debugging.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use starling_local::LocalCluster;

const MAX_AGE: Duration = Duration::from_secs(24 * 60 * 60);

/// Clusters that are still in use are kept, because [`LocalCluster`] refuses to open them.
pub(crate) fn remove_old_clusters() {
    let entries = fs::read_dir(env::temp_dir()).into_iter().flatten().flatten();
    let ours = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("starling-"));
    for folder in ours.map(|entry| entry.path()).filter(|folder| is_old(folder)) {
        if LocalCluster::open(&folder).and_then(LocalCluster::wipe).is_ok() {
            // Ignore errors, because another test may be removing the directory at the same time.
            let _ = fs::remove_dir_all(folder);
        }
    }
}

fn is_old(folder: &Path) -> bool {
    let modified = fs::metadata(folder).and_then(|metadata| metadata.modified());
    modified.is_ok_and(|modified| modified.elapsed().is_ok_and(|age| age > MAX_AGE))
}
