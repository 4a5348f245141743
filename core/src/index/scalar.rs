//! The value of an indexed field.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::value::RawValue;

use super::Number;

/// A JSON value other than an array or an object. An index sorts the types in this order, numbers by their value, and
/// text by its UTF-8 bytes. The number `7` and the text `"7"` are different.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scalar {
    Null,
    Bool(bool),
    Number(Number),
    Text(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the value of a field is a JSON string, a finite number, true, false or null")]
#[non_exhaustive]
pub struct InvalidScalar;

impl Scalar {
    /// Parses JSON, without rounding numbers. `to_string` is the inverse.
    ///
    /// # Errors
    /// [`InvalidScalar`].
    pub fn from_json(json: &str) -> Result<Scalar, InvalidScalar> {
        serde_json::from_str(json).ok().and_then(Scalar::of).ok_or(InvalidScalar)
    }

    pub(super) fn of(json: &RawValue) -> Option<Scalar> {
        match json.get().as_bytes().first()? {
            b'n' => Some(Scalar::Null),
            b'f' => Some(Scalar::Bool(false)),
            b't' => Some(Scalar::Bool(true)),
            b'"' => serde_json::from_str(json.get()).ok().map(Scalar::Text),
            b'[' | b'{' => None,
            _ => Number::parse(json.get()).map(Scalar::Number),
        }
    }
}

/// Writes JSON.
impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scalar::Null => f.write_str("null"),
            Scalar::Bool(flag) => flag.fmt(f),
            Scalar::Number(number) => number.fmt(f),
            Scalar::Text(text) => serde_json::Value::from(text.as_str()).fmt(f),
        }
    }
}

impl From<&str> for Scalar {
    fn from(text: &str) -> Scalar {
        Scalar::Text(text.to_owned())
    }
}

impl From<String> for Scalar {
    fn from(text: String) -> Scalar {
        Scalar::Text(text)
    }
}

impl From<bool> for Scalar {
    fn from(flag: bool) -> Scalar {
        Scalar::Bool(flag)
    }
}

macro_rules! from_integers {
    ($($integer:ty),*) => {$(
        impl From<$integer> for Scalar {
            fn from(integer: $integer) -> Scalar {
                Scalar::Number(Number::parse(&integer.to_string()).expect("an integer has a small exponent"))
            }
        }
    )*};
}

from_integers!(i32, i64, i128, u32, u64, usize);

/// Takes the shortest decimal that stands for the float, as JSON encoders do.
impl TryFrom<f64> for Scalar {
    type Error = InvalidScalar;

    fn try_from(float: f64) -> Result<Scalar, InvalidScalar> {
        Scalar::from_json(&float.to_string())
    }
}

/// Messages carry the JSON as a string.
impl Serialize for Scalar {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Scalar, D::Error> {
        Scalar::from_json(&String::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}
