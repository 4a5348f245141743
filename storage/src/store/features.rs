//! Records which features all members have. After a restart, gossip knows nothing of the members that are down.

use std::sync::atomic::Ordering;

use super::Store;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

impl Store {
    /// The bits that [`Store::record_features`] has stored last.
    pub fn recorded_features(&self) -> u64 {
        self.shared.features.load(Ordering::Relaxed)
    }

    /// Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the bits could not be made durable.
    pub fn record_features(&self, features: u64) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        self.write_meta(|batch| meta::write_features(batch, features))?;
        self.shared.features.store(features, Ordering::Relaxed);
        Ok(())
    }
}
