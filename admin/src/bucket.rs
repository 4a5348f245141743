//! The rules and settings of buckets.

use std::collections::BTreeSet;

use serde::Serialize;
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use starling_core::settings::{Registers, Settings};

use crate::names::Names;
use crate::units::moment;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BucketsReport {
    /// Buckets with rules or settings of their own, by name.
    pub buckets: Vec<BucketReport>,
    pub others: Rules,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BucketReport {
    pub bucket: String,
    pub own_rules: bool,
    #[serde(flatten)]
    pub rules: Rules,
    /// The settings that were ever changed, by name.
    pub settings: Vec<BucketSetting>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Rules {
    /// Not more than there are members.
    pub replicas: usize,
    pub siblings: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BucketSetting {
    pub setting: String,
    /// As nodes store it: a level, a number, milliseconds or bytes. None if it was cleared.
    pub value: Option<String>,
    pub set_at: String,
    /// None if the node has left, or has another directory now.
    pub set_on: Option<String>,
}

impl BucketsReport {
    pub fn new(layout: &Layout, settings: &Settings, names: &Names) -> BucketsReport {
        let replicas = layout.replicas().at_most(layout.members().len()).get();
        let set =
            settings.buckets().filter(|(_, registers)| registers.values().any(|register| register.text.is_some()));
        let own: BTreeSet<&BucketName> = layout.buckets().keys().chain(set.map(|(bucket, _)| bucket)).collect();
        let report = |bucket: &BucketName| BucketReport::new(layout, bucket, settings.registers(bucket), names);
        BucketsReport {
            buckets: own.into_iter().map(report).collect(),
            others: Rules { replicas, siblings: SiblingMode::default().flag() },
        }
    }
}

impl BucketReport {
    pub fn new(layout: &Layout, bucket: &BucketName, registers: Option<&Registers>, names: &Names) -> BucketReport {
        let settings = registers.into_iter().flatten().map(|(name, register)| BucketSetting {
            setting: name.to_owned(),
            value: register.text.clone(),
            set_at: moment(register.version.at),
            set_on: names.directory(register.version.by),
        });
        let (replicas, mode) = (layout.replicas_of(bucket).get(), layout.rules(bucket).mode);
        BucketReport {
            bucket: bucket.to_string(),
            own_rules: layout.buckets().contains_key(bucket),
            rules: Rules { replicas, siblings: mode.flag() },
            settings: settings.collect(),
        }
    }
}
