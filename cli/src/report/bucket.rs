//! The rules, settings and sizes of buckets.

use std::slice;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::bucket::{BucketReport, BucketSetting, BucketsReport};
use starling_admin::bucket_names::NamedBucket;
use starling_admin::bucket_sizes::SizesReport;
use starling_admin::units::{age, count, plural, size};
use starling_core::settings::{AnySetting, Setting};

use crate::output::{Page, Report, Table, Tone};

#[derive(Debug, Serialize, JsonSchema)]
pub struct OverwriteReport {
    pub bucket: String,
    /// The sibling mode or the TTL was different before.
    pub changed: bool,
    /// The TTL of `--ttl`; `null` if the bucket's TTL was left as it is.
    pub ttl_ms: Option<u64>,
}

impl Report for OverwriteReport {
    fn show(&self, page: &mut Page) {
        let ttl = self.ttl_ms.map(|millis| humantime::format_duration(Duration::from_millis(millis)));
        let ttl = ttl.map(|ttl| format!(", with a TTL of {ttl}")).unwrap_or_default();
        let when = if self.changed { "now" } else { "already" };
        page.line(format!("bucket {} is {when} last-write-wins{ttl}", self.bucket));
    }
}

/// The value of a setting without spaces, such as `30m`, `64.0KiB` or `quorum`.
fn readable(setting: &BucketSetting) -> String {
    let Some(text) = &setting.value else {
        let default = match setting.setting.parse::<AnySetting>() {
            // Without this setting, values of the bucket do not expire.
            Ok(AnySetting::Basic(Setting::Ttl)) => "never",
            Ok(AnySetting::Feed) => "off",
            Ok(_) | Err(_) => "default",
        };
        return default.to_owned();
    };
    match (setting.setting.parse(), text.parse()) {
        (Ok(Setting::Ttl), Ok(millis)) => {
            humantime::format_duration(Duration::from_millis(millis)).to_string().replace(' ', "")
        }
        (Ok(Setting::MaxObjectSize), Ok(bytes)) => size(bytes).replace(' ', ""),
        _ => text.clone(),
    }
}

fn rules_table(buckets: &[BucketReport]) -> Table<'_, BucketReport> {
    Table::of(buckets)
        .left("bucket", |it| Tone::Strong.cell(&it.bucket))
        .right("replicas", |it| it.rules.replicas.to_string())
        .left("siblings", |it| it.rules.siblings.to_owned())
}

impl Report for BucketsReport {
    fn show(&self, page: &mut Page) {
        let (bucket, rules, settings) = (NamedBucket::plain("all others"), self.others, Vec::new());
        let mut rows = self.buckets.clone();
        rows.push(BucketReport { bucket, own_rules: false, rules, feed: false, settings });
        let settings = |bucket: &BucketReport| {
            let set = bucket.settings.iter().filter(|setting| setting.value.is_some());
            set.map(|setting| format!("{}={}", setting.setting, readable(setting))).collect::<Vec<_>>().join(" ")
        };
        rules_table(&rows).left("settings", settings).show(page);
        if let Some(sizes) = &self.sizes {
            show_sizes(sizes, page);
        }
    }
}

fn show_sizes(sizes: &SizesReport, page: &mut Page) {
    if !sizes.buckets.is_empty() {
        page.blank();
        Table::of(&sizes.buckets)
            .left("bucket", |it| Tone::Strong.cell(&it.bucket))
            .right("keys", |it| it.qualified(count(it.keys)))
            .right("size", |it| it.qualified(size(it.bytes)))
            .show(page);
    }
    page.blank();
    if sizes.buckets.is_empty() && sizes.missing_partitions > 0 {
        return page.prose("no sample of the keys is ready yet, or too many nodes are down");
    }
    let when = age(Duration::from_millis(sizes.age_ms));
    let found = if sizes.buckets.is_empty() { "no keys were found" } else { "the keys were sampled" };
    page.prose(format!("{found} {when} ago; nodes take a new sample at most once a minute"));
    if sizes.missing_partitions > 0 {
        let missing = plural(sizes.missing_partitions, "partition");
        page.prose(format!(
            "the sample lacks {missing}, whose primaries are down, rebuilding or still sampling, or hold over 10,000 buckets"
        ));
    }
}

impl Report for BucketReport {
    fn show(&self, page: &mut Page) {
        rules_table(slice::from_ref(self)).show(page);
        if !self.settings.is_empty() {
            page.blank();
            Table::of(&self.settings)
                .left("setting", |setting| Tone::Strong.cell(&setting.setting))
                .left("value", readable)
                .left("set at", |setting| Tone::Faint.cell(&setting.set_at))
                .left("on", |setting| setting.set_on.clone())
                .show(page);
            for setting in &self.settings {
                if let Some(reason) = setting.ignored_because {
                    page.prose(format!("`{}` has no effect, because {reason}", setting.setting));
                }
            }
        } else if !self.own_rules && self.bucket.properties().why_no_rules().is_none() {
            page.blank();
            page.prose("the bucket has the same rules as all others: `starling bucket set` changes them");
        }
    }
}

#[cfg(test)]
pub mod tests {
    use std::collections::BTreeMap;

    use crate::examples::layout;
    use starling_admin::bucket_sizes::BucketSize;
    use starling_admin::names::Names;
    use starling_core::ids::DirectoryId;
    use starling_core::layout::{BucketRules, Layout, NextLayout};
    use starling_core::object::SiblingMode;
    use starling_core::quorum::ReplicaCount;
    use starling_core::settings::{Changes, Settings};
    use starling_core::wall::WallTime;

    use super::*;

    fn ruled() -> (Layout, Names) {
        let before = layout();
        let two = Some(ReplicaCount::try_from(2).unwrap());
        let rules = BucketRules { replicas: two, mode: SiblingMode::LastWriteWins };
        let buckets = BTreeMap::from([("sessions".parse().unwrap(), rules)]);
        let next = NextLayout { replicas: before.replicas(), members: before.members().to_vec(), buckets };
        let after = before.successor(next).unwrap();
        let names = Names::of_layout(&after);
        (after, names)
    }

    fn set() -> Settings {
        let mut settings = Settings::default();
        let mut change = |bucket: &str, name: &str, text: Option<&str>, by: u64| {
            let changes = Changes::from([(name.to_owned(), text.map(str::to_owned))]);
            let at = WallTime(1_762_078_272_345);
            settings.apply(&bucket.parse().unwrap(), &changes, at, DirectoryId(by)).unwrap();
        };
        change("sessions", "r", Some("one"), 11);
        change("sessions", "ttl", Some("5400000"), 12);
        change("sessions", "max_object_size", Some("65536"), 11);
        change("carts", "w", Some("all"), 11);
        change("carts", "w", None, 99);
        change("drafts", "ttl", Some("5400000"), 11);
        change("drafts", "ttl", None, 11);
        change("drafts", "feed", Some("on"), 11);
        change("drafts", "feed", None, 11);
        change("sessions", "feed", Some("on"), 11);
        settings
    }

    pub fn all() -> BucketsReport {
        let (layout, names) = ruled();
        let of = |name, keys, bytes, accuracy| BucketSize { bucket: NamedBucket::plain(name), keys, bytes, accuracy };
        let buckets = vec![of("carts", 1_204_000, 5 << 30, "estimated"), of("sessions", 312, 40 << 10, "exact")];
        let sizes = Some(SizesReport { buckets, age_ms: 12_000, missing_partitions: 0 });
        BucketsReport { sizes, ..BucketsReport::new(&layout, &set(), &names) }
    }

    pub fn overwriting() -> OverwriteReport {
        OverwriteReport { bucket: "sessions".to_owned(), changed: true, ttl_ms: Some(1_800_000) }
    }

    pub fn one(bucket: &str) -> BucketReport {
        let (layout, names) = ruled();
        let bucket = bucket.parse().unwrap();
        BucketReport::new(&layout, &bucket, set().registers(&bucket), &names)
    }

    #[test]
    fn the_list_has_the_buckets_with_their_own_rules_and_the_sizes_of_all() {
        let expected = "\
bucket      replicas  siblings         settings
sessions           2  last-write-wins  feed=on max_object_size=64.0KiB r=one ttl=1h30m
all others         3  keep

bucket               keys           size
carts     about 1,204,000  about 5.0 GiB
sessions              312       40.0 KiB

the keys were sampled 12s ago; nodes take a new sample at most once a minute
";
        assert_eq!(all().text(), expected);
    }

    #[test]
    fn a_bucket_shows_each_setting_and_its_origin() {
        let expected = "\
bucket    replicas  siblings
sessions         2  last-write-wins

setting          value    set at                    on
feed             on       2025-11-02T10:11:12.345Z  n1
max_object_size  64.0KiB  2025-11-02T10:11:12.345Z  n1
r                one      2025-11-02T10:11:12.345Z  n1
ttl              1h30m    2025-11-02T10:11:12.345Z  n2
";
        assert_eq!(one("sessions").text(), expected);
        let expected = "\
bucket  replicas  siblings
carts          3  keep

setting  value    set at                    on
w        default  2025-11-02T10:11:12.346Z  -
";
        assert_eq!(one("carts").text(), expected);
        assert!(one("drafts").text().contains("\nttl      never  "), "{}", one("drafts").text());
        assert!(one("drafts").text().contains("\nfeed     off    "), "{}", one("drafts").text());
        assert!(one("sessions").feed && !one("drafts").feed);
        let expected = "\
bucket  replicas  siblings
others         3  keep

the bucket has the same rules as all others: `starling bucket set` changes them
";
        assert_eq!(one("others").text(), expected);
    }
}
