//! The value of a sibling.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::metadata::Metadata;
use crate::request::ValueHash;
use crate::wall::WallTime;

/// What a write stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    Live(Bytes),
    Tombstone,
    /// A value that expires at `until`.
    Expiring {
        bytes: Bytes,
        until: WallTime,
    },
    /// A value with metadata. Earlier releases cannot decode it.
    Annotated {
        bytes: Bytes,
        until: Option<WallTime>,
        /// Boxed, so that other values do not grow.
        metadata: Box<Metadata>,
    },
}

impl Value {
    /// A value in the simplest form that holds these parts.
    pub fn new(bytes: Bytes, until: Option<WallTime>, metadata: Metadata) -> Value {
        match until {
            _ if !metadata.is_empty() => Value::Annotated { bytes, until, metadata: Box::new(metadata) },
            Some(until) => Value::Expiring { bytes, until },
            None => Value::Live(bytes),
        }
    }

    /// The same value with this expiry time. A tombstone has none.
    pub fn expiring_at(self, until: WallTime) -> Value {
        match self {
            Value::Live(bytes) | Value::Expiring { bytes, .. } => Value::Expiring { bytes, until },
            Value::Annotated { bytes, metadata, .. } => Value::Annotated { bytes, until: Some(until), metadata },
            Value::Tombstone => Value::Tombstone,
        }
    }

    /// The same value, which never expires.
    pub fn without_expiry(self) -> Value {
        match self {
            Value::Live(bytes) | Value::Expiring { bytes, .. } => Value::Live(bytes),
            Value::Annotated { bytes, metadata, .. } => Value::Annotated { bytes, until: None, metadata },
            Value::Tombstone => Value::Tombstone,
        }
    }

    /// Without the expiry time: each node that a retry reaches computes another one.
    pub fn hash(&self) -> ValueHash {
        match self {
            Value::Live(bytes) | Value::Expiring { bytes, .. } => ValueHash::of_live(bytes),
            Value::Annotated { bytes, metadata, .. } => ValueHash::of_annotated(bytes, metadata),
            Value::Tombstone => ValueHash::of_tombstone(),
        }
    }

    /// The user data, expired or not; none for a tombstone.
    pub fn bytes(&self) -> Option<&Bytes> {
        match self {
            Value::Live(bytes) | Value::Expiring { bytes, .. } | Value::Annotated { bytes, .. } => Some(bytes),
            Value::Tombstone => None,
        }
    }

    /// The expiry time, if there is one.
    pub fn until(&self) -> Option<WallTime> {
        match self {
            Value::Expiring { until, .. } => Some(*until),
            Value::Annotated { until, .. } => *until,
            Value::Live(_) | Value::Tombstone => None,
        }
    }

    pub fn metadata(&self) -> Option<&Metadata> {
        match self {
            Value::Annotated { metadata, .. } => Some(metadata),
            Value::Live(_) | Value::Expiring { .. } | Value::Tombstone => None,
        }
    }

    /// Whether it is a value without an expiry time.
    pub fn is_permanent(&self) -> bool {
        self.bytes().is_some() && self.until().is_none()
    }

    /// Bytes of user data, with its metadata.
    pub fn size(&self) -> usize {
        self.bytes().map_or(0, Bytes::len) + self.metadata().map_or(0, |metadata| metadata.as_bytes().len())
    }

    /// Without user data and metadata.
    pub(super) fn outline(&self) -> Value {
        self.bytes().map_or(Value::Tombstone, |_| Value::new(Bytes::new(), self.until(), Metadata::default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(content_type: &str) -> Value {
        Value::new("{}".into(), None, Metadata::new([("content-type", content_type)]).unwrap())
    }

    #[test]
    fn a_value_without_metadata_has_a_form_that_earlier_releases_know() {
        assert_eq!(typed("application/octet-stream"), Value::Live("{}".into()));
        let expiring = typed("text/plain").expiring_at(WallTime(5));
        assert_eq!(expiring.outline(), Value::Expiring { bytes: Bytes::new(), until: WallTime(5) });
    }

    #[test]
    fn other_metadata_makes_another_write_and_another_expiry_time_does_not() {
        assert_ne!(typed("text/plain").hash(), typed("application/json").hash());
        assert_eq!(typed("text/plain").hash(), typed("text/plain").expiring_at(WallTime(5)).hash());
    }

    #[test]
    fn metadata_counts_towards_the_size_and_expires_with_its_value() {
        assert_eq!(typed("a/b").size(), "{}content-type:a/b\n".len());
        assert!(typed("a/b").is_permanent() && !typed("a/b").expiring_at(WallTime(5)).is_permanent());
        assert!(!Value::Tombstone.is_permanent());
    }
}
