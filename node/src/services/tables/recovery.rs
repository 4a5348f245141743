//! Reports the tables that ask for point-in-time recovery, and have no continuous backup.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::name::BucketName;
use starling_core::plural::plural;
use starling_core::wall::WallTime;

use super::Tables;
use crate::runtime::jobs::Job;

/// A continuous backup records its time at least every 5 minutes, or every 10 minutes if it has several workers.
const MAX_BACKUP_AGE: Duration = Duration::from_secs(15 * 60);

impl Tables {
    /// Only one node reports, so that `starling doctor` has one finding. The check reads only this node's copy of the catalog.
    pub(super) fn check_recovery(&self) {
        let cause = self.is_in_charge().then(|| self.tables_without_backup()).and_then(|tables| {
            let others = match tables.len().checked_sub(1)? {
                0 => String::new(),
                count => format!("; the same is true of {}", plural(count, "other table")),
            };
            Some(format!(
                "the table {} asks for point-in-time recovery, but no continuous backup has saved it in the last {} minutes{others}",
                tables[0],
                MAX_BACKUP_AGE.as_secs() / 60
            ))
        });
        self.cluster.jobs.report_obstacle(Job::TableRecovery, cause);
    }

    fn tables_without_backup(&self) -> Vec<BucketName> {
        let settings = self.cluster.store.settings();
        let backups: BTreeMap<&BucketName, WallTime> = settings.continuous_backup_times().collect();
        let oldest = self.cluster.expiry_time().now.before(MAX_BACKUP_AGE);
        let catalog = self.cluster.store.catalog();
        let tables = catalog.tables_after(None).filter_map(|(name, _)| self.coordinator.cached_table(name));
        let asking = tables.filter(|table| table.asks_for_recovery());
        // A backup from before the table's creation has saved an earlier table of that name.
        let lacking =
            asking.filter(|table| backups.get(&table.name).is_none_or(|time| *time < oldest.max(table.created)));
        lacking.map(|table| table.name.clone()).collect()
    }
}
