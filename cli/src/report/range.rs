//! The results of `range` and `delete-range`.

use std::iter;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{count, plural};
use starling_client::range::Entry;
use starling_dynamodb::table::KeySchema;

use crate::output::{Out, Page, Report, json_line};
use crate::report::delete_all::{NotDeleted, show_dry_run, show_failures};
use crate::report::get::Sibling;

/// An empty range exits with 0. If a read fails after some entries, the command prints those entries with a cursor, and then the
/// failure.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RangeReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The bytes before the first `/` of the keys.
    pub group: Blob,
    /// In the order of the range, without deleted and expired keys. Empty with `--count`.
    pub entries: Vec<RangeEntry>,
    /// The number of keys, up to `--limit`.
    pub count: u64,
    /// The text for `--cursor` if more keys may follow; otherwise, and with `--count`, `null`.
    pub next: Option<String>,
    /// With `--complete`: `true` if unreachable members may have acknowledged writes that the range lacks; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RangeEntry {
    /// The whole key, including any group.
    key: Blob,
    /// All values that were written concurrently and are not resolved yet. Absent with `--keys`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    siblings: Vec<Sibling>,
    /// For the next write of the key, with `--context`. Absent with `--keys`.
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct DeleteRangeReport {
    #[serde(flatten)]
    bucket: NamedBucket,
    /// The bytes before the first `/` of the keys.
    group: Blob,
    /// With `--dry-run`, nothing was deleted.
    dry_run: bool,
    /// The number of keys that the command has read.
    pub found: u64,
    /// How many of them were deleted.
    pub deleted: u64,
    /// How many of them another client has changed between the read and the delete. These changes stay.
    pub changed: u64,
    /// With `--dry-run`: the first 1,000 keys.
    pub keys: Vec<Blob>,
    /// Up to 20 keys that could not be deleted. The command ends after their page. The exit code is then 4 if the range may
    /// be partly deleted, otherwise 1.
    pub failures: Vec<NotDeleted>,
    /// `true` if unreachable members may have acknowledged writes that the command has not seen; otherwise absent. A
    /// deletion without failures then exits with 4.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

/// For a range or a query without entries: the parts of its line before the first entry and after the last entry.
pub fn json_around_entries(report: &impl Serialize) -> (String, String) {
    let line = json_line(report);
    let (before, after) = line.rsplit_once("[]").expect("no text but base64 follows the empty list");
    (format!("{before}["), format!("]{after}\n"))
}

/// `result` is the subject of the warning, such as "the range".
pub fn warn_if_incomplete(may_be_incomplete: bool, result: &str, out: &Out) {
    if may_be_incomplete {
        out.warn(format!(
            "{result} may be incomplete: unreachable members may hold further keys. Repeat the command when `starling cluster \
             status` shows that they are back. During an upgrade, a node of version 0.1.4 can also cause this warning"
        ));
    }
}

impl RangeEntry {
    pub fn of(entry: &Entry) -> RangeEntry {
        let context = entry.context().map(|context| context.to_string());
        RangeEntry { key: Blob(entry.key().clone()), siblings: Sibling::all_of(entry), context }
    }

    /// Only a table has a `schema`.
    pub fn with_readable_key(self, schema: Option<&KeySchema>) -> RangeEntry {
        RangeEntry { key: schema.map(|schema| Blob(schema.readable(&self.key.0))).unwrap_or(self.key), ..self }
    }
}

impl DeleteRangeReport {
    pub fn new(bucket: NamedBucket, group: Blob, dry_run: bool) -> DeleteRangeReport {
        let (keys, failures) = (Vec::new(), Vec::new());
        DeleteRangeReport {
            bucket,
            group,
            dry_run,
            found: 0,
            deleted: 0,
            changed: 0,
            keys,
            failures,
            may_be_incomplete: false,
        }
    }
}

/// The text of `--count`. Entries are printed as they arrive.
impl Report for RangeReport {
    fn show(&self, page: &mut Page) {
        page.line(self.count.to_string());
    }
}

/// Tabs separate the fields. Keys and values contain none, because their control characters are escaped.
impl Report for RangeEntry {
    fn show(&self, page: &mut Page) {
        let values = self.siblings.iter().map(|sibling| sibling.value.line());
        page.line(iter::once(self.key.line()).chain(values).collect::<Vec<_>>().join("\t"));
    }
}

impl Report for DeleteRangeReport {
    fn show(&self, page: &mut Page) {
        if self.dry_run {
            return show_dry_run(self.found, &self.keys, "range --keys", page);
        }
        let part = if self.deleted == self.found { String::new() } else { format!("{} of ", count(self.deleted)) };
        page.line(format!("deleted {part}{}", plural(self.found, "key")));
        if self.changed > 0 {
            page.line(format!("kept {} that another client has changed meanwhile", plural(self.changed, "key")));
        }
        show_failures(&self.failures, page);
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::name::BucketType;

    use super::*;
    use crate::report::get;

    pub fn entry(values: &[&'static str]) -> RangeEntry {
        let get::GetReport { siblings, context, .. } = get::tests::report(values);
        RangeEntry { key: Blob("d7/10:00".into()), siblings, context }
    }

    pub fn report() -> RangeReport {
        let bucket = NamedBucket { name: "readings".to_owned(), bucket_type: Some(BucketType::Ordered) };
        let next = Some("ZDcvMTA6MDA".to_owned());
        RangeReport {
            bucket,
            group: Blob("d7".into()),
            entries: vec![entry(&["21.5"])],
            count: 1,
            next,
            may_be_incomplete: false,
        }
    }

    pub fn deleted() -> DeleteRangeReport {
        let RangeReport { bucket, group, .. } = report();
        DeleteRangeReport { found: 3, deleted: 2, changed: 1, ..DeleteRangeReport::new(bucket, group, false) }
    }

    #[test]
    fn an_entry_is_one_line_with_all_its_siblings() {
        assert_eq!(entry(&["a\tb\n", "\x1b[2J"]).text(), "d7/10:00\ta\\tb\\n\t\\u{1b}[2J\n");
        assert_eq!(entry(&[]).text(), "d7/10:00\n");
    }

    #[test]
    fn the_pieces_of_json_make_the_declared_report() {
        let mut report = RangeReport { group: Blob("[]".into()), ..report() };
        let whole = json_line(&report) + "\n";
        let entry = json_line(&report.entries.remove(0));
        let (before, after) = json_around_entries(&report);
        assert_eq!([before, entry, after].concat(), whole);
    }

    #[test]
    fn a_changed_key_does_not_count_as_deleted() {
        assert_eq!(deleted().text(), "deleted 2 of 3 keys\nkept 1 key that another client has changed meanwhile\n");
    }
}
