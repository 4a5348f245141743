//! How values are encoded on disk and on the wire, and how an object is decoded without copying its values.
//!
//! A copy would often be wasted: a write replaces the stored values, and most replicas of a read send only their clock.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use smallvec::SmallVec;

use super::{InvalidObject, Object, ObjectParts, Sibling, Value};
use crate::clock::{Clock, Dot};
use crate::codec::ByteSlice;
use crate::hlc::Hlc;
use crate::ids::RequestId;
use crate::metadata::Metadata;
use crate::options::EncodedOptions;
use crate::request::{RequestRing, ValueHash};
use crate::wall::WallTime;

/// An encoded [`Object`] whose values are still in the buffer.
#[derive(Deserialize)]
pub struct BorrowedObject<'a> {
    clock: Clock,
    #[serde(borrow, deserialize_with = "crate::codec::short_list")]
    siblings: SmallVec<BorrowedSibling<'a>, 1>,
    requests: RequestRing,
}

#[derive(Deserialize)]
struct BorrowedSibling<'a> {
    dot: Dot,
    stamp: Hlc,
    request: RequestId,
    value_hash: ValueHash,
    #[serde(borrow)]
    value: EncodedValue<'a, EncodedOptions<'a>>,
}

/// A value is encoded as the first of these variants that can hold it. The position of a variant is its tag, so the order
/// must not change. A new attribute is an option and needs no new variant.
#[derive(Serialize, Deserialize)]
#[serde(bound(deserialize = "'de: 'a, O: Deserialize<'de>"))]
enum EncodedValue<'a, O> {
    Plain(ByteSlice<'a>),
    Tombstone,
    Expiring { bytes: ByteSlice<'a>, until: WallTime },
    WithMetadata { bytes: ByteSlice<'a>, until: Option<WallTime>, metadata: ByteSlice<'a> },
    WithOptions { bytes: ByteSlice<'a>, until: Option<WallTime>, metadata: ByteSlice<'a>, options: O },
}

impl BorrowedObject<'_> {
    /// `own` is called for each value and for its metadata. It can share the bytes, copy them or drop them.
    ///
    /// # Errors
    /// [`InvalidObject`], as when an [`Object`] is decoded.
    pub fn into_object(self, own: impl Fn(&[u8]) -> Bytes) -> Result<Object, InvalidObject> {
        let BorrowedObject { clock, siblings, requests } = self;
        let siblings = siblings.into_iter().map(|BorrowedSibling { dot, stamp, request, value_hash, value }| {
            Ok(Sibling { dot, stamp, request, value_hash, value: value.into_value(&own)? })
        });
        ObjectParts { clock, siblings: siblings.collect::<Result<_, InvalidObject>>()?, requests }.try_into()
    }
}

impl EncodedValue<'_, EncodedOptions<'_>> {
    fn into_value(self, own: impl Fn(&[u8]) -> Bytes) -> Result<Value, InvalidObject> {
        Ok(match self {
            EncodedValue::Plain(bytes) => Value::live(own(bytes.0)),
            EncodedValue::Tombstone => Value::Tombstone,
            EncodedValue::Expiring { bytes, until } => Value::live(own(bytes.0)).expiring_at(until),
            EncodedValue::WithMetadata { bytes, until, metadata } => {
                Value::new(own(bytes.0), until, own(metadata.0).try_into()?)
            }
            EncodedValue::WithOptions { bytes, until, metadata, options } => {
                Value::with_options(own(bytes.0), until, own(metadata.0).try_into()?, options.decode()?)
            }
        })
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let metadata = ByteSlice(self.metadata().map_or(&[], Metadata::as_bytes));
        let encoded = match (self.bytes().map(|bytes| ByteSlice(bytes)), self.until(), self.options()) {
            (None, _, _) => EncodedValue::Tombstone,
            (Some(bytes), until, Some(options)) => EncodedValue::WithOptions { bytes, until, metadata, options },
            (Some(bytes), until, None) if !metadata.0.is_empty() => {
                EncodedValue::WithMetadata { bytes, until, metadata }
            }
            (Some(bytes), Some(until), None) => EncodedValue::Expiring { bytes, until },
            (Some(bytes), None, None) => EncodedValue::Plain(bytes),
        };
        encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
        let encoded = EncodedValue::<EncodedOptions>::deserialize(deserializer)?;
        encoded.into_value(Bytes::copy_from_slice).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    crate::options! {
        struct NewerOptions {
            optional 100 => label: String,
            required 101 => is_counter: bool,
        }
    }

    fn with_options(options: NewerOptions) -> Vec<u8> {
        let (bytes, metadata) = (ByteSlice(b"v"), ByteSlice(b"a:b\n"));
        codec::encode(&EncodedValue::WithOptions { bytes, until: Some(WallTime(5)), metadata, options })
    }

    fn annotated() -> Value {
        Value::new("v".into(), Some(WallTime(5)), Metadata::new([("a", "b")]).unwrap())
    }

    #[test]
    fn a_value_has_the_shortest_encoding_that_holds_it() {
        let encodings: [(Value, &[u8]); 4] = [
            (Value::live("v".into()), b"\x00\x01v"),
            (Value::Tombstone, b"\x01"),
            (Value::live("v".into()).expiring_at(WallTime(5)), b"\x02\x01v\x05"),
            (annotated(), b"\x03\x01v\x01\x05\x04a:b\n"),
        ];
        for (value, bytes) in encodings {
            assert_eq!(codec::encode(&value), bytes);
            assert_eq!(codec::decode::<Value>(bytes, 99, "a value").unwrap(), value);
        }
    }

    #[test]
    fn an_unknown_optional_attribute_is_skipped() {
        let bytes = with_options(NewerOptions { label: "x".to_owned(), is_counter: false });
        assert_eq!(bytes, b"\x04\x01v\x01\x05\x04a:b\n\x01\xc8\x02\x01x");
        assert_eq!(codec::decode::<Value>(&bytes, 99, "a value").unwrap(), annotated());
    }

    #[test]
    fn a_value_with_too_many_options_is_refused() {
        let options = vec![(200_u32, ByteSlice(&[])); crate::options::MAX_OPTIONS + 1];
        let (bytes, metadata) = (ByteSlice(b"v"), ByteSlice(b""));
        let bytes = codec::encode(&EncodedValue::WithOptions { bytes, until: None, metadata, options });
        let error = codec::decode::<Value>(&bytes, bytes.len(), "a value").unwrap_err();
        assert_eq!(error.reason().to_string(), "it has a list of more than 64 options");
    }

    #[test]
    fn an_unknown_required_attribute_is_refused_in_words() {
        let bytes = with_options(NewerOptions { is_counter: true, ..NewerOptions::default() });
        let error = codec::decode::<Value>(&bytes, 99, "a value").unwrap_err();
        let expected = "it requires option 101 of ValueOptions, which this build does not know";
        assert_eq!(error.reason().to_string(), expected);
    }
}
