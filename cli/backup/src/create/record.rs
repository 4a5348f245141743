//! Tells the cluster how far its backups reach, for `starling doctor` and the metric `starling_backup_age_seconds`.

use std::collections::BTreeMap;

use starling_client::proto::control::SettingsChange;
use starling_client::{ControlClient, ErrorKind};
use starling_core::settings::AnySetting;

use super::Backup;
use crate::catalog::Catalog;
use crate::coverage::Coverage;
use crate::{BackupError, CALL_TIMEOUT};

impl Backup {
    /// Whether other workers have to back up the other partitions.
    pub fn is_one_of_several_workers(&self) -> bool {
        self.scope.is_of_worker()
    }

    /// Records the time through which all partitions of each bucket are backed up. This changes a setting of each bucket, and
    /// one of several workers also lists the target. So call it at most once a minute.
    ///
    /// # Errors
    /// The cluster or the target has failed, or the user lacks the permission `settings` on a bucket.
    pub async fn record(&self, control: &ControlClient) -> Result<(), BackupError> {
        let Some((_, last)) = &self.last else { return Ok(()) };
        let mut points = vec![last.clone()];
        if self.is_one_of_several_workers() {
            points = Catalog::list_once(&self.target).await?.heads().await?;
            points.retain(|point| last.is_of_cluster(&point.scope.cluster));
        }
        let coverage = Coverage::of(&points, self.scope.buckets.as_ref(), self.scope.all_partitions());
        let settings = control.settings(CALL_TIMEOUT).await?;
        let (recorded, mut denial) = (BTreeMap::from_iter(settings.backup_times()), None);
        for (bucket, shares) in coverage.buckets.iter().filter(|(bucket, _)| settings.has_feed(bucket)) {
            let time = shares.complete_through();
            // Another target may have a later backup. But the clock of the record may also have been fast.
            if recorded.get(bucket).is_some_and(|recorded| (time..=last.closed).contains(recorded)) {
                continue;
            }
            let changes = [(AnySetting::LAST_BACKUP.to_owned(), Some(time.0.to_string()))].into();
            let changed = control.change_settings(SettingsChange { bucket: bucket.clone(), changes }, CALL_TIMEOUT);
            match changed.await.map_err(starling_client::Error::from) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Denied => denial = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        denial.map_or(Ok(()), |error| Err(error.into()))
    }
}
