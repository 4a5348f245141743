//! Runs the background work on tables, and deletes the items of deleted tables.
//!
//! Each node expires its share of the items. The first primary of the catalog that can coordinate also purges and counts
//! items. Two nodes may purge at once, because no request can reach a deleted table.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::pacing::Urgency;
use starling_core::strict::{Change, Outcome, Version};
use starling_core::wall::WallTime;
use starling_dynamodb::catalog::Entry;
use starling_dynamodb::table::TableId;
use starling_dynamodb::{Error, Result};
use starling_proto::control::SettingsChange;
use starling_proto::data::{KeysRequest, RequestError};
use starling_proto::trace::Trace;

use super::Tables;
use super::expiry::Sweeps;
use super::patience::{outcome_unknown, translate};
use crate::runtime::jobs::Job;
use crate::services::coordinator::Request;

const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The pause after a pass that has finished its work, as a multiple of that pass's duration.
const PAUSE_PER_PASS: u32 = 10;
/// After this time, the other tables get their turn.
pub(super) const TURN: Duration = Duration::from_secs(5);
/// The items of a deleted table stay for this many times `request_timeout`, so that no late write follows the purge.
const TIMEOUTS_BEFORE_PURGE: u32 = 3;
pub(super) const DELETES_AT_ONCE: usize = 32;

/// The last key that was purged of each deleted table. Without it, each turn would begin by reading all the tombstones.
type PurgeCursors = BTreeMap<u64, Bytes>;

impl Tables {
    /// Runs until the node stops.
    pub async fn clean_up(self: Arc<Self>) {
        let passes = async {
            let mut pause = MIN_PAUSE;
            let mut sweeps = Sweeps::new();
            let mut cursors = PurgeCursors::new();
            loop {
                tokio::time::sleep(pause).await;
                let began = Instant::now();
                let mut failure = None;
                let mut has_more = self.expire_all(&mut sweeps, &mut failure).boxed().await;
                let backlog =
                    has_more.then(|| "it has had a backlog of expired items in tables for 5 minutes".to_owned());
                self.cluster.jobs.report_obstacle(Job::TableExpiry, backlog);
                has_more |= self.is_in_charge() && self.pass(&mut cursors, &mut failure).boxed().await;
                pause = if has_more {
                    Duration::ZERO
                } else {
                    (PAUSE_PER_PASS * began.elapsed()).clamp(MIN_PAUSE, MAX_PAUSE)
                };
                let cause = failure.map(|error| format!("it cannot expire or purge the items of tables: {error}"));
                self.cluster.jobs.report_obstacle(Job::TableCleanup, cause);
            }
        };
        self.cluster.tasks.stopping.run_until_cancelled(Box::pin(passes)).await;
    }

    pub(super) fn is_in_charge(&self) -> bool {
        let Some(ring) = self.cluster.store.ring().filter(|_| self.cluster.store.has_table_catalog()) else {
            return false;
        };
        let primaries = ring.read().primaries_of(&Entry::group());
        primaries.into_iter().find(|node| self.cluster.can_coordinate(*node)) == Some(self.cluster.id())
    }

    /// Gives each table a turn, even if another table fails. Returns whether work is left.
    async fn pass(&self, cursors: &mut PurgeCursors, failure: &mut Option<Error>) -> bool {
        let (mut last, mut has_more) = (None, false);
        loop {
            let page =
                self.entries_after(last.as_ref()).await.map_err(|error| *failure = Some(error)).unwrap_or_default();
            if page.is_empty() {
                break;
            }
            for (name, entry) in page {
                match self.take_turn(&name, &entry, cursors).await {
                    Ok(of_table) => has_more |= of_table,
                    Err(error) => *failure = Some(in_table(&name, error)),
                }
                last = Some(name);
            }
        }
        has_more
    }

    /// The next page of the catalog. It is empty only at the end.
    pub(super) async fn entries_after(&self, last: Option<&BucketName>) -> Result<Vec<(BucketName, Entry)>> {
        self.once(|request| async move { self.coordinator.table_entries(&request, last).await }).await
    }

    async fn take_turn(&self, name: &BucketName, entry: &Entry, cursors: &mut PurgeCursors) -> Result<bool> {
        if entry.is_deleting() {
            self.once(|request| async move { self.coordinator.finish_table_deletion(&request, name).await }).await?;
        }
        if entry.table.is_none() && entry.deleted.iter().all(|(_, at)| self.may_purge(*at)) {
            self.clear_settings(name).await?;
        }
        self.purge_all(name, &entry.deleted, cursors).await
    }

    fn may_purge(&self, deleted_at: WallTime) -> bool {
        deleted_at.after(TIMEOUTS_BEFORE_PURGE * self.cluster.config.request_timeout) <= self.cluster.expiry_time().now
    }

    /// If a deleted table kept its settings, it would count towards their limit, and its backup would become overdue.
    async fn clear_settings(&self, name: &BucketName) -> Result<()> {
        let registers = self.cluster.store.settings().registers(name).cloned().unwrap_or_default();
        let set = registers.into_iter().filter(|(_, register)| register.text.is_some());
        let change =
            SettingsChange { bucket: name.clone(), changes: set.map(|(setting, _)| (setting, None)).collect() };
        // The name may have a new table by now, with settings of its own.
        let current = |request| async move { self.coordinator.table(&request, name).await };
        if change.changes.is_empty() || self.once(current).await?.is_some() {
            return Ok(());
        }
        self.settings.set(change).await.map(drop).map_err(outcome_unknown)
    }

    /// Returns whether items are left.
    async fn purge_all(
        &self,
        name: &BucketName,
        deleted: &[(TableId, WallTime)],
        cursors: &mut PurgeCursors,
    ) -> Result<bool> {
        let due: Vec<TableId> = deleted.iter().filter(|(_, at)| self.may_purge(*at)).map(|(id, _)| *id).collect();
        let (began, mut done) = (Instant::now(), 0);
        while done < due.len() && began.elapsed() < TURN {
            done += usize::from(self.purge_page(name, due[done], cursors).await?);
        }
        if let purged @ [_, ..] = &due[..done] {
            self.once(|request| async move { self.coordinator.forget_deleted_tables(&request, name, purged).await })
                .await?;
        }
        Ok(done < due.len())
    }

    /// Returns whether this was the table's last page.
    async fn purge_page(&self, name: &BucketName, id: TableId, cursors: &mut PurgeCursors) -> Result<bool> {
        let _step = self.cluster.store.pacer.begin_step(Urgency::Routine).await;
        let list = KeysRequest {
            prefix: id.key_prefix(),
            after: cursors.get(&id.0).cloned(),
            ..KeysRequest::new(name.clone())
        };
        let page = self.once(|request| Arc::clone(&self.coordinator).list_keys(request, list)).await?.body;
        let deleted = self.delete_all(name, page.keys).await?;
        self.counters.table_items_purged.add(deleted);
        cursors.remove(&id.0);
        cursors.extend(page.next.map(|last| (id.0, last)));
        Ok(!cursors.contains_key(&id.0))
    }

    /// Returns how many keys were deleted.
    async fn delete_all(&self, table: &BucketName, keys: Vec<Bytes>) -> Result<u64> {
        let delete = |key: Bytes| {
            async move {
                let key = ObjectKey::new(table.clone(), key).map_err(Error::validation)?;
                self.delete_item(&key, None).await.map(u64::from)
            }
            .boxed()
        };
        // One failing key must not keep the other keys from being deleted.
        let deleted: Vec<Result<u64>> =
            stream::iter(keys).map(delete).buffer_unordered(DELETES_AT_ONCE).collect().await;
        deleted.into_iter().sum()
    }

    /// Deletes an item, unless a `version` is given and the item has another version. Returns whether the item was deleted.
    pub(super) async fn delete_item(&self, key: &ObjectKey, version: Option<Version>) -> Result<bool> {
        let mut write = self.new_write(Change::Set(Value::Tombstone));
        write.precondition.one_of = version.map(|version| vec![version]);
        match self.write_key(key, &write, &self.patience(Trace::random(), None)).await?.0 {
            Outcome::Done { .. } => Ok(true),
            Outcome::ConditionNotMet => Ok(false),
            refusal => Err(outcome_unknown(format!("{refusal:?}"))),
        }
    }

    /// Makes one attempt, because the next pass is the retry.
    pub(super) async fn once<T, F: Future<Output = Result<T, RequestError>>>(
        &self,
        work: impl FnOnce(Request) -> F,
    ) -> Result<T> {
        let request = self.coordinator.request(Trace::random(), Instant::now() + self.cluster.config.request_timeout);
        work(request.map_err(|not_serving| translate(not_serving.into()))?).await.map_err(translate)
    }
}

pub(super) fn in_table(name: &BucketName, error: Error) -> Error {
    Error::new(error.kind, format!("table {name}: {error}"))
}
