//! The result of `query`.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use serde_json::value::RawValue;
use starling_admin::bucket_names::NamedBucket;
use starling_client::index::{Match, Scalar};
use starling_core::name::BucketName;

use crate::output::{Page, Report};
use crate::report::range::RangeEntry;

/// A query without a match exits with 0. If a read fails after some entries, the command prints those entries with a cursor,
/// and then the failure.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct QueryReport {
    #[serde(flatten)]
    bucket: NamedBucket,
    /// The name of the index.
    index: String,
    /// Sorted by term, and then by key. A key occurs once for each of its terms that matches. Empty with `--count`.
    entries: Vec<QueryEntry>,
    /// The number of matches, up to `--limit`.
    pub count: u64,
    /// The text for `--cursor` if more matches may follow; otherwise, and with `--count`, `null`.
    pub next: Option<String>,
    /// `true` if unreachable members may have acknowledged writes that the result lacks; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct QueryEntry {
    /// The values of the index's fields. Numbers keep all their digits. Empty with `--left-out`.
    term: Vec<ExactScalar>,
    #[serde(flatten)]
    entry: RangeEntry,
}

/// Raw JSON, because a float would round long numbers.
#[derive(Debug, Serialize)]
struct ExactScalar(Box<RawValue>);

impl QueryReport {
    pub fn new(bucket: &BucketName, index: &str) -> QueryReport {
        QueryReport { bucket: NamedBucket::of(bucket), index: index.to_owned(), ..QueryReport::default() }
    }
}

impl QueryEntry {
    pub fn of(found: &Match) -> QueryEntry {
        QueryEntry { term: found.term.iter().map(ExactScalar::of).collect(), entry: RangeEntry::of(&found.entry) }
    }
}

impl ExactScalar {
    fn of(scalar: &Scalar) -> ExactScalar {
        ExactScalar(RawValue::from_string(scalar.to_string()).expect("a scalar is displayed as JSON"))
    }
}

impl JsonSchema for ExactScalar {
    fn schema_name() -> Cow<'static, str> {
        "Scalar".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": ["string", "number", "boolean", "null"]})
    }
}

/// The text of `--count`. Entries are printed as they arrive.
impl Report for QueryReport {
    fn show(&self, page: &mut Page) {
        page.line(self.count.to_string());
    }
}

impl Report for QueryEntry {
    fn show(&self, page: &mut Page) {
        self.entry.show(page);
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::output::json_line;
    use crate::report::range::tests::entry;

    pub fn report() -> QueryReport {
        let found = QueryEntry { term: vec![ExactScalar::of(&Scalar::from(21))], entry: entry(&[r#"{"celsius":21}"#]) };
        QueryReport { entries: vec![found], count: 1, ..QueryReport::new(&"readings".parse().unwrap(), "by-celsius") }
    }

    #[test]
    fn a_long_number_in_a_term_keeps_its_digits() {
        let term = vec![ExactScalar::of(&Scalar::from_json("1.00000000000000000001").unwrap())];
        let line = json_line(&QueryEntry { term, entry: entry(&[]) });
        assert!(line.starts_with(r#"{"term":[1.00000000000000000001],"key":"#), "{line}");
    }
}
