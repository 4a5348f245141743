//! The rules, settings and sizes of buckets.

use std::slice;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::bucket::{BucketReport, BucketSetting, BucketsReport};
use starling_admin::bucket_names::NamedBucket;
use starling_admin::bucket_overview::{BucketSize, BucketSummary, Overview};
use starling_admin::units::{age, count, plural, size};

use crate::output::{Page, Report, Table, Tone};

#[derive(Debug, Serialize, JsonSchema)]
pub struct OverwriteReport {
    pub bucket: String,
    /// The sibling mode or the TTL was different before.
    pub changed: bool,
    /// The TTL of `--ttl`; `null` if the bucket's TTL was left as it is.
    pub ttl_ms: Option<u64>,
}

/// What this run of the command has removed.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DropReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The number of deleted keys. The items of a table are not counted.
    pub deleted: u64,
    /// A table was deleted.
    pub table: bool,
    /// The names of the dropped indexes.
    pub indexes: Vec<String>,
    /// The names of the cleared settings.
    pub settings: Vec<String>,
    /// The bucket had rules of its own, and now gets those of the cluster.
    pub rules: bool,
    /// `false` if keys may be left, or a later step has failed. The exit code is then not 0.
    pub complete: bool,
}

impl DropReport {
    pub fn is_empty(&self) -> bool {
        self.deleted == 0 && !self.table && self.indexes.is_empty() && self.settings.is_empty() && !self.rules
    }
}

impl Report for DropReport {
    fn show(&self, page: &mut Page) {
        if self.is_empty() {
            page.prose(format!("nothing to drop in {}", self.bucket));
            return;
        }
        let mut removed =
            Vec::from_iter((!self.bucket.properties().holds_items()).then(|| plural(self.deleted, "key")));
        removed.extend(self.indexes.iter().map(|index| format!("the index {index}")));
        removed.extend(self.settings.iter().map(|setting| format!("the setting {setting}")));
        removed.extend(self.rules.then(|| "its rules".to_owned()));
        let done = if self.complete { "dropped" } else { "partly dropped" };
        let colon = if removed.is_empty() { "" } else { ": " };
        page.prose(format!("{done} {}{colon}{}", self.bucket, removed.join(", ")));
    }
}

impl Report for OverwriteReport {
    fn show(&self, page: &mut Page) {
        let ttl = self.ttl_ms.map(|millis| humantime::format_duration(Duration::from_millis(millis)));
        let ttl = ttl.map(|ttl| format!(", with a TTL of {ttl}")).unwrap_or_default();
        let when = if self.changed { "now" } else { "already" };
        page.line(format!("bucket {} is {when} last-write-wins{ttl}", self.bucket));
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
        if let Some(overview) = &self.overview {
            show_overview(overview, page);
            return page.prose(format!(
                "any other bucket gets {} and keeps siblings",
                plural(self.others.replicas, "replica")
            ));
        }
        let (bucket, rules, settings) = (NamedBucket::plain("all others"), self.others, Vec::new());
        let mut rows = self.buckets.clone();
        rows.push(BucketReport { bucket, own_rules: false, rules, feed: false, settings });
        rules_table(&rows).left("settings", |bucket| bucket.settings_in_force().join(" ")).show(page);
    }
}

fn show_overview(Overview { buckets, age_ms, missing_partitions }: &Overview, page: &mut Page) {
    if !buckets.is_empty() {
        overview_table(buckets).show(page);
        page.blank();
    }
    let when = age(Duration::from_millis(*age_ms));
    let found = if buckets.is_empty() { "no keys were found" } else { "the sizes are of one copy, and were sampled" };
    page.prose(format!("{found} {when} ago; nodes keep a sample for a minute"));
    if *missing_partitions > 0 {
        let missing = plural(*missing_partitions, "partition");
        page.prose(format!(
            "the sample lacks {missing}, whose primaries are down, rebuilding or still sampling, or hold over 10,000 buckets"
        ));
    }
}

/// A list gets a column only if some bucket has an entry in it.
fn overview_table(buckets: &[BucketSummary]) -> Table<'_, BucketSummary> {
    let figure = |it: &BucketSummary, of: fn(BucketSize) -> String| it.size.map(|size| size.qualified(of(size)));
    let mut table = Table::of(buckets)
        .left("bucket", |it| Tone::Strong.cell(&it.bucket.name))
        .left("type", |it| it.bucket.bucket_type.unwrap_or_default().to_string())
        .right("keys", |it| figure(it, |size| count(size.keys)))
        .right("size", |it| figure(it, |of| size(of.bytes)))
        .right("replicas", |it| it.rules.replicas.to_string())
        .left("siblings", |it| it.rules.siblings.to_owned())
        .left("backed up", |it| it.backed_up_at.as_ref().map_or("no".to_owned(), |time| format!("{time:.16}Z")));
    type List = fn(&BucketSummary) -> &[String];
    let lists: [(&str, List); 3] =
        [("linked to", |it| &it.linked_to), ("indexes", |it| &it.indexes), ("settings", |it| &it.settings)];
    for (header, list) in lists {
        if buckets.iter().any(|bucket| !list(bucket).is_empty()) {
            table = table.left(header, |it| (!list(it).is_empty()).then(|| list(it).join(" ")));
        }
    }
    table
}

impl Report for BucketReport {
    fn show(&self, page: &mut Page) {
        rules_table(slice::from_ref(self)).show(page);
        if !self.settings.is_empty() {
            page.blank();
            Table::of(&self.settings)
                .left("setting", |setting| Tone::Strong.cell(&setting.setting))
                .left("value", BucketSetting::readable)
                .left("set at", |setting| Tone::Faint.cell(&setting.set_at))
                .left("on", |setting| setting.set_on.clone())
                .show(page);
            for setting in &self.settings {
                if let Some(reason) = setting.ignored_because {
                    page.prose(format!("`{}` has no effect, because {reason}", setting.setting));
                }
            }
            if is_sloppy(self) {
                page.prose("the bucket is sloppy: fallbacks count, so its reads may miss acknowledged writes");
            }
        } else if !self.own_rules && self.bucket.properties().why_no_rules().is_none() {
            page.blank();
            page.prose("the bucket has the same rules as all others: `starling bucket set` changes them");
        }
    }
}

fn is_sloppy(bucket: &BucketReport) -> bool {
    let is_zero = |name: &str| {
        let mut in_force = bucket.settings.iter().filter(|setting| setting.ignored_because.is_none());
        in_force.any(|setting| setting.setting == name && setting.value.as_deref() == Some("0"))
    };
    is_zero("pr") && is_zero("pw")
}

#[cfg(test)]
pub mod tests {
    use std::collections::BTreeMap;

    use crate::examples::layout;
    use starling_admin::names::Names;
    use starling_core::ids::DirectoryId;
    use starling_core::layout::{BucketRules, Layout, NextLayout};
    use starling_core::name::{BucketName, BucketType};
    use starling_core::object::SiblingMode;
    use starling_core::quorum::ReplicaCount;
    use starling_core::settings::{Changes, Settings};
    use starling_core::wall::WallTime;
    use starling_proto::control::{BucketFacts, BucketOverview};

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
        let mut settings = set();
        let backup = Changes::from([("last_backup".to_owned(), Some("1762078272345".to_owned()))]);
        settings.apply(&"sessions".parse().unwrap(), &backup, WallTime(1_762_078_272_345), DirectoryId(11)).unwrap();
        let facts = |indexes: &[&str], linked_to: &[&str]| BucketFacts {
            size: None,
            indexes: indexes.iter().map(ToString::to_string).collect(),
            linked_to: linked_to.iter().map(|region| region.parse().unwrap()).collect(),
        };
        let orders = "orders".parse::<BucketName>().unwrap().with_type(BucketType::OrderedStrict);
        let buckets = [(orders, facts(&["by-state"], &[])), ("sessions".parse().unwrap(), facts(&[], &["us"]))].into();
        let found = BucketOverview { buckets, age: Duration::from_secs(12), missing_partitions: 0 };
        let mut overview = Overview::new(found, &layout, &settings);
        overview.buckets.sort_by_key(|summary| summary.bucket.name.clone());
        overview.buckets[0].size = Some(BucketSize { keys: 1_204_000, bytes: 5 << 30, accuracy: "estimated" });
        overview.buckets[1].size = Some(BucketSize { keys: 312, bytes: 40 << 10, accuracy: "exact" });
        BucketsReport { overview: Some(overview), ..BucketsReport::new(&layout, &settings, &names) }
    }

    pub fn dropped() -> DropReport {
        DropReport {
            bucket: NamedBucket::plain("sessions"),
            deleted: 312,
            table: false,
            indexes: vec!["by-user".to_owned()],
            settings: vec!["ttl".to_owned()],
            rules: true,
            complete: true,
        }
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
    fn the_list_has_one_row_for_each_bucket() {
        let expected = "\
bucket    type                       keys           size  replicas  siblings         backed up          linked to  indexes   settings
orders    ordered-strict  about 1,204,000  about 5.0 GiB         3  none             no                 -          by-state  -
sessions  default                     312       40.0 KiB         2  last-write-wins  2025-11-02T10:11Z  us         -         feed=on max_object_size=64.0KiB r=one ttl=1h30m

the sizes are of one copy, and were sampled 12s ago; nodes keep a sample for a minute
any other bucket gets 3 replicas and keeps siblings
";
        assert_eq!(all().text(), expected);
    }

    #[test]
    fn a_bucket_is_called_sloppy_if_neither_quorum_needs_a_primary() {
        let (layout, names) = ruled();
        let bucket = "carts".parse().unwrap();
        let mut settings = Settings::default();
        for (name, is_sloppy) in [("pw", false), ("pr", true)] {
            let changes = Changes::from([(name.to_owned(), Some("0".to_owned()))]);
            settings.apply(&bucket, &changes, WallTime(1), DirectoryId(11)).unwrap();
            let text = BucketReport::new(&layout, &bucket, settings.registers(&bucket), &names).text();
            assert_eq!(text.contains("the bucket is sloppy"), is_sloppy, "{text}");
        }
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
