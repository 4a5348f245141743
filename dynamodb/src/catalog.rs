//! The strict key that holds a table's definition, and how nodes cache the definition.
//!
//! One [`Entry`] for each name decides which table has that name, and which indexes the table has. The entry's format
//! selects the rules:
//!
//! - **Format 2** has a revision, and the options for encryption and recovery. Each node keeps a
//!   [copy](starling_core::table_fence), and the replicas refuse the items of deleted tables.
//! - **Format 1** is in use until all members support format 2. A node may use a definition for one [`LEASE`], counted
//!   from the start of its read, and checks the lease before each answer (R54). A deletion marks the entry, so that no
//!   read grants a new lease. Any node that has seen the mark can wait for [`LEASE_WAIT`], and then free the name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::codec::{self, DecodeError};
use starling_core::fault::{self, Fault};
use starling_core::index::{BucketIndexes, Catalog, IndexId, MAX_INDEXED_BUCKETS, MAX_INDEXES};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::range::GroupRange;
use starling_core::table_fence::{MAX_TABLE_NAMES, TableCopy};
use starling_core::wall::WallTime;

use crate::table::{Safeguards, Table, TableChange, TableId, bucket_of, definition_not_found};
use crate::{Error, ErrorKind, Result};

pub const LEASE: Duration = Duration::from_millis(200);
/// All earlier leases have ended after this time, even if their clocks run a fifth slower.
pub const LEASE_WAIT: Duration = Duration::from_millis(250);
/// While this many leases are valid, each request for a further table reads that table's entry.
pub const MAX_LEASES: usize = 512;
/// A name cannot be used again while this many of its tables await their purge.
pub const MAX_DELETED: usize = 10_000;

/// A retry that arrives after this many later changes counts as a new request.
const REMEMBERED_CHANGES: usize = 16;
const LEASED_FORMAT: u8 = 1;
const COPIED_FORMAT: u8 = 2;
const GROUP: &str = starling_core::table_fence::CATALOG_GROUP;

/// All attempts of one request have the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeId(pub u64);

/// The state of one name. An absent key stands for the default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Entry {
    pub table: Option<Table>,
    /// The earlier tables of this name whose items still have to be purged, with the times of their deletion.
    pub deleted: Vec<(TableId, WallTime)>,
    is_deleting: bool,
    /// Stays 0 until the first index, so tables that never had an index stay out of the nodes' [`Catalog`].
    index_revision: u64,
    /// The newest change is first.
    changes: Vec<ChangeId>,
    /// 0 in format 1. Format 2 stores it before the other fields.
    #[serde(skip)]
    revision: u64,
    /// The entry comes from a node's copy, which is newer than the strict key.
    #[serde(skip)]
    pub needs_write_back: bool,
}

/// Caches the decoded live tables of one node's copies, so that a request need not decode its table.
#[derive(Debug, Default)]
pub struct DecodedTables(BTreeMap<BucketName, (u64, Arc<Table>)>);

/// The definitions of format 1 that one node has cached. Absence is never cached, so a new table works on all nodes at once.
#[derive(Debug, Default)]
pub struct Leases(BTreeMap<BucketName, Lease>);

#[derive(Debug)]
struct Lease {
    table: Arc<Table>,
    since: Instant,
    is_renewing: bool,
}

impl Entry {
    pub fn key_of(name: &BucketName) -> ObjectKey {
        catalog_key(name.as_str())
    }

    /// The inverse of [`Entry::key_of`].
    pub fn name_in(key: &[u8]) -> Option<BucketName> {
        bucket_of(str::from_utf8(key).ok()?.split_once('/')?.1).ok()
    }

    /// The key that stands for the group of all entries.
    pub fn group() -> ObjectKey {
        catalog_key("")
    }

    pub fn range_after(name: Option<&BucketName>) -> GroupRange {
        let after = name.map(|name| Entry::key_of(name).key().clone());
        GroupRange { group: GROUP.into(), after, ..GroupRange::default() }
    }

    pub fn live_table(&self) -> Option<&Table> {
        self.table.as_ref().filter(|_| !self.is_deleting)
    }

    pub fn is_deleting(&self) -> bool {
        self.is_deleting
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_none() && self.deleted.is_empty()
    }

    /// Whether the entry has format 2.
    pub fn is_copied(&self) -> bool {
        self.revision > 0
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether the strict key can be deleted.
    pub fn is_obsolete(&self, now: WallTime) -> bool {
        self.is_empty() && self.copy().is_none_or(|copy| copy.is_obsolete(now))
    }

    /// Changes the entry to format 2.
    pub fn start_copies(&mut self) {
        self.revision = self.revision.max(1);
    }

    /// The copy that each node stores. None in format 1.
    pub fn copy(&self) -> Option<TableCopy> {
        self.is_copied().then(|| TableCopy {
            revision: self.revision,
            live: self.live_table().map(|table| table.id.0),
            closed: self.table.as_ref().filter(|_| self.is_deleting).map(|table| table.id.0),
            purged: self.deleted.iter().map(|(id, _)| id.0).collect(),
            entry: self.without_census().encode(),
        })
    }

    /// Returns this stored entry or a node's copy, whichever is newer. The copy is newer if the strict key has lost
    /// data.
    ///
    /// # Errors
    /// As for [`Entry::decode`].
    pub fn or_copy(self, copy: Option<&TableCopy>) -> Result<Entry, DecodeError> {
        // Other nodes may have forgotten an empty entry, and may have used the name again in format 1.
        let is_newer = |copy: &&TableCopy| copy.revision > self.revision && (self.is_copied() || !copy.is_empty());
        let Some(copy) = copy.filter(is_newer) else { return Ok(self) };
        Ok(Entry { needs_write_back: true, ..Entry::decode(&copy.entry)? })
    }

    /// Gives a changed entry of format 2 a higher revision, so that it replaces every node's copy. A change of only the
    /// census keeps the revision, because copies have no census.
    pub fn revise(&mut self, name: &BucketName, before: &Entry, catalog: &Catalog, now: WallTime) -> Result<()> {
        if !self.is_copied() && self.safeguards() != Safeguards::default() {
            return Err(Error::validation(
                "Encryption and point-in-time recovery need this release on all members, with `allow_downgrade` off",
            ));
        }
        if !self.is_copied() || self.without_census() == before.without_census() {
            return Ok(());
        }
        if before.is_empty() && catalog.table(name).is_none() && catalog.table_names() >= MAX_TABLE_NAMES {
            let message =
                format!("A cluster has at most {MAX_TABLE_NAMES} tables, including those deleted within a day");
            return Err(Error::new(ErrorKind::LimitExceeded, message));
        }
        let known = catalog.table(name).map_or(0, |copy| copy.revision);
        self.revision = now.0.max(before.revision.max(known) + 1);
        Ok(())
    }

    /// A table that is marked as deleted keeps its indexes, because nodes that have missed the mark still query them.
    pub fn indexes(&self) -> BucketIndexes {
        let definitions = self.table.as_ref().map(Table::definitions).unwrap_or_default();
        BucketIndexes { revision: self.index_revision, definitions }
    }

    pub fn has_applied(&self, id: ChangeId) -> bool {
        self.changes.contains(&id)
    }

    /// Does nothing if an earlier attempt has made the change. A deletion only marks the table.
    pub fn apply(&mut self, name: &BucketName, change: &TableChange, id: ChangeId) -> Result<()> {
        if self.has_applied(id) {
            return Ok(());
        }
        match (change, self.live_table()) {
            (TableChange::Create(table), _) => self.create(table)?,
            (TableChange::Update(update), None) => return Err(definition_not_found(name, update.is_about_backups())),
            (TableChange::Delete, None) => return Err(definition_not_found(name, false)),
            (TableChange::Update(update), Some(table)) => self.table = Some(update.apply(table.clone())?),
            (TableChange::Delete, Some(table)) if table.is_protected => {
                return Err(Error::validation(format!("{name} has deletion protection: turn it off with UpdateTable")));
            }
            (TableChange::Delete, Some(_)) => self.is_deleting = true,
        }
        self.changes.insert(0, id);
        self.changes.truncate(REMEMBERED_CHANGES);
        Ok(())
    }

    /// Frees the name. In format 2, the caller must have run the barrier. In format 1, the caller must have seen the
    /// mark at least [`LEASE_WAIT`] ago.
    pub fn finish_deletion(&mut self, id: TableId, now: WallTime) {
        if self.is_deleting && self.table.take_if(|table| table.id == id).is_some() {
            self.is_deleting = false;
            self.deleted.push((id, now));
        }
    }

    pub fn finish_backfill(&mut self, built: &[IndexId]) {
        for index in self.table.iter_mut().flat_map(|table| &mut table.indexes) {
            index.is_backfilling &= !built.contains(&index.id);
        }
    }

    /// Gives changed indexes a revision that replaces every node's copy. It includes the time, because an empty entry is
    /// deleted with its revision, and this node's `catalog` may have missed that revision.
    pub fn revise_indexes(
        &mut self,
        name: &BucketName,
        before: &Entry,
        catalog: &Catalog,
        now: WallTime,
    ) -> Result<()> {
        let (old, new, known) = (before.indexes().definitions, self.indexes().definitions, catalog.of(name));
        if new == old && new == known.definitions {
            return Ok(());
        }
        let total = catalog.definitions().count() - known.definitions.len() + new.len();
        let has_no_place = known.revision == 0 && catalog.buckets_after(None).count() >= MAX_INDEXED_BUCKETS;
        if new.len() > old.len() && (total > MAX_INDEXES || has_no_place) {
            let message = format!(
                "A cluster has at most {MAX_INDEXES} indexes and TTLs, and {MAX_INDEXED_BUCKETS} names of tables and \
                 buckets that have ever had one"
            );
            return Err(Error::new(ErrorKind::LimitExceeded, message));
        }
        self.index_revision = now.0.max(self.index_revision.max(known.revision) + 1);
        Ok(())
    }

    /// The value of the strict key.
    pub fn encode(&self) -> Bytes {
        if self.is_copied() {
            return codec::encode(&(COPIED_FORMAT, self.revision, self, self.safeguards())).into();
        }
        codec::encode(&(LEASED_FORMAT, self)).into()
    }

    /// # Errors
    /// The value is damaged, or a newer build has written it.
    pub fn decode(value: &[u8]) -> Result<Entry, DecodeError> {
        const WHAT: &str = "the definition of a table";
        match value.split_first() {
            Some((&LEASED_FORMAT, body)) => codec::decode(body, body.len(), WHAT),
            Some((&COPIED_FORMAT, body)) => {
                let (revision, entry, safeguards) = codec::decode::<(u64, Entry, Safeguards)>(body, body.len(), WHAT)?;
                let mut table = entry.table;
                table.iter_mut().for_each(|table| table.safeguards = safeguards.clone());
                Ok(Entry { table, revision, ..entry })
            }
            Some(_) | None => Err(DecodeError::invalid(WHAT, "its format is unknown")),
        }
    }

    fn safeguards(&self) -> Safeguards {
        self.table.as_ref().map(|table| table.safeguards.clone()).unwrap_or_default()
    }

    fn without_census(&self) -> Entry {
        Entry { table: self.table.clone().map(Table::without_census), ..self.clone() }
    }

    fn create(&mut self, table: &Table) -> Result<()> {
        // A very late attempt must not revive an id whose items are being purged.
        if self.table.is_some() || self.deleted.iter().any(|(id, _)| *id == table.id) {
            return Err(Error::new(ErrorKind::ResourceInUse, format!("Table already exists: {}", table.name)));
        }
        if self.deleted.len() >= MAX_DELETED {
            let message =
                format!("{MAX_DELETED} tables of this name are still being purged: wait, or use another name");
            return Err(Error::new(ErrorKind::LimitExceeded, message));
        }
        self.table = Some(table.clone());
        Ok(())
    }
}

impl DecodedTables {
    /// None if the copy has no live table, or cannot be decoded. The same revision always gives the same [`Arc`].
    pub fn get(&mut self, name: &BucketName, copy: &TableCopy) -> Option<Arc<Table>> {
        copy.live?;
        if let Some((_, table)) = self.0.get(name).filter(|(revision, _)| *revision >= copy.revision) {
            return Some(Arc::clone(table));
        }
        let table = Arc::new(Entry::decode(&copy.entry).ok()?.table?);
        self.0.insert(name.clone(), (copy.revision, Arc::clone(&table)));
        Some(table)
    }

    pub fn forget_deleted(&mut self, catalog: &Catalog) {
        self.0.retain(|name, _| catalog.table(name).is_some_and(|copy| copy.live.is_some()));
    }
}

impl Leases {
    /// None tells the caller to read the entry. After half of a lease, one caller is told so, while the other callers
    /// go on using the lease.
    pub fn get(&mut self, name: &BucketName, now: Instant) -> Option<Arc<Table>> {
        let lease = self.0.get_mut(name)?;
        let age = now.saturating_duration_since(lease.since);
        let must_read = age >= LEASE || (age >= LEASE / 2 && !std::mem::replace(&mut lease.is_renewing, true));
        (!must_read || fault::is_on(Fault::IgnoreTableLease)).then(|| Arc::clone(&lease.table))
    }

    /// Takes the result of a read that began at `since`, and returns its live table.
    pub fn grant(&mut self, name: &BucketName, entry: Entry, since: Instant) -> Option<Arc<Table>> {
        let table = entry.table.filter(|_| !entry.is_deleting).map(Arc::new);
        if self.0.get(name).is_some_and(|lease| lease.since > since) {
            return table;
        }
        self.0.remove(name);
        let table = table?;
        if self.0.len() >= MAX_LEASES {
            self.0.retain(|_, lease| since < lease.since + LEASE);
        }
        if self.0.len() < MAX_LEASES {
            self.0.insert(name.clone(), Lease { table: Arc::clone(&table), since, is_renewing: false });
        }
        Some(table)
    }
}

fn catalog_key(name: &str) -> ObjectKey {
    ObjectKey::new(BucketName::table_catalog(), format!("{GROUP}/{name}")).expect("names are short")
}
