//! This node's progress in a ring change: the staged changes, the copied pages, and the finished epochs and layouts. It
//! is stored so that the node can continue after a restart.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use starling_core::change::Change;
use starling_core::layout::LayoutVersion;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::report::Refusal;
use starling_core::ring::Epoch;
use starling_core::transition::{Progress, Pull};
use starling_core::tree::ReplicationClass;

use super::Store;
use crate::engine::Batch;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

/// The progress of a pull, which copies one partition from one old primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pulled {
    /// Everything up to this key is copied.
    UpTo(ObjectKey),
    All,
}

impl Store {
    /// The changes that were staged on this node. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn staged(&self) -> Result<Vec<Change>, StoreError> {
        Ok(meta::read_staged(&*self.shared.engine)?)
    }

    /// Replaces the staged changes. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if they could not be made durable.
    pub fn stage(&self, changes: &[Change]) -> Result<(), StoreError> {
        self.check_health()?;
        self.write_meta(|batch| meta::write_staged(batch, changes))
    }

    /// What this node has durably done for the present change.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the store does not serve.
    pub fn progress(&self) -> Result<Progress, StoreError> {
        self.check_health()?;
        let ring = self.ring().ok_or(StoreError::Refused(Refusal::NotAMember))?;
        let adopted = Epoch(self.shared.adopted.load(Ordering::Acquire)).min(ring.epoch());
        Ok(Progress { directory: self.identity().directory, adopted, copied: *lock(&self.shared.copied) })
    }

    /// Notes that this node has copied all its data for a layout. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn note_copied(&self, version: LayoutVersion) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        // `copied` is not locked during the write, so `progress` does not wait for the disk.
        if *lock(&self.shared.copied) < Some(version) {
            let mut batch = Batch::default();
            meta::write_copied(&mut batch, version);
            meta::delete_pulls(&*self.shared.engine, &mut batch)?;
            self.shared.commit(batch)?;
            *lock(&self.shared.copied) = Some(version);
        }
        Ok(())
    }

    /// The progress of the pulls for a layout. Pulls that have not begun are left out. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn pulls(&self, version: LayoutVersion) -> Result<BTreeMap<Pull, Pulled>, StoreError> {
        Ok(meta::read_pulls(&*self.shared.engine, version)?)
    }

    /// Notes the progress of a pull. The objects up to that point have to be durable already. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn note_pulled(&self, version: LayoutVersion, pull: &Pull, pulled: &Pulled) -> Result<(), StoreError> {
        self.check_health()?;
        self.write_meta(|batch| meta::write_pull(batch, version, pull, pulled))
    }

    /// The replication class under which the leaves of each bucket are stored. Only buckets with a class of their own
    /// are listed. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn replication_classes(&self) -> Result<BTreeMap<BucketName, ReplicationClass>, StoreError> {
        Ok(meta::read_replication_classes(&*self.shared.engine)?)
    }

    /// Notes these classes. Call it only after all leaves have been moved to them. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn note_replication_classes(&self, classes: &BTreeMap<BucketName, ReplicationClass>) -> Result<(), StoreError> {
        self.check_health()?;
        self.write_meta(|batch| meta::write_replication_classes(batch, classes))
    }
}
