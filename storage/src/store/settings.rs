//! Settings of buckets. A change is durable before it applies, so that a restart does not undo what peers have heard
//! of.

use std::sync::Arc;

use starling_core::name::BucketName;
use starling_core::settings::{Changes, SettingError, Settings, SettingsChecksum, Types};
use starling_core::wall::WallTime;

use super::Store;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

/// Why a setting was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    #[error(transparent)]
    Invalid(#[from] SettingError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The current settings. Their checksum is cached, because gossip needs it all the time.
pub(crate) struct CurrentSettings {
    pub settings: Arc<Settings>,
    pub checksum: SettingsChecksum,
}

impl CurrentSettings {
    pub fn new(settings: Settings) -> CurrentSettings {
        CurrentSettings { checksum: settings.checksum(), settings: Arc::new(settings) }
    }
}

impl Store {
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.shared.settings.load().settings)
    }

    pub fn settings_checksum(&self) -> SettingsChecksum {
        self.shared.settings.load().checksum
    }

    /// Changes settings of a bucket, at the time `now`. Blocks on the disk.
    ///
    /// # Errors
    /// [`SetError`]; nothing has changed, unless the store has failed.
    pub fn set(&self, bucket: &BucketName, changes: &Changes, now: WallTime) -> Result<Arc<Settings>, SetError> {
        self.update(|settings| Ok(settings.apply(bucket, changes, now, self.identity().directory)?))
    }

    /// See [`Settings::mark_overwriting`]. Blocks on the disk.
    ///
    /// # Errors
    /// As [`Store::set`].
    pub fn mark_overwriting(
        &self,
        bucket: &BucketName,
        types: Types,
        now: WallTime,
    ) -> Result<Arc<Settings>, SetError> {
        let by = self.identity().directory;
        self.update(|settings| Ok(settings.mark_overwriting(bucket, types, now, by).map_err(SettingError::from)?))
    }

    /// Merges the settings that a peer knows. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if they could not be made durable.
    pub fn learn_settings(&self, theirs: &Settings) -> Result<(), StoreError> {
        let merged = self.update(|settings| {
            settings.merge(theirs);
            Ok::<(), StoreError>(())
        });
        merged.map(drop)
    }

    fn update<E: From<StoreError>>(
        &self,
        update: impl FnOnce(&mut Settings) -> Result<(), E>,
    ) -> Result<Arc<Settings>, E> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let before = self.settings();
        let mut after = Settings::clone(&before);
        update(&mut after)?;
        if after == *before {
            return Ok(before);
        }
        let feeds = self.shared.change_log.feeds_for(&after, self.ring().is_some());
        self.write_meta(|batch| {
            feeds.iter().for_each(|feeds| feeds.write(batch));
            let changed = after.buckets().filter(|(bucket, registers)| before.registers(bucket) != Some(registers));
            changed.for_each(|(bucket, registers)| meta::write_settings(batch, bucket, registers));
        })?;
        feeds.into_iter().for_each(|feeds| self.shared.change_log.set_feeds(feeds));
        self.shared.settings.store(Arc::new(CurrentSettings::new(after)));
        Ok(self.settings())
    }
}
