//! How reports and their advice name buckets and keys.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::bucket_type::TypeProperties;
use starling_core::name::{BucketName, BucketType, ObjectKey};

use crate::blob::Blob;

// Reports flatten these fields into their own. A doc comment would become the description of those reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NamedBucket {
    #[serde(rename = "bucket")]
    pub name: String,
    #[schemars(with = "Option<String>", description = describe_type_field())]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket_type: Option<BucketType>,
}

impl NamedBucket {
    pub fn of(bucket: &BucketName) -> NamedBucket {
        NamedBucket { name: bucket.to_string(), bucket_type: bucket.explicit_type() }
    }

    pub fn plain(name: &str) -> NamedBucket {
        NamedBucket { name: name.to_owned(), bucket_type: None }
    }

    pub fn properties(&self) -> &'static TypeProperties {
        self.bucket_type.unwrap_or_default().properties()
    }
}

/// The same text as [`BucketName::label`].
impl fmt::Display for NamedBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.bucket_type.map_or(Ok(()), |bucket_type| write!(f, " ({bucket_type})"))
    }
}

/// The description of a field `bucket_type` in a JSON schema.
pub fn describe_type_field() -> String {
    let types = BucketType::choices(|row| row.name != BucketType::Default.as_str());
    format!("{types}; absent for a bucket of plain values.")
}

/// A command for a key that can be pasted into a shell: `starling get carts alice`, or `starling maps get carts alice`.
/// For a lock, the command is always `starling lock show`.
pub fn key_command(verb: &str, key: &ObjectKey) -> String {
    let (bucket, key) = (key.bucket(), Blob(key.key().clone()).shell_word());
    let name = Blob::of_text(bucket.as_str()).shell_word();
    match (bucket.properties().command, bucket.explicit_type()) {
        (Some(command), _) if bucket.properties().holds_locks() => {
            format!("starling {command} show {key} --bucket {name}")
        }
        (Some(command), _) => format!("starling {command} {verb} {name} {key}"),
        (None, Some(bucket_type)) => format!("starling {verb} --type {bucket_type} {name} {key}"),
        (None, None) => format!("starling {verb} {name} {key}"),
    }
}

/// The advice for an application that does not want to resolve siblings.
pub fn how_to_overwrite(bucket: &NamedBucket) -> String {
    let of_type = bucket.bucket_type.map(|bucket_type| format!(" --type {bucket_type}")).unwrap_or_default();
    format!(
        "if the last write should always win, run `starling bucket overwrite {}{of_type}`",
        Blob::of_text(&bucket.name).shell_word()
    )
}
