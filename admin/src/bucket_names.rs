//! How reports and their advice name buckets and keys.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::name::{BucketName, BucketType, ObjectKey};

use crate::blob::Blob;

// Reports flatten these fields into their own. A doc comment would become the description of those reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NamedBucket {
    #[serde(rename = "bucket")]
    pub name: String,
    /// `counters`, `sets`, `maps`, `strict` or `locks`; absent for a bucket of plain values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket_type: Option<&'static str>,
}

impl NamedBucket {
    pub fn of(bucket: &BucketName) -> NamedBucket {
        NamedBucket { name: bucket.to_string(), bucket_type: bucket.is_typed().then(|| bucket.bucket_type().as_str()) }
    }

    pub fn plain(name: &str) -> NamedBucket {
        NamedBucket { name: name.to_owned(), bucket_type: None }
    }
}

/// The same text as [`BucketName::label`].
impl fmt::Display for NamedBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.bucket_type.map_or(Ok(()), |bucket_type| write!(f, " ({bucket_type})"))
    }
}

/// A command for a key that can be pasted into a shell: `starling get carts alice`, or `starling maps get carts alice`.
/// For a lock, the command is always `starling lock show`.
pub fn key_command(verb: &str, key: &ObjectKey) -> String {
    let (bucket, key) = (key.bucket(), Blob(key.key().clone()).shell_word());
    if bucket.bucket_type() == BucketType::Locks {
        return format!("starling lock show {key} --bucket {}", Blob::of_text(bucket.as_str()).shell_word());
    }
    let verb = if bucket.is_typed() { format!("{} {verb}", bucket.bucket_type()) } else { verb.to_owned() };
    format!("starling {verb} {} {key}", Blob::of_text(bucket.as_str()).shell_word())
}

/// The advice for an application that does not want to resolve siblings.
pub fn how_to_overwrite(bucket: &str) -> String {
    format!(
        "if the last write should always win, run `starling bucket overwrite {}`",
        Blob::of_text(bucket).shell_word()
    )
}
