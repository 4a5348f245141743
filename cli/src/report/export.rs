//! The result of an export.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{latency, plural, size};

use crate::output::{Page, Report};

/// This is the output of an export into a file. An export to standard output prints only the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ExportReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The name of the file, as given.
    pub file: String,
    /// The number of keys with a value.
    pub keys: u64,
    /// The number of values. It exceeds `keys` if some keys have siblings.
    pub values: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The last key of the interrupted run that this run continued; `null` if it began with the first key.
    pub resumed_after: Option<Blob>,
    /// The duration of this run.
    pub elapsed_ms: u64,
    /// `true` if unreachable members may have acknowledged writes that the file lacks; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

impl Report for ExportReport {
    fn show(&self, page: &mut Page) {
        let (keys, values) = (plural(self.keys, "key"), plural(self.values, "value"));
        let took = latency(Duration::from_millis(self.elapsed_ms));
        page.line(format!("{keys}, {values}; {} in {}, in {took}", size(self.bytes), self.file));
        if let Some(after) = &self.resumed_after {
            page.line(format!("resumed after key {}", after.line()));
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn report() -> ExportReport {
        ExportReport {
            bucket: NamedBucket::plain("carts"),
            file: "carts.jsonl".to_owned(),
            keys: 2,
            values: 3,
            bytes: 2048,
            resumed_after: Some(Blob("alice".into())),
            elapsed_ms: 12,
            may_be_incomplete: true,
        }
    }

    #[test]
    fn an_export_shows_its_size_and_where_it_resumed() {
        let expected = "2 keys, 3 values; 2.0 KiB in carts.jsonl, in 12.0 ms\n\
                        resumed after key alice\n";
        assert_eq!(report().text(), expected);
    }
}
