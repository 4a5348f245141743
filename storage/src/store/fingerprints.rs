//! Tells the state of a record without reading it. A leaf is far smaller than its record, so many more leaves fit into
//! the cache. A record and its leaf change in one batch, so both show the same state.

use starling_core::clock::Clock;
use starling_core::name::ObjectKey;
use starling_core::tree::{Fingerprint, Position};

use super::Store;
use crate::engine::{InMemory, Space};
use crate::error::StoreError;
use crate::keys::RecordKey;
use crate::record;
use crate::trees::{decode_fingerprint, leaf_key};

impl Store {
    /// The record's clock, if the record cache has the record. That is cheaper than any search for a leaf. None during a
    /// round of tombstone GC in the key's partition, because [`Store::will_delete`] needs the whole object.
    ///
    /// # Errors
    /// As for [`Store::get`].
    pub fn cached_clock(&self, key: &ObjectKey) -> Result<Option<Clock>, StoreError> {
        let at = self.record_key_of(key)?;
        let cached = self.shared.engine.get_cached(Space::Objects, at.as_bytes());
        let cached = cached.filter(|_| !self.shared.gc.load().promises.contains_key(&at.partition()));
        Ok(cached.and_then(|bytes| record::read_clock(&bytes)))
    }

    /// Whether the record cache has had room for every record so far. If so, a record is worth reading, because later
    /// reads find it in the cache.
    pub fn caches_all_records(&self) -> bool {
        self.shared.engine.caches_all_records()
    }

    /// The fingerprint in the key's leaf. A record may have no leaf, for example during tombstone GC. Blocks on the disk.
    ///
    /// # Errors
    /// As for [`Store::get`].
    pub fn fingerprint(&self, key: &ObjectKey) -> Result<Option<Fingerprint>, StoreError> {
        let leaf = self.shared.engine.get(Space::Trees, &self.leaf_key_of(key)?)?;
        Ok(leaf.as_deref().map(decode_fingerprint).transpose()?)
    }

    /// Like [`Store::fingerprint`], but never reads the disk. Returns none if the answer is not in memory.
    ///
    /// # Errors
    /// As for [`Store::get`].
    pub fn fingerprint_in_memory(&self, key: &ObjectKey) -> Result<Option<Option<Fingerprint>>, StoreError> {
        Ok(match self.shared.engine.get_in_memory(Space::Trees, &self.leaf_key_of(key)?)? {
            InMemory::Present(leaf) => Some(Some(decode_fingerprint(&leaf)?)),
            InMemory::Absent => Some(None),
            InMemory::Unknown => None,
        })
    }

    fn leaf_key_of(&self, key: &ObjectKey) -> Result<Vec<u8>, StoreError> {
        let layout = self.serving_layout()?;
        Ok(leaf_key(&RecordKey::new(layout.partition_of(key), key), Position::of(key, layout.partitions())))
    }
}
