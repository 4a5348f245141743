//! The result of `starling restore`.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{count, plural};

use crate::output::{Page, Report, Tone};
use crate::report::backup::exact_time;

#[derive(Debug, Serialize, JsonSchema)]
pub struct RestoredReport {
    /// With `--dry-run`, nothing was changed, and the counts say what a restore would do.
    pub dry_run: bool,
    /// Whether the restore continues an interrupted one. The keys that were restored before count as `unchanged`.
    pub resumed: bool,
    /// The id of the cluster that was backed up.
    pub cluster: String,
    /// Whether the restore writes to that cluster.
    pub own_cluster: bool,
    /// Every write that was acknowledged at the default quorums before this time is restored.
    pub complete_through: String,
    /// Nothing that was written after this time is restored.
    pub closed: String,
    /// Whether the restored points have each transaction completely or not at all. Only `--allow-split` makes it false.
    pub whole: bool,
    /// If the newest point is not whole: when the last earlier whole point was closed, or `null`. If `whole` is true, the
    /// strict keys and tables come from that earlier point.
    pub last_whole: Option<String>,
    /// The restored buckets, by their names in the backup.
    pub buckets: Vec<String>,
    /// `buckets`, with each name and type in separate fields.
    pub bucket_refs: Vec<NamedBucket>,
    /// The buckets that no backup had saved whole by that time. If there are any, the command fails.
    pub missing: Vec<String>,
    /// `missing`, with each name and type in separate fields.
    pub missing_refs: Vec<NamedBucket>,
    /// The bucket of `--into`, or `null`.
    pub into: Option<String>,
    /// Keys that had no value.
    pub created: u64,
    /// Keys that had other values.
    pub changed: u64,
    /// Keys that had no value at the restored time.
    pub deleted: u64,
    /// Keys that had the values of the backup already.
    pub unchanged: u64,
    /// Keys that keep other values, because the restore has no `--replace`.
    pub kept: u64,
    /// Values that were left out, because they have expired.
    pub expired: u64,
    /// For people: the secondary indexes that the restore has created, each with its bucket.
    pub indexes: Vec<String>,
    /// For people: the buckets that come from an older time, the settings and users that are left out, and the
    /// effect on transactions.
    pub notes: Vec<String>,
}

impl Report for RestoredReport {
    fn show(&self, page: &mut Page) {
        let verb = if self.dry_run { "would restore" } else { "restored" };
        let into = self.into.as_ref().map(|into| format!(" into {into}")).unwrap_or_default();
        page.line(format!("{verb} {}{into} as of {}", plural(self.buckets.len(), "bucket"), exact_time(&self.closed)));
        page.line(format!("from {}", source(&self.cluster, self.own_cluster)));
        let [created, changed, deleted, unchanged] =
            [self.created, self.changed, self.deleted, self.unchanged].map(count);
        page.line(format!("keys: {created} created, {changed} changed, {deleted} deleted, {unchanged} unchanged"));
        if !self.indexes.is_empty() {
            page.prose(format!("new indexes: {}", self.indexes.join(", ")));
        }
        for note in &self.notes {
            page.labelled("note:", Tone::Warn, note);
        }
        if self.kept > 0 {
            let kept = plural(self.kept, "key");
            let note = format!("kept {kept} with other values than in the backup; `--replace` overwrites such keys");
            page.labelled("note:", Tone::Warn, note);
        }
        if !self.resumed && [self.created, self.changed, self.deleted] == [0; 3] {
            page.labelled("note:", Tone::Warn, "no key to write; if you expected some, check `--at` and `--prefix`");
        }
        if self.expired > 0 {
            let expired = plural(self.expired, "expired value");
            page.next(format!(
                "left out {expired}; `--revive-expired` restores only those that expired after the restore point"
            ));
        }
    }
}

/// `a backup of this cluster (ID)`
pub fn source(cluster: &str, is_own: bool) -> String {
    format!("a backup of {} cluster ({cluster})", if is_own { "this" } else { "another" })
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn restored() -> RestoredReport {
        RestoredReport {
            dry_run: false,
            resumed: false,
            complete_through: "2026-12-26T08:00:03.950Z".to_owned(),
            closed: "2026-12-26T08:00:04.020Z".to_owned(),
            whole: true,
            last_whole: None,
            buckets: vec!["carts".to_owned()],
            bucket_refs: vec![NamedBucket::plain("carts")],
            cluster: "5f0c1d2e3a4b6978".to_owned(),
            own_cluster: true,
            missing: Vec::new(),
            missing_refs: Vec::new(),
            into: None,
            created: 38,
            changed: 0,
            deleted: 0,
            unchanged: 1,
            kept: 2,
            expired: 1,
            indexes: vec!["by-item of carts".to_owned()],
            notes: Vec::new(),
        }
    }

    #[test]
    fn a_restore_offers_the_flags_for_what_it_has_left_out() {
        let text = restored().text();
        assert!(text.contains("kept 2 keys") && text.contains("`--replace`"), "{text}");
        assert!(text.contains("1 expired value;") && text.contains("`--revive-expired`"), "{text}");
        assert!(!RestoredReport { kept: 0, expired: 0, ..restored() }.text().contains("next:"));
    }

    #[test]
    fn a_restore_that_writes_nothing_suggests_a_check_of_its_flags() {
        assert!(RestoredReport { created: 0, ..restored() }.text().contains("note: no key to write"));
        assert!(!restored().text().contains("no key to write"));
    }
}
