//! The [estimated](starling_core::estimate) sizes of buckets, and the overview that shows them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::estimate::Estimate;
use starling_core::name::{BucketName, BucketType, RegionName};
use starling_core::token::Partition;

/// A node answers [`bucket_overview`](super::call::bucket_overview) within this time.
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

/// The buckets and tables that have keys, rules, settings or indexes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketOverview {
    pub buckets: BTreeMap<BucketName, BucketFacts>,
    /// The time since the oldest sample began.
    pub age: Duration,
    pub missing_partitions: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketFacts {
    /// None if the caller may not list the bucket.
    pub size: Option<Estimate>,
    pub indexes: Vec<String>,
    pub linked_to: Vec<RegionName>,
}
