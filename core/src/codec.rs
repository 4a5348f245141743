//! The binary encoding of records, contexts and messages. It is bincode 1.3 with `DefaultOptions`: little-endian, with
//! variable-length integers. `starling-proto` passes the same [`options`] to tarpc. [`decode`] enforces a size limit
//! and rejects trailing bytes.

use std::fmt;

use bincode::Options;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

/// Bytes that do not encode the expected type.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode {what}")]
pub struct DecodeError {
    what: &'static str,
    #[source]
    source: bincode::Error,
}

impl DecodeError {
    /// The error for a value that was decoded and then failed a check.
    pub fn invalid(what: &'static str, reason: impl std::fmt::Display) -> DecodeError {
        DecodeError { what, source: serde::de::Error::custom(reason) }
    }

    /// What is wrong with the bytes.
    pub fn reason(&self) -> impl fmt::Display {
        &self.source
    }
}

/// Bytes that are encoded in one piece. serde would encode a plain slice one byte at a time.
#[derive(Clone, Copy, Deserialize)]
#[serde(transparent)]
pub(crate) struct ByteSlice<'a>(pub &'a [u8]);

impl Serialize for ByteSlice<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// Encodes a value. Serialising one of Starling's types never fails.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    options().serialize(value).expect("our types serialise without errors")
}

/// Like [`encode`], without an allocation for a short result.
pub(crate) fn encode_short<T: Serialize>(value: &T) -> SmallVec<u8, 128> {
    let mut bytes = SmallVec::new();
    options().serialize_into(&mut bytes, value).expect("our types serialise without errors");
    bytes
}

/// Decodes at most `limit` bytes. `what` names the value in the error.
///
/// # Errors
/// [`DecodeError`] if there are more than `limit` bytes, or if the bytes are not exactly one `T`.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8], limit: usize, what: &'static str) -> Result<T, DecodeError> {
    check_length(bytes, limit, what)?;
    options().with_limit(limit as u64).deserialize(bytes).map_err(|source| DecodeError { what, source })
}

/// Decodes a list, and allocates only for the items that are there. `SmallVec`'s own decoder reserves up to 1 MiB for the
/// length that the input announces.
pub(crate) fn short_list<'de, D, T, const N: usize>(deserializer: D) -> Result<SmallVec<T, N>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    struct Items<T, const N: usize>(SmallVec<T, N>);

    impl<'de, T: Deserialize<'de>, const N: usize> Visitor<'de> for Items<T, N> {
        type Value = SmallVec<T, N>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<S: SeqAccess<'de>>(mut self, mut items: S) -> Result<SmallVec<T, N>, S::Error> {
            while let Some(item) = items.next_element()? {
                self.0.push(item);
            }
            Ok(self.0)
        }
    }

    deserializer.deserialize_seq(Items(SmallVec::new()))
}

/// Checks the length first, because bincode's own limit does not count single bytes.
fn check_length(bytes: &[u8], limit: usize, what: &'static str) -> Result<(), DecodeError> {
    if bytes.len() > limit { Err(DecodeError { what, source: bincode::ErrorKind::SizeLimit.into() }) } else { Ok(()) }
}

/// The bincode options of all our encodings, for libraries that call bincode themselves.
pub fn options() -> bincode::DefaultOptions {
    bincode::DefaultOptions::new()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Clock;
    use crate::object::{BorrowedObject, Object};

    #[test]
    fn too_many_or_too_few_bytes_are_not_decoded() {
        let bytes = encode(&vec![7u8; 100]);
        assert_eq!(decode::<Vec<u8>>(&bytes, 1024, "a list").unwrap(), vec![7; 100]);
        assert!(decode::<Vec<u8>>(&bytes, 50, "a list").is_err(), "over the limit");
        assert!(decode::<Vec<u8>>(&bytes[..50], 1024, "a list").is_err(), "cut short");
        let mut tailed = bytes.clone();
        tailed.push(0);
        assert!(decode::<Vec<u8>>(&tailed, 1024, "a list").is_err(), "a tail");
    }

    #[test]
    fn a_forged_length_is_an_error_and_allocates_nothing() {
        let forged = [253, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
        assert!(decode::<Vec<u8>>(&forged, 1024, "a list").is_err());
    }

    #[test]
    fn no_memory_is_reserved_for_the_announced_length_of_a_clock_or_of_siblings() {
        // If the decoder allocated memory for this length, it would fail with a different error.
        let (clock, siblings) = (encode(&(u64::MAX / 2)), encode(&(Clock::default(), u64::MAX / 2)));
        let errors = [
            decode::<Clock>(&clock, 1024, "a clock").err(),
            decode::<Object>(&siblings, 1024, "an object").err(),
            decode::<BorrowedObject>(&siblings, 1024, "an object").err(),
        ];
        for error in errors.map(Option::unwrap) {
            assert!(matches!(*error.source, bincode::ErrorKind::Io(_)), "the input should end too early: {error:?}");
        }
    }
}
