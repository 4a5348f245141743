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
        let content = match self.store.cached_clock(&key)? {
            Some(clock) => Some(Content::Digest(clock)),
            None => self.read_uncached_digest(epoch, &key).await?,
        };
        self.check_epoch(epoch)?;
        Ok(ReadReply { state, content })
    }

    async fn read_uncached_digest(&self, epoch: Epoch, key: &ObjectKey) -> Result<Option<Content>, StoreError> {
        if !self.store.caches_all_records()
            && let Some(fingerprint) = self.read_fingerprint(key).await?
        {
            return Ok(Some(Content::Fingerprint(fingerprint)));
        }
        let record = self.read_record(key).await?.filter(|record| !self.store.will_delete(epoch, key, &record.object));
        Ok(record.map(|record| Content::of(record.object, true)))
    }

    async fn read_fingerprint(&self, key: &ObjectKey) -> Result<Option<Fingerprint>, StoreError> {
        match self.store.fingerprint_in_memory(key)? {
            Some(known) => Ok(known),
            None => Box::pin(self.batches.leaves.get(self, key.clone())).await,
        }
    }
}
