//! Keeps a table's definition and its items together. Scans and feeds go by the table's name, which can pass to a new table at
//! any moment. So a point reads the definition before the items, and checks the table's id again after them.

use std::collections::BTreeMap;

use futures::future::join_all;
use starling_client::Error;
use starling_core::name::BucketName;

use super::Backup;
use super::buckets::Buckets;
use super::draft::Draft;
use super::setback::{Patience, Setback};
use crate::definitions::SavedTable;

const TABLES_AT_ONCE: usize = 16;

impl Backup {
    /// Reads the definitions, and drops the tables that do not exist. Returns the tables that could not be read.
    pub(super) async fn read_tables(&self, buckets: &mut Buckets) -> BTreeMap<BucketName, Setback> {
        let names = buckets.names.iter().filter(|name| name.properties().holds_items()).cloned().collect();
        let read = |name: BucketName| async move { SavedTable::read(&self.client, &name).await };
        let mut setbacks = BTreeMap::new();
        for (name, outcome) in for_each_table(names, read).await {
            match outcome {
                Ok(Some(table)) => drop(buckets.tables.insert(name, table)),
                Ok(None) => drop(buckets.names.take(&name)),
                Err(setback) => drop(setbacks.insert(name, setback)),
            }
        }
        setbacks
    }

    /// A table that was deleted during the point leaves the point. If a new table has its name, the next point finds that
    /// table. A table whose id cannot be checked keeps its last state. Returns whether all tables are confirmed.
    pub(super) async fn confirm_tables(
        &self,
        buckets: &mut Buckets,
        draft: &mut Draft,
        setbacks: &mut BTreeMap<BucketName, Setback>,
    ) -> bool {
        let tables = &buckets.tables;
        let check = |name: BucketName| async move { tables[&name].is_current(&self.client, &name).await };
        let outcomes = for_each_table(tables.keys().cloned().collect(), check).await;
        let are_confirmed = outcomes.iter().all(|(_, outcome)| matches!(outcome, Ok(true)));
        for (name, outcome) in outcomes {
            match outcome {
                Ok(true) => {}
                Ok(false) => {
                    draft.forget(&name);
                    buckets.names.remove(&name);
                    setbacks.remove(&name);
                }
                Err(setback) => {
                    draft.manifest.buckets.remove(&name);
                    setbacks.insert(name, setback);
                }
            }
        }
        are_confirmed
    }
}

/// All definitions lie in one partition. So after a temporary failure, the remaining tables get the same setback without a call.
async fn for_each_table<T, F: Future<Output = Result<T, Error>>>(
    names: Vec<BucketName>,
    call: impl Fn(BucketName) -> F,
) -> Vec<(BucketName, Result<T, Setback>)> {
    let mut outcomes: Vec<Result<T, Setback>> = Vec::new();
    for chunk in names.chunks(TABLES_AT_ONCE) {
        let next = join_all(chunk.iter().map(|name| with_retries(name, &call))).await;
        let outage = next.iter().filter_map(|of| of.as_ref().err()).find(|setback| setback.is_temporary()).cloned();
        outcomes.extend(next);
        if let Some(setback) = outage {
            outcomes.resize_with(names.len(), || Err(setback.clone()));
            break;
        }
    }
    names.into_iter().zip(outcomes).collect()
}

async fn with_retries<T, F: Future<Output = Result<T, Error>>>(
    name: &BucketName,
    call: &impl Fn(BucketName) -> F,
) -> Result<T, Setback> {
    let mut patience = Patience::default();
    loop {
        let setback = match call(name.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(error) => Setback::from(error),
        };
        if !patience.retries(&setback).await {
            return Err(setback);
        }
    }
}
