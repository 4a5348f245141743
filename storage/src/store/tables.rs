//! This node's copies of the tables' definitions, and the [fence](starling_core::table_fence) of deleted tables.

use std::sync::Arc;

use starling_core::index::Catalog;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::report::Refusal;
use starling_core::table_fence::{Fence, TableCopy};
use starling_core::wall::WallTime;

use super::Store;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

impl Store {
    pub fn fence_of(&self, key: &ObjectKey) -> Fence {
        self.shared.indexes.catalog.load().fence_of(key.bucket(), key.key())
    }

    /// Call this after a read, because the purge may have begun during the read (R58).
    ///
    /// # Errors
    /// [`Refusal::Filling`] if the key, the group or the prefix belongs to a deleted table. The replica may lack its keys.
    pub fn check_fence(&self, bucket: &BucketName, key: &[u8]) -> Result<(), StoreError> {
        match self.shared.indexes.catalog.load().fence_of(bucket, key) {
            Fence::Open => Ok(()),
            Fence::Closed | Fence::Purged => Err(StoreError::Refused(Refusal::Filling)),
        }
    }

    /// Merges chosen entries into the catalog. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if they could not be made durable.
    pub fn learn_tables(&self, chosen: Vec<(BucketName, TableCopy)>) -> Result<(), StoreError> {
        self.change_tables(|catalog| {
            let learn = |(name, copy): (BucketName, TableCopy)| catalog.learn_table(&name, copy).then_some(name);
            chosen.into_iter().filter_map(learn).collect()
        })
    }

    /// Forgets the [obsolete](TableCopy::is_obsolete) entries. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn forget_tables(&self, now: WallTime) -> Result<(), StoreError> {
        self.change_tables(|catalog| catalog.forget_tables(now))
    }

    /// Waits for the batches that may still use an older catalog.
    pub async fn wait_for_current_batches(&self) {
        self.shared.wait_for_current_batches().await;
    }

    /// `change` returns the names whose entries it has changed.
    fn change_tables(&self, change: impl FnOnce(&mut Catalog) -> Vec<BucketName>) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let mut catalog = Catalog::clone(&self.catalog());
        let changed = change(&mut catalog);
        if !changed.is_empty() {
            self.write_meta(|batch| {
                changed.iter().for_each(|name| meta::write_table(batch, name, catalog.table(name)))
            })?;
            self.shared.indexes.catalog.store(Arc::new(catalog));
        }
        Ok(())
    }
}
