//! Deletes the items whose TTL attribute has passed.
//!
//! Each node reads its own entries of the TTL indexes, so expiry gets faster with more nodes. An item belongs to the first
//! of its primaries that can coordinate. That primary may lack the item's entry, so the other primaries take the items
//! that are overdue, once their own items are done.
//!
//! An entry can be stale or retained (R42). So the node reads the item strictly, checks its TTL attribute, and deletes only
//! that version.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::expiry::ExpiryTime;
use starling_core::index::{Definition, EntryPage, IndexId, Source, Term};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::pacing::Urgency;
use starling_core::range::Span;
use starling_core::ring::Ring;
use starling_core::strict::{Change, Outcome, Register, Version};
use starling_dynamodb::request::due_items;
use starling_dynamodb::table::Table;
use starling_dynamodb::{Error, ErrorKind, Result};
use starling_proto::data::GetRequest;
use starling_proto::trace::Trace;

use super::Tables;
use super::cleanup::{TURN, in_table};
use super::patience::outcome_unknown;

/// Any primary deletes an item that has been due for this long.
const OVERDUE: Duration = Duration::from_secs(60);
const PAGE_ENTRIES: usize = 512;
const DELETES_AT_ONCE: usize = 32;

/// The sweeps that have not ended within their last turn.
pub(super) type Sweeps = BTreeMap<IndexId, Sweep>;

/// One pass over the due entries of an index. An entry that stays does not block the later entries.
pub(super) struct Sweep {
    items: Items,
    unread: Span,
}

#[derive(Clone, Copy)]
enum Items {
    Own,
    Overdue,
}

/// An item and the expiry time that its entry names.
type Candidate = (ObjectKey, Term);

impl Sweep {
    /// None unless the peers confirm the time, because one wrong clock must not delete items (R12).
    fn new(items: Items, index: &Definition, time: &ExpiryTime) -> Option<Sweep> {
        let now = time.is_confirmed().then_some(time.now)?;
        let due = match items {
            Items::Own => due_items(now),
            Items::Overdue => due_items(now.before(OVERDUE)),
        };
        Some(Sweep { items, unread: due.span(&index.source).ok()? })
    }

    /// The rest of the sweep after this page. None if the sweep has ended.
    fn after(self, page: &EntryPage, index: &Definition, time: &ExpiryTime) -> Option<Sweep> {
        match (page.entries.last().filter(|_| page.has_more), self.items) {
            (Some(last), items) => Some(Sweep { items, unread: self.unread.after(last) }),
            (None, Items::Own) => Sweep::new(Items::Overdue, index, time),
            (None, Items::Overdue) => None,
        }
    }
}

impl Tables {
    /// Gives each table a turn, even if another table fails. Returns whether work is left.
    pub(super) async fn expire_all(&self, sweeps: &mut Sweeps, failure: &mut Option<Error>) -> bool {
        let mut unfinished = std::mem::take(sweeps);
        let catalog = self.cluster.store.catalog();
        let indexes: Vec<_> = catalog.definitions().filter(|(_, index)| is_ttl_index(index)).collect();
        for (table, index) in indexes {
            let began = Instant::now();
            let time = self.cluster.expiry_time();
            let mut sweep = unfinished.remove(&index.id).or_else(|| Sweep::new(Items::Own, index, &time));
            while let Some(current) = sweep.take_if(|_| began.elapsed() < TURN) {
                match self.expire_page(table, index, current, failure).await {
                    Ok(next) => sweep = next,
                    Err(error) => *failure = Some(in_table(table, error)),
                }
            }
            sweeps.extend(sweep.map(|sweep| (index.id, sweep)));
        }
        !sweeps.is_empty()
    }

    /// Returns the rest of the sweep. The failure of a single item goes to `failure`, and the sweep continues.
    async fn expire_page(
        &self,
        table: &BucketName,
        index: &Definition,
        sweep: Sweep,
        failure: &mut Option<Error>,
    ) -> Result<Option<Sweep>> {
        let may_expire = self.cluster.can_coordinate(self.cluster.id());
        let Some(ring) = self.cluster.serving_ring().ok().filter(|_| may_expire) else { return Ok(None) };
        let Some(page) = self.read_entries(index.id, sweep.unread.clone()).await? else { return Ok(None) };
        let mut candidates: Vec<Candidate> = page.entries.iter().filter_map(|entry| decode(table, entry)).collect();
        if candidates.len() < page.entries.len() {
            let damaged =
                Error::new(ErrorKind::InternalServerError, "an index entry is damaged: run `starling node verify`");
            *failure = Some(in_table(table, damaged));
        }
        candidates.retain(|(key, _)| self.is_responsible(&ring, key, sweep.items));
        if !candidates.is_empty() {
            let _step = self.cluster.store.pacer.begin_step(Urgency::Routine).await;
            if !self.is_in_force(table, index).await? {
                return Ok(None);
            }
            let expire = |candidate: Candidate| self.expire_item(&index.source, candidate).boxed();
            let results: Vec<_> =
                stream::iter(candidates).map(expire).buffer_unordered(DELETES_AT_ONCE).collect().await;
            if let Some(error) = results.into_iter().find_map(Result::err) {
                *failure = Some(in_table(table, error));
            }
        }
        Ok(sweep.after(&page, index, &self.cluster.expiry_time()))
    }

    /// None until this node has built the index.
    async fn read_entries(&self, id: IndexId, span: Span) -> Result<Option<EntryPage>> {
        let page = self.cluster.store.read(move |store| store.read_index(id, &span, PAGE_ENTRIES)).await;
        page.map_err(|error| Error::new(ErrorKind::InternalServerError, error))
    }

    fn is_responsible(&self, ring: &Ring, key: &ObjectKey, items: Items) -> bool {
        let mut able = ring.read().primaries_of(key).into_iter().filter(|node| self.cluster.can_coordinate(*node));
        match items {
            Items::Own => able.next() == Some(self.cluster.id()),
            Items::Overdue => able.skip(1).any(|node| node == self.cluster.id()),
        }
    }

    /// This node may still have the index although the TTL was turned off.
    async fn is_in_force(&self, table: &BucketName, index: &Definition) -> Result<bool> {
        let (entry, _) =
            self.once(|request| async move { self.coordinator.read_table_entry(&request, table).await }).await?;
        Ok(entry.live_table().and_then(Table::ttl_definition).is_some_and(|current| current.id == index.id))
    }

    async fn expire_item(&self, source: &Source, (key, term): Candidate) -> Result<()> {
        let get = GetRequest::new(key.clone());
        let found = self.once(|request| Arc::clone(&self.coordinator).strict_get(request, get)).await?;
        let item = Register::value_of(&found.answer.object);
        let due = item.filter(|item| source.matches(&key, &[*item], &term)).map(Version::of);
        drop(found);
        let Some(version) = due else { return Ok(()) };
        let mut write = self.new_write(Change::Set(Value::Tombstone));
        write.precondition.require(version);
        match self.write_key(&key, &write, &self.patience(Trace::random(), None)).await?.0 {
            Outcome::Done { .. } => self.counters.table_items_expired.add(1),
            Outcome::ConditionNotMet => {}
            refusal => return Err(outcome_unknown(format!("{refusal:?}"))),
        }
        Ok(())
    }
}

/// All other indexes of tables have a partition key.
fn is_ttl_index(index: &Definition) -> bool {
    matches!(&index.source, Source::Attributes(attributes) if attributes.hashed.is_empty())
}

/// None if the entry is damaged.
fn decode(table: &BucketName, entry: &Bytes) -> Option<Candidate> {
    let (term, key) = Term::split_entry(entry)?;
    Some((ObjectKey::new(table.clone(), key).ok()?, term))
}
