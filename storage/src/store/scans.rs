//! Reads the records of a bucket in a partition, for scans. These calls block on the disk.

use bytes::{Buf as _, Bytes};
use starling_core::name::BucketName;
use starling_core::object::Object;
use starling_core::token::Partition;

use super::Store;
use crate::engine::Space;
use crate::error::StoreError;
use crate::key_range::KeyRange;
use crate::{keys, record};

/// A step ends once it has read this many bytes of records, even if it has kept only their outlines.
const MAX_READ_BYTES: usize = 8 << 20;
/// About the most bytes that one call of the engine returns.
const CHUNK_BYTES: usize = 1 << 20;
/// The number of records in the first call of the engine, when their size is still unknown.
const FIRST_CHUNK: usize = 2;

/// Consecutive records of a bucket in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanStep {
    pub partition: Partition,
    pub bucket: BucketName,
    pub prefix: Bytes,
    /// The first key that may be returned.
    pub from: Bytes,
    /// Without this, only the outlines are returned.
    pub values: bool,
    /// The most records, including those of deleted keys.
    pub records: usize,
    /// The most bytes of keys and [objects](Object::weight).
    pub bytes: usize,
    /// The first record may exceed `bytes` if its key is at most this key. None allows any first record.
    pub oversized_up_to: Option<Bytes>,
}

/// The keys of a bucket in a partition that have a prefix, from a key on.
#[derive(Debug, Clone, Copy)]
pub struct ScannedKeys<'a> {
    pub partition: Partition,
    pub bucket: &'a BucketName,
    pub prefix: &'a [u8],
    pub from: &'a [u8],
}

impl ScanStep {
    /// Whether the first record may exceed the limit of bytes, if it has this key.
    pub fn allows_oversized(&self, key: &[u8]) -> bool {
        self.oversized_up_to.as_deref().is_none_or(|up_to| key <= up_to)
    }
}

/// The result of a [`ScanStep`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scanned {
    /// By ascending key.
    pub records: Vec<(Bytes, Object)>,
    /// All records before this key are included. None if the partition has no further record.
    pub next: Option<Bytes>,
    /// The record at `next` would exceed the limit of bytes.
    pub is_full: bool,
}

impl Store {
    /// The records of a step. Their values share the memory that the engine returned.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or a record is damaged. Skipping that record would make the scan claim
    /// that the key does not exist.
    pub fn scan(&self, step: &ScanStep) -> Result<Scanned, StoreError> {
        self.serving_layout()?;
        let start = keys::bucket_start(step.partition, &step.bucket);
        let stored_key = |key: &[u8]| [start.as_slice(), key].concat();
        let mut range = KeyRange::with_prefix(stored_key(&step.prefix)).starting_at(stored_key(&step.from));
        let (mut records, mut kept_bytes, mut read_bytes) = (Vec::new(), 0, 0);
        loop {
            let wanted = chunk_length(step, records.len(), kept_bytes, read_bytes);
            let chunk = range.first(&*self.shared.engine, Space::Objects, wanted)?;
            let Some((last, _)) = chunk.last() else { return Ok(Scanned { records, next: None, is_full: false }) };
            range = range.after(Some(last));
            records.reserve(chunk.len());
            for (mut key, encoded) in chunk {
                // Unlike a slice, this does not allocate.
                key.advance(start.len());
                // A key shares its buffer with values. So it is copied, unless its value is kept too.
                let copied = || Bytes::copy_from_slice(&key);
                if records.len() >= step.records || read_bytes >= MAX_READ_BYTES {
                    return Ok(Scanned { records, next: Some(copied()), is_full: false });
                }
                let object = if step.values { record::read(&encoded)?.object } else { record::read_outline(&encoded)? };
                kept_bytes += key.len() + object.weight();
                read_bytes += encoded.len();
                if kept_bytes > step.bytes && !(records.is_empty() && step.allows_oversized(&key)) {
                    return Ok(Scanned { records, next: Some(copied()), is_full: true });
                }
                records.push((if step.values { key } else { copied() }, object));
            }
        }
    }
}

/// How many records to request from the engine, judged by the size of the `count` records so far. Each call costs a seek in
/// every level, and records beyond the end of the step are read in vain. One extra record gives the next key.
fn chunk_length(step: &ScanStep, count: usize, kept_bytes: usize, read_bytes: usize) -> usize {
    if count == 0 {
        return FIRST_CHUNK;
    }
    let fitting = |room: usize, used: usize| room / (used / count).max(1);
    let by_size = fitting(step.bytes.saturating_sub(kept_bytes), kept_bytes).min(fitting(CHUNK_BYTES, read_bytes));
    by_size.min(step.records - count) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_is_asked_for_as_many_records_as_the_step_still_needs() {
        let step = ScanStep {
            partition: Partition(0),
            bucket: "b".parse().unwrap(),
            prefix: Bytes::new(),
            from: Bytes::new(),
            values: true,
            records: 5_000,
            bytes: 100_000,
            oversized_up_to: None,
        };
        assert_eq!(chunk_length(&step, 0, 0, 0), FIRST_CHUNK);
        assert_eq!(chunk_length(&step, 2, 2_000, 2_200), 99, "the bytes are the limit");
        assert_eq!(chunk_length(&step, 2, 20, 200), 4_999, "the records are the limit");
        assert_eq!(chunk_length(&step, 2, 20, 8 << 20), 1, "outlines of large records");
    }
}
