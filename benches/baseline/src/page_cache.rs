//! Evicts data from the page cache, so that reads go to the disk even on a machine with enough memory.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::fs::{Advice, fadvise};

/// Evicts all SST files and blob files below a directory from the kernel's page cache.
pub fn evict_tables(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            evict_tables(&path)?;
        } else if path.extension().is_some_and(|extension| extension == "sst" || extension == "blob") {
            // A compaction may have deleted the file meanwhile.
            let Ok(table) = File::open(&path) else { continue };
            fadvise(table, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}
