//! The results of an import and of its verification.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{count, latency, plural, size};
use starling_import::Duplicates;

use crate::output::{Kind, Page, Report, Tone, shortened};

/// How many failures the text output shows. JSON lists all that were kept.
const SHOWN: usize = 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ImportReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The name of the first file, as given.
    pub file: String,
    /// The names of all files.
    pub files: Vec<String>,
    /// All files were read, and each record is finished. If not, the same command continues.
    pub complete: bool,
    /// The number of records in this run: the sum of `stored`, `repeated`, `unchanged`, `kept`, `expired`, and `failed`,
    /// minus `carried`.
    pub records: u64,
    /// Records that an interrupted run had already imported.
    pub skipped: u64,
    /// How many of the `skipped` records could not be read back without the permission `read`. They may have been deleted
    /// since.
    pub unchecked: u64,
    /// Records that were written.
    pub stored: u64,
    /// Records that an earlier import had already written.
    pub repeated: u64,
    /// With `--replace` or `--type`: records whose key already had this value.
    pub unchanged: u64,
    /// Without `--replace`: counters, sets, maps and strict keys that had another value, and were left alone.
    pub kept: u64,
    /// Values of an export that have expired since, and were left out.
    pub expired: u64,
    /// How many of the `stored` records became siblings of other values.
    pub with_siblings: u64,
    /// Records that failed in this run, and in the interrupted runs that it continued.
    pub failed: u64,
    /// How many of the `failed` records failed in an earlier run and were not retried.
    pub carried: u64,
    /// All failed records. An import ends after 1,000 of them, or if too many in a row get no answer.
    pub failures: Vec<RecordFailure>,
    #[serde(flatten)]
    pub duplicates: DuplicateKeys,
    /// The size of the values that were written.
    pub bytes: u64,
    /// The duration of this run.
    pub elapsed_ms: u64,
    /// Records per second.
    pub per_second: u64,
    /// `true` if the file is an export that may lack writes of its source; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
    /// The file changed during the import, so the same command cannot continue.
    #[serde(skip)]
    pub outdated: bool,
    /// `--replace` does not apply to exports of plain values: siblings would overwrite each other.
    #[serde(skip)]
    pub is_export: bool,
    /// `--ttl` was given.
    #[serde(skip)]
    pub has_ttl: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct VerifyReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The name of the first file, as given.
    pub file: String,
    /// The names of all files.
    pub files: Vec<String>,
    /// All files were read, and each record was compared.
    pub complete: bool,
    /// The number of records.
    pub records: u64,
    /// Records that are the only value of their key. For an export, one of the values is enough.
    pub matching: u64,
    /// Records whose key has another value, or several values.
    pub different: u64,
    /// Records whose key has no value.
    pub missing: u64,
    /// Values of an export that have expired since, and were not compared.
    pub expired: u64,
    /// Records that are malformed, or whose key could not be read.
    pub failed: u64,
    /// The first 1,000 records that do not match.
    pub failures: Vec<RecordFailure>,
    #[serde(flatten)]
    pub duplicates: DuplicateKeys,
    /// The duration of this run.
    pub elapsed_ms: u64,
    /// Records per second.
    pub per_second: u64,
    /// `true` if the file is an export that may lack writes of its source; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ImportPreview {
    /// The name of the first file, as given.
    pub file: String,
    /// The names of all files.
    pub files: Vec<String>,
    /// The number of records.
    pub records: u64,
    /// The keys of the first three valid records.
    pub first_keys: Vec<Blob>,
    /// The size of all values.
    pub bytes: u64,
    /// Records that are malformed.
    pub failed: u64,
    /// The first 1,000 malformed records.
    pub failures: Vec<RecordFailure>,
    #[serde(flatten)]
    pub duplicates: DuplicateKeys,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DuplicateKeys {
    /// Records that repeat the key of an earlier record, in any file. The siblings of an export do not count.
    pub duplicates: u64,
    /// The file of the first such record; `null` if there is no such record, or only one file.
    pub first_duplicate_file: Option<String>,
    /// The line of the first such record, or `null`.
    pub first_duplicate_line: Option<u64>,
    /// Always `false`, because all keys are compared.
    pub may_have_more_duplicates: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordFailure {
    /// The number of the record, counted from 1 across all files.
    pub record: u64,
    /// The name of its file; `null` if there is only one file.
    pub file: Option<String>,
    /// The number of its line, counted from 1.
    pub line: u64,
    /// `null` if the record has no key.
    pub key: Option<Blob>,
    /// Only a verification reports `different` and `missing`.
    pub kind: Problem,
    /// For people.
    pub message: String,
    /// Running the same command again retries the record.
    pub again: bool,
}

/// Why a record failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Problem {
    Malformed,
    Different,
    Missing,
    /// The failure of its last attempt.
    #[serde(untagged)]
    Request(Kind),
}

impl RecordFailure {
    /// A malformed record is never retried, because it would fail again. A corrected file starts a new import.
    pub fn malformed(record: u64, file: Option<&str>, line: u64, message: String) -> RecordFailure {
        let file = file.map(str::to_owned);
        RecordFailure { record, file, line, key: None, kind: Problem::Malformed, message, again: false }
    }
}

impl From<Duplicates> for DuplicateKeys {
    fn from(Duplicates { records, first_file, first_line }: Duplicates) -> DuplicateKeys {
        DuplicateKeys {
            duplicates: records,
            first_duplicate_file: first_file,
            first_duplicate_line: first_line,
            may_have_more_duplicates: false,
        }
    }
}

impl DuplicateKeys {
    fn show(&self, page: &mut Page) {
        if let Some(line) = self.first_duplicate_line {
            let records = plural(self.duplicates, "record");
            let line = line_of(self.first_duplicate_file.as_deref(), line);
            page.prose(format!("the input has {records} with the key of an earlier record, the first on {line}"));
        }
    }
}

impl ImportReport {
    /// Whether running the same command again retries any record.
    pub fn again(&self) -> bool {
        self.failures.iter().any(|failure| failure.again)
    }

    fn show_remarks(&self, page: &mut Page) {
        if self.skipped > 0 {
            page.prose(format!("resumed after {} of an earlier run", plural(self.skipped, "record")));
        }
        if self.carried > 0 {
            page.prose(format!("{} from an earlier run", plural(self.carried, "failure")));
        }
        if self.with_siblings > 0 {
            let records = plural(self.with_siblings, "record");
            page.prose(format!("{records} added a sibling to an existing value: --replace overwrites instead"));
        }
        if self.kept > 0 {
            page.prose(format!(
                "{} found another value, and left it alone: --replace overwrites instead",
                plural(self.kept, "record")
            ));
        }
        if self.has_ttl && self.repeated + self.unchanged > 0 {
            page.prose("values that were stored already keep their expiry: --replace applies --ttl to them");
        }
        if self.repeated > 0 && self.skipped == 0 && !self.is_export {
            page.prose("records that were imported before are left as they are: --replace writes them again");
        }
    }
}

impl VerifyReport {
    pub fn wrong(&self) -> u64 {
        self.different + self.missing
    }
}

/// `2 stored, 1 failed`. Zeros are left out, except those that are `always` shown.
fn listed(counts: &[(u64, &str, bool)]) -> String {
    let shown = counts.iter().filter(|(number, _, always)| *number > 0 || *always);
    shown.map(|(number, what, _)| format!("{} {what}", count(*number))).collect::<Vec<_>>().join(", ")
}

fn rate(elapsed_ms: u64, per_second: u64) -> String {
    if elapsed_ms == 0 {
        return "in less than 1 ms".to_owned();
    }
    format!("in {} ({}/s)", latency(Duration::from_millis(elapsed_ms)), plural(per_second, "record"))
}

/// `line 7`, or `line 7 of b.csv`.
pub fn line_of(file: Option<&str>, line: u64) -> String {
    let file = file.map(|file| format!(" of {}", Blob(file.to_owned().into()).line())).unwrap_or_default();
    format!("line {}{file}", count(line))
}

/// `all` is the number of all failures, including those that were not kept.
fn show_failures(failures: &[RecordFailure], all: u64, page: &mut Page) {
    for failure in failures.iter().take(SHOWN) {
        let key = failure.key.as_ref().map(|key| format!(", key {}", shortened(&key.line()))).unwrap_or_default();
        let place =
            format!("record {} ({}{key}):", count(failure.record), line_of(failure.file.as_deref(), failure.line));
        page.line(format!("  {} {}", page.paint(&place, Tone::Bad), failure.message));
    }
    let (kept, more) = (failures.len(), all.saturating_sub(failures.len().min(SHOWN) as u64));
    if more > 0 {
        let listed = if kept as u64 == all { "all".to_owned() } else { count(kept) };
        page.line(format!("  and {} more; -o json lists {listed}", count(more)));
    }
}

impl Report for ImportReport {
    fn show(&self, page: &mut Page) {
        let counts = listed(&[
            (self.stored, "stored", true),
            (self.repeated, "imported before", false),
            (self.unchanged, "unchanged", false),
            (self.kept, "kept", false),
            (self.expired, "expired", false),
            (self.failed, "failed", false),
        ]);
        let (records, rate) = (plural(self.records, "record"), rate(self.elapsed_ms, self.per_second));
        page.line(format!("{records}: {counts}; {} {rate}", size(self.bytes)));
        self.show_remarks(page);
        self.duplicates.show(page);
        show_failures(&self.failures, self.failed, page);
        if self.unchecked > 0 {
            let records = plural(self.unchecked, "earlier record");
            page.prose(format!(
                "{records} may have been deleted since: `--verify` checks that, with the permission `read`"
            ));
        }
        if !self.outdated && !self.complete {
            page.line("the import is not complete: the same command continues from here");
        } else if !self.outdated && self.again() {
            page.line("the same command retries the failed records");
        }
    }
}

impl Report for VerifyReport {
    fn show(&self, page: &mut Page) {
        let counts = listed(&[
            (self.matching, "matching", true),
            (self.different, "different", true),
            (self.missing, "missing", true),
            (self.expired, "expired", false),
            (self.failed, "failed", false),
        ]);
        page.line(format!("{}: {counts}; {}", plural(self.records, "record"), rate(self.elapsed_ms, self.per_second)));
        self.duplicates.show(page);
        show_failures(&self.failures, self.wrong() + self.failed, page);
        if !self.complete {
            page.line("the verification is not complete");
        }
    }
}

impl Report for ImportPreview {
    fn show(&self, page: &mut Page) {
        let counts = listed(&[(self.records - self.failed, "valid", true), (self.failed, "malformed", false)]);
        page.line(format!("{}: {counts}; {}; nothing was written", plural(self.records, "record"), size(self.bytes)));
        if !self.first_keys.is_empty() {
            let keys: Vec<String> = self.first_keys.iter().map(|key| shortened(&key.line())).collect();
            page.line(format!("first keys: {}", keys.join(", ")));
        }
        self.duplicates.show(page);
        show_failures(&self.failures, self.failed, page);
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    fn failure(record: u64, line: u64, key: Option<&'static str>, kind: Problem, message: &str) -> RecordFailure {
        let (key, message, again) = (key.map(|key| Blob(key.into())), message.to_owned(), kind != Problem::Malformed);
        RecordFailure { record, file: None, line, key, kind, message, again }
    }

    pub fn report() -> ImportReport {
        let malformed = failure(3, 4, None, Problem::Malformed, "not a JSON object");
        let refused = failure(8, 9, Some("bash"), Problem::Request(Kind::Refused), "too many siblings");
        ImportReport {
            bucket: NamedBucket::plain("packages"),
            file: "p.jsonl".to_owned(),
            files: vec!["p.jsonl".to_owned()],
            complete: true,
            records: 63_439,
            stored: 63_438,
            failed: 2,
            carried: 1,
            failures: vec![malformed, refused],
            bytes: 3 << 20,
            elapsed_ms: 12_300,
            per_second: 5_157,
            may_be_incomplete: true,
            ..ImportReport::default()
        }
    }

    pub fn verification() -> VerifyReport {
        let different = failure(2, 2, Some("bash"), Problem::Different, "another value is stored");
        VerifyReport {
            bucket: NamedBucket::plain("packages"),
            file: "p.jsonl".to_owned(),
            files: vec!["p.jsonl".to_owned()],
            complete: true,
            records: 63_440,
            matching: 63_439,
            different: 1,
            failures: vec![different],
            elapsed_ms: 12_300,
            per_second: 5_157,
            may_be_incomplete: true,
            ..VerifyReport::default()
        }
    }

    pub fn preview() -> ImportPreview {
        ImportPreview {
            file: "p.jsonl".to_owned(),
            files: vec!["p.jsonl".to_owned()],
            records: 3,
            first_keys: vec![Blob("bash".into()); 2],
            bytes: 2048,
            failed: 1,
            failures: report().failures[..1].to_vec(),
            duplicates: Duplicates { records: 1, first_line: Some(2), ..Duplicates::default() }.into(),
        }
    }

    #[test]
    fn each_report_mentions_duplicate_keys() {
        let imported = ImportReport { duplicates: preview().duplicates, ..report() };
        let verified = VerifyReport { duplicates: preview().duplicates, ..verification() };
        for text in [preview().text(), imported.text(), verified.text()] {
            assert!(text.contains("has 1 record with the key of an earlier record"), "{text}");
        }
    }

    #[test]
    fn an_import_lists_what_failed() {
        let expected = "\
63,439 records: 63,438 stored, 2 failed; 3.0 MiB in 12.30 s (5,157 records/s)
1 failure from an earlier run
  record 3 (line 4): not a JSON object
  record 8 (line 9, key bash): too many siblings
the same command retries the failed records
";
        assert_eq!(report().text(), expected);
    }

    #[test]
    fn a_long_list_of_failures_is_cut() {
        let failures = vec![report().failures[1].clone(); 25];
        let text = ImportReport { failed: 25, failures, ..report() }.text();
        assert!(text.contains("  and 5 more; -o json lists all\n"), "{text}");
        let failures = vec![verification().failures[0].clone(); 25];
        let text = VerifyReport { different: 3_000, failures, ..verification() }.text();
        assert!(text.contains("  and 2,980 more; -o json lists 25\n"), "{text}");
    }

    #[test]
    fn keys_that_existed_are_mentioned() {
        let again = ImportReport { repeated: 5, with_siblings: 2, failures: Vec::new(), failed: 0, ..report() };
        let text = again.text();
        assert!(
            text.contains("2 records added a sibling to an existing value: --replace overwrites instead\n"),
            "{text}"
        );
        assert!(text.contains("--replace writes them again"), "{text}");
        let export = ImportReport { is_export: true, ..again.clone() }.text();
        assert!(!export.contains("--replace writes them again"), "{export}");
        let interrupted = ImportReport { complete: false, skipped: 7, ..again };
        let text = interrupted.text();
        assert!(text.contains("resumed after 7 records") && text.ends_with("continues from here\n"), "{text}");
        let text = ImportReport { outdated: true, ..interrupted }.text();
        assert!(!text.contains("continues from here"), "{text}");
    }

    #[test]
    fn one_record_and_no_time_read_well() {
        let one = ImportReport { with_siblings: 1, per_second: 1, ..report() }.text();
        assert!(one.contains("1 record added a sibling") && one.contains("(1 record/s)"), "{one}");
        let none = ImportReport { elapsed_ms: 0, per_second: 2_000, ..report() }.text();
        assert!(none.contains("3.0 MiB in less than 1 ms\n"), "{none}");
    }

    #[test]
    fn a_verification_lists_the_differences() {
        let expected = "\
63,440 records: 63,439 matching, 1 different, 0 missing; in 12.30 s (5,157 records/s)
  record 2 (line 2, key bash): another value is stored
";
        assert_eq!(verification().text(), expected);
    }
}
