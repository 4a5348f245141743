//! Reading records: one by one, and as listings. All these calls block on the
//! disk, except [`Store::get_in_memory`].

use bytes::Bytes;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::replica::Record;
use starling_core::token::Partition;
use starling_core::tree::ReplicationClass;

use super::Store;
use crate::engine::{InMemory, Space};
use crate::error::StoreError;
use crate::key_range::KeyRange;
use crate::keys::{self, RecordKey};
use crate::record;
use crate::trees::PartitionTree;

/// A longer record is decoded immediately, because keeping its encoded values would take too much memory.
const MAX_ENCODED: usize = 1024;
/// A longer record of a typed key is read again on demand, because even its outline may take too much memory.
const MAX_DECODED: usize = 4096;

/// A key of a bucket, with the outline of its object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedKey {
    pub key: Bytes,
    outline: Outline,
}

/// Most listings read more records than they need, so short records are decoded only on demand.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outline {
    /// The whole record.
    Encoded(Bytes),
    Decoded(Object),
    Unread(ObjectKey),
}

impl ListedKey {
    /// The object without its values. It may be newer than the listing, and is unwritten if the record has gone since.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if the record cannot be read. Skipping the key would make the listing claim that the key
    /// does not exist.
    pub fn outline(self, store: &Store) -> Result<Object, StoreError> {
        match self.outline {
            Outline::Encoded(record) => record::read_outline(&record),
            Outline::Decoded(outline) => Ok(outline),
            Outline::Unread(key) => Ok(store.get(&key)?.unwrap_or_default().outline()),
        }
    }
}

impl Store {
    /// The object that this node has under a key.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or the record is damaged.
    pub fn get(&self, key: &ObjectKey) -> Result<Option<Object>, StoreError> {
        Ok(self.record(key)?.map(|record| record.object))
    }

    /// Like [`Store::get`], for the whole record.
    ///
    /// # Errors
    /// As for [`Store::get`].
    pub fn record(&self, key: &ObjectKey) -> Result<Option<Record>, StoreError> {
        let layout = self.serving_layout()?;
        let at = RecordKey::new(layout.partition_of(key), key);
        let found = self.shared.engine.get(Space::Objects, at.as_bytes())?;
        found.map(|bytes| record::read(&bytes)).transpose()
    }

    /// Like [`Store::record`], but never reads the disk. Returns none if the answer is not in memory.
    ///
    /// # Errors
    /// As for [`Store::get`].
    pub fn get_in_memory(&self, key: &ObjectKey) -> Result<Option<Option<Record>>, StoreError> {
        let at = self.record_key_of(key)?;
        Ok(match self.shared.engine.get_in_memory(Space::Objects, at.as_bytes())? {
            InMemory::Present(bytes) => Some(Some(record::read(&bytes)?)),
            InMemory::Absent => Some(None),
            InMemory::Unknown => None,
        })
    }

    /// The hash trees of all partitions, over the keys of buckets of at least this replication class.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the store does not serve.
    pub fn tree(&self, least: ReplicationClass) -> Result<PartitionTree<'_>, StoreError> {
        self.serving_layout()?;
        Ok(PartitionTree::new(&*self.shared.engine, &self.shared.sums, least))
    }

    /// The leaves that comparisons, samples and the recount after a crash have read since the store was opened.
    pub fn leaves_read(&self) -> u64 {
        self.shared.sums.leaves_read()
    }

    /// Up to `limit` keys of a bucket in a partition that start with `prefix` and come after `after`, ascending.
    /// Deleted keys are included.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn list(
        &self,
        partition: Partition,
        bucket: &BucketName,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<ListedKey>, StoreError> {
        self.serving_layout()?;
        let start = keys::bucket_start(partition, bucket);
        let after = after.map(|after| [start.as_slice(), after].concat());
        let range = KeyRange::with_prefix([start.as_slice(), prefix].concat()).after(after);
        let entries = range.entries_up_to(&*self.shared.engine, Space::Objects, limit);
        let listed = entries.map(|entry| {
            let (key, value) = entry?;
            if bucket.properties().has_entries() && value.len() > MAX_DECODED {
                let name = keys::object_of(&key).ok_or_else(misplaced)?;
                return Ok(ListedKey { key: name.key().clone(), outline: Outline::Unread(name) });
            }
            let outline = match value.len() {
                0..=MAX_ENCODED => Outline::Encoded(value),
                _ => Outline::Decoded(record::read_outline(&value)?),
            };
            Ok(ListedKey { key: key.slice(start.len()..), outline })
        });
        listed.collect()
    }

    /// Up to `limit` buckets of any type that have records in a partition, even if these are only tombstones. Costs one seek for
    /// each bucket.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn buckets(&self, partition: Partition, limit: usize) -> Result<Vec<BucketName>, StoreError> {
        self.buckets_of(partition, None, limit)
    }

    /// Like [`Store::buckets`], for one type if a type is given.
    ///
    /// # Errors
    /// As for [`Store::buckets`].
    pub fn buckets_of(
        &self,
        partition: Partition,
        only: Option<BucketType>,
        limit: usize,
    ) -> Result<Vec<BucketName>, StoreError> {
        let range = only.map_or_else(|| keys::records_of(partition, None), |it| keys::records_of_type(partition, it));
        self.serving_layout()?;
        let mut rest = Some(range);
        let mut buckets = Vec::new();
        while let Some(range) = rest.take_if(|_| buckets.len() < limit) {
            let found = range.first(&*self.shared.engine, Space::Objects, 1)?;
            let Some((key, _)) = found.first() else { break };
            let bucket = keys::object_of(key).ok_or_else(misplaced)?.bucket().clone();
            rest = range.after_prefix(&keys::bucket_start(partition, &bucket));
            buckets.push(bucket);
        }
        Ok(buckets)
    }

    /// Whether this node has no record at all.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn is_empty(&self) -> Result<bool, StoreError> {
        self.check_health()?;
        Ok(KeyRange::all().first(&*self.shared.engine, Space::Objects, 1)?.is_empty())
    }
}

pub(super) fn misplaced() -> StoreError {
    StoreError::Damaged("the key of a record names no object".to_owned())
}
