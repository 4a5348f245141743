//! The result of `delete-all`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{count, latency, plural};

use crate::output::{Kind, Page, Report, Tone};

/// How many keys or failures the text output shows.
const SHOWN: usize = 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DeleteAllReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The prefix of the keys.
    pub prefix: Blob,
    /// With `--dry-run`, nothing was deleted.
    pub dry_run: bool,
    /// The number of keys with this prefix that have a value.
    pub found: u64,
    /// How many of them were deleted.
    pub deleted: u64,
    /// With `--dry-run`: the first 1,000 of these keys.
    pub keys: Vec<Blob>,
    /// The keys that could not be deleted. The command ends after 20 of them. The exit code is then 4 if the outcome of
    /// one is unknown, otherwise 1.
    pub failures: Vec<NotDeleted>,
    /// The duration of the command.
    pub elapsed_ms: u64,
    /// `true` if unreachable members may have acknowledged writes that the command has not seen; otherwise absent. A
    /// deletion without failures then exits with 4.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NotDeleted {
    pub key: Blob,
    /// Why the key was not deleted.
    pub kind: Kind,
    /// For people.
    pub message: String,
}

impl Report for DeleteAllReport {
    fn show(&self, page: &mut Page) {
        if self.dry_run {
            return show_dry_run(self.found, &self.keys, "keys", page);
        }
        let took = latency(Duration::from_millis(self.elapsed_ms));
        let part = if self.deleted == self.found { String::new() } else { format!("{} of ", count(self.deleted)) };
        page.line(format!("deleted {part}{} in {took}", plural(self.found, "key")));
        show_failures(&self.failures, page);
    }
}

/// `listing` is the command that lists all these keys.
pub fn show_dry_run(found: u64, keys: &[Blob], listing: &str, page: &mut Page) {
    page.line(format!("{} would be deleted", plural(found, "key")));
    keys.iter().take(SHOWN).for_each(|key| page.line(format!("  {}", key.line())));
    show_more(found, &format!(": `starling {listing}` lists them"), page);
}

pub fn show_failures(failures: &[NotDeleted], page: &mut Page) {
    for NotDeleted { key, message, .. } in failures.iter().take(SHOWN) {
        page.line(format!("  {} {message}", page.paint(&format!("{}:", key.line()), Tone::Bad)));
    }
    show_more(failures.len() as u64, "", page);
}

fn show_more(all: u64, where_to_look: &str, page: &mut Page) {
    let more = all.saturating_sub(SHOWN as u64);
    if more > 0 {
        page.line(format!("  and {} more{where_to_look}", count(more)));
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn dry() -> DeleteAllReport {
        let keys = vec![Blob("al".into()), Blob("alice".into())];
        let (bucket, prefix, failures) = (NamedBucket::plain("carts"), Blob("al".into()), Vec::new());
        DeleteAllReport {
            bucket,
            prefix,
            dry_run: true,
            found: 2,
            deleted: 0,
            keys,
            failures,
            elapsed_ms: 3,
            may_be_incomplete: false,
        }
    }

    pub fn done() -> DeleteAllReport {
        let failure = NotDeleted {
            key: Blob("alice".into()),
            kind: Kind::OutcomeUnknown,
            message: "write quorum not met, outcome unknown: 1 of 2 acknowledged".to_owned(),
        };
        DeleteAllReport {
            dry_run: false,
            deleted: 1,
            keys: Vec::new(),
            failures: vec![failure],
            may_be_incomplete: true,
            ..dry()
        }
    }

    #[test]
    fn a_dry_run_lists_the_keys() {
        assert_eq!(dry().text(), "2 keys would be deleted\n  al\n  alice\n");
        let many = DeleteAllReport { found: 1_022, keys: vec![Blob("k".into()); 30], ..dry() };
        assert!(many.text().ends_with("  and 1,002 more: `starling keys` lists them\n"));
    }

    #[test]
    fn a_key_that_could_not_be_deleted_is_listed_with_the_reason() {
        let expected =
            "deleted 1 of 2 keys in 3.0 ms\n  alice: write quorum not met, outcome unknown: 1 of 2 acknowledged\n";
        assert_eq!(done().text(), expected);
        let complete = DeleteAllReport { deleted: 2, failures: Vec::new(), ..done() };
        assert_eq!(complete.text(), "deleted 2 keys in 3.0 ms\n");
    }
}
