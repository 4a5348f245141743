//! Lists of keys and of buckets.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;

use crate::output::{Page, Report};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct KeysReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// In ascending order of their bytes, without deleted and expired keys.
    pub keys: Vec<Blob>,
    /// The key to pass to `--after` if `--limit` ended the list; otherwise `null`.
    pub next: Option<Blob>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BucketNamesReport {
    /// The names of all buckets of one type that have keys, or had keys that were deleted.
    pub buckets: Vec<String>,
}

impl Report for KeysReport {
    fn show(&self, page: &mut Page) {
        self.keys.iter().for_each(|key| page.line(key.line()));
    }
}

impl Report for BucketNamesReport {
    fn show(&self, page: &mut Page) {
        self.buckets.iter().for_each(|bucket| page.line(bucket));
    }
}

#[cfg(test)]
pub mod tests {
    use bytes::Bytes;

    use super::*;

    pub fn keys() -> KeysReport {
        let keys = vec![Blob("alice".into()), Blob(Bytes::from_static(b"\xff"))];
        KeysReport { bucket: NamedBucket::plain("carts"), keys, next: Some(Blob("b".into())) }
    }

    pub fn buckets() -> BucketNamesReport {
        BucketNamesReport { buckets: vec!["a".to_owned(), "b".to_owned()] }
    }

    #[test]
    fn names_are_listed_one_per_line() {
        assert_eq!(keys().text(), "alice\n\\xff\n");
        assert_eq!(buckets().text(), "a\nb\n");
    }
}
