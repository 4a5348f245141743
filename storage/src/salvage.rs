//! Salvage: copying everything that can be read from one store into a new one.
//!
//! The new store belongs to a new directory (R3), because the old directory is damaged, was replaced by mistake, or is
//! a copy. The new store gets the objects with their hints, the settings of buckets, and the known runs of other
//! directories. It does not get the old directory's dot counters (R2), votes or layout log. The node learns the layout
//! log again from other members. What could not be read comes back from the other replicas (R8).
//!
//! When a whole cluster is restored from copies, there is no member to learn the layout log from. Each copy then brings
//! the log of the new cluster with it ([`begin_restored`]).

use std::collections::BTreeSet;

use starling_core::layout::Layout;
use starling_core::range::{after_prefix, next_after};
use starling_core::replica::Record;
use starling_core::ring::{Epoch, LogDecree, Ring};
use starling_core::strict::Involvement;
use starling_core::tree::ReplicationClass;

use crate::directory::Identity;
use crate::engine::{Batch, Engine, EngineError, Entry, Space};
use crate::gc_index;
use crate::hint_index::HintEntry;
use crate::keys::{self, RecordKey};
use crate::meta;
use crate::outlines;
use crate::record::{self, UnreadableRecord};
use crate::store::{read_ring, rebuild_after};
use crate::trees::{Leaf, TreeChanges};
use crate::unfinished_index;

/// The number of records that are in memory at once, with their values.
const PAGE_RECORDS: usize = 64;
/// Length of the partition at the beginning of a record's key.
const PARTITION_BYTES: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Salvaged {
    pub records: u64,
    /// Entries that the disk returned, but that are not valid records.
    pub invalid: u64,
    /// Damaged places, each of which may have cost several records.
    pub gaps: u64,
}

/// Copies everything that can be read into an empty store.
///
/// # Errors
/// The new store cannot be written, the layout log of the old store cannot be read, or a read failed for a temporary
/// reason, for example too many open files. [`EngineError::Newer`] if a record requires a newer build.
pub fn salvage(from: &dyn Engine, to: &dyn Engine) -> Result<Salvaged, EngineError> {
    copy_peer_runs(from, to)?;
    copy_settings(from, to)?;
    let left_out = meta::read_left_out(from)?;
    let ring = read_ring(from)?;
    let layout = ring.as_ref().map(|ring| &**ring.read());
    let mut salvaged = Salvaged::default();
    let mut next = 0_u16.to_be_bytes().to_vec();
    while let Some(page) = readable_page(from, &next, &mut salvaged.gaps)? {
        let Some((last, _)) = page.last() else { break };
        next = next_after(last);
        let (mut batch, mut trees) = (Batch::default(), TreeChanges::default());
        for (key, value) in page {
            match RecordKey::parse(&key).zip(decode_unless_damaged(&value)?) {
                Some((key, _)) if left_out.contains(&key.partition()) => {}
                Some((key, record)) => {
                    copy_record(&mut batch, &mut trees, &key, record, layout);
                    salvaged.records += 1;
                }
                None => salvaged.invalid += 1,
            }
        }
        trees.save(to, &mut batch)?;
        to.commit(batch)?;
    }
    Ok(salvaged)
}

fn copy_peer_runs(from: &dyn Engine, to: &dyn Engine) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    meta::read_peer_runs(from)?.values().for_each(|run| meta::write_peer_run(&mut batch, run));
    meta::read_forked(from)?.into_iter().for_each(|directory| meta::write_forked(&mut batch, directory));
    to.commit(batch)
}

/// Copies the settings of buckets and the index catalog. Newer ones from the cluster replace them later, and lost ones come
/// back from other members. The new store builds its indexes again.
fn copy_settings(from: &dyn Engine, to: &dyn Engine) -> Result<(), EngineError> {
    let (settings, catalog) = (unless_damaged(meta::read_settings(from))?, unless_damaged(meta::read_catalog(from))?);
    let mut batch = Batch::default();
    settings.buckets().for_each(|(bucket, registers)| meta::write_settings(&mut batch, bucket, registers));
    catalog.buckets_after(None).for_each(|(bucket, indexes)| meta::write_indexes(&mut batch, bucket, indexes));
    to.commit(batch)
}

fn unless_damaged<T: Default>(read: Result<T, EngineError>) -> Result<T, EngineError> {
    read.or_else(|error| if error.is_damage() { Ok(T::default()) } else { Err(error) })
}

/// If the old store is a copy that continues in a new cluster ([`starling_core::restoration`]), gives the salvaged
/// store the layout log of that cluster. Returns whether it did.
///
/// # Errors
/// The new store cannot be written, or the log cannot be read.
pub fn begin_restored(from: &dyn Engine, to: &dyn Engine, identity: &Identity) -> Result<bool, EngineError> {
    let log = meta::read_restored_log(from)?.unwrap_or_default();
    let Some((first, rest)) = log.split_first() else { return Ok(false) };
    let ring = Ring::of_log(&log).map_err(|error| EngineError::Damaged(format!("the new layout log: {error}")))?;
    // The log may be left from a restoration that was given up.
    let is_ours = ring.directory_of(identity.node) == Some(identity.directory);
    let LogDecree::Begin { layout, .. } = &first.decree else { return Ok(false) };
    if is_ours {
        let mut batch = Batch::default();
        meta::write_log(&mut batch, layout, rest, &rebuild_after(identity, rest, &ring));
        // Only a restored copy keeps its entries of tables. Any other salvaged store fetches the entries from its
        // peers, because its own entries could revive a deleted table.
        let catalog = unless_damaged(meta::read_catalog(from))?;
        catalog.tables_after(None).for_each(|(name, copy)| meta::write_table(&mut batch, name, Some(copy)));
        let format = batch.format.max(meta::read_store_format(to)?);
        meta::write_identity(&mut batch, format, identity);
        to.commit(batch)?;
    }
    Ok(is_ours)
}

/// A record that only a newer build can read is not damaged, so the salvage must not continue without it.
fn decode_unless_damaged(bytes: &[u8]) -> Result<Option<Record>, EngineError> {
    match record::decode(bytes) {
        Err(error @ UnreadableRecord::UnknownOption(_)) => {
            Err(EngineError::Newer(format!("a record cannot be read: {error}")))
        }
        record => Ok(record.ok()),
    }
}

/// Copies one record with its index entries. Without a layout the record gets no leaf, and its next write adds the
/// leaf.
fn copy_record(batch: &mut Batch, trees: &mut TreeChanges, key: &RecordKey, record: Record, layout: Option<&Layout>) {
    let hint = HintEntry { has_moved: false, bytes: record.object.value_bytes() as u64 }.encode();
    for target in &record.hints_for {
        batch.put(Space::Hints, key.hint_for(*target), hint.clone());
    }
    unfinished_index::replace(batch, key, false, Involvement::of(&record.object).is_unfinished());
    gc_index::replace(batch, key, None, record.object.gc_reason());
    let name = key.object();
    if name.bucket().is_table_catalog() {
        meta::write_has_table_catalog(batch);
    }
    outlines::replace(batch, name.bucket(), key, Some(&record));
    let leaf = layout.and_then(|layout| {
        let class = ReplicationClass::of(name.bucket(), layout);
        Leaf::of(name, &record.object, class, layout.partitions())
    });
    let class = leaf.as_ref().map(|leaf| leaf.class);
    trees.replace(batch, key, None, leaf);
    // Epoch 0 never exists, so it forces the hints to be retargeted. Confirmations that primaries gave to the old
    // directory are dropped.
    let hinted_in = record.hinted_in.map(|_| Epoch(0));
    let confirmed_by = BTreeSet::new();
    let record = Record { own_counter: None, class, marked_by: None, hinted_in, confirmed_by, ..record };
    batch.put(Space::Objects, key.as_bytes(), record::encode(&record));
}

/// The next readable entries, starting at the key `from`; none if no readable entry is left.
///
/// # Errors
/// Any error that is not damage: the records are intact, and must not be left out.
fn readable_page(engine: &dyn Engine, from: &[u8], gaps: &mut u64) -> Result<Option<Vec<Entry>>, EngineError> {
    if let Some(page) = read_unless_damaged(engine, from, PAGE_RECORDS)? {
        return Ok(Some(page));
    }
    // Read the entries before the damaged place one at a time.
    if let Some(page) = read_unless_damaged(engine, from, 1)? {
        return Ok(Some(page));
    }
    *gaps += 1;
    // The damaged place contains an unknown number of neighbouring keys. Keys with a long common prefix are close to
    // each other, so the search skips ever shorter prefixes, and then whole partitions.
    let prefixes = (PARTITION_BYTES..=from.len()).rev().filter_map(|length| after_prefix(&from[..length]));
    let partition = keys::partition_of(from).map_or(0, |partition| partition.0);
    let partitions = (partition..=u16::MAX).skip(2).map(|partition| partition.to_be_bytes().to_vec());
    for next in prefixes.chain(partitions) {
        if let Some(page) = read_unless_damaged(engine, &next, 1)? {
            return Ok(Some(page));
        }
    }
    Ok(None)
}

fn read_unless_damaged(engine: &dyn Engine, from: &[u8], limit: usize) -> Result<Option<Vec<Entry>>, EngineError> {
    unless_damaged(engine.scan(Space::Objects, from, None, limit).map(Some))
}
