//! Runs the background work on tables.
//!
//! Each node expires its share of the items, and purges its own records of deleted tables. The first primary of the
//! catalog that can coordinate also maintains the tables' entries. Two nodes may do that at once, because each change
//! is a compare-and-set.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use starling_core::name::BucketName;
use starling_core::ring::Phase;
use starling_core::wall::WallTime;
use starling_dynamodb::catalog::Entry;
use starling_dynamodb::{Error, ErrorKind, Result};
use starling_proto::control::SettingsChange;
use starling_proto::data::RequestError;
use starling_proto::hello::Features;
use starling_proto::trace::Trace;

use super::Tables;
use super::expiry::Sweeps;
use super::patience::{outcome_unknown, translate};
use super::purge::Cursors;
use crate::runtime::jobs::Job;
use crate::runtime::lock;
use crate::services::coordinator::Request;

const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The pause after a pass that has finished its work, as a multiple of that pass's duration.
const PAUSE_PER_PASS: u32 = 10;
/// After this time, the other tables get their turn.
pub(super) const TURN: Duration = Duration::from_secs(5);
/// The fence of a deleted table stays for at least this many times `request_timeout`, so that it outlasts every request and
/// every copy that was under way.
const TIMEOUTS_OF_FENCE: u32 = 3;

impl Tables {
    /// Runs until the node stops.
    pub async fn clean_up(self: Arc<Self>) {
        let passes = async {
            let mut pause = MIN_PAUSE;
            let mut sweeps = Sweeps::new();
            let mut cursors = Cursors::new();
            loop {
                tokio::time::sleep(pause).await;
                let began = Instant::now();
                self.check_recovery();
                let mut failure = None;
                let mut has_more = self.expire_all(&mut sweeps, &mut failure).boxed().await;
                let backlog =
                    has_more.then(|| "it has had a backlog of expired items in tables for 5 minutes".to_owned());
                self.cluster.jobs.report_obstacle(Job::TableExpiry, backlog);
                match self.purge_all(&mut cursors).boxed().await {
                    Ok(has_records) => has_more |= has_records,
                    Err(error) => failure = Some(Error::new(ErrorKind::InternalServerError, error)),
                }
                if let Err(error) = self.look_after_entries().boxed().await {
                    failure = Some(error);
                }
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
        let store = &self.cluster.store;
        let has_tables = store.has_table_catalog() || store.catalog().table_names() > 0;
        let Some(ring) = store.ring().filter(|_| has_tables) else { return false };
        let primaries = ring.read().primaries_of(&Entry::group());
        primaries.into_iter().find(|node| self.cluster.can_coordinate(*node)) == Some(self.cluster.id())
    }

    /// Gives each entry a turn, even if another entry fails.
    async fn look_after_entries(&self) -> Result<()> {
        self.forget_obsolete_copies().await;
        if !self.is_in_charge() {
            return Ok(());
        }
        let mut outcome = Ok(());
        let mut may_convert = None;
        let mut page = self.entries_after(None).await?;
        while let Some((last, _)) = page.last() {
            for (name, entry) in &page {
                let turn = self.take_turn(name, entry, &mut may_convert).await;
                outcome = outcome.and(turn.map_err(|error| in_table(name, error)));
            }
            page = self.entries_after(Some(last)).await?;
        }
        outcome
    }

    async fn forget_obsolete_copies(&self) {
        let catalog = self.cluster.store.catalog();
        let time = self.cluster.expiry_time();
        lock(&self.coordinator.decoded_tables).forget_deleted(&catalog);
        if time.is_confirmed()
            && catalog.tables_after(None).any(|(_, copy)| copy.is_obsolete(time.now))
            && let Err(error) = self.cluster.store.change(move |store| store.forget_tables(time.now)).await
        {
            tracing::debug!(%error, "cannot forget the entries of deleted tables");
        }
    }

    /// The next page of the catalog. It is empty only at the end.
    pub(super) async fn entries_after(&self, last: Option<&BucketName>) -> Result<Vec<(BucketName, Entry)>> {
        self.once(|request| async move { self.coordinator.table_entries(&request, last).await }).await
    }

    /// `may_convert` caches the answer of [`Tables::may_convert`] for the rest of the pass.
    async fn take_turn(&self, name: &BucketName, entry: &Entry, may_convert: &mut Option<bool>) -> Result<()> {
        if entry.is_deleting() {
            return self
                .once(|request| async move { self.coordinator.finish_table_deletion(&request, name).await })
                .await;
        }
        if !entry.is_copied() && may_convert.is_none() {
            *may_convert = Some(self.may_convert().await?);
        }
        let converts = !entry.is_copied() && *may_convert == Some(true);
        if converts || entry.needs_write_back || entry.is_obsolete(self.cluster.expiry_time().now) {
            let change = |entry: &mut Entry| {
                if converts && !entry.is_deleting() && !entry.is_empty() {
                    entry.start_copies();
                }
            };
            self.once(|request| async move { self.coordinator.change_table_entry(&request, name, change).await })
                .await?;
        }
        let due: Vec<u64> = entry.deleted.iter().filter(|(_, at)| self.is_quiet(*at)).map(|(id, _)| id.0).collect();
        if due.is_empty() {
            return Ok(());
        }
        if entry.table.is_none() && due.len() == entry.deleted.len() {
            self.clear_settings(name).await?;
        }
        if !entry.is_copied() && !converts {
            let reason =
                "a deleted table keeps its space until all members are up and upgraded, with `allow_downgrade` off";
            return Err(Error::new(ErrorKind::ServiceUnavailable, reason));
        }
        self.once(|request| self.lift_fences(request, name, entry, due)).await
    }

    /// Whether the entries of format 1 can change to format 2.
    async fn may_convert(&self) -> Result<bool> {
        let has_fence = self.cluster.all_members_have(Features::TABLE_FENCE);
        self.once(|request| async move { Ok(has_fence && self.coordinator.are_item_commits_closed(&request).await) })
            .await
    }

    fn is_quiet(&self, deleted_at: WallTime) -> bool {
        deleted_at.after(TIMEOUTS_OF_FENCE * self.cluster.config.request_timeout) <= self.cluster.expiry_time().now
    }

    /// Removes the `due` ids from the entry, once no member has a record of those tables. Does nothing while the ring
    /// changes or a node that has left still hands off, because that node may have such records.
    async fn lift_fences(
        &self,
        request: Request,
        name: &BucketName,
        entry: &Entry,
        mut due: Vec<u64>,
    ) -> Result<(), RequestError> {
        let is_settled = request.ring.phase() == Phase::Settled && request.ring.handing_off().is_empty();
        let Some(copy) = entry.copy().filter(|_| is_settled) else { return Ok(()) };
        let emptied = self.coordinator.emptied_tables(&request, name, &copy).await.map_err(|silent| {
            RequestError::Incomplete(format!("the purge of a deleted table waits for {}", silent.join(", ")))
        })?;
        due.retain(|id| emptied.contains(id));
        if due.is_empty() { Ok(()) } else { self.coordinator.forget_deleted_tables(&request, name, &due).await }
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
