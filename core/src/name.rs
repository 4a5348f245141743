//! Names that people choose. Each is checked once, when it enters the program.

mod bucket;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

pub use self::bucket::BucketName;
pub use crate::bucket_type::{BucketType, UnknownBucketType};
use crate::range::group_of;
use crate::token::{RingPosition, Token};

/// Longest name of a node or a zone, in bytes (a DNS label's limit, RFC 1035 section 2.3.4).
pub const MAX_LABEL_BYTES: usize = 63;
/// Longest bucket name, in bytes.
pub const MAX_BUCKET_BYTES: usize = 255;
/// Longest name of a bucket that clients can write to. Stored data may contain longer names, which stay readable.
pub const MAX_WRITTEN_BUCKET_BYTES: usize = 128;
/// Longest name of a user, in bytes.
pub const MAX_USER_BYTES: usize = 128;
/// Longest key, in bytes.
pub const MAX_KEY_BYTES: usize = 2048;

/// Why a name was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    #[error(
        "`{0}` is not a valid name: use 1 to {MAX_LABEL_BYTES} lower-case letters, digits, `-`, `_` or `.`, the first a letter or digit"
    )]
    Label(String),
    #[error("a bucket's name has 1 to {MAX_WRITTEN_BUCKET_BYTES} bytes of UTF-8 without control characters")]
    Bucket,
    #[error("a key has 1 to {MAX_KEY_BYTES} bytes; this one has {0}")]
    KeyLength(usize),
}

/// Text that is not a user's name. The error leaves the text out, because it may be a password in the wrong field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a user's name has 1 to {MAX_USER_BYTES} ASCII letters, digits, `.`, `_`, `-`, `@`, `+` or `|`")]
pub struct InvalidUserName;

macro_rules! checked_string {
    ($(#[$doc:meta])* $name:ident, $check:ident, $error:ty, $refusal:expr) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
        #[serde(try_from = "String")]
        pub struct $name(String);

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $name {
            type Error = $error;

            fn try_from(text: String) -> Result<Self, $error> {
                if $check(&text) { Ok($name(text)) } else { Err($refusal(text)) }
            }
        }

        impl FromStr for $name {
            type Err = $error;

            fn from_str(text: &str) -> Result<Self, $error> {
                text.to_owned().try_into()
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

checked_string! {
    /// The name of a node, unique within its cluster.
    NodeName, is_label, InvalidName, InvalidName::Label
}
checked_string! {
    /// A failure domain. The replicas of a partition lie in different zones if there are enough zones.
    Zone, is_label, InvalidName, InvalidName::Label
}
checked_string! {
    /// The name under which a region has linked another region.
    RegionName, is_label, InvalidName, InvalidName::Label
}
checked_string! {
    /// The name of a person or a program that authenticates. Most email addresses are valid names.
    UserName, is_user, InvalidUserName, |_| InvalidUserName
}
checked_string! {
    /// The name of a set of permissions.
    RoleName, is_label, InvalidName, InvalidName::Label
}

const ROOT: &str = "root";

impl UserName {
    /// The user that always exists and has all permissions. It authenticates by certificate only.
    pub fn root() -> UserName {
        UserName(ROOT.to_owned())
    }

    pub fn is_root(&self) -> bool {
        self.0 == ROOT
    }
}

fn is_label(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_' | '.');
    // A name that does not start with punctuation is safe as part of a path.
    let starts_well = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    starts_well && text.len() <= MAX_LABEL_BYTES && text.chars().all(allowed)
}

fn is_user(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '@' | '+' | '|');
    (1..=MAX_USER_BYTES).contains(&text.len()) && text.chars().all(allowed)
}

/// The full name of an object: a bucket, and a key in that bucket. Clones are cheap and share the precomputed token,
/// because each step of a request needs the name and the token.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(from = "KeyParts")]
pub struct ObjectKey(Arc<HashedKey>);

#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
struct HashedKey {
    parts: KeyParts,
    token: Token,
    position: RingPosition,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct KeyParts {
    bucket: BucketName,
    #[serde(deserialize_with = "checked_key")]
    key: Bytes,
}

impl ObjectKey {
    /// # Errors
    /// [`InvalidName::KeyLength`] if the key is empty or over [`MAX_KEY_BYTES`].
    pub fn new(bucket: BucketName, key: impl Into<Bytes>) -> Result<Self, InvalidName> {
        let key = key.into();
        check_key(&key)?;
        Ok(KeyParts { bucket, key }.into())
    }

    pub fn bucket(&self) -> &BucketName {
        &self.0.parts.bucket
    }

    pub fn key(&self) -> &Bytes {
        &self.0.parts.key
    }

    pub(crate) fn token(&self) -> Token {
        self.0.token
    }

    pub(crate) fn position(&self) -> RingPosition {
        self.0.position
    }
}

impl From<KeyParts> for ObjectKey {
    fn from(parts: KeyParts) -> ObjectKey {
        let token = Token::of_parts(&parts.bucket, &parts.key);
        let of_group = group_of(&parts.bucket, &parts.key).map(|group| Token::of_parts(&parts.bucket, group));
        ObjectKey(Arc::new(HashedKey { parts, token, position: RingPosition(of_group.unwrap_or(token)) }))
    }
}

impl Serialize for ObjectKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.parts.serialize(serializer)
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectKey").field("bucket", self.bucket()).field("key", self.key()).finish()
    }
}

fn check_key(key: &[u8]) -> Result<(), InvalidName> {
    if (1..=MAX_KEY_BYTES).contains(&key.len()) { Ok(()) } else { Err(InvalidName::KeyLength(key.len())) }
}

fn checked_key<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let key = Bytes::deserialize(deserializer)?;
    check_key(&key).map_err(serde::de::Error::custom)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_rejected() {
        assert!("n1".parse::<NodeName>().is_ok());
        assert!("N1".parse::<NodeName>().is_err());
        assert!("".parse::<Zone>().is_err());
        assert!("..".parse::<NodeName>().is_err());
        assert!("n".repeat(MAX_LABEL_BYTES).parse::<NodeName>().is_ok());
        assert!("n".repeat(MAX_LABEL_BYTES + 1).parse::<NodeName>().is_err());
        assert!("carts of Zürich".parse::<BucketName>().is_ok());
        assert!("a\0b".parse::<BucketName>().is_err());
        let bucket: BucketName = "b".parse().unwrap();
        assert!(ObjectKey::new(bucket.clone(), "").is_err());
        assert!(ObjectKey::new(bucket.clone(), vec![0; MAX_KEY_BYTES]).is_ok());
        assert!(ObjectKey::new(bucket, vec![0; MAX_KEY_BYTES + 1]).is_err());
    }

    #[test]
    fn an_invalid_key_is_not_decoded() {
        let forged = bincode::serialize(&("b", serde_bytes_of(&[]))).unwrap();
        assert!(bincode::deserialize::<ObjectKey>(&forged).is_err());
    }

    fn serde_bytes_of(bytes: &'static [u8]) -> Bytes {
        Bytes::from_static(bytes)
    }
}
