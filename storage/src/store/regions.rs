//! What the [links to other regions](starling_core::region) need: the changes and the hash trees of the linked buckets,
//! and how far the change log is shipped. The reads and changes here block on the disk.

use std::sync::Arc;

use starling_core::feed::{LogItem, LogPage, LogPosition};
use starling_core::ids::{ClusterId, DirectoryId};
use starling_core::name::{BucketName, RegionName};
use starling_core::region::LastComparison;
use starling_core::report::Refusal;
use starling_core::ring::{Epoch, Ring};
use starling_core::rollback::RegionRecord;
use starling_core::tree::ReplicationClass;

use super::Store;
use crate::engine::Batch;
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;
use crate::trees::{PartitionTree, SumCache};

const SHIPPED: &[u8] = b"shipped/";
const COMPARED: &[u8] = b"compared/";

impl Store {
    /// The region that still has to fill this bucket. Every request asks, so this reads only memory.
    pub fn filler_of(&self, bucket: &BucketName) -> Option<RegionName> {
        self.shared.ring.load().as_ref()?.mesh().filler_of(bucket).cloned()
    }

    /// Up to `limit` changes of linked buckets after `from`, selected by their author. `up_to` must have been an end of the
    /// log. Also returns whether changes after `from` have been trimmed.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn linked_changes(
        &self,
        (from, up_to): (LogPosition, LogPosition),
        limit: usize,
        is_selected: impl Fn(Option<DirectoryId>) -> bool,
    ) -> Result<(LogPage, bool), StoreError> {
        self.check_health()?;
        let ring = self.ring().ok_or(StoreError::Refused(Refusal::NotAMember))?;
        let page = self.read_items(from..up_to.max(from), limit, |item| match item {
            LogItem::Changed { key, author, .. } => is_selected(*author) && ring.mesh().buckets.include(key.bucket()),
            LogItem::Copied { .. } => false,
        })?;
        Ok((page, from < *lock(&self.shared.change_log.trimmed)))
    }

    /// Reads the hash trees of the buckets that are linked in `ring`.
    ///
    /// # Errors
    /// [`Refusal::OtherLayout`] unless `ring` is the ring of all running batches.
    pub fn with_linked_tree<T>(
        &self,
        ring: &Ring,
        read: impl FnOnce(&PartitionTree) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let sums = self.shared.linked_sums.load_full();
        if sums.only.as_ref() != Some(&ring.mesh().buckets) || self.progress()?.adopted != ring.epoch() {
            return Err(StoreError::Refused(Refusal::OtherLayout));
        }
        read(&PartitionTree::new(&*self.shared.engine, &sums, ReplicationClass::ANY))
    }

    /// The position up to which the region with this origin has all changes.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn shipped_to(&self, region: ClusterId) -> Result<LogPosition, StoreError> {
        Ok(meta::read(&*self.shared.engine, &key_of(region))?.unwrap_or(LogPosition::START))
    }

    /// # Errors
    /// [`StoreError`] if the position could not be made durable.
    pub fn note_shipped(&self, region: ClusterId, position: LogPosition) -> Result<(), StoreError> {
        self.check_health()?;
        self.write_meta(|batch| meta::write(batch, &key_of(region), &position))
    }

    /// What this node remembers of the region with this origin.
    pub fn region_record(&self, region: ClusterId) -> RegionRecord {
        self.witnessed(|witnessed| witnessed.regions.get(&region).cloned()).unwrap_or_default()
    }

    /// Does nothing unless the link has this revision, so that the verdict on an earlier link does not stop a new link.
    pub fn change_region_record(&self, region: ClusterId, revision: Epoch, change: impl FnOnce(&mut RegionRecord)) {
        if self.ring().and_then(|ring| Some(ring.mesh().link_to(region)?.1.revision)) == Some(revision) {
            self.witnessed(|witnessed| change(witnessed.regions.entry(region).or_default()));
        }
    }

    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn last_comparison(&self, region: ClusterId) -> Result<Option<LastComparison>, StoreError> {
        Ok(meta::read(&*self.shared.engine, &comparison_key(region))?)
    }

    /// # Errors
    /// [`StoreError`] if the comparison could not be recorded durably.
    pub fn note_comparison(&self, region: ClusterId, comparison: &LastComparison) -> Result<(), StoreError> {
        self.check_health()?;
        self.write_meta(|batch| meta::write(batch, &comparison_key(region), comparison))
    }

    /// Waits for the batches that the writers have begun. These batches may have checked an earlier GC fence or promise.
    pub async fn wait_for_writers(&self) {
        self.shared.wait_for_current_batches().await;
    }

    pub(super) fn shipped_to_all(&self) -> Result<LogPosition, StoreError> {
        let ring = self.ring();
        let mut links = ring.iter().flat_map(|ring| ring.mesh().links.values());
        links.try_fold(LogPosition::NEVER, |least, link| Ok(least.min(self.shipped_to(link.id.origin)?)))
    }

    /// A new link starts at the end of the log. A comparison sends the earlier writes.
    pub(super) fn begin_shipping(&self, batch: &mut Batch, before: &Ring, after: &Ring) {
        for region in &after.regions() - &before.regions() {
            meta::write(batch, &key_of(region), &*self.watch_log().borrow());
        }
    }

    /// Drops the records of the regions that are unlinked now, or were unlinked until now.
    pub(super) fn forget_unlinked(&self, batch: &mut Batch, before: &Ring, after: &Ring) {
        for region in &after.regions() ^ &before.regions() {
            self.witnessed(|witnessed| {
                if witnessed.regions.remove(&region).is_some() {
                    meta::write_witnessed(batch, witnessed);
                }
            });
        }
    }

    /// Call this before the writers see the ring.
    pub(super) fn select_linked_sums(&self, ring: &Ring) {
        let buckets = &ring.mesh().buckets;
        if self.shared.linked_sums.load().only.as_ref() != Some(buckets) {
            self.shared.linked_sums.store(Arc::new(SumCache::of_linked(buckets.clone())));
        }
    }
}

fn comparison_key(region: ClusterId) -> Vec<u8> {
    [COMPARED, &region.0.to_be_bytes()].concat()
}

fn key_of(region: ClusterId) -> Vec<u8> {
    [SHIPPED, &region.0.to_be_bytes()].concat()
}
