//! The names and the types of buckets.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{InvalidName, MAX_BUCKET_BYTES};

/// Follows the type in an encoded name. No name contains it.
const END_OF_TYPE: char = '\0';

/// A namespace of keys with common settings. Buckets of different types are different buckets, even if they have the same name.
///
/// Conversions from text give the default type, and conversions to text leave the type out. Messages and records encode
/// the default type as the name alone, and other types as the type, a zero byte and the name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketName {
    bucket_type: BucketType,
    name: Box<str>,
}

/// A namespace of buckets that hold one kind of value. The types are ordered by name, as their records are on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(into = "&str", try_from = "String")]
#[non_exhaustive]
pub enum BucketType {
    Counters,
    /// Values that Starling does not interpret.
    #[default]
    Default,
    Locks,
    Maps,
    Sets,
    /// Linearizable keys.
    Strict,
}

/// The name of a bucket type that this build does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("there is no such bucket type; the types are `default`, `counters`, `sets`, `maps`, `strict` and `locks`")]
pub struct UnknownBucketType;

impl BucketName {
    /// The name without the type.
    pub fn as_str(&self) -> &str {
        &self.name
    }

    pub fn bucket_type(&self) -> BucketType {
        self.bucket_type
    }

    /// Whether the bucket has another type than the default.
    pub fn is_typed(&self) -> bool {
        self.bucket_type != BucketType::Default
    }

    /// Whether the bucket holds counters, sets or maps.
    pub fn is_mergeable(&self) -> bool {
        self.is_typed() && !self.is_strict()
    }

    /// Whether the keys of the bucket are linearizable. Locks are strict keys too.
    pub fn is_strict(&self) -> bool {
        matches!(self.bucket_type, BucketType::Strict | BucketType::Locks)
    }

    /// The bucket of that type with the same name.
    pub fn with_type(self, bucket_type: BucketType) -> BucketName {
        BucketName { bucket_type, ..self }
    }

    /// The bucket as arguments of the CLI: `carts`, or `views --type counters`.
    pub fn as_arguments(&self) -> String {
        if self.is_typed() { format!("{self} --type {}", self.bucket_type) } else { self.to_string() }
    }

    /// The bucket in a message for people: `carts`, or `views (counters)`.
    pub fn label(&self) -> String {
        if self.is_typed() { format!("{self} ({})", self.bucket_type) } else { self.to_string() }
    }
}

impl TryFrom<String> for BucketName {
    type Error = InvalidName;

    fn try_from(name: String) -> Result<BucketName, InvalidName> {
        if !(1..=MAX_BUCKET_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
            return Err(InvalidName::Bucket);
        }
        Ok(BucketName { bucket_type: BucketType::Default, name: name.into() })
    }
}

impl FromStr for BucketName {
    type Err = InvalidName;

    fn from_str(name: &str) -> Result<BucketName, InvalidName> {
        name.to_owned().try_into()
    }
}

impl From<BucketName> for String {
    fn from(bucket: BucketName) -> String {
        bucket.name.into()
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl fmt::Debug for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BucketName").field(&self.label()).finish()
    }
}

impl Serialize for BucketName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.is_typed() {
            return serializer
                .serialize_str(&[self.bucket_type.as_str(), END_OF_TYPE.encode_utf8(&mut [0]), &self.name].concat());
        }
        serializer.serialize_str(&self.name)
    }
}

impl<'de> Deserialize<'de> for BucketName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<BucketName, D::Error> {
        let text = String::deserialize(deserializer)?;
        let Some((bucket_type, name)) = text.split_once(END_OF_TYPE) else {
            return text.try_into().map_err(de::Error::custom);
        };
        let bucket_type = bucket_type.parse().map_err(de::Error::custom)?;
        Ok(BucketName::from_str(name).map_err(de::Error::custom)?.with_type(bucket_type))
    }
}

impl BucketType {
    pub const ALL: &[BucketType] = &[
        BucketType::Default,
        BucketType::Counters,
        BucketType::Sets,
        BucketType::Maps,
        BucketType::Strict,
        BucketType::Locks,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            BucketType::Counters => "counters",
            BucketType::Default => "default",
            BucketType::Locks => "locks",
            BucketType::Maps => "maps",
            BucketType::Sets => "sets",
            BucketType::Strict => "strict",
        }
    }
}

impl FromStr for BucketType {
    type Err = UnknownBucketType;

    fn from_str(name: &str) -> Result<BucketType, UnknownBucketType> {
        BucketType::ALL.iter().copied().find(|known| known.as_str() == name).ok_or(UnknownBucketType)
    }
}

impl TryFrom<String> for BucketType {
    type Error = UnknownBucketType;

    fn try_from(name: String) -> Result<BucketType, UnknownBucketType> {
        name.parse()
    }
}

impl From<BucketType> for &'static str {
    fn from(bucket_type: BucketType) -> &'static str {
        bucket_type.as_str()
    }
}

impl fmt::Display for BucketType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    /// Names are part of the protocol and of stored settings. If this test fails, fix the code and not the test.
    #[test]
    fn encoded_names_are_frozen() {
        let plain: BucketName = "a/b".parse().unwrap();
        let encodings: [(_, &[u8]); 2] =
            [(plain.clone(), b"\x03a/b"), (plain.with_type(BucketType::Sets), b"\x08sets\0a/b")];
        for (bucket, bytes) in encodings {
            assert_eq!(codec::encode(&bucket), bytes);
            assert_eq!(codec::decode::<BucketName>(bytes, 99, "a name").unwrap(), bucket);
        }
    }

    #[test]
    fn text_cannot_name_a_type() {
        assert!("sets\0a".parse::<BucketName>().is_err());
    }

    #[test]
    fn types_are_ordered_by_their_names() {
        let mut types = BucketType::ALL.to_vec();
        types.sort();
        assert!(types.is_sorted_by_key(|bucket_type| bucket_type.as_str()));
    }
}
