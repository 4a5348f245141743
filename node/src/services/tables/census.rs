//! Stores the [estimated](crate::services::sizes) sizes of tables in the catalog, where DescribeTable finds them.

use std::sync::Arc;
use std::time::Duration;

use starling_core::estimate::Estimate;
use starling_core::name::BucketName;
use starling_core::wall::WallTime;
use starling_dynamodb::catalog::Entry;
use starling_dynamodb::{Error, ErrorKind, Result};

use super::Tables;
use super::cleanup::in_table;
use crate::runtime::jobs::Job;

/// The primaries keep a sample for a minute, so most passes read no items.
const INTERVAL: Duration = Duration::from_secs(20);

impl Tables {
    /// Runs until the node stops.
    pub async fn take_censuses(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let failure = if self.is_in_charge() { self.take_census().await.err() } else { None };
            let cause = failure.map(|error| format!("it cannot count the items of tables: {error}"));
            self.cluster.jobs.report_obstacle(Job::Census, cause);
        }
    }

    async fn take_census(&self) -> Result<()> {
        let mut page = self.entries_after(None).await?;
        if page.is_empty() {
            return Ok(());
        }
        let unavailable = |reason: String| Error::new(ErrorKind::ServiceUnavailable, reason);
        let sizes = self.sizes.of_tables().await.map_err(|error| unavailable(error.to_string()))?;
        let Some(sizes) = sizes else { return Ok(()) };
        if !sizes.missing.is_empty() {
            return Err(unavailable(format!("no primary has sampled {} partitions", sizes.missing.len())));
        }
        let sampled = self.cluster.expiry_time().now.before(sizes.age);
        let empty = Estimate::default();
        let mut outcome = Ok(());
        while let Some((last, _)) = page.last() {
            for (name, entry) in &page {
                let recorded =
                    self.record_census(name, entry, sizes.buckets.get(name).unwrap_or(&empty), sampled).await;
                outcome = outcome.and(recorded.map_err(|error| in_table(name, error)));
            }
            page = self.entries_after(Some(last)).await?;
        }
        outcome
    }

    async fn record_census(&self, name: &BucketName, seen: &Entry, size: &Estimate, sampled: WallTime) -> Result<()> {
        if size.is_partial {
            return Err(Error::new(ErrorKind::ServiceUnavailable, "a primary cannot read the table's definition"));
        }
        if !seen.live_table().is_some_and(|table| table.needs_census(size, sampled)) {
            return Ok(());
        }
        let record = |entry: &mut Entry| entry.table.iter_mut().for_each(|table| table.record_census(size, sampled));
        self.once(|request| async move { self.coordinator.change_table_entry(&request, name, record).await })
            .await
            .map(drop)
    }
}
