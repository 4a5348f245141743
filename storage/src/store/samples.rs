//! Reads the samples from which the sizes of buckets are [estimated](starling_core::estimate). These calls block on the
//! disk.

use starling_core::estimate::{LeafSample, MAX_RECORDS, Part, Tally};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::token::Partition;
use starling_core::tree::{Branch, ReplicationClass, Tree as _};

use super::Store;
use super::reads::misplaced;
use crate::engine::Space;
use crate::error::StoreError;
use crate::key_range::KeyRange;
use crate::{keys, record};

impl Store {
    /// Tallies a bucket's records with a prefix, until the tally is full. `measure` returns the bytes of a key in each part
    /// of the bucket.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn tally_first(
        &self,
        partition: Partition,
        bucket: &BucketName,
        prefix: &[u8],
        measure: impl Fn(&ObjectKey, &Object) -> Vec<(Part, u64)>,
    ) -> Result<Tally, StoreError> {
        self.serving_layout()?;
        let range = KeyRange::with_prefix([keys::bucket_start(partition, bucket).as_slice(), prefix].concat());
        let mut tally = Tally::default();
        for entry in range.entries_up_to(&*self.shared.engine, Space::Objects, MAX_RECORDS) {
            let (at, value) = entry?;
            let key = keys::object_of(&at).ok_or_else(misplaced)?;
            tally.add(value.len(), measure(&key, &record::read(&value)?.object));
            if tally.is_full() {
                break;
            }
        }
        Ok(tally)
    }

    /// Like [`Store::tally_first`], for all of these keys.
    ///
    /// # Errors
    /// As for [`Store::tally_first`].
    pub fn tally_keys(
        &self,
        keys: &[ObjectKey],
        measure: impl Fn(&ObjectKey, &Object) -> Vec<(Part, u64)>,
    ) -> Result<Tally, StoreError> {
        let mut tally = Tally::default();
        for key in keys {
            let object = self.get(key)?.unwrap_or_default();
            tally.add(object.weight(), measure(key, &object));
        }
        Ok(tally)
    }

    /// Samples the leaves of a partition for these buckets, each with the prefix of its keys.
    ///
    /// # Errors
    /// As for [`Store::tally_first`].
    pub fn sample_leaves(
        &self,
        partition: Partition,
        buckets: Vec<(BucketName, Vec<u8>)>,
    ) -> Result<LeafSample, StoreError> {
        let (tree, root) = (self.tree(ReplicationClass::ANY)?, Branch::root(partition));
        let mut sample = LeafSample::new(tree.sum(root)?.keys, buckets);
        for leaf in tree.leaves(root) {
            sample.add(leaf?.key);
            if sample.is_full() {
                break;
            }
        }
        Ok(sample)
    }
}
