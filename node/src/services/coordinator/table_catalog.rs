//! Reads, caches and changes the definitions of tables. [`starling_dynamodb::catalog`] explains the protocol.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::name::BucketName;
use starling_core::object::Value;
use starling_core::report::Refusal;
use starling_core::strict::{Register, Version};
use starling_dynamodb::catalog::{Entry, LEASE_WAIT};
use starling_dynamodb::table::Table;
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::hello::Features;
use starling_proto::range::RangeRequest;
use starling_proto::scan::ScanEntry;

use crate::runtime::lock;
use crate::services::coordinator::{Coordinator, Request, invalid};

const PAGE_ENTRIES: usize = 256;
/// The timeout for reading the strict key, to check whether a stale definition has caused an error.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

impl Coordinator {
    /// The definition of a table. None if the table is absent or being deleted.
    pub(crate) async fn table(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
    ) -> Result<Option<Arc<Table>>, RequestError> {
        match self.cached_table(name) {
            Some(table) => Ok(Some(table)),
            None => self.read_table(request, name).await,
        }
    }

    /// Whether the name still belongs to this table. Call it after the work and before each answer (R54). A read that
    /// outlasts its own lease still counts, because it began after the work.
    pub(crate) async fn is_current(self: &Arc<Self>, request: &Request, table: &Table) -> Result<bool, RequestError> {
        if self.is_fenced(table) {
            return Ok(false);
        }
        Ok(self.table(request, &table.name).await?.is_some_and(|current| current.id == table.id))
    }

    /// Whether this node's copy says that the table is deleted.
    pub(crate) fn is_fenced(&self, table: &Table) -> bool {
        self.cluster.store.catalog().table(&table.name).is_some_and(|copy| copy.fenced().any(|id| id == table.id.0))
    }

    /// Whether a definition from this node's copy has been replaced. If the copy still has that definition, this first
    /// tries to refresh the copy from the strict key.
    pub(crate) async fn is_outdated(self: &Arc<Self>, request: &Request, table: &Arc<Table>) -> bool {
        let is_replaced = || self.cached_table(&table.name).is_none_or(|current| !Arc::ptr_eq(&current, table));
        if self.cluster.store.catalog().table(&table.name).is_none() {
            return false;
        }
        if !is_replaced() {
            let deadline = request.deadline.min(Instant::now() + REFRESH_TIMEOUT);
            drop(self.read_table_entry(&Request { deadline, ..request.clone() }, &table.name).await);
        }
        is_replaced()
    }

    /// The next entries by name. The page is empty only at the end.
    pub(crate) async fn table_entries(
        self: &Arc<Self>,
        request: &Request,
        after: Option<&BucketName>,
    ) -> Result<Vec<(BucketName, Entry)>, RequestError> {
        let all = RangeRequest::new(BucketName::table_catalog(), Entry::range_after(after));
        let mut range = RangeRequest { limit: PAGE_ENTRIES, ..all };
        self.check_served(&range.bucket)?;
        let page = loop {
            let page = Box::pin(self.range(request.clone(), range.clone())).await?;
            if !page.entries.is_empty() || page.next.is_none() {
                break page;
            }
            range.range.after = page.next;
        };
        let mut stored = page.entries.iter().map(decode_listed).collect::<Result<BTreeMap<_, _>, _>>()?;
        // A table whose strict key was lost exists only in the copies, so the copies are listed too.
        let last = page.next.and(stored.last_key_value().map(|(name, _)| name.clone()));
        let catalog = self.cluster.store.catalog();
        let copied = catalog.tables_after(after).take_while(|(name, _)| last.as_ref().is_none_or(|last| *name <= last));
        for (name, _) in copied.filter(|(_, copy)| !copy.is_empty()).take(PAGE_ENTRIES) {
            stored.entry(name.clone()).or_default();
        }
        let mut entries = Vec::new();
        for (name, entry) in stored.into_iter().take(PAGE_ENTRIES) {
            let entry = self.merge_with_copy(&name, entry).await?;
            entries.push((name, entry));
        }
        Ok(entries)
    }

    /// Frees the name if its table is marked as deleted.
    pub(crate) async fn finish_table_deletion(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
    ) -> Result<(), RequestError> {
        self.settled_table_entry(request, name).await.map(drop)
    }

    /// Reads an entry without the cache, and finishes a deletion that has begun.
    pub(crate) async fn settled_table_entry(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
    ) -> Result<Entry, RequestError> {
        let (entry, _) = self.read_table_entry(request, name).await?;
        let marked = entry.table.as_ref().filter(|_| entry.is_deleting()).map(|table| table.id);
        let Some(id) = marked else { return Ok(entry) };
        match entry.copy() {
            Some(copy) => self.run_barrier(request, name, &copy).await?,
            None => tokio::time::sleep(LEASE_WAIT).await,
        }
        let now = self.cluster.expiry_time().now;
        self.change_table_entry(request, name, |entry| entry.finish_deletion(id, now)).await
    }

    /// Records that the items of these deleted tables are purged.
    pub(crate) async fn forget_deleted_tables(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
        purged: &[u64],
    ) -> Result<(), RequestError> {
        let forget = |entry: &mut Entry| entry.deleted.retain(|(id, _)| !purged.contains(&id.0));
        self.change_table_entry(request, name, forget).await.map(drop)
    }

    /// As [`Coordinator::try_change_table_entry`], for a change that adds no table and no index, and so cannot be refused.
    pub(crate) async fn change_table_entry(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
        change: impl Fn(&mut Entry),
    ) -> Result<Entry, RequestError> {
        let changed = self.try_change_table_entry(request, name, |entry| {
            change(entry);
            Ok(())
        });
        changed.await?.map_err(invalid)
    }

    /// Changes an entry by compare-and-set. Returns the new entry, or the reason why the change does not fit.
    pub(crate) async fn try_change_table_entry(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
        change: impl Fn(&mut Entry) -> starling_dynamodb::Result<()>,
    ) -> Result<starling_dynamodb::Result<Entry>, RequestError> {
        while !request.time_left().is_zero() {
            let (before, version) = self.read_table_entry(request, name).await?;
            let (mut entry, catalog, now) =
                (before.clone(), self.cluster.store.catalog(), self.cluster.expiry_time().now);
            let decided = change(&mut entry).and_then(|()| {
                if before.is_empty() && !entry.is_empty() && self.may_copy(name) {
                    entry.start_copies();
                }
                entry.revise_indexes(name, &before, &catalog, now)?;
                entry.revise(name, &before, &catalog, now)
            });
            let is_obsolete = entry.is_obsolete(now);
            let is_stored = entry == before && !before.needs_write_back && (!is_obsolete || version == Version::ABSENT);
            if decided.is_err() || is_stored {
                return Ok(decided.map(|()| entry));
            }
            let value = if is_obsolete { Value::Tombstone } else { Value::live(entry.encode()) };
            if self.replace_definition(request, Entry::key_of(name), version, value).await? {
                entry.needs_write_back = false;
                self.learn_entry(name, &entry).await;
                return Ok(Ok(entry));
            }
        }
        Err(RequestError::Refused(Refusal::DeadlinePassed))
    }

    /// The entry as the strict key has it, or this node's copy if that is newer. Also returns the key's version.
    pub(crate) async fn read_table_entry(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
    ) -> Result<(Entry, Version), RequestError> {
        self.check_served(name)?;
        let get = GetRequest::new(Entry::key_of(name));
        let found = Arc::clone(self).strict_get(request.clone(), get).boxed().await?;
        let (stored, version) = match Register::value_of(&found.answer.object) {
            Some(chosen) => (decode(chosen.value.bytes().expect("the sibling is no tombstone"))?, Version::of(chosen)),
            None => (Entry::default(), Version::ABSENT),
        };
        Ok((self.merge_with_copy(name, stored).await?, version))
    }

    /// Whether a new entry gets format 2. A name that has a copy keeps that format.
    fn may_copy(&self, name: &BucketName) -> bool {
        self.cluster.all_members_have(Features::TABLE_FENCE) || self.cluster.store.catalog().table(name).is_some()
    }

    pub(crate) fn cached_table(&self, name: &BucketName) -> Option<Arc<Table>> {
        match self.cluster.store.catalog().table(name).filter(|copy| !copy.is_empty()) {
            Some(copy) => lock(&self.decoded_tables).get(name, copy),
            None => lock(&self.table_leases).get(name, Instant::now()),
        }
    }

    fn read_table<'a>(
        self: &'a Arc<Self>,
        request: &'a Request,
        name: &'a BucketName,
    ) -> BoxFuture<'a, Result<Option<Arc<Table>>, RequestError>> {
        Box::pin(async move {
            let since = Instant::now();
            match self.read_table_entry(request, name).await {
                Ok((entry, _)) if entry.is_copied() => {
                    let live = |table: &Table| self.cached_table(name).unwrap_or_else(|| Arc::new(table.clone()));
                    Ok(entry.live_table().map(live))
                }
                Ok((entry, _)) => Ok(lock(&self.table_leases).grant(name, entry, since)),
                Err(error) => self.cached_table(name).map(Some).ok_or(error),
            }
        })
    }

    async fn merge_with_copy(&self, name: &BucketName, stored: Entry) -> Result<Entry, RequestError> {
        let newer = stored.or_copy(self.cluster.store.catalog().table(name));
        let entry = newer.map_err(|error| RequestError::Internal(error.to_string()))?;
        self.learn_entry(name, &entry).await;
        Ok(entry)
    }

    /// A node that cannot store the entry can still serve items. Its next read of the entry tries again.
    async fn learn_entry(&self, name: &BucketName, entry: &Entry) {
        if let Err(error) = self.learn_indexes(name, entry.indexes()).await {
            tracing::debug!(%error, table = %name, "cannot store the indexes of a table");
        }
        let known = self.cluster.store.catalog().table(name).map_or(0, |copy| copy.revision);
        let copy = (entry.revision() > known).then(|| entry.copy()).flatten();
        if let Some(copy) = copy
            && let Err(error) = self.cluster.learn_tables(vec![(name.clone(), copy)]).await
        {
            tracing::debug!(%error, table = %name, "cannot store the entry of a table");
        }
    }
}

fn decode_listed(listed: &ScanEntry) -> Result<(BucketName, Entry), RequestError> {
    let damaged = || RequestError::Internal("the catalog of tables has a key that is no table".to_owned());
    let (name, sibling) = Entry::name_in(&listed.key).zip(listed.siblings.first()).ok_or_else(damaged)?;
    Ok((name, decode(&sibling.value)?))
}

fn decode(value: &[u8]) -> Result<Entry, RequestError> {
    Entry::decode(value).map_err(|error| RequestError::Internal(error.to_string()))
}
