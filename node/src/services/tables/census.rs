//! Counts the items of one table at a time. Each pass of the cleanup reads one page, so a large table delays no expiry.

use std::sync::Arc;

use starling_dynamodb::Result;
use starling_dynamodb::catalog::Entry;
use starling_dynamodb::request::MAX_PAGE_BYTES;
use starling_dynamodb::table::{Census, Table};
use starling_dynamodb::value::Item;
use starling_proto::scan::{ScanContents, ScanRequest};

use super::Tables;

pub(super) struct RunningCensus {
    table: Table,
    next: ScanRequest,
    census: Census,
}

impl RunningCensus {
    pub fn of(table: &Table) -> RunningCensus {
        let (prefix, contents) = (table.id.key_prefix(), ScanContents { values: true, ..ScanContents::default() });
        let next = ScanRequest { prefix, contents, bytes: MAX_PAGE_BYTES, ..ScanRequest::new(table.name.clone()) };
        RunningCensus { table: table.clone(), next, census: Census::default() }
    }
}

impl Tables {
    /// Returns whether the census has ended. After an error, the step can be repeated.
    pub(super) async fn continue_census(
        &self,
        RunningCensus { table, next, census }: &mut RunningCensus,
    ) -> Result<bool> {
        self.admission.yield_to_requests().await;
        let page = self.once(|request| Arc::clone(&self.coordinator).scan(request, next.clone())).await?;
        let mut counted = census.clone();
        for sibling in page.entries.iter().flat_map(|entry| &entry.siblings) {
            counted.count(table, &Item::parse(&sibling.value)?);
        }
        if let Some(position) = page.next {
            (next.from, *census) = (position, counted);
            return Ok(false);
        }
        let (name, now) = (&table.name, self.cluster.expiry_time().now);
        let record = |entry: &mut Entry| {
            if let Some(current) = entry.table.as_mut().filter(|current| current.id == table.id) {
                current.record_census(counted.clone(), now);
            }
        };
        self.once(|request| async move { self.coordinator.change_table_entry(&request, name, record).await }).await?;
        Ok(true)
    }
}
