//! Lists of keys and of buckets.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;

use crate::output::{Out, Page, Report};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct KeysReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// In ascending order of their bytes, without deleted and expired keys.
    pub keys: Vec<Blob>,
    /// The key to pass to `--after` if `--limit` ended the list; otherwise `null`.
    pub next: Option<Blob>,
    /// `true` if unreachable members may have acknowledged writes that the list lacks; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BucketNamesReport {
    /// The names of all buckets of one type that have keys, or had keys that were deleted.
    pub buckets: Vec<String>,
    /// `true` if unreachable members may have acknowledged writes that the list lacks; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_incomplete: bool,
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

/// `result` is the subject of the warning, such as "the list".
pub fn warn_if_incomplete(may_be_incomplete: bool, result: &str, out: &Out) {
    if may_be_incomplete {
        out.warn(format!(
            "{result} may be incomplete: the unreachable members could have acknowledged writes on their own. Repeat the \
             command when `starling cluster status` shows that they are back"
        ));
    }
}

#[cfg(test)]
pub mod tests {
    use bytes::Bytes;

    use super::*;

    pub fn keys() -> KeysReport {
        let keys = vec![Blob("alice".into()), Blob(Bytes::from_static(b"\xff"))];
        KeysReport { bucket: NamedBucket::plain("carts"), keys, next: Some(Blob("b".into())), may_be_incomplete: true }
    }

    pub fn buckets() -> BucketNamesReport {
        BucketNamesReport { buckets: vec!["a".to_owned(), "b".to_owned()], may_be_incomplete: true }
    }

    #[test]
    fn names_are_listed_one_per_line() {
        assert_eq!(keys().text(), "alice\n\\xff\n");
        assert_eq!(buckets().text(), "a\nb\n");
    }
}
