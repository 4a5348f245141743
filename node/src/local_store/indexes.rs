//! This node's part of [secondary indexes](starling_core::index).

use starling_core::index::{BucketIndexes, IndexId};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::report::Refusal;
use starling_proto::index::{NodeEntries, ReadIndex};
use starling_storage::{IndexWork, StoreError};

use super::LocalStore;
use super::listing::may_lack_keys;

impl LocalStore {
    pub(crate) async fn index_page(&self, read: ReadIndex) -> Result<NodeEntries, StoreError> {
        let (&ReadIndex { epoch, ref bucket, index, partition, .. }, catalog) = (&read, self.catalog());
        if catalog.of(bucket).definitions.iter().all(|known| known.id != index) {
            return Ok(NodeEntries::Unknown(catalog.of(bucket).clone()));
        }
        // Check for missing keys before the read. Otherwise a rebuild that ends during the read would make incomplete
        // entries look complete (R8).
        let may_lack = |partition| may_lack_keys(self, bucket, partition);
        let may_lack_any = || self.rebuilding_count() > 0 || self.closed_partitions().into_iter().any(may_lack);
        let is_partial = partition.map_or_else(may_lack_any, may_lack);
        let page = self.batches.entries.get(self, read).await?;
        self.check_epoch(epoch)?;
        Ok(match page {
            Some(page) if is_partial => NodeEntries::Partial(page),
            Some(page) => NodeEntries::Complete(page),
            None => NodeEntries::Building,
        })
    }

    /// Stores those of the chosen definitions that are new to this node.
    pub(crate) async fn merge_catalog(&self, mut chosen: Vec<(BucketName, BucketIndexes)>) -> Result<(), StoreError> {
        let catalog = self.catalog();
        chosen.retain(|(bucket, indexes)| indexes > catalog.of(bucket));
        if chosen.is_empty() { Ok(()) } else { self.change(move |store| store.learn_indexes(&chosen)).await }
    }

    /// Gives the work to the writers, in batches that yield to requests. It is safe to repeat after an error.
    pub(crate) async fn do_index_work(&self, id: IndexId, work: Vec<(ObjectKey, IndexWork)>) -> Result<(), StoreError> {
        let epoch = self.ring().ok_or(StoreError::Refused(Refusal::NotAMember))?.epoch();
        self.in_batches(work, |batch| self.index_many(epoch, id, batch)).await.into_iter().collect()
    }
}
