//! The estimated keys and bytes of buckets.

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::estimate::{Accuracy, Estimate};
use starling_core::name::BucketName;
use starling_proto::control::BucketSizes;

use crate::bucket_names::NamedBucket;
use crate::units::millis;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SizesReport {
    /// The buckets that have keys, and that the user may list.
    pub buckets: Vec<BucketSize>,
    /// The age of the oldest sample. Nodes take new samples on demand, at most once a minute.
    pub age_ms: u64,
    /// The number of partitions that are left out, because their primaries are down, rebuilding or still sampling, or
    /// hold over 10,000 buckets.
    pub missing_partitions: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BucketSize {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The keys that have a value.
    pub keys: u64,
    /// The size of one copy of these keys and their values, before compression.
    pub bytes: u64,
    /// `exact` if all keys were read, and `estimated` for a sample. `at_least` if the sample has too few of the bucket's
    /// keys, if partitions are missing, or if a table's definition cannot be read.
    #[schemars(extend("enum" = ["exact", "estimated", "at_least"]))]
    pub accuracy: &'static str,
}

impl SizesReport {
    pub fn new(sizes: &BucketSizes, may_list: impl Fn(&BucketName) -> bool) -> SizesReport {
        let listed = sizes.buckets.iter().filter(|(bucket, _)| may_list(bucket));
        SizesReport {
            buckets: listed.filter_map(|(bucket, estimate)| BucketSize::new(bucket, estimate)).collect(),
            age_ms: millis(sizes.age),
            missing_partitions: sizes.missing.len(),
        }
    }
}

impl BucketSize {
    /// None if the bucket certainly has only tombstones.
    fn new(bucket: &BucketName, estimate: &Estimate) -> Option<BucketSize> {
        let (size, accuracy) = estimate.shown();
        let accuracy = match accuracy {
            Accuracy::Exact if size.keys == 0 => return None,
            Accuracy::Exact => "exact",
            Accuracy::Estimated => "estimated",
            Accuracy::AtLeast => "at_least",
        };
        Some(BucketSize { bucket: NamedBucket::of(bucket), keys: size.keys, bytes: size.bytes, accuracy })
    }

    /// Puts `about` or `at least` before a figure that is not exact. A sample without a live key has no figure.
    pub fn qualified(&self, figure: String) -> String {
        match self.accuracy {
            "estimated" => format!("about {figure}"),
            "at_least" if self.keys == 0 => "none found".to_owned(),
            "at_least" => format!("at least {figure}"),
            _ => figure,
        }
    }
}
