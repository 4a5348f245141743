//! Restores the definitions of tables, in three steps:
//!
//! 1. Compare each table with the backup, and refuse a conflict before anything changes (`changes.rs`).
//! 2. Before the items, create the missing tables and change the settings.
//! 3. After the items, add the global indexes. A table keeps older items that do not fit a new index, but refuses their puts.

mod changes;

use std::time::Duration;

use serde_json::{Value, json};
use starling_client::{ClientError, Error};
use starling_core::name::BucketName;

use self::changes::{Change, Comparison};
use super::indexes::label;
use super::settings::may_change_settings;
use super::{Restore, Unfinished};
use crate::BackupError;
use crate::definitions::{Resets, SavedTable, TableIndex, describe_table, elements};
use crate::retry::retry_during_outages;

const BUILD_PAUSE: Duration = Duration::from_millis(200);

/// Describes to the user what a restore does to the definitions of tables.
#[derive(Default)]
pub struct TablePlan {
    /// The indexes that the restore creates.
    pub indexes: Vec<String>,
    pub notes: Vec<String>,
}

impl Restore {
    /// Call this before [`Restore::count`]. This changes nothing in the cluster.
    ///
    /// # Errors
    /// A table conflicts with the backup, the user lacks a permission, or the cluster has failed.
    pub async fn plan_tables(&mut self, with_indexes: bool) -> Result<TablePlan, BackupError> {
        let mut plan = TablePlan::default();
        for (name, saved) in self.saved_tables()? {
            let comparison = retry_during_outages(|| self.compare_table(&name, &saved)).await?;
            comparison.check()?;
            let indexes = comparison.missing_indexes(with_indexes)?;
            let (changes, notes) = comparison.changes();
            let needs_permission = !changes.is_empty() || !indexes.is_empty();
            if needs_permission && !may_change_settings(&self.control().await?, name.clone()).await? {
                return Err(BackupError::TableDenied(name.clone()));
            }
            plan.indexes.extend(indexes.into_iter().map(|index| label(&name, index)));
            plan.notes.extend(notes.into_iter().map(|note| format!("table {name}: {note}")));
            self.live_tables.extend(comparison.live.map(|live| (name.clone(), live)));
        }
        Ok(plan)
    }

    /// Creates the missing tables, and restores the settings of tables. Call this before [`Restore::write`].
    ///
    /// # Errors
    /// As for [`Restore::plan_tables`].
    pub async fn create_tables(&mut self) -> Result<(), BackupError> {
        for (name, saved) in self.saved_tables()? {
            let comparison = retry_during_outages(|| self.change_table(&name, &saved)).await?;
            comparison.check()?;
            let live = comparison.live.ok_or_else(|| Unfinished::TableDeleted(name.clone()))?;
            self.live_tables.insert(name.clone(), live);
        }
        Ok(())
    }

    /// Adds the global indexes, waits for their builds, and checks that the restored tables still exist. Call this last.
    ///
    /// # Errors
    /// [`Unfinished::IndexNotBuilt`], [`Unfinished::TableDeleted`], or the cluster has failed.
    pub async fn finish_tables(&self, with_indexes: bool) -> Result<(), BackupError> {
        for (name, saved) in self.saved_tables()? {
            for (index_name, index) in saved.indexes.iter().filter(|(_, index)| with_indexes && !index.is_local) {
                self.progress.begin("building indexes", 0);
                let failed = |error| Unfinished::IndexNotBuilt(label(&name, index_name), Box::new(error));
                while !retry_during_outages(|| self.build_index(&name, index_name, index)).await.map_err(failed)? {
                    tokio::time::sleep(BUILD_PAUSE).await;
                }
            }
        }
        for (name, live) in &self.live_tables {
            if !retry_during_outages(|| live.is_current(&self.client, name)).await? {
                return Err(Unfinished::TableDeleted(name.clone()).into());
            }
        }
        Ok(())
    }

    /// Whether this bucket of the cluster is a table that the restore has yet to create.
    pub(super) fn is_missing_table(&self, bucket: &BucketName) -> bool {
        bucket.properties().holds_items() && !self.live_tables.contains_key(bucket)
    }

    /// Each restored table with its name in the cluster.
    fn saved_tables(&self) -> Result<Vec<(BucketName, SavedTable)>, BackupError> {
        let mut tables = Vec::new();
        for source in &self.plan.sources {
            for name in source.buckets.keys().filter(|name| name.properties().holds_items()) {
                let id = source.point.buckets.get(name).and_then(|part| part.table_id.as_ref());
                let saved = self.saved_bucket(name).and_then(|saved| saved.table.clone());
                let damaged = || BackupError::damaged(&source.name, format!("it lacks the definition of table {name}"));
                let saved = saved.filter(|saved| Some(&saved.id) == id).ok_or_else(damaged)?;
                tables.push((self.options.destination_of(name), saved));
            }
        }
        Ok(tables)
    }

    async fn compare_table<'a>(&self, name: &'a BucketName, saved: &'a SavedTable) -> Result<Comparison<'a>, Error> {
        let live = SavedTable::read(&self.client, name).await?;
        let resets = if self.replaces_settings() {
            Resets::Everything
        } else if live.is_some() && self.has_items(name).await? {
            Resets::Nothing
        } else {
            Resets::Unset
        };
        Ok(Comparison { name, saved, live, resets, revives_expired: self.options.revives_expired })
    }

    async fn has_items(&self, table: &BucketName) -> Result<bool, Error> {
        let page = self.call_table(table, "Scan", json!({ "Limit": 1, "Select": "COUNT" })).await?;
        Ok(page["Count"] != 0 || page.get("LastEvaluatedKey").is_some())
    }

    /// Compares first, so a retry after an unknown outcome repeats no change. Returns the comparison after the changes.
    async fn change_table<'a>(&self, name: &'a BucketName, saved: &'a SavedTable) -> Result<Comparison<'a>, Error> {
        let comparison = self.compare_table(name, saved).await?;
        let (changes, _) = comparison.changes();
        if changes.is_empty() || comparison.check().is_err() {
            return Ok(comparison);
        }
        for change in changes {
            match change {
                Change::Table(operation, request) => self.call_table(name, operation, request).await?,
                Change::Safeguard(operation, request) => match self.call_table(name, operation, request).await {
                    Err(error) if error.code() == Some("ValidationException") => continue,
                    response => response?,
                },
                Change::Tags(operation, mut request) => {
                    let Some(table) = describe_table(&self.client, name).await? else { break };
                    request["ResourceArn"] = table["TableArn"].clone();
                    self.client.dynamodb(operation, &request).await?
                }
            };
        }
        self.compare_table(name, saved).await
    }

    /// Creates the index if it is missing. Returns whether the index is built.
    async fn build_index(&self, table: &BucketName, name: &str, index: &TableIndex) -> Result<bool, Error> {
        let changed = || Error::from(ClientError::Invalid("a client has deleted or changed the table".to_owned()));
        let live = SavedTable::read(&self.client, table).await?.ok_or_else(changed)?;
        match live.indexes.get(name) {
            None => drop(self.call_table(table, "UpdateTable", live.index_creation(name, index)).await?),
            Some(own) if own.is_equivalent(index) => {}
            Some(_) => return Err(changed()),
        }
        let description = describe_table(&self.client, table).await?.ok_or_else(changed)?;
        let is_built = |index: &Value| index["IndexName"] == name && index["IndexStatus"] == "ACTIVE";
        Ok(elements(&description["GlobalSecondaryIndexes"]).any(is_built))
    }

    async fn call_table(&self, table: &BucketName, operation: &str, mut request: Value) -> Result<Value, Error> {
        request["TableName"] = json!(table.as_str());
        self.client.dynamodb(operation, &request).await
    }
}
