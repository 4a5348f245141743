//! The index of objects that tombstone GC can delete. With this index, a round does not have to scan all records.
//!
//! The index has an entry for each tombstone. It also has an entry for each object whose values all expire, and these
//! entries are sorted by expiry time. The entries change in the same batch as the records. They are in
//! [`Space::Trees`], beside the entries of `trees.rs`:
//!
//! ```text
//!            key                                                                  value
//! tombstone  2 | record key                                                       1 | greatest timestamp (u64)
//! expiring   3 | partition (u16) | expiry time (u64) | record key without partition    1
//! ```
//!
//! Numbers are big-endian, expiry times are milliseconds since the Unix epoch, and the values begin with a format byte.

use bytes::Bytes;
use starling_core::hlc::Hlc;
use starling_core::name::ObjectKey;
use starling_core::object::GcReason;
use starling_core::token::Partition;
use starling_core::wall::WallTime;

use crate::engine::{Batch, Engine, EngineError, Space};
use crate::key_range::KeyRange;
use crate::keys::{self, RecordKey};
use crate::trees::entries_start;

const FORMAT: u8 = 1;
const TOMBSTONE: u8 = 2;
const EXPIRING: u8 = 3;

/// Replaces the entry of a record.
pub(crate) fn replace(batch: &mut Batch, record: &RecordKey, before: Option<GcReason>, after: Option<GcReason>) {
    if before == after {
        return;
    }
    if let Some(before) = before {
        batch.delete(Space::Trees, entry_key(record, before));
    }
    if let Some(after) = after {
        batch.put(Space::Trees, entry_key(record, after), entry_value(after));
    }
}

/// Whether the record has exactly this entry.
pub(crate) fn has_entry(engine: &dyn Engine, record: &RecordKey, reason: GcReason) -> Result<bool, EngineError> {
    let found = engine.get(Space::Trees, &entry_key(record, reason))?;
    Ok(found.is_some_and(|value| value == entry_value(reason)))
}

/// Up to `limit` tombstones of a partition that come after `last`, each with its greatest timestamp.
pub(crate) fn tombstones(
    engine: &dyn Engine,
    partition: Partition,
    last: Option<&ObjectKey>,
    limit: usize,
) -> Result<Vec<(ObjectKey, Hlc)>, EngineError> {
    let last = last.map(|last| tombstone_key(&RecordKey::new(partition, last)));
    let found = tombstones_of(partition).after(last).first(engine, Space::Trees, limit)?;
    found.iter().map(|(key, value)| decode_tombstone(key, value).ok_or_else(unreadable)).collect()
}

/// Up to `limit` objects of a partition that expire by the time `by` and come after `last`, sorted by expiry time.
pub(crate) fn expired(
    engine: &dyn Engine,
    partition: Partition,
    by: WallTime,
    last: Option<&(WallTime, ObjectKey)>,
    limit: usize,
) -> Result<Vec<(WallTime, ObjectKey)>, EngineError> {
    let last = last.map(|(expires, last)| expiring_key(&RecordKey::new(partition, last), *expires));
    let due = KeyRange::spanning(entries_start(EXPIRING, partition), expiring_start(partition, by));
    let found = due.after(last).first(engine, Space::Trees, limit)?;
    found.iter().map(|(key, _)| decode_expiring(key).ok_or_else(unreadable)).collect()
}

/// All entries of a partition.
pub(crate) fn entries_of(partition: Partition) -> [KeyRange; 2] {
    [tombstones_of(partition), KeyRange::with_prefix(entries_start(EXPIRING, partition))]
}

/// The object to which the entry with this key refers.
pub(crate) fn object_of(key: &[u8]) -> Option<ObjectKey> {
    match key.strip_prefix(&[TOMBSTONE]) {
        Some(record) => keys::object_of(record),
        None => decode_expiring(key).map(|(_expires, object)| object),
    }
}

pub(crate) fn entry_key(record: &RecordKey, reason: GcReason) -> Vec<u8> {
    match reason {
        GcReason::Deleted { .. } => tombstone_key(record),
        GcReason::Expires { at } => expiring_key(record, at),
    }
}

fn decode_tombstone(key: &[u8], value: &[u8]) -> Option<(ObjectKey, Hlc)> {
    let object = keys::object_of(key.strip_prefix(&[TOMBSTONE])?)?;
    let timestamp = value.strip_prefix(&[FORMAT])?.try_into().ok()?;
    Some((object, Hlc(u64::from_be_bytes(timestamp))))
}

fn decode_expiring(key: &[u8]) -> Option<(WallTime, ObjectKey)> {
    let (partition, rest) = key.strip_prefix(&[EXPIRING])?.split_first_chunk::<2>()?;
    let (expires, rest) = rest.split_first_chunk::<8>()?;
    Some((WallTime(u64::from_be_bytes(*expires)), keys::object_of(&[partition, rest].concat())?))
}

fn tombstones_of(partition: Partition) -> KeyRange {
    KeyRange::with_prefix(entries_start(TOMBSTONE, partition))
}

fn entry_value(reason: GcReason) -> Bytes {
    match reason {
        GcReason::Deleted { since } => [&[FORMAT][..], &since.0.to_be_bytes()].concat().into(),
        GcReason::Expires { .. } => Bytes::from_static(&[FORMAT]),
    }
}

fn tombstone_key(record: &RecordKey) -> Vec<u8> {
    [&[TOMBSTONE], record.as_bytes()].concat()
}

fn expiring_key(record: &RecordKey, expires: WallTime) -> Vec<u8> {
    [&expiring_start(record.partition(), expires), record.without_partition()].concat()
}

/// The prefix of all objects of a partition that expire at this time.
fn expiring_start(partition: Partition, at: WallTime) -> Vec<u8> {
    [&entries_start(EXPIRING, partition)[..], &at.0.to_be_bytes()].concat()
}

fn unreadable() -> EngineError {
    EngineError::Damaged("an entry of the index for tombstone GC cannot be read".to_owned())
}
