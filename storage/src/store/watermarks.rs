//! This directory's [watermark](starling_core::rollback), and the watermarks that this node remembers of other directories.

use starling_core::ids::{DirectoryId, Run};
use starling_core::report::Refusal;
use starling_core::rollback::{Watermark, WatermarkCheck, Witnessed};
use tokio::sync::watch;

use super::Store;
use crate::engine::Batch;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

impl Store {
    /// None if the store is read-only. Such a store repeats its last run, so meeting it proves nothing about that run.
    pub fn watermark(&self) -> Option<Watermark> {
        (!self.is_read_only()).then(|| Watermark { run: self.run(), commits: self.shared.commits.synced() })
    }

    /// The commits of [`Store::watermark`].
    pub fn watch_commits(&self) -> watch::Receiver<u64> {
        self.shared.commits.watch()
    }

    /// None in the first run, and after a run of an older release.
    pub fn previous_run(&self) -> Option<Run> {
        self.shared.chain.run_before(self.run())
    }

    /// Whether this directory still has what a witness remembers. Reads only memory.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the store does not serve, or the watermark belongs to another directory.
    pub fn check_watermark(&self, seen: Option<Watermark>) -> Result<WatermarkCheck, StoreError> {
        self.check_health()?;
        if seen.is_some_and(|seen| seen.run.directory != self.identity().directory) {
            return Err(StoreError::Refused(Refusal::NotAMember));
        }
        let is_kept = seen.is_none_or(|seen| self.shared.chain.has_reached(seen, self.shared.commits.synced()));
        Ok(if is_kept { WatermarkCheck::Kept(self.watermark()) } else { WatermarkCheck::Lost })
    }

    /// The last watermark that this node has seen of a peer's directory.
    pub fn watermark_of(&self, directory: DirectoryId) -> Option<Watermark> {
        lock(&self.shared.witnessed).of_peer(directory)
    }

    /// Reads or changes what this node remembers. A change stays in memory until [`Store::save_witnessed`].
    pub fn witnessed<T>(&self, access: impl FnOnce(&mut Witnessed) -> T) -> T {
        access(&mut lock(&self.shared.witnessed))
    }

    /// Stores what this node remembers, if that has changed. Blocks on the disk. The commit is not counted, because idle
    /// nodes would otherwise raise each other's watermarks for ever.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or the commit fails.
    pub fn save_witnessed(&self) -> Result<(), StoreError> {
        self.check_health()?;
        let (mut saved, ring) = (lock(&self.shared.saved_witnessed), self.ring());
        let witnessed = self.witnessed(|witnessed| {
            witnessed.peers.retain(|peer, _| ring.as_ref().is_some_and(|ring| ring.is_member(*peer)));
            witnessed.clone()
        });
        if witnessed != *saved {
            let mut batch = Batch::default();
            meta::write_witnessed(&mut batch, &witnessed);
            self.shared.commit_alone(batch)?;
            *saved = witnessed;
        }
        Ok(())
    }
}
