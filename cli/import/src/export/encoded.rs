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
    if Escapes::of(value).allow_text(value.len()) {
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

/// The numbers of special characters in a text.
#[derive(Debug, Clone, Copy, Default)]
pub struct Escapes {
    /// Quotes and backslashes. Their escape adds one character.
    quotes: usize,
    /// Line breaks and tabs. Their escape adds one character too.
    breaks_and_tabs: usize,
    /// Other control characters. Their escape adds five characters (`\u0001`).
    controls: usize,
}

impl Escapes {
    pub fn of(text: &[u8]) -> Escapes {
        let mut escapes = Escapes::default();
        // Counters of one byte, and tests without branches, let the compiler use SIMD instructions.
        for chunk in text.chunks(128) {
            let (mut quotes, mut breaks_and_tabs, mut controls) = (0_u8, 0_u8, 0_u8);
            for &byte in chunk {
                let is_space = (byte == b'\n') | (byte == b'\r') | (byte == b'\t');
                quotes += u8::from((byte == b'"') | (byte == b'\\'));
                breaks_and_tabs += u8::from(is_space);
                controls += u8::from(((byte < 0x20) | (byte == 0x7f)) & !is_space);
            }
            escapes.quotes += usize::from(quotes);
            escapes.breaks_and_tabs += usize::from(breaks_and_tabs);
            escapes.controls += usize::from(controls);
        }
        escapes
    }

    pub fn has_no_control_characters(self) -> bool {
        self.breaks_and_tabs + self.controls == 0
    }

    /// Whether a value of this length is written as text, if it is UTF-8.
    pub fn allow_text(self, length: usize) -> bool {
        self.controls <= length / 16
            && length + self.quotes + self.breaks_and_tabs + 5 * self.controls <= MAX_TEXT_BYTES
    }
}
