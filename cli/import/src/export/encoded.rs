//! Bytes in an export: `{"utf8": "…"}` or `{"base64": "…"}`.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The longest value that is written as text, including its escapes. The rest of a line is left for the key.
const MAX_TEXT_BYTES: usize = 22 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoded<'a> {
    Utf8(Cow<'a, str>),
    Base64(String),
}

/// Writes all valid UTF-8 as text.
pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    let text = str::from_utf8(bytes).map(|text| Encoded::Utf8(text.into()));
    text.unwrap_or_else(|_| Encoded::Base64(STANDARD.encode(bytes))).serialize(serializer)
}

/// Writes even UTF-8 as base64 if it has many control characters, or if its escapes would not fit a line.
pub fn serialize_value<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    if is_written_as_text(value) {
        serialize(value, serializer)
    } else {
        Encoded::Base64(STANDARD.encode(value)).serialize(serializer)
    }
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    match Encoded::deserialize(deserializer)? {
        Encoded::Utf8(text) => Ok(text.into_owned().into()),
        Encoded::Base64(text) => STANDARD.decode(text).map(Bytes::from).map_err(de::Error::custom),
    }
}

fn is_written_as_text(value: &[u8]) -> bool {
    let is_short_escape = |byte: &&u8| matches!(byte, b'"' | b'\\' | b'\n' | b'\r' | b'\t');
    let escapes = value.iter().filter(is_short_escape).count();
    let controls = value.iter().filter(|byte| byte.is_ascii_control() && !is_short_escape(byte)).count();
    // Escaping adds one character to a quote (`\"`), and five to a control character (`\u0001`).
    controls <= value.len() / 16 && value.len() + escapes + 5 * controls <= MAX_TEXT_BYTES
}
