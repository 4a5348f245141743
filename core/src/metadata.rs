//! Metadata: named text fields that are stored with a value, such as its content type.
//!
//! Metadata is encoded as one line `name:value` for each field, ascending by name. So new names need no new format, and
//! a decoded record can refer to its metadata without copying it.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The maximum size of encoded metadata. HTTP clients accept about twice as many bytes of headers.
pub const MAX_METADATA_BYTES: usize = 8 << 10;
/// The maximum number of fields of one value. HTTP clients accept 100 headers.
pub const MAX_FIELDS: usize = 64;

/// The media type of the value.
pub const CONTENT_TYPE: &str = "content-type";
/// The compression of the value, such as `gzip`.
pub const CONTENT_ENCODING: &str = "content-encoding";
/// Links to other objects, in the syntax of the HTTP header.
pub const LINK: &str = "link";
/// The names of an application's own fields begin with this.
pub const USER_PREFIX: &str = "meta-";
/// The names of Riak's index fields begin with this. See [`crate::index::Source::Riak`].
pub const INDEX_PREFIX: &str = "index-";

/// The content type of a value that has none.
pub const DEFAULT_CONTENT_TYPE: &str = "application/octet-stream";

/// Why metadata was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMetadata {
    #[error("the metadata has {0} bytes, over the limit of {MAX_METADATA_BYTES}: put long texts into the value")]
    TooLong(usize),
    #[error("the metadata has {0} fields, over the limit of {MAX_FIELDS}")]
    TooManyFields(usize),
    #[error("the name of a metadata field consists of lower-case letters, digits and punctuation such as `-` and `_`")]
    Name,
    #[error("the value of a metadata field is UTF-8 without control characters")]
    Value,
}

/// The metadata of one value. Empty by default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "Bytes")]
pub struct Metadata(Bytes);

impl Metadata {
    /// If a name is given twice, the last value counts. The default content type is left out.
    ///
    /// # Errors
    /// [`InvalidMetadata`].
    pub fn new<N: AsRef<str>, V: AsRef<str>>(
        fields: impl IntoIterator<Item = (N, V)>,
    ) -> Result<Metadata, InvalidMetadata> {
        let fields: Vec<(N, V)> = fields.into_iter().collect();
        let sorted: BTreeMap<&str, &str> = fields.iter().map(|(name, value)| (name.as_ref(), value.as_ref())).collect();
        let mut text = String::new();
        for (name, value) in sorted.into_iter().filter(|field| *field != (CONTENT_TYPE, DEFAULT_CONTENT_TYPE)) {
            check_field(name, value)?;
            text.extend([name, ":", value, "\n"]);
        }
        Metadata::try_from(Bytes::from(text))
    }

    /// Names and values, ascending by name.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        let text = std::str::from_utf8(&self.0).expect("it was checked when it was made");
        text.split_terminator('\n').filter_map(|line| line.split_once(':'))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields().find_map(|(other, value)| (other == name).then_some(value))
    }

    /// [`DEFAULT_CONTENT_TYPE`] if none was stored.
    pub fn content_type(&self) -> &str {
        self.get(CONTENT_TYPE).unwrap_or(DEFAULT_CONTENT_TYPE)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The encoded fields.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<Bytes> for Metadata {
    type Error = InvalidMetadata;

    fn try_from(bytes: Bytes) -> Result<Metadata, InvalidMetadata> {
        if bytes.len() > MAX_METADATA_BYTES {
            return Err(InvalidMetadata::TooLong(bytes.len()));
        }
        let text = std::str::from_utf8(&bytes).map_err(|_| InvalidMetadata::Value)?;
        let mut count = 0;
        for line in text.split_terminator('\n') {
            let (name, value) = line.split_once(':').ok_or(InvalidMetadata::Name)?;
            check_field(name, value)?;
            count += 1;
        }
        if count > MAX_FIELDS { Err(InvalidMetadata::TooManyFields(count)) } else { Ok(Metadata(bytes)) }
    }
}

/// Each field has to be valid as an HTTP header (RFC 9110, section 5).
fn check_field(name: &str, value: &str) -> Result<(), InvalidMetadata> {
    let is_token = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_token) {
        return Err(InvalidMetadata::Name);
    }
    if value.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
        return Err(InvalidMetadata::Value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn the_order_of_fields_does_not_matter() {
        let (owner, json) = (("meta-owner", "Zoë: 1"), (CONTENT_TYPE, "application/json"));
        let metadata = Metadata::new([owner, json]).unwrap();
        assert_eq!(metadata, Metadata::new([json, owner]).unwrap());
        assert_eq!(metadata.fields().collect::<Vec<_>>(), [json, owner]);
        assert_eq!(metadata.content_type(), "application/json");
    }

    #[test]
    fn the_default_content_type_takes_no_room() {
        let metadata = Metadata::new([(CONTENT_TYPE, DEFAULT_CONTENT_TYPE)]).unwrap();
        assert!(metadata.is_empty());
        assert_eq!(metadata.content_type(), DEFAULT_CONTENT_TYPE);
    }

    #[test]
    fn a_field_cannot_add_another_one() {
        assert_eq!(Metadata::new([("a", "1\nb:2")]), Err(InvalidMetadata::Value));
        assert_eq!(Metadata::new([("a:1\nb", "2")]), Err(InvalidMetadata::Name));
        assert_eq!(Metadata::new([("", "2")]), Err(InvalidMetadata::Name));
        for forged in [&b"a:1\r\n"[..], b"A:1\n", b"a\n", b"a:\xff\n"] {
            let encoded = codec::encode(&Bytes::from_static(forged));
            assert!(codec::decode::<Metadata>(&encoded, 99, "metadata").is_err(), "{forged:?}");
        }
    }

    #[test]
    fn metadata_is_limited_in_bytes_and_fields() {
        let long = |bytes| Metadata::new([("a", "v".repeat(bytes))]);
        assert!(long(MAX_METADATA_BYTES - 3).is_ok());
        assert_eq!(long(MAX_METADATA_BYTES - 2), Err(InvalidMetadata::TooLong(MAX_METADATA_BYTES + 1)));
        let many = |count| Metadata::new((0..count).map(|number: usize| (number.to_string(), "")));
        assert!(many(MAX_FIELDS).is_ok());
        assert_eq!(many(MAX_FIELDS + 1), Err(InvalidMetadata::TooManyFields(MAX_FIELDS + 1)));
    }
}
