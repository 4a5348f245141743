//! What a cluster holds: every bucket and table, with its estimated size.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::estimate::{Accuracy, Estimate};
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::settings::Settings;
use starling_core::wall::WallTime;
use starling_proto::control::{BucketFacts, BucketOverview};

use crate::bucket::{BucketReport, Rules};
use crate::bucket_names::NamedBucket;
use crate::names::Names;
use crate::units::{millis, moment};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Overview {
    /// The tables, and the buckets that have keys, rules, settings or indexes. The largest is first.
    pub buckets: Vec<BucketSummary>,
    /// The age of the oldest sample. Nodes take new samples on demand, and keep them for a minute.
    pub age_ms: u64,
    /// The number of partitions that are left out, because their primaries are down, rebuilding or still sampling, or
    /// hold over 10,000 buckets.
    pub missing_partitions: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BucketSummary {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// `null` if the user may not list the bucket.
    pub size: Option<BucketSize>,
    #[serde(flatten)]
    pub rules: Rules,
    /// The settings that are in force, such as `ttl=30m`.
    pub settings: Vec<String>,
    /// The names of the indexes.
    pub indexes: Vec<String>,
    /// The regions to which the keys are replicated.
    pub linked_to: Vec<String>,
    /// The time through which the last backup is complete; `null` if there is none, or the bucket's feed is off.
    #[schemars(extend("format" = "date-time"))]
    pub backed_up_at: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BucketSize {
    /// The keys that have a value.
    pub keys: u64,
    /// The size of one copy of these keys and their values, before compression.
    pub bytes: u64,
    /// `exact` if all keys were read, and `estimated` for a sample. `at_least` if the sample has too few of the bucket's
    /// keys, if partitions are missing, or if a table's definition cannot be read.
    #[schemars(extend("enum" = ["exact", "estimated", "at_least"]))]
    pub accuracy: &'static str,
}

impl Overview {
    pub fn new(found: BucketOverview, layout: &Layout, settings: &Settings) -> Overview {
        // A backup records the time 0 for a bucket that it has not completed.
        let backups: BTreeMap<_, _> = settings.backup_times().filter(|(_, time)| *time != WallTime(0)).collect();
        let names = Names::of_layout(layout);
        let summary = |(name, facts): (BucketName, BucketFacts)| {
            let report = BucketReport::new(layout, &name, settings.registers(&name), &names);
            BucketSummary {
                size: facts.size.as_ref().map(BucketSize::new),
                rules: report.rules,
                settings: report.settings_in_force(),
                indexes: facts.indexes,
                linked_to: facts.linked_to.iter().map(ToString::to_string).collect(),
                backed_up_at: backups.get(&name).copied().map(moment),
                bucket: report.bucket,
            }
        };
        let mut buckets: Vec<BucketSummary> = found.buckets.into_iter().map(summary).collect();
        buckets.sort_by_key(|bucket| Reverse(bucket.size.map(|size| size.bytes)));
        Overview { buckets, age_ms: millis(found.age), missing_partitions: found.missing_partitions }
    }
}

impl BucketSize {
    fn new(estimate: &Estimate) -> BucketSize {
        let (size, accuracy) = estimate.shown();
        let accuracy = match accuracy {
            Accuracy::Exact => "exact",
            Accuracy::Estimated => "estimated",
            Accuracy::AtLeast => "at_least",
        };
        BucketSize { keys: size.keys, bytes: size.bytes, accuracy }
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
