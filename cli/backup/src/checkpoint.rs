//! The progress of a backup or a restore, in a local file, so that the command continues after it was killed.
//!
//! The file is not in the target. It can name a key, and a restore may have no permission to write there.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::BackupError;

/// An older checkpoint is ignored. The files, the cursors or the keys that it counts on may be gone.
pub(crate) const MAX_CHECKPOINT_AGE: Duration = Duration::from_secs(24 * 60 * 60);

pub(crate) struct Checkpoint(pub PathBuf);

impl Checkpoint {
    /// None if the file is missing or unreadable. The work then starts again, which only takes longer.
    pub fn load<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&fs::read(&self.0).ok()?).ok()
    }

    pub fn save(&self, state: &impl Serialize) -> Result<(), BackupError> {
        self.replace(&serde_json::to_vec(state).expect("a checkpoint has only text as keys"))
            .map_err(|error| self.failed(error))
    }

    pub fn remove(&self) -> Result<(), BackupError> {
        match fs::remove_file(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.failed(error)),
            _ => Ok(()),
        }
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.parent().map_or(Ok(()), fs::create_dir_all)?;
        starling_security::write_secret(&self.0, bytes)
    }

    fn failed(&self, source: io::Error) -> BackupError {
        BackupError::Checkpoint { path: self.0.clone(), source }
    }
}
