//! Where a scan continues.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use starling_core::token::Partition;
use starling_proto::scan::ScanPosition;

/// A position in the storage order. It holds no state on any node, so it never expires, and it stays valid when the ring
/// changes. Its text is the same as over HTTP.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(pub(super) ScanPosition);

/// The text is not a cursor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a cursor is the text that a page of a scan returned: a partition, a dot, and a key in URL-safe base64")]
pub struct InvalidCursor;

impl Cursor {
    /// The partition in which the scan continues.
    pub fn partition(&self) -> u16 {
        self.0.partition.0
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0.partition, URL_SAFE_NO_PAD.encode(&self.0.key))
    }
}

impl FromStr for Cursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Cursor, InvalidCursor> {
        let (partition, key) = text.split_once('.').ok_or(InvalidCursor)?;
        let partition = Partition(partition.parse().map_err(|_| InvalidCursor)?);
        let key = URL_SAFE_NO_PAD.decode(key).map_err(|_| InvalidCursor)?.into();
        Ok(Cursor(ScanPosition { partition, key }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_cursor_can_be_parsed() {
        for (key, text) in [(&b"\xfb\xff\x01"[..], "17.-_8B"), (b"", "17.")] {
            let cursor = Cursor(ScanPosition { partition: Partition(17), key: key.into() });
            assert_eq!(cursor.to_string(), text);
            assert_eq!(text.parse(), Ok(cursor));
        }
        for text in ["", "17", "x.YQ", "65536.YQ", "17.a b"] {
            assert_eq!(text.parse::<Cursor>(), Err(InvalidCursor), "{text}");
        }
    }
}
