//! The rules and settings of buckets.

use std::collections::BTreeSet;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::bucket_type::Values;
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use starling_core::settings::{AnySetting, Registers, Setting, Settings};

use crate::bucket_names::NamedBucket;
use crate::bucket_overview::Overview;
use crate::declaration::{Declaration, Declared, Parameters, Right, Topic};
use crate::names::Names;
use crate::units::{moment, size};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Buckets")]
pub struct BucketsReport {
    /// The buckets with rules or settings of their own, by type and name.
    pub buckets: Vec<BucketReport>,
    /// The rules of all other buckets.
    pub others: Rules,
    /// Every bucket with its size; `null` if the node cannot estimate the sizes, and over HTTP without `overview=true`.
    pub overview: Option<Overview>,
}

/// `bucket set` prints this report after a change of settings. After a change of rules, it prints a plan, as `cluster
/// join` does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Bucket")]
pub struct BucketReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The bucket has rules of its own.
    pub own_rules: bool,
    #[serde(flatten)]
    pub rules: Rules,
    /// The change feed of the bucket is on.
    pub feed: bool,
    /// Each setting that was ever changed, by name.
    pub settings: Vec<BucketSetting>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Rules {
    /// The number of copies of each object, at most one for each member.
    pub replicas: usize,
    /// With `keep`, concurrent writes are kept until a later write replaces them. With `last-write-wins`, only one is
    /// kept. Counters, sets and maps have `merge`. Strict keys and locks have `none`.
    #[schemars(extend("enum" = ["keep", "last-write-wins", "merge", "none"]))]
    pub siblings: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BucketSetting {
    /// `r`, `w`, `ttl`, `max_siblings`, `max_object_size`, `feed`, or one of the further properties in docs/reference/http-admin.md.
    pub setting: String,
    /// As text: a level, a number, bytes, or milliseconds for `ttl`; `null` if the setting was cleared.
    pub value: Option<String>,
    /// When the setting was changed.
    #[schemars(extend("format" = "date-time"))]
    pub set_at: String,
    /// The node that took the change; `null` if that node has left, or has another directory now.
    pub set_on: Option<String>,
    /// Why the value has no effect on a bucket of this type; absent if the setting applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignored_because: Option<&'static str>,
}

impl Declared for BucketsReport {
    const DECLARATION: Declaration =
        Declaration::new("buckets", "List the rules, settings and sizes of buckets", Topic::Buckets, Right::Login)
            .parameters(Parameters::Overview)
            .command("bucket list");
}

impl Declared for BucketReport {
    const DECLARATION: Declaration =
        Declaration::new("buckets", "Show the rules and settings of a bucket", Topic::Buckets, Right::See)
            .parameters(Parameters::Bucket)
            .command("bucket show");
}

impl BucketsReport {
    pub fn new(layout: &Layout, settings: &Settings, names: &Names) -> BucketsReport {
        let replicas = layout.replicas().at_most(layout.members().len()).get();
        let own: BTreeSet<&BucketName> = layout.buckets().keys().chain(settings.configured_buckets()).collect();
        let report = |bucket: &BucketName| BucketReport::new(layout, bucket, settings.registers(bucket), names);
        BucketsReport {
            buckets: own.into_iter().map(report).collect(),
            others: Rules { replicas, siblings: SiblingMode::default().flag() },
            overview: None,
        }
    }
}

impl BucketReport {
    pub fn new(layout: &Layout, bucket: &BucketName, registers: Option<&Registers>, names: &Names) -> BucketReport {
        let listed = registers.into_iter().flatten().filter(|(name, _)| !AnySetting::is_hidden(name));
        let settings = listed.map(|(name, register)| BucketSetting {
            setting: name.to_owned(),
            value: register.text.clone(),
            set_at: moment(register.version.at),
            set_on: names.directory(register.version.by),
            ignored_because: register.text.as_ref().and_then(|_| bucket.properties().why_ignored(name.parse().ok()?)),
        });
        let (replicas, mode) = (layout.replicas_of(bucket).get(), layout.rules(bucket).mode);
        let feed = registers.and_then(|registers| registers.get(AnySetting::FEED));
        let siblings = match bucket.properties().values {
            Values::Siblings => mode.flag(),
            Values::Merged(_) => "merge",
            Values::Register | Values::Lock | Values::Item => "none",
        };
        BucketReport {
            bucket: NamedBucket::of(bucket),
            own_rules: layout.buckets_with_other_rules().any(|other| *other == *bucket.rules_owner()),
            rules: Rules { replicas, siblings },
            feed: feed.is_some_and(|register| register.text.as_deref() == Some("on")),
            settings: settings.collect(),
        }
    }

    /// Each as `NAME=VALUE`.
    pub fn settings_in_force(&self) -> Vec<String> {
        let set = self.settings.iter().filter(|setting| setting.value.is_some());
        set.map(|setting| format!("{}={}", setting.setting, setting.readable())).collect()
    }
}

impl BucketSetting {
    /// The value without spaces, such as `30m`, `64.0KiB` or `quorum`.
    pub fn readable(&self) -> String {
        let Some(text) = &self.value else {
            let default = match self.setting.parse::<AnySetting>() {
                // Without this setting, values of the bucket do not expire.
                Ok(AnySetting::Basic(Setting::Ttl)) => "never",
                Ok(AnySetting::Feed) => "off",
                Ok(_) | Err(_) => "default",
            };
            return default.to_owned();
        };
        match (self.setting.parse(), text.parse()) {
            (Ok(Setting::Ttl), Ok(millis)) => {
                humantime::format_duration(Duration::from_millis(millis)).to_string().replace(' ', "")
            }
            (Ok(Setting::MaxObjectSize), Ok(bytes)) => size(bytes).replace(' ', ""),
            _ => text.clone(),
        }
    }
}
