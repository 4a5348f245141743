//! Bucket types as text.

use std::fmt;
use std::str::FromStr;

use super::{BucketType, TypeProperties};

/// The name of a bucket type that this build does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("there is no such bucket type; use {}", BucketType::choices(|_| true))]
pub struct UnknownBucketType;

impl BucketType {
    pub fn as_str(self) -> &'static str {
        self.properties().name
    }

    /// The names of the types that have a property.
    #[doc(hidden)]
    pub fn names(has_property: impl Fn(&TypeProperties) -> bool) -> Vec<&'static str> {
        BucketType::ALL.iter().map(|of| of.properties()).filter(|row| has_property(row)).map(|row| row.name).collect()
    }

    /// [`BucketType::names`] for a message: "`counters`, `sets` or `maps`".
    #[doc(hidden)]
    pub fn choices(has_property: impl Fn(&TypeProperties) -> bool) -> String {
        match BucketType::names(has_property).as_slice() {
            [] => String::new(),
            [only] => format!("`{only}`"),
            [others @ .., last] => format!("`{}` or `{last}`", others.join("`, `")),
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
