//! Reads, caches and changes the definitions of tables. [`starling_dynamodb::catalog`] explains the protocol.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::name::BucketName;
use starling_core::object::Value;
use starling_core::report::Refusal;
use starling_core::strict::{Register, Version};
use starling_dynamodb::catalog::{Entry, LEASE_WAIT};
use starling_dynamodb::table::{Table, TableId};
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::range::RangeRequest;
use starling_proto::scan::ScanEntry;

use crate::runtime::lock;
use crate::services::coordinator::{Coordinator, Request, invalid};

const PAGE_ENTRIES: usize = 256;

impl Coordinator {
    /// The definition of a table. None if the table is absent or being deleted.
    pub(crate) async fn table(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
    ) -> Result<Option<Arc<Table>>, RequestError> {
        match self.leased_table(name) {
            Some(table) => Ok(Some(table)),
            None => self.renew_table_lease(request, name).await,
        }
    }

    /// Whether the name still belongs to this table. Call it after the work and before each answer (R54). A read that
    /// outlasts its own lease still counts, because it began after the work.
    pub(crate) async fn is_current(self: &Arc<Self>, request: &Request, table: &Table) -> Result<bool, RequestError> {
        Ok(self.table(request, &table.name).await?.is_some_and(|current| current.id == table.id))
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
        let found = loop {
            let page = Box::pin(self.range(request.clone(), range.clone())).await?;
            if !page.entries.is_empty() || page.next.is_none() {
                break page.entries;
            }
            range.range.after = page.next;
        };
        let entries = found.iter().map(decode_listed).collect::<Result<Vec<_>, _>>()?;
        for (name, entry) in &entries {
            self.learn_table_indexes(name, entry).await;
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
        tokio::time::sleep(LEASE_WAIT).await;
        let now = self.cluster.expiry_time().now;
        self.change_table_entry(request, name, |entry| entry.finish_deletion(id, now)).await
    }

    /// Records that the items of these deleted tables are purged.
    pub(crate) async fn forget_deleted_tables(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
        purged: &[TableId],
    ) -> Result<(), RequestError> {
        let forget = |entry: &mut Entry| entry.deleted.retain(|(id, _)| !purged.contains(id));
        self.change_table_entry(request, name, forget).await.map(drop)
    }

    /// As [`Coordinator::try_change_table_entry`], for a change that adds no index and so cannot be refused.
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
            let decided = change(&mut entry).and_then(|()| entry.revise_indexes(name, &before, &catalog, now));
            if decided.is_err() || entry == before {
                return Ok(decided.map(|()| entry));
            }
            let value = if entry.is_empty() { Value::Tombstone } else { Value::live(entry.encode()) };
            if self.replace_definition(request, Entry::key_of(name), version, value).await? {
                self.learn_table_indexes(name, &entry).await;
                return Ok(Ok(entry));
            }
        }
        Err(RequestError::Refused(Refusal::DeadlinePassed))
    }

    pub(super) async fn read_table_entry(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
    ) -> Result<(Entry, Version), RequestError> {
        self.check_served(name)?;
        let get = GetRequest::new(Entry::key_of(name));
        let found = Arc::clone(self).strict_get(request.clone(), get).boxed().await?;
        let Some(chosen) = Register::value_of(&found.answer.object) else {
            return Ok((Entry::default(), Version::ABSENT));
        };
        let entry = decode(chosen.value.bytes().expect("the sibling is no tombstone"))?;
        self.learn_table_indexes(name, &entry).await;
        Ok((entry, Version::of(chosen)))
    }

    fn leased_table(&self, name: &BucketName) -> Option<Arc<Table>> {
        let now = Instant::now();
        lock(&self.table_leases).get(name, now)
    }

    fn renew_table_lease<'a>(
        self: &'a Arc<Self>,
        request: &'a Request,
        name: &'a BucketName,
    ) -> BoxFuture<'a, Result<Option<Arc<Table>>, RequestError>> {
        Box::pin(async move {
            let since = Instant::now();
            match self.read_table_entry(request, name).await {
                Ok((entry, _)) => Ok(lock(&self.table_leases).grant(name, entry, since)),
                Err(error) => self.leased_table(name).map(Some).ok_or(error),
            }
        })
    }

    /// A node that cannot store the indexes can still serve items. Its next read of the entry tries again.
    async fn learn_table_indexes(&self, name: &BucketName, entry: &Entry) {
        if let Err(error) = self.learn_indexes(name, entry.indexes()).await {
            tracing::debug!(%error, table = %name, "cannot store the indexes of a table");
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
