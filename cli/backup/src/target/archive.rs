//! Notices that a lifecycle rule has moved files to an archive, such as S3 Glacier. They stay listed, but cannot be read.

use std::collections::BTreeSet;

use object_store::{ObjectMeta, ObjectStoreExt as _};

use super::Target;
use super::address::Address;
use super::failure::read_failure;
use crate::BackupError;

/// By default, the lifecycle rules of S3 skip smaller files.
const LARGE_BYTES: u64 = 128 << 10;

/// The data files of a generation that a rule would archive first. Rules select files by their age and size.
#[derive(Default)]
pub(crate) struct ArchiveProbe {
    oldest: Option<ObjectMeta>,
    oldest_large: Option<ObjectMeta>,
    largest: Option<ObjectMeta>,
}

impl ArchiveProbe {
    pub fn add(&mut self, file: &ObjectMeta) {
        if file.size == 0 || !file.location.as_ref().contains("/data/") {
            return;
        }
        let is_newer = |known: &ObjectMeta| known.last_modified > file.last_modified;
        if self.oldest.as_ref().is_none_or(is_newer) {
            self.oldest = Some(file.clone());
        }
        if file.size >= LARGE_BYTES && self.oldest_large.as_ref().is_none_or(is_newer) {
            self.oldest_large = Some(file.clone());
        }
        if self.largest.as_ref().is_none_or(|known| known.size < file.size) {
            self.largest = Some(file.clone());
        }
    }

    /// Reads one byte of each of these files.
    ///
    /// # Errors
    /// [`BackupError::Archived`], or the target cannot be read.
    pub async fn check(&self, target: &Target) -> Result<(), BackupError> {
        if matches!(target.0.address, Address::Directory(_)) {
            return Ok(());
        }
        let files = [&self.oldest, &self.oldest_large, &self.largest];
        let paths: BTreeSet<_> = files.into_iter().flatten().map(|file| &file.location).collect();
        for path in paths {
            match target.with_retries(|| target.0.store.get_range(path, 0..1)).await {
                // Only the manifests can tell whether a missing file is needed.
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(read_failure(&target.0.name, path.as_ref(), error)),
            }
        }
        Ok(())
    }
}
