//! Answers the fast read of a peer, which only compares this node's copy with its own.

use starling_core::name::ObjectKey;
use starling_core::ring::Epoch;
use starling_core::tree::Fingerprint;
use starling_proto::peer::{Content, ReadReply};
use starling_storage::StoreError;

use super::LocalStore;

impl LocalStore {
    /// Like [`LocalStore::read_copy`], for the clock or its fingerprint, whichever is cheaper to read.
    ///
    /// # Errors
    /// As for [`LocalStore::read_in`].
    pub async fn read_digest(&self, epoch: Epoch, key: ObjectKey) -> Result<ReadReply, StoreError> {
        let state = self.state_of_copy(self.store.ring().as_deref(), &key);
        let mut record = self.store.cached_record(&key)?;
        let prefers_leaf = record.is_none() && !self.store.caches_all_records();
        let fingerprint = if prefers_leaf { self.read_fingerprint(&key).await? } else { None };
        if record.is_none() && fingerprint.is_none() {
            record = self.read_record(&key).await?;
        }
        let record = record.filter(|record| !self.store.will_delete(epoch, &key, &record.object));
        self.check_epoch(epoch)?;
        let clock = record.map(|record| Content::of(record.object, true));
        Ok(ReadReply { state, content: clock.or(fingerprint.map(Content::Fingerprint)) })
    }

    async fn read_fingerprint(&self, key: &ObjectKey) -> Result<Option<Fingerprint>, StoreError> {
        match self.store.fingerprint_in_memory(key)? {
            Some(known) => Ok(known),
            None => Box::pin(self.leaf_batches.get(self, key.clone())).await,
        }
    }
}
