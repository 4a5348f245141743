//! Tells the cluster how far its backups reach, for `starling doctor` and the metric `starling_backup_age_seconds`.

use std::collections::BTreeMap;

use starling_client::proto::control::SettingsChange;
use starling_client::{ControlClient, ErrorKind};
use starling_core::settings::AnySetting;
use starling_core::wall::WallTime;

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
    /// With `is_continuous`, it also records that the tables have the backup that point-in-time recovery needs.
    ///
    /// # Errors
    /// The cluster or the target has failed, or the user lacks the permission `settings` on a bucket.
    pub async fn record(&self, control: &ControlClient, is_continuous: bool) -> Result<(), BackupError> {
        let Some((_, last)) = &self.last else { return Ok(()) };
        let mut points = vec![last.clone()];
        if self.is_one_of_several_workers() {
            points = Catalog::list_once(&self.target).await?.heads().await?;
            points.retain(|point| last.is_of_cluster(&point.scope.cluster));
        }
        let coverage = Coverage::of(&points, self.scope.buckets.as_ref(), self.scope.all_partitions());
        let settings = control.settings(CALL_TIMEOUT).await?;
        let recorded = BTreeMap::from_iter(settings.backup_times());
        let recorded_continuous = BTreeMap::from_iter(settings.continuous_backup_times());
        let mut denial = None;
        for (bucket, shares) in coverage.buckets.iter().filter(|(bucket, _)| settings.has_feed(bucket)) {
            let time = shares.complete_through();
            // Another target may have a later backup. But the clock of the record may also have been fast.
            let is_recorded =
                |recorded: Option<&WallTime>| recorded.is_some_and(|at| (time..=last.closed).contains(at));
            let set = async |setting: &str| {
                let changes = [(setting.to_owned(), Some(time.0.to_string()))].into();
                let changed = control.change_settings(SettingsChange { bucket: bucket.clone(), changes }, CALL_TIMEOUT);
                changed.await.map(drop).map_err(starling_client::Error::from)
            };
            let mut result =
                if is_recorded(recorded.get(bucket)) { Ok(()) } else { set(AnySetting::LAST_BACKUP).await };
            let marks_table = is_continuous && bucket.properties().holds_items();
            if result.is_ok() && marks_table && !is_recorded(recorded_continuous.get(bucket)) {
                // Nodes of release 4 refuse this setting. Their tables cannot ask for recovery.
                result = set(AnySetting::LAST_CONTINUOUS_BACKUP).await;
                result = result.or_else(|error| if error.kind() == ErrorKind::Invalid { Ok(()) } else { Err(error) });
            }
            match result {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Denied => denial = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        denial.map_or(Ok(()), |error| Err(error.into()))
    }
}
