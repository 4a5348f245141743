//! Where a range or a query continues.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

/// The last key that a range has passed, or the last index entry of a query. It never expires, and it stays valid when the
/// ring changes. Its text is in URL-safe base64, as over HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor(Bytes);

/// The text is not a cursor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a cursor is the text that a page of a range or a query returned, in URL-safe base64")]
#[non_exhaustive]
pub struct InvalidCursor;

impl Cursor {
    /// Continues after this whole key, in either direction. The key need not exist.
    pub fn after_key(key: impl Into<Bytes>) -> Cursor {
        Cursor(key.into())
    }

    pub fn into_key(self) -> Bytes {
        self.0
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(&self.0))
    }
}

impl FromStr for Cursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Cursor, InvalidCursor> {
        URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty()).map(Cursor::after_key).ok_or(InvalidCursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applications store cursors. If this test fails, fix the code and not the test.
    #[test]
    fn the_text_of_a_cursor_is_frozen() {
        let cursor = Cursor::after_key(&b"ab/\xfb\xff"[..]);
        assert_eq!(cursor.to_string(), "YWIv-_8");
        assert_eq!("YWIv-_8".parse(), Ok(cursor));
        for text in ["", "17.YQ", "g/1"] {
            assert_eq!(text.parse::<Cursor>(), Err(InvalidCursor), "{text}");
        }
    }
}
