//! Keeps restored values away from links. Restored values are new writes. In a region that still has the originals,
//! they would double counters, and replace newer last-write-wins values.

use starling_client::proto::control::{SettingsChange, call};
use starling_client::{ControlClient, ErrorKind};
use starling_core::settings::AnySetting;

use super::Restore;
use crate::{BackupError, CALL_TIMEOUT, now};

impl Restore {
    /// Fails early if a bucket is linked. A user without the permission `metrics` cannot see the links, and is stopped by
    /// [`Restore::mark_buckets`] instead.
    ///
    /// # Errors
    /// [`BackupError::Linked`], or the cluster has failed.
    pub async fn check_unlinked(&self, control: &ControlClient) -> Result<(), BackupError> {
        let linked = match control.ask(call::regions(), CALL_TIMEOUT).await {
            Ok(status) => status.buckets,
            Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::Unsupported) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let found = self.buckets().into_iter().find(|(_, into)| linked.include(into));
        found.map_or(Ok(()), |(_, into)| Err(BackupError::Linked(into)))
    }

    /// Marks the buckets as restored, so that they can be linked only to empty buckets. Call this before any other change.
    ///
    /// # Errors
    /// A bucket is linked, the user lacks the permission `settings`, or the cluster has failed.
    pub async fn mark_buckets(&self, control: &ControlClient) -> Result<(), BackupError> {
        // A release without regions does not know the mark.
        if control.ask(call::regions(), CALL_TIMEOUT).await.is_err_and(|error| error.kind() == ErrorKind::Unsupported) {
            return Ok(());
        }
        for (_, bucket) in self.buckets() {
            let changes = [(AnySetting::RESTORED.to_owned(), Some(now().0.to_string()))].into();
            control.change_settings(SettingsChange { bucket, changes }, CALL_TIMEOUT).await?;
        }
        Ok(())
    }
}
