//! The [estimated](starling_core::estimate) sizes of buckets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::estimate::Estimate;
use starling_core::name::{BucketName, BucketType};
use starling_core::token::Partition;

/// A node answers [`bucket_sizes`](super::call::bucket_sizes) within this time.
pub const SIZES_TIMEOUT: Duration = Duration::from_secs(4);

/// What a node is asked to sample.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleScope {
    pub partitions: BTreeSet<Partition>,
    /// None for the buckets of all types.
    pub only: Option<BucketType>,
}

/// The sizes of the buckets in a set of partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketSizes {
    pub buckets: BTreeMap<BucketName, Estimate>,
    /// The time since the oldest sample began.
    pub age: Duration,
    /// The partitions that are left out.
    pub missing: BTreeSet<Partition>,
}
