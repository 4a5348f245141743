//! Estimates the keys and bytes of buckets, at a cost that does not grow with their keys.
//!
//! One primary of each partition looks at each bucket in that partition:
//!
//! 1. It reads the bucket's first records ([`Tally`]). If these are all its records, the result is exact.
//! 2. Otherwise it reads the first leaves of the partition's hash tree ([`LeafSample`]). Leaves are sorted by hash, so they
//!    are a fair sample, even of one group. The tree's number of keys gives the scale.
//! 3. It reads the records of some of these leaves. They give the share of live keys, and their mean size.
//!
//! The [`Estimate`]s of the partitions add up to the estimate of the bucket.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::index::IndexId;
use crate::name::{BucketName, ObjectKey};

/// Steps 1 and 3 each read at most this many records of a bucket, and about [`MAX_BYTES`].
pub const MAX_RECORDS: usize = 256;
pub const MAX_BYTES: u64 = 1 << 20;
/// Step 3 reads this many records, however large they are.
const MIN_RECORDS: usize = 16;
/// Step 2 reads at most this many leaves.
pub const MAX_LEAVES: usize = 16_384;
/// Step 2 ends early once each bucket has this many leaves. The standard error is then 3 %.
const ENOUGH_LEAVES: u64 = 1024;
/// An estimate with a higher standard error is not shown.
const MAX_ERROR: f64 = 0.25;

/// A part of a bucket: the whole bucket, or the items of a table that one index contains.
pub type Part = Option<IndexId>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Size {
    /// Keys that have a value.
    pub keys: u64,
    pub bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accuracy {
    Exact,
    Estimated,
    AtLeast,
}

/// The records that were read of one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tally {
    records: u64,
    stored_bytes: u64,
    sizes: BTreeMap<Part, Size>,
}

/// The first leaves of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafSample {
    /// The number of all leaves of the partition.
    total: u64,
    read: u64,
    buckets: BTreeMap<BucketName, BucketLeaves>,
    buckets_with_enough: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct BucketLeaves {
    /// Keys without this prefix belong to a deleted table.
    prefix: Vec<u8>,
    count: u64,
    first_keys: Vec<ObjectKey>,
}

/// The size of one bucket in one or more partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Estimate {
    scaled: BTreeMap<Part, Size>,
    /// What step 1 has found, which is a lower bound.
    counted: BTreeMap<Part, Size>,
    /// The variance of the number of keys. It is 0 if all records were read.
    variance: u64,
    /// Some partitions are missing, or the bucket's records could not be measured.
    pub is_partial: bool,
}

impl Size {
    fn add(&mut self, other: Size) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }

    fn scaled(self, factor: f64) -> Size {
        let scale = |number: u64| (number as f64 * factor).round() as u64;
        Size { keys: scale(self.keys), bytes: scale(self.bytes) }
    }
}

impl Tally {
    /// Counts a record with its bytes in each part. A deleted or expired key is in no part.
    pub fn add(&mut self, stored_bytes: usize, parts: impl IntoIterator<Item = (Part, u64)>) {
        self.records += 1;
        self.stored_bytes += stored_bytes as u64;
        for (part, bytes) in parts {
            self.sizes.entry(part).or_default().add(Size { keys: 1, bytes });
        }
    }

    /// Whether step 1 has to stop.
    pub fn is_full(&self) -> bool {
        self.records >= MAX_RECORDS as u64 || self.stored_bytes >= MAX_BYTES
    }

    /// How many records step 3 reads after this step 1. The number is fixed in advance, because a sample that stopped at
    /// a limit of bytes would have too few tombstones.
    pub fn records_to_sample(&self) -> usize {
        let fitting = MAX_BYTES * self.records / self.stored_bytes.max(1);
        (fitting as usize).clamp(MIN_RECORDS, MAX_RECORDS)
    }
}

impl LeafSample {
    /// Samples these buckets, each with the prefix of its keys, in a partition with `total` leaves.
    pub fn new(total: u64, buckets: impl IntoIterator<Item = (BucketName, Vec<u8>)>) -> LeafSample {
        let unread = |(bucket, prefix)| (bucket, BucketLeaves { prefix, ..BucketLeaves::default() });
        LeafSample { total, read: 0, buckets: buckets.into_iter().map(unread).collect(), buckets_with_enough: 0 }
    }

    pub fn add(&mut self, key: ObjectKey) {
        self.read += 1;
        let Some(leaves) = self.buckets.get_mut(key.bucket()).filter(|it| key.key().starts_with(&it.prefix)) else {
            return;
        };
        leaves.count += 1;
        self.buckets_with_enough += usize::from(leaves.count == ENOUGH_LEAVES);
        if leaves.first_keys.len() < MAX_RECORDS {
            leaves.first_keys.push(key);
        }
    }

    /// Whether step 2 has to stop.
    pub fn is_full(&self) -> bool {
        self.read >= MAX_LEAVES as u64 || self.buckets_with_enough == self.buckets.len()
    }

    /// The keys for step 3.
    pub fn keys_of(&self, bucket: &BucketName) -> &[ObjectKey] {
        self.buckets.get(bucket).map_or(&[], |leaves| &leaves.first_keys)
    }

    /// The estimate for a bucket, from the records of step 1 and those of step 3.
    pub fn estimate(&self, bucket: &BucketName, first: Tally, sampled: &Tally) -> Estimate {
        let leaves = self.buckets.get(bucket).map_or(0, |leaves| leaves.count) as f64;
        let keys_per_leaf = (self.total as f64 / self.read.max(1) as f64).max(1.0);
        let keys_per_record = (leaves * keys_per_leaf / sampled.records.max(1) as f64).max(1.0);
        let live = whole(&sampled.sizes).keys as f64;
        let live_share = if sampled.records == 0 { 1.0 } else { live / sampled.records as f64 };
        // Both counts get one more hit, because a sample without hits does not prove that there are no keys.
        let of_leaves = (leaves + 1.0) * keys_per_leaf * (keys_per_leaf - 1.0) * live_share.powi(2);
        let of_records = (live + 1.0) * keys_per_record * (keys_per_record - 1.0) * (1.0 - live_share);
        // The variance is at least 1 if any record was left unread, because the mean size then comes from a sample.
        let variance = ((of_leaves + of_records) as u64).max(u64::from(keys_per_record > 1.0));
        let scaled = sampled.sizes.iter().map(|(part, size)| (*part, size.scaled(keys_per_record))).collect();
        Estimate { scaled, counted: first.sizes, variance, is_partial: false }
    }
}

impl Estimate {
    /// For a bucket whose records were all read.
    pub fn exact(all: Tally) -> Estimate {
        Estimate { counted: all.sizes.clone(), scaled: all.sizes, variance: 0, is_partial: false }
    }

    /// For a bucket whose records cannot be measured.
    pub fn unknown() -> Estimate {
        Estimate { is_partial: true, ..Estimate::default() }
    }

    /// Adds the estimate of other partitions.
    pub fn add(&mut self, other: &Estimate) {
        for (sums, sizes) in [(&mut self.scaled, &other.scaled), (&mut self.counted, &other.counted)] {
            sizes.iter().for_each(|(part, size)| sums.entry(*part).or_default().add(*size));
        }
        self.variance = self.variance.saturating_add(other.variance);
        self.is_partial |= other.is_partial;
    }

    /// The best guess for each part. The lower bound applies only to the sum of all partitions, because raising the low
    /// samples alone would bias the sum.
    pub fn sizes(&self) -> &BTreeMap<Part, Size> {
        if whole(&self.scaled).keys < whole(&self.counted).keys { &self.counted } else { &self.scaled }
    }

    /// False if the bucket certainly has only tombstones.
    pub fn may_have_keys(&self) -> bool {
        !matches!(self.shown(), (Size { keys: 0, .. }, Accuracy::Exact))
    }

    /// The size to show for the whole bucket.
    pub fn shown(&self) -> (Size, Accuracy) {
        let size = whole(self.sizes());
        if (self.variance as f64).sqrt() > MAX_ERROR * size.keys as f64 {
            return (whole(&self.counted), Accuracy::AtLeast);
        }
        let accuracy = match (self.is_partial, self.variance) {
            (true, _) => Accuracy::AtLeast,
            (false, 0) => Accuracy::Exact,
            (false, _) => Accuracy::Estimated,
        };
        (size, accuracy)
    }
}

fn whole(sizes: &BTreeMap<Part, Size>) -> Size {
    sizes.get(&None).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket() -> BucketName {
        "carts".parse().unwrap()
    }

    /// Records of 100 bytes, of which the first `live` have a value.
    fn tally(records: usize, live: usize) -> Tally {
        let mut tally = Tally::default();
        (0..records).for_each(|n| tally.add(100, (n < live).then_some((None, 100))));
        tally
    }

    /// Every `nth` of `total` leaves belongs to the bucket.
    fn leaves(total: u64, nth: u64) -> LeafSample {
        let mut sample = LeafSample::new(total, [(bucket(), b"k".to_vec())]);
        for n in 1..=total {
            if sample.is_full() {
                break;
            }
            let prefix = if n.is_multiple_of(nth) { "k" } else { "deleted table " };
            sample.add(ObjectKey::new(bucket(), format!("{prefix}{n}")).unwrap());
        }
        sample
    }

    #[test]
    fn small_buckets_add_up_to_an_exact_size_unless_a_partition_is_missing() {
        let mut sum = Estimate::exact(tally(10, 7));
        sum.add(&Estimate::exact(tally(5, 5)));
        assert_eq!(sum.shown(), (Size { keys: 12, bytes: 1200 }, Accuracy::Exact));
        sum.is_partial = true;
        assert_eq!(sum.shown(), (Size { keys: 12, bytes: 1200 }, Accuracy::AtLeast));
    }

    #[test]
    fn a_large_bucket_is_scaled_by_its_share_of_the_leaves_and_of_live_records() {
        let sample = leaves(20_000_000, 4);
        assert_eq!(sample.read, 4 * ENOUGH_LEAVES);
        let estimate = sample.estimate(&bucket(), tally(256, 0), &tally(256, 128));
        assert_eq!(estimate.shown(), (Size { keys: 2_500_000, bytes: 250_000_000 }, Accuracy::Estimated));
    }

    #[test]
    fn a_bucket_with_few_sampled_leaves_shows_what_was_counted() {
        for (nth, sampled) in [(5000, 3), (50_000, 0)] {
            let sample = leaves(20_000_000, nth);
            assert_eq!((sample.read, sample.keys_of(&bucket()).len()), (MAX_LEAVES as u64, sampled));
            let estimate = sample.estimate(&bucket(), tally(256, 256), &tally(sampled, sampled));
            assert_eq!(estimate.shown(), (Size { keys: 256, bytes: 25_600 }, Accuracy::AtLeast));
        }
    }

    #[test]
    fn low_and_high_samples_cancel_out() {
        let mut sum = Estimate::default();
        for (nth, sampled) in [(8192, 2), (2730, 6)] {
            sum.add(&leaves(100 * MAX_LEAVES as u64, nth).estimate(
                &bucket(),
                tally(256, 256),
                &tally(sampled, sampled),
            ));
        }
        assert_eq!(whole(sum.sizes()).keys, 800);
    }

    #[test]
    fn a_sample_of_tombstones_does_not_claim_that_a_bucket_is_empty() {
        let estimate = leaves(1_000_000, 1).estimate(&bucket(), tally(256, 0), &tally(256, 0));
        assert_eq!(estimate.shown(), (Size::default(), Accuracy::AtLeast));
    }

    #[test]
    fn fewer_records_are_sampled_if_they_are_large() {
        let of_size = |bytes| {
            let mut first = Tally::default();
            while !first.is_full() {
                first.add(bytes, []);
            }
            first.records_to_sample()
        };
        assert_eq!([100, 16 << 10, 400 << 10].map(of_size), [MAX_RECORDS, 64, MIN_RECORDS]);
    }
}
