//! The names of buckets.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{InvalidName, MAX_BUCKET_BYTES};
use crate::bucket_type::{BucketType, RulesSource, TypeProperties};

/// Follows the type in an encoded name. No name contains it.
const END_OF_TYPE: char = '\0';
const TABLE_CATALOG: &str = "$tables";

/// A namespace of keys with common settings. Buckets of different types are different buckets, even if they have the same name.
///
/// Conversions from text give the default type, and conversions to text leave the type out. Messages and records encode
/// the default type as the name alone, and other types as the type, a zero byte and the name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketName {
    bucket_type: BucketType,
    name: Box<str>,
}

impl BucketName {
    /// Whether nodes keep their own keys in this bucket. Clients cannot write to it, and lists of buckets omit it.
    #[doc(hidden)]
    pub fn is_internal(&self) -> bool {
        crate::index::Catalog::is_stored_in(self)
            || crate::transaction::Transaction::names_are_stored_in(self)
            || self.is_table_catalog()
    }

    /// The internal bucket with the definitions of tables.
    #[doc(hidden)]
    pub fn table_catalog() -> BucketName {
        BucketName { bucket_type: BucketType::OrderedStrict, name: TABLE_CATALOG.into() }
    }

    #[doc(hidden)]
    pub fn is_table_catalog(&self) -> bool {
        self.bucket_type == BucketType::OrderedStrict && self.as_str() == TABLE_CATALOG
    }

    /// The name without the type.
    pub fn as_str(&self) -> &str {
        &self.name
    }

    pub fn bucket_type(&self) -> BucketType {
        self.bucket_type
    }

    /// The bucket's type, or None for the default type, which encodings, URLs and commands omit.
    pub fn explicit_type(&self) -> Option<BucketType> {
        Some(self.bucket_type).filter(|of| *of != BucketType::Default)
    }

    #[doc(hidden)]
    #[inline]
    pub fn properties(&self) -> &'static TypeProperties {
        self.bucket_type.properties()
    }

    /// The name under which to look up this bucket's rules in a layout.
    #[doc(hidden)]
    pub fn rules_owner(&self) -> Cow<'_, BucketName> {
        match self.properties().rules {
            RulesSource::Own | RulesSource::Cluster => Cow::Borrowed(self),
            RulesSource::PlainBucket => Cow::Owned(self.clone().with_type(BucketType::Default)),
        }
    }

    /// All buckets with the same [`rules_owner`](BucketName::rules_owner), including this bucket.
    #[doc(hidden)]
    pub fn sharing_rules(&self) -> Vec<BucketName> {
        let namesakes = BucketType::ALL.iter().map(|of| self.clone().with_type(*of));
        namesakes.filter(|other| other.rules_owner() == self.rules_owner()).collect()
    }

    /// The bucket of that type with the same name.
    pub fn with_type(self, bucket_type: BucketType) -> BucketName {
        BucketName { bucket_type, ..self }
    }

    /// The bucket as arguments of the CLI: `carts`, or `views --type counters`.
    pub fn as_arguments(&self) -> String {
        self.explicit_type().map_or_else(|| self.to_string(), |of| format!("{self} --type {of}"))
    }

    /// The bucket in a message for people: `carts`, or `views (counters)`.
    pub fn label(&self) -> String {
        self.explicit_type().map_or_else(|| self.to_string(), |of| format!("{self} ({of})"))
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
        if let Some(of) = self.explicit_type() {
            return serializer.serialize_str(&[of.as_str(), END_OF_TYPE.encode_utf8(&mut [0]), &self.name].concat());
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
