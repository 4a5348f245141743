//! Reading an engine without a store: to check a disk, and for tests that have to see everything on it.
//!
//! Nothing here writes. The formats stay private to this crate; these functions return what the entries mean.

use std::collections::BTreeMap;
use std::ops::Deref;

use bytes::Bytes;
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::index::{IndexId, Term};
use starling_core::name::ObjectKey;
use starling_core::replica::Record;
use starling_core::ring::{Epoch as LogEpoch, LogEntry};
use starling_core::strict::Involvement;
use starling_core::table_fence::TableCopy;
use starling_core::token::{Partition, PartitionCount};
use starling_core::tombstone_gc::GcPromise;

use crate::engine::{Batch, Engine, EngineError, Space};
use crate::gc_index;
use crate::hint_index::HintEntry;
use crate::index_entries::{INDEX, entry_key, retained_key};
use crate::key_range::KeyRange;
use crate::keys::{self, RecordKey};
use crate::memory::{MemoryDisk, MemoryEngine};
use crate::meta;
use crate::outlines;
use crate::record::{self, UnreadableRecord};
use crate::store::Build;
use crate::trees::{self, Leaf, TreeChanges};
use crate::unfinished_index;

/// Where a record is, as its key in [`Space::Objects`] says.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordPlace {
    pub partition: Partition,
    pub key: ObjectKey,
}

/// An entry of [`Space::Objects`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldRecord {
    pub place: RecordPlace,
    pub record: Record,
}

impl Deref for HeldRecord {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

/// An entry of [`Space::Hints`]: the record at `place` is a hint for `target`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeldHint {
    pub target: NodeId,
    pub place: RecordPlace,
}

/// An entry of [`Space::Trees`] that belongs to a secondary index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexEntry {
    pub index: IndexId,
    /// This is the marker beside an entry that a strict key keeps for a replaced value (R42).
    pub is_marker: bool,
    pub term: Term,
    pub key: Bytes,
}

#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    #[error("the key {0:02x?} names no object")]
    Misplaced(Bytes),
    #[error("the record of {:?} in partition {} cannot be read: {reason}", place.key, place.partition.0)]
    Record { place: RecordPlace, reason: UnreadableRecord },
    #[error("the hint for {} of {:?} has the format {format:02x?}, unknown to this build", hint.target, hint.place.key)]
    Hint { hint: HeldHint, format: Bytes },
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Decodes a key of [`Space::Objects`].
///
/// # Errors
/// [`InspectError::Misplaced`] if no record can have this key.
pub fn record_place(key: &[u8]) -> Result<RecordPlace, InspectError> {
    let place = keys::partition_of(key).zip(keys::object_of(key));
    let (partition, key) = place.ok_or_else(|| InspectError::Misplaced(Bytes::copy_from_slice(key)))?;
    Ok(RecordPlace { partition, key })
}

/// The key of a record in [`Space::Objects`].
pub fn key_of(place: &RecordPlace) -> Vec<u8> {
    RecordKey::new(place.partition, &place.key).as_bytes().to_vec()
}

/// Decodes a key of [`Space::Hints`].
///
/// # Errors
/// [`InspectError::Misplaced`] if no hint can have this key.
pub fn hint_place(key: &[u8]) -> Result<HeldHint, InspectError> {
    let misplaced = || InspectError::Misplaced(Bytes::copy_from_slice(key));
    let (target, record) = keys::split_hint(key).ok_or_else(misplaced)?;
    Ok(HeldHint { target, place: record_place(record.as_bytes())? })
}

/// Decodes an entry of [`Space::Objects`].
///
/// # Errors
/// [`InspectError`] if this build does not know the key or the format.
pub fn record(key: &[u8], value: &[u8]) -> Result<HeldRecord, InspectError> {
    let place = record_place(key)?;
    match record::decode(value) {
        Ok(record) => Ok(HeldRecord { place, record }),
        Err(reason) => Err(InspectError::Record { place, reason }),
    }
}

/// Decodes an entry of [`Space::Hints`].
///
/// # Errors
/// [`InspectError`] if this build does not know the key or the format.
pub fn hint(key: &[u8], value: &[u8]) -> Result<HeldHint, InspectError> {
    let hint = hint_place(key)?;
    match HintEntry::decode(value) {
        Some(_) => Ok(hint),
        None => Err(InspectError::Hint { hint, format: Bytes::copy_from_slice(value) }),
    }
}

/// Decodes a key of [`Space::Trees`] that belongs to a secondary index; none for other keys.
pub fn index_entry(key: &[u8]) -> Option<IndexEntry> {
    let index = IndexId(u64::from_be_bytes(*key.strip_prefix(&[INDEX])?.first_chunk()?));
    let marked = key.strip_prefix(retained_key(index, &[]).as_slice());
    let entry = marked.or_else(|| key.strip_prefix(entry_key(index, &[]).as_slice()))?;
    let (term, key) = Term::split_entry(&Bytes::copy_from_slice(entry))?;
    Some(IndexEntry { index, is_marker: marked.is_some(), term, key })
}

/// The partition to which an entry of [`Space::Trees`] belongs. The entry must not be an [`IndexEntry`].
///
/// # Errors
/// [`InspectError::Misplaced`] if the key is too short.
pub fn tree_partition(key: &[u8]) -> Result<Partition, InspectError> {
    trees::partition_of(key).ok_or_else(|| InspectError::Misplaced(Bytes::copy_from_slice(key)))
}

/// Whether an entry of [`Space::Trees`] is a sum. Stored sums are up to date only after a clean stop.
pub fn is_sum(key: &[u8]) -> bool {
    trees::is_sum(key)
}

/// All entries that [`Space::Trees`] must have for these records after a clean stop, apart from secondary indexes.
pub fn trees_of<'a>(
    records: impl Iterator<Item = &'a HeldRecord>,
    partitions: PartitionCount,
) -> BTreeMap<Vec<u8>, Bytes> {
    let (mut batch, mut trees) = (Batch::default(), TreeChanges::default());
    for HeldRecord { place: RecordPlace { partition, key }, record } in records {
        let leaf = record.class.and_then(|class| Leaf::of(key.clone(), &record.object, class, partitions));
        let at = RecordKey::new(*partition, key);
        trees.replace(&mut batch, &at, None, leaf);
        outlines::replace(&mut batch, key.bucket(), &at, Some(record));
        unfinished_index::replace(&mut batch, &at, false, Involvement::of(&record.object).is_unfinished());
        gc_index::replace(&mut batch, &at, None, record.object.gc_reason());
    }
    let empty = MemoryEngine::open(MemoryDisk::default());
    trees.save(&empty, &mut batch).expect("an empty engine has nothing that cannot be read");
    batch.changes().iter().filter_map(|change| Some((change.key.clone(), change.value.clone()?))).collect()
}

/// All records of an engine, sorted by partition, bucket and key. An entry that cannot be decoded yields an error, and
/// the iteration continues. An error of the engine ends the iteration. Blocks on the disk.
pub fn records(engine: &dyn Engine) -> impl Iterator<Item = Result<HeldRecord, InspectError>> {
    KeyRange::all().entries(engine, Space::Objects).map(|entry| {
        let (key, value) = entry?;
        record(&key, &value)
    })
}

/// All hints of an engine, by target, partition, bucket and key. Otherwise like [`records`].
pub fn hints(engine: &dyn Engine) -> impl Iterator<Item = Result<HeldHint, InspectError>> {
    KeyRange::all().entries(engine, Space::Hints).map(|entry| {
        let (key, value) = entry?;
        hint(&key, &value)
    })
}

/// All entries and markers of secondary indexes. Otherwise like [`records`].
pub fn index_entries(engine: &dyn Engine) -> impl Iterator<Item = Result<IndexEntry, InspectError>> {
    KeyRange::with_prefix([INDEX]).entries(engine, Space::Trees).map(|entry| {
        let (key, _) = entry?;
        index_entry(&key).ok_or(InspectError::Misplaced(key))
    })
}

/// The state of each index, including the dropped indexes that are still being deleted.
///
/// # Errors
/// [`InspectError::Engine`] if they cannot be read.
pub fn index_builds(engine: &dyn Engine) -> Result<Vec<(IndexId, Build)>, InspectError> {
    Ok(meta::read_builds(engine)?)
}

/// The owner of the store; none if it has none yet.
///
/// # Errors
/// [`InspectError::Engine`] if it cannot be read.
pub fn owner(engine: &dyn Engine) -> Result<Option<(NodeId, DirectoryId)>, InspectError> {
    Ok(meta::read_identity(engine)?)
}

/// How often the directory was started (R3).
///
/// # Errors
/// [`InspectError::Engine`] if that cannot be read.
pub fn starts(engine: &dyn Engine) -> Result<u64, InspectError> {
    Ok(meta::read_run(engine)?.map_or(0, |run| run.counter))
}

/// The epoch of the last entry of the layout log; 0 without a log.
///
/// # Errors
/// [`InspectError::Engine`] if the log cannot be read.
pub fn epoch(engine: &dyn Engine) -> Result<LogEpoch, InspectError> {
    let last = meta::read_entries(engine, LogEpoch(1), usize::MAX)?.last().map(|entry| entry.epoch);
    let first = meta::read_first_layout(engine)?.map_or(LogEpoch(0), |_| LogEpoch(1));
    Ok(last.unwrap_or(first))
}

/// Decodes an entry of [`Space::Meta`] that belongs to the layout log; none for other entries.
///
/// # Errors
/// [`InspectError::Engine`] if it cannot be read.
pub fn log_entry(key: &[u8], value: &[u8]) -> Result<Option<LogEntry>, InspectError> {
    Ok(meta::decode_log_entry(key, value)?)
}

/// Decodes an entry of [`Space::Meta`] that is a promise to a GC round; none for other entries.
///
/// # Errors
/// [`InspectError::Engine`] if it cannot be read.
pub fn gc_promise(key: &[u8], value: &[u8]) -> Result<Option<GcPromise>, InspectError> {
    Ok(meta::decode_gc_promise(key, value)?)
}

/// Decodes an entry of [`Space::Meta`] that is the copy of a table's entry; none for other entries.
///
/// # Errors
/// [`InspectError::Engine`] if it cannot be read.
pub fn table_copy(key: &[u8], value: &[u8]) -> Result<Option<TableCopy>, InspectError> {
    Ok(meta::decode_table(key, value)?.map(|(_, copy)| copy))
}

/// The partition whose rebuild ends with a change of [`Space::Meta`]; none for other changes.
pub fn finished_rebuild(key: &[u8], value: Option<&[u8]>) -> Option<Partition> {
    meta::partition_of_rebuild(key).filter(|_| value.is_none())
}

/// Whether a change of this key of [`Space::Meta`] retires the directory as a copy (R3).
pub fn is_retirement(key: &[u8]) -> bool {
    meta::is_retirement(key)
}
