//! Deserializers whose errors name their field. serde's own errors quote the value instead.

use serde::de::{self, Deserialize, Deserializer};

macro_rules! fields {
    ($($function:ident: $message:literal,)*) => {$(
        pub fn $function<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
            T::deserialize(deserializer).map_err(|_| de::Error::custom($message))
        }
    )*};
}

/// Optional fields that refuse null. `JSON.stringify` turns `NaN` into null, which must not drop a bound or a name.
macro_rules! non_null_fields {
    ($($function:ident: $message:literal,)*) => {$(
        pub fn $function<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
            T::deserialize(deserializer).map(Some).map_err(|_| de::Error::custom($message))
        }
    )*};
}

// `parse_body` shows a message only if it begins with a backtick.
fields! {
    action: "`action` must be put, delete, add or check",
    bucket_type: "`type` must be `strict` or `ordered-strict`",
    bucket: "`bucket` must be a string",
    key: "`key` must be a string, or an object with `utf8` or valid `base64`",
    value: "`value` must be a string, or an object with `utf8` or valid `base64`",
    metadata: "`metadata` must be an object of strings",
    ttl: "`ttl` must be a string, such as \"30m\"",
    by: "`by` must be an integer of 64 bits",
    context: "`context` must be a string",
}

non_null_fields! {
    name: "`name` must be a string, or be left out",
    min: "`min` must be an integer of 64 bits, or be left out",
    max: "`max` must be an integer of 64 bits, or be left out",
}

/// `false` is refused, because it could mean the opposite condition or no condition.
pub fn condition<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let message = "`if_absent` and `if_exists` must be true: use the other field for the opposite condition, or \
                   neither for no condition";
    bool::deserialize(deserializer).ok().filter(|is_set| *is_set).ok_or_else(|| de::Error::custom(message))
}
