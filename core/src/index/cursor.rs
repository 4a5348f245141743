//! The cursors that applications get: a hash of the names of the bucket and the index, followed by an index entry.
//!
//! The Rust client and the HTTP API add and check the hash. The native protocol carries only the entry.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{IndexName, InvalidQuery};
use crate::name::BucketName;

/// Converts between the entries and the cursors of one index.
#[derive(Debug, Clone, Copy)]
pub struct CursorCodec([u8; 8]);

impl CursorCodec {
    pub fn new(bucket: &BucketName, index: &IndexName) -> CursorCodec {
        CursorCodec(xxh3_64(format!("{}/{bucket}/{index}", bucket.bucket_type()).as_bytes()).to_be_bytes())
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

    fn codec(bucket: &str, index: &str) -> CursorCodec {
        CursorCodec::new(&bucket.parse().unwrap(), &index.parse().unwrap())
    }

    #[test]
    fn only_its_own_index_accepts_a_cursor() {
        let cursor = codec("b", "i").encode(b"entry");
        assert_eq!(codec("b", "i").decode(&cursor), Ok(Bytes::from("entry")));
        for other in [codec("b", "j"), codec("c", "i")] {
            assert_eq!(other.decode(&cursor), Err(InvalidQuery::ForeignCursor));
        }
    }

    /// Applications store cursors. If this test fails, fix the code and not the test.
    #[test]
    fn the_format_of_a_cursor_is_frozen() {
        let hash = xxh3_64(b"default/b/i").to_be_bytes();
        assert_eq!(codec("b", "i").encode(b"entry").to_vec(), [hash.as_slice(), b"entry".as_slice()].concat());
    }
}
