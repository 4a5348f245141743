//! The records that one batch of the writer touches. They are loaded together, changed by one request after another
//! (R4), and then turned into one engine batch. [`starling_core::replica`] decides what a request does to a record.

mod receipts;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use starling_core::clock::Clock;
use starling_core::feed::LogItem;
use starling_core::ids::NodeId;
use starling_core::index::{Catalog, IndexId, terms_of_older_copy};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::region::author_of;
use starling_core::replica::{BatchContext, DiskRoom, Finished, IndexEntries, Ownership, Rejected, Replica};
use starling_core::report::Refusal;
use starling_core::ring::Ring;
use starling_core::strict::{BusyState, Involvement};
use starling_core::table_fence::Fence;
use starling_core::transaction::Transaction;
use starling_core::tree::Position;

use crate::change_log::{Feeds, Reserved};
use crate::compat::StoreFormat;
use crate::engine::{Batch, Space};
use crate::error::StoreError;
use crate::gc_index;
use crate::hint_index::{self, HintsChange};
use crate::index_entries::{IndexWork, IndexedRecord};
use crate::keys::RecordKey;
use crate::meta;
use crate::outlines;
use crate::receipt_log::ReceiptLog;
use crate::record;
use crate::shared::Shared;
use crate::store::GcState;
use crate::trees::{Leaf, TreeChanges};
use crate::unfinished_index;

pub(crate) struct RecordBatch<'a> {
    shared: &'a Shared,
    ring: &'a Ring,
    context: BatchContext<'a>,
    catalog: Arc<Catalog>,
    feeds: Arc<Feeds>,
    receipts: ReceiptLog<'a>,
    /// Ascending by key.
    records: Vec<Loaded<'a>>,
}

/// What a batch changes on disk, and in memory once it is durable.
#[derive(Default)]
pub(crate) struct Changes {
    pub batch: Batch,
    pub trees: TreeChanges,
    /// The part of `trees` that concerns linked buckets.
    pub linked_trees: TreeChanges,
    pub hints: BTreeMap<NodeId, HintsChange>,
    /// The place of the batch in the change log.
    pub logged: Option<Reserved>,
}

/// The position of a record in its batch.
#[derive(Clone, Copy)]
pub(crate) struct Slot(usize);

struct Loaded<'a> {
    key: &'a RecordKey,
    name: &'a ObjectKey,
    /// The size of the stored record; 0 if there is no record.
    bytes: usize,
    replica: Result<Replica, StoreError>,
    /// The clocks before and after the writes that the change log has to name.
    logged: Option<(Clock, Clock)>,
    /// None unless the bucket has secondary indexes.
    indexed: Option<Box<IndexedRecord>>,
}

impl Loaded<'_> {
    /// The replica, for the next request.
    fn open(&mut self) -> Result<&mut Replica, StoreError> {
        let replica = self.replica.as_mut().map_err(|error| error.clone())?;
        self.indexed.iter_mut().for_each(|indexed| indexed.note_state(self.name, replica.object()));
        Ok(replica)
    }
}

impl<'a> RecordBatch<'a> {
    /// Loads the records, and returns the slot of each key. A key may occur several times.
    pub fn load(
        shared: &'a Shared,
        ring: &'a Ring,
        gc: &GcState,
        context: BatchContext<'a>,
        keys: &'a [(RecordKey, ObjectKey)],
    ) -> (RecordBatch<'a>, Vec<Slot>) {
        let (keys, slots) = sorted_and_distinct(keys);
        let bytes: Vec<&[u8]> = keys.iter().map(|(key, _)| key.as_bytes()).collect();
        let open = |name: &ObjectKey, found: Option<Bytes>| {
            let owners = Ownership::of(ring, name, shared.identity.node);
            match found {
                Some(bytes) => {
                    let mut record = record::read(&bytes)?;
                    shared.ended_histories.remove_counter(&mut record);
                    Ok(Replica::stored(owners, record))
                }
                None => {
                    let guard = gc.guard(owners.epoch, owners.partition, name);
                    Ok(Replica::missing(owners, guard))
                }
            }
        };
        let mut records: Vec<Loaded> = match shared.engine.get_many(Space::Objects, &bytes) {
            Ok(found) => keys
                .into_iter()
                .zip(found)
                .map(|((key, name), found)| Loaded {
                    key,
                    name,
                    bytes: found.as_ref().map_or(0, Bytes::len),
                    replica: open(name, found),
                    logged: None,
                    indexed: None,
                })
                .collect(),
            Err(error) => {
                let error = StoreError::from(error);
                keys.into_iter()
                    .map(|(key, name)| Loaded {
                        key,
                        name,
                        bytes: 0,
                        replica: Err(error.clone()),
                        logged: None,
                        indexed: None,
                    })
                    .collect()
            }
        };
        let catalog = shared.indexes.catalog.load_full();
        for loaded in records.iter_mut().filter(|loaded| !catalog.of(loaded.name.bucket()).definitions.is_empty()) {
            let stored = loaded.replica.as_ref().ok().filter(|_| loaded.bytes > 0).map(Replica::object);
            loaded.indexed = Some(Box::new(IndexedRecord::new(stored.cloned().unwrap_or_default())));
        }
        let receipts = ReceiptLog::new(&*shared.engine);
        (RecordBatch { shared, ring, context, catalog, feeds: shared.change_log.feeds(), receipts, records }, slots)
    }

    pub fn fence_of(&self, key: &ObjectKey) -> Fence {
        self.catalog.fence_of(key.bucket(), key.key())
    }

    /// Remembers the requests in an accepted proposal, if its item is busy (R61).
    pub fn note_accepted(&self, key: &ObjectKey, proposal: &Object) {
        if let Some(state) = BusyState::of(key, proposal) {
            self.shared.requests.remember(key, state);
        }
    }

    /// Applies one request to the record of a key.
    ///
    /// # Errors
    /// The record cannot be read, or the request was rejected. Either way the record is unchanged.
    pub fn apply<T>(
        &mut self,
        Slot(at): Slot,
        request: impl FnOnce(&mut Replica, &mut BatchContext) -> Result<T, Rejected>,
    ) -> Result<T, StoreError> {
        Ok(request(self.records[at].open()?, &mut self.context)?)
    }

    /// Applies a write, and logs it if the bucket has a feed or is linked. A write that leaves the clock as it was is not logged.
    ///
    /// # Errors
    /// As for [`RecordBatch::apply`].
    pub fn write<T>(
        &mut self,
        Slot(at): Slot,
        request: impl FnOnce(&mut Replica, &mut BatchContext) -> Result<T, Rejected>,
    ) -> Result<T, StoreError> {
        let loaded = &mut self.records[at];
        let (name, replica) = (loaded.name, loaded.open()?);
        let is_logged = self.feeds.since(name.bucket()).is_some() || self.ring.mesh().buckets.include(name.bucket());
        let before = is_logged.then(|| replica.clock().clone());
        let answer = request(replica, &mut self.context)?;
        if let Some(before) = before.filter(|before| before != replica.clock()) {
            let after = replica.clock().clone();
            loaded.logged = Some((loaded.logged.take().map_or(before, |(first, _)| first), after));
        }
        Ok(answer)
    }

    /// Applies a request that merges the `copy` of a ring change or a rebuild. If the record is a later state of a strict key,
    /// the entries of the copy are retained (R42).
    ///
    /// # Errors
    /// As for [`RecordBatch::apply`].
    pub fn copy(
        &mut self,
        at: Slot,
        copy: &Object,
        request: impl FnOnce(&mut Replica, &mut BatchContext) -> Result<(), Rejected>,
    ) -> Result<(), StoreError> {
        self.apply(at, request)?;
        let Loaded { name, replica: Ok(replica), indexed: Some(indexed), .. } = &mut self.records[at.0] else {
            return Ok(());
        };
        for index in &self.catalog.of(name.bucket()).definitions {
            for term in terms_of_older_copy(&index.source, name, copy, replica.object()) {
                indexed.add_work(&*self.shared.engine, name, index.id, IndexWork::Retain(term))?;
            }
        }
        Ok(())
    }

    /// Applies a request of handoff or tombstone GC ([`Replica::maintain`]).
    ///
    /// # Errors
    /// As for [`RecordBatch::apply`].
    pub fn maintain<T>(
        &mut self,
        at: Slot,
        request: impl FnOnce(&mut Replica, &mut BatchContext) -> T,
    ) -> Result<T, StoreError> {
        self.apply(at, |replica, batch| replica.maintain(batch, request))
    }

    /// Adds work on the record's entries in a secondary index. Nothing is done for an index that has been dropped.
    ///
    /// # Errors
    /// The record cannot be read, or the disk has no room for new entries.
    pub fn index(&mut self, Slot(at): Slot, id: IndexId, work: IndexWork) -> Result<(), StoreError> {
        if work == IndexWork::Build && self.context.room != DiskRoom::Enough {
            return Err(StoreError::Refused(Refusal::DiskFull));
        }
        let loaded = &mut self.records[at];
        loaded.open()?;
        let Some(indexed) = &mut loaded.indexed else { return Ok(()) };
        Ok(indexed.add_work(&*self.shared.engine, loaded.name, id, work)?)
    }

    pub fn finish(self) -> Changes {
        let Changes { mut batch, mut trees, mut linked_trees, mut hints, .. } = Changes::default();
        let (mut items, mut has_transactions) = (Vec::new(), false);
        for Loaded { key, name, bytes, replica, logged, indexed } in self.records {
            let is_linked = self.ring.mesh().buckets.include(name.bucket());
            items.extend(logged.map(|(before, clock)| {
                let author = is_linked.then(|| author_of(&before, &clock, self.shared.identity.directory)).flatten();
                LogItem::Changed { key: name.clone(), clock, author }
            }));
            let change = replica.ok().and_then(Replica::finish);
            if let Some(indexed) = indexed {
                let left_out = indexed.write(&mut batch, name, &self.catalog, change.as_ref());
                self.shared.metrics.index_left_out.fetch_add(left_out, Ordering::Relaxed);
            }
            let Some(change) = change else { continue };
            let Finished { record, before, after, .. } = &change;
            batch.require(StoreFormat::for_bucket(name.bucket()));
            batch.require(record.as_ref().map(StoreFormat::for_record).unwrap_or_default());
            let encoded = record.as_ref().map(record::encode);
            // An overwrite of similar size does not count as garbage, because the new bytes already trigger RocksDB's
            // compactions. On a full disk it does count, because too few writes are accepted to trigger a compaction.
            let has_shrunk = encoded.as_ref().is_none_or(|encoded| encoded.len() <= bytes / 2);
            if bytes > 0 && (has_shrunk || self.context.room != DiskRoom::Enough) {
                batch.note_garbage(Space::Objects, key.as_bytes(), bytes);
            }
            match encoded {
                Some(encoded) => batch.put(Space::Objects, key.as_bytes(), encoded),
                None => batch.delete(Space::Objects, key.as_bytes()),
            }
            outlines::replace(&mut batch, name.bucket(), key, record.as_ref());
            let position = Position::of(name, self.ring.read().partitions());
            let leaf = |entries: &IndexEntries| {
                entries.leaf.map(|(class, fingerprint)| Leaf { key: name.clone(), position, class, fingerprint })
            };
            trees.replace(&mut batch, key, leaf(before), leaf(after));
            if is_linked {
                linked_trees.change_sums(key.partition(), leaf(before).as_ref(), leaf(after).as_ref());
            }
            gc_index::replace(&mut batch, key, before.gc_reason, after.gc_reason);
            unfinished_index::replace(&mut batch, key, before.is_unfinished, after.is_unfinished);
            let involvement = record.as_ref().map_or(Involvement::None, |record| Involvement::of(&record.object));
            // A restored name does not count as a transaction of this cluster.
            let is_only_name = involvement == Involvement::Finished && Transaction::names_are_stored_in(name.bucket());
            has_transactions |= involvement != Involvement::None && !is_only_name;
            if name.bucket().is_table_catalog() {
                self.shared.acceptor.has_table_catalog.store(true, Ordering::Relaxed);
                meta::write_has_table_catalog(&mut batch);
            }
            hint_index::update(&mut batch, &mut hints, key, &change);
        }
        if has_transactions {
            self.shared.acceptor.has_seen_transactions.store(true, Ordering::Relaxed);
            // Each batch repeats the note, because the engine may have refused the earlier batches.
            meta::write_seen_transactions(&mut batch);
        }
        self.receipts.write(&mut batch);
        let logged = self.shared.change_log.append(&mut batch, &items);
        Changes { batch, trees, linked_trees, hints, logged }
    }
}

/// The distinct keys in ascending order, and the position of each given key among them.
fn sorted_and_distinct(keys: &[(RecordKey, ObjectKey)]) -> (Vec<(&RecordKey, &ObjectKey)>, Vec<Slot>) {
    // The keys of a large batch spread over all partitions, so most comparisons end at the partition's number.
    let mut order: Vec<_> = keys.iter().enumerate().map(|(index, (key, _))| (key.partition(), key, index)).collect();
    order.sort_unstable();
    let (mut distinct, mut slots) = (Vec::with_capacity(keys.len()), vec![Slot(0); keys.len()]);
    for (_, key, index) in order {
        if distinct.last().is_none_or(|(last, _)| *last != key) {
            distinct.push((key, &keys[index].1));
        }
        slots[index] = Slot(distinct.len() - 1);
    }
    (distinct, slots)
}
