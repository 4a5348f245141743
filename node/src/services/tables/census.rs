//! Counts the items of tables. Each pass of the cleanup reads one page, so a large table delays no expiry.

use std::collections::VecDeque;
use std::sync::Arc;

use starling_core::pacing::Urgency;
use starling_dynamodb::Result;
use starling_dynamodb::catalog::Entry;
use starling_dynamodb::request::MAX_PAGE_BYTES;
use starling_dynamodb::table::{Census, Table};
use starling_dynamodb::value::Item;
use starling_proto::scan::{ScanContents, ScanRequest};

use super::Tables;

/// Further tables wait until a census has ended.
const MAX_RUNNING: usize = 64;

/// The running censuses take turns, so that a small table never waits for a large one.
#[derive(Default)]
pub(super) struct Censuses(VecDeque<RunningCensus>);

struct RunningCensus {
    table: Table,
    next: ScanRequest,
    census: Census,
}

impl Censuses {
    pub fn add(&mut self, table: &Table) {
        if self.0.len() == MAX_RUNNING || self.0.iter().any(|running| running.table.id == table.id) {
            return;
        }
        let (prefix, contents) = (table.id.key_prefix(), ScanContents { values: true, ..ScanContents::default() });
        let next = ScanRequest { prefix, contents, bytes: MAX_PAGE_BYTES, ..ScanRequest::new(table.name.clone()) };
        self.0.push_back(RunningCensus { table: table.clone(), next, census: Census::default() });
    }
}

impl Tables {
    pub(super) async fn continue_a_census(&self, Censuses(all): &mut Censuses) -> Result<()> {
        let Some(mut running) = all.pop_front() else { return Ok(()) };
        let has_ended = self.continue_census(&mut running).await;
        all.extend((has_ended != Ok(true)).then_some(running));
        has_ended.map(drop)
    }

    /// Returns whether the census has ended. After an error, the step can be repeated.
    async fn continue_census(&self, RunningCensus { table, next, census }: &mut RunningCensus) -> Result<bool> {
        let _step = self.cluster.store.pacer.begin_step(Urgency::Routine).await;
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
