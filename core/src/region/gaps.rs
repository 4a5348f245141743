//! What the links do not copy, although their patterns match it.
//!
//! A region that lacks a table, or a bucket's TTL, cannot take over from another region. So a new link with such a gap is
//! refused, and a drained link with a gap does not count as complete, unless the operator accepts the gap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Patterns;
use crate::index::{Catalog, IndexName, Source};
use crate::name::{BucketName, RegionName};
use crate::settings::Settings;

/// The most entries in each list of [`LinkGaps`], and the most buckets in [`Unreplicated`].
const MAX_NAMED: usize = 50;

crate::options! {
    /// The limitations of a link that the operator accepts.
    pub struct LinkOptions {
        /// Tables, strict buckets and locks may stay in their region.
        optional 1 => pub plain_only: bool,
        /// Each region may have its own TTLs and indexes.
        optional 2 => pub own_settings: bool,
        /// A bucket may have keys in several regions. Each region then serves the bucket before the other keys have
        /// arrived.
        optional 3 => pub merge: bool,
    }
}

/// What one region has under the patterns of a link, and the link does not copy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Unreplicated {
    /// Tables, strict buckets and locks.
    pub buckets: BTreeSet<BucketName>,
    /// The default TTLs of linked buckets.
    pub ttls: BTreeMap<BucketName, Duration>,
    /// The indexes of linked buckets.
    pub indexes: BTreeMap<(BucketName, IndexName), Source>,
}

/// The gaps between this region and other regions, for people.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkGaps {
    /// The tables, strict buckets and locks of all regions.
    pub left_out: Vec<String>,
    /// The TTLs and indexes that differ.
    pub different_settings: Vec<String>,
    /// Why regions could not be checked. They may have further gaps.
    pub unchecked: Vec<String>,
}

impl LinkOptions {
    pub const ALL_GAPS: LinkOptions = LinkOptions { plain_only: true, own_settings: true, merge: false };

    pub fn accept_all_gaps(&self) -> bool {
        self.plain_only && self.own_settings
    }
}

impl Unreplicated {
    /// `buckets` are the buckets and tables of the whole region.
    pub fn of(patterns: &Patterns, buckets: Vec<BucketName>, settings: &Settings, catalog: &Catalog) -> Unreplicated {
        let is_left_out = |bucket: &BucketName| {
            !bucket.properties().is_linked && patterns.0.iter().any(|pattern| pattern.matches(bucket))
        };
        let ttl_of = |bucket: &BucketName| Some((bucket.clone(), settings.in_effect(bucket).ttl?.get()));
        // Each region creates the Riak index by itself, at the first query.
        let indexes =
            catalog.definitions().filter(|(bucket, index)| patterns.include(bucket) && index.source != Source::Riak);
        Unreplicated {
            buckets: buckets.into_iter().filter(is_left_out).take(MAX_NAMED).collect(),
            ttls: settings.configured_buckets().filter(|bucket| patterns.include(bucket)).filter_map(ttl_of).collect(),
            indexes: indexes
                .map(|(bucket, index)| ((bucket.clone(), index.name.clone()), index.source.clone()))
                .collect(),
        }
    }
}

impl LinkGaps {
    /// The gaps that this region has by itself.
    pub fn of(own: &Unreplicated) -> LinkGaps {
        LinkGaps { left_out: own.buckets.iter().map(describe_bucket).collect(), ..LinkGaps::default() }
    }

    /// Adds the gaps between this region and the region `name`.
    pub fn compare(&mut self, own: &Unreplicated, name: &RegionName, theirs: &Unreplicated) {
        self.left_out.extend(theirs.buckets.iter().map(|bucket| format!("{} in {name}", describe_bucket(bucket))));
        self.left_out.truncate(MAX_NAMED);
        for (bucket, here, there) in differences(&own.ttls, &theirs.ttls) {
            let (here, there) = (describe_ttl(here), describe_ttl(there));
            self.different_settings
                .push(format!("the bucket {} has {here} here and {there} in {name}", bucket.label()));
        }
        for ((bucket, index), here, there) in differences(&own.indexes, &theirs.indexes) {
            let difference = match (here, there) {
                (None, _) => format!("exists only in {name}"),
                (_, None) => format!("does not exist in {name}"),
                (Some(_), Some(_)) => format!("has other fields in {name}"),
            };
            self.different_settings.push(format!("the index {index} of {} {difference}", bucket.label()));
        }
        self.different_settings.truncate(MAX_NAMED);
    }

    /// Describes the gaps that `options` do not accept, each with its remedy. None if there is no such gap.
    pub fn refusal(&self, options: &LinkOptions) -> Option<String> {
        let mut reasons = Vec::new();
        if !self.left_out.is_empty() && !options.plain_only {
            reasons.push(format!(
                "links do not copy {}: use narrower --bucket patterns, or pass --plain-only to link only plain buckets, \
                 counters, sets and maps (this list includes a dropped bucket until tombstone GC has removed its keys)",
                self.left_out.join(", ")
            ));
        }
        if !self.different_settings.is_empty() && !options.own_settings {
            reasons.push(format!(
                "{}: make the regions equal with `starling bucket set` and `starling index create`, or pass --own-settings",
                self.different_settings.join(", ")
            ));
        }
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    /// Like [`LinkGaps::refusal`], for regions that could not be checked. They may have gaps of both kinds.
    pub fn doubt(&self, options: &LinkOptions) -> Option<String> {
        let reason = self.unchecked.first().filter(|_| !options.accept_all_gaps())?;
        Some(format!("{reason}; --plain-only together with --own-settings skips this check"))
    }
}

fn differences<'a, K: Ord, V: PartialEq>(
    own: &'a BTreeMap<K, V>,
    theirs: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    let keys: BTreeSet<&K> = own.keys().chain(theirs.keys()).collect();
    keys.into_iter().map(move |key| (key, own.get(key), theirs.get(key))).filter(|(_, here, there)| here != there)
}

fn describe_bucket(bucket: &BucketName) -> String {
    if bucket.properties().holds_items() {
        return format!("the table {}", bucket.as_str());
    }
    format!("the {} bucket {}", bucket.bucket_type(), bucket.as_str())
}

fn describe_ttl(ttl: Option<&Duration>) -> String {
    ttl.map_or_else(|| "no TTL".to_owned(), |ttl| format!("a TTL of {}", humantime::format_duration(*ttl)))
}
