//! The cursor of a query: a tag, followed by an index entry. The coordinator adds and checks the tag.
//!
//! The tag is a hash of the bucket, and of the index's name and source. It leaves out the index's id, so that a cursor
//! also works in another region.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{Field, IndexName, InvalidQuery, Source};
use crate::name::BucketName;

/// Converts between the entries and the cursors of one index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CursorCodec([u8; CursorCodec::TAG_BYTES]);

impl CursorCodec {
    pub const TAG_BYTES: usize = 8;

    pub fn new(bucket: &BucketName, index: &IndexName, source: &Source) -> CursorCodec {
        let names = format!("{}/{bucket}/{index}", bucket.bucket_type());
        let fields = source.fields().iter().map(Field::as_str);
        let parts: Vec<&[u8]> = std::iter::once(names.as_str()).chain(fields).map(str::as_bytes).collect();
        // UTF-8 never contains this separator.
        CursorCodec(xxh3_64(&parts.join(&0xff_u8)).to_be_bytes())
    }

    pub fn encode(self, entry: &[u8]) -> Bytes {
        [self.0.as_slice(), entry].concat().into()
    }

    /// # Errors
    /// [`InvalidQuery::ForeignCursor`] if the cursor belongs to another index.
    pub fn decode(self, cursor: &[u8]) -> Result<Bytes, InvalidQuery> {
        cursor.strip_prefix(self.0.as_slice()).map(Bytes::copy_from_slice).ok_or(InvalidQuery::ForeignCursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codec(bucket: &str, index: &str, fields: &[&str]) -> CursorCodec {
        CursorCodec::new(&bucket.parse().unwrap(), &index.parse().unwrap(), &Source::of_fields(fields).unwrap())
    }

    #[test]
    fn only_its_own_index_accepts_a_cursor() {
        let cursor = codec("b", "i", &["x", "y"]).encode(b"entry");
        assert_eq!(codec("b", "i", &["x", "y"]).decode(&cursor), Ok(Bytes::from("entry")));
        for other in [
            codec("b", "j", &["x", "y"]),
            codec("c", "i", &["x", "y"]),
            codec("b", "i", &["y", "x"]),
            codec("b", "i", &["xy"]),
        ] {
            assert_eq!(other.decode(&cursor), Err(InvalidQuery::ForeignCursor));
        }
    }

    /// Applications store cursors. If this test fails, fix the code and not the test.
    #[test]
    fn the_format_of_a_cursor_is_frozen() {
        let hash = xxh3_64(b"default/b/i\xffx\xffy").to_be_bytes();
        assert_eq!(
            codec("b", "i", &["x", "y"]).encode(b"entry").to_vec(),
            [hash.as_slice(), b"entry".as_slice()].concat()
        );
    }
}
