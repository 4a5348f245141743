//! Parses the fields that transactions share with the other HTTP requests: keys, values, metadata, TTLs and contexts.
//!
//! A short JSON item can become a much larger value in memory. So lists and maps keep only as many items as their
//! limits allow, and nothing is parsed into a generic tree first.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use base64::{DecodeError, Engine as _};
use bytes::Bytes;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeOwned, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use starling_core::duration_text::DurationText;
use starling_core::metadata::{self, INDEX_PREFIX, InvalidMetadata, MAX_FIELDS, Metadata};
use starling_core::wall::Lifetime;
use starling_proto::bulk::MAX_BULK_KEYS;
use starling_proto::data::Ttl;

use crate::blob::Blob;

pub const TTL_SYNTAX: &str =
    "never, keep, default, a number of seconds, or a duration such as 30m or 6months, from 1ms to 100years";

/// A key or a value: a string, or the object that answers use.
pub struct TextOrBlob(pub Bytes);

/// The first items of a list or a map, and the number of all its items.
#[derive(Default)]
pub struct Capped<T> {
    items: Vec<T>,
    count: usize,
}

/// The metadata of a value.
#[derive(Default)]
pub struct Fields(Capped<(String, String)>);

/// The error has the position and the cause, and quotes nothing from the body.
pub fn parse_body<T: DeserializeOwned>(body: &[u8], example: &str) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| {
        // The deserializer of a field reports a syntax error as a wrong type, so check the syntax separately.
        let error =
            if error.is_data() { serde_json::from_slice::<IgnoredAny>(body).err().unwrap_or(error) } else { error };
        let (line, column) = (error.line(), error.column());
        let cause = cause_of(&error).unwrap_or_else(|| "invalid value".to_owned());
        format!("the body is wrong at line {line}, column {column}: {cause}; send JSON such as {example}")
    })
}

/// The parts of serde's message that cannot quote the body. serde offers the cause only as text.
fn cause_of(error: &serde_json::Error) -> Option<String> {
    let text = error.to_string();
    let message = text.strip_suffix(&format!(" at line {} column {}", error.line(), error.column()))?;
    if !error.is_data() || ["`", "missing field", "duplicate field"].into_iter().any(|start| message.starts_with(start))
    {
        return Some(message.to_owned());
    }
    let kind = ["unknown field", "invalid type"].into_iter().find(|kind| message.starts_with(*kind))?;
    let (_, expected) = message.rsplit_once(", expected ")?;
    Some(format!("{kind}, expected {expected}"))
}

pub fn parse_ttl(text: &str) -> Option<Ttl> {
    match text {
        "never" => Some(Ttl::Never),
        "keep" => Some(Ttl::Keep),
        "default" => Some(Ttl::BucketDefault),
        _ => parse_lifetime(text).map(|lifetime| Ttl::For(lifetime.get())),
    }
}

/// Parses a TTL: a number of seconds, or a duration with units.
pub fn parse_lifetime(text: &str) -> Option<Lifetime> {
    let duration = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        // humantime panics on some sums near 2^64 seconds. Such inputs are longer than 20 characters, so refuse long
        // texts.
        Err(_) if text.len() > 20 => None,
        Err(_) => text.parse::<DurationText>().ok().map(Duration::from),
    };
    Lifetime::try_from(duration?).ok()
}

/// Accepts standard and URL-safe base64, so that contexts printed by the CLI work too. An empty text means no context.
pub fn decode_context(text: &str) -> Result<Option<Bytes>, DecodeError> {
    let bytes = STANDARD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text))?;
    Ok((!bytes.is_empty()).then(|| bytes.into()))
}

/// Checks the metadata fields that have a syntax: the content type and the index entries.
pub fn check_field(name: &str, value: &str) -> Result<(), String> {
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_graphic() && !b"/,\"".contains(&byte));
    let is_media_type = || {
        let essence = value.split(';').next().unwrap_or_default().trim_end();
        essence.split_once('/').is_some_and(|(kind, subtype)| is_word(kind) && is_word(subtype))
    };
    let are_integers = || value.split(',').all(|number| number.trim().parse::<i128>().is_ok());
    match name.strip_prefix(INDEX_PREFIX) {
        None if name == metadata::CONTENT_TYPE && !is_media_type() => {
            Err("Content-Type is one media type, such as application/json".to_owned())
        }
        Some(index) if index.ends_with("_int") && !are_integers() => {
            Err(format!("the index {index} takes integers, separated by commas"))
        }
        Some(index) if !index.ends_with("_int") && !index.ends_with("_bin") => {
            Err(format!("the name of the index {index} has to end in _bin or _int"))
        }
        Some(_) | None => Ok(()),
    }
}

impl<T> Capped<T> {
    /// All items, or their number if there are too many.
    pub fn all(self) -> Result<Vec<T>, usize> {
        if self.count == self.items.len() { Ok(self.items) } else { Err(self.count) }
    }
}

impl Fields {
    pub fn into_metadata(self) -> Result<Metadata, String> {
        let fields = self.0.all().map_err(|count| InvalidMetadata::TooManyFields(count).to_string())?;
        fields.iter().try_for_each(|(name, value)| check_field(name, value))?;
        Metadata::new(fields).map_err(|error| error.to_string())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Capped<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Capped<T>, D::Error> {
        deserializer.deserialize_seq(ListVisitor(PhantomData))
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fields, D::Error> {
        deserializer.deserialize_map(FieldsVisitor)
    }
}

impl<'de> Deserialize<'de> for TextOrBlob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TextOrBlob, D::Error> {
        deserializer.deserialize_any(BytesVisitor).map(TextOrBlob)
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ListVisitor<T> {
    type Value = Capped<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Capped<T>, A::Error> {
        let mut items = Vec::new();
        while items.len() < MAX_BULK_KEYS {
            let Some(item) = list.next_element()? else { return Ok(Capped { count: items.len(), items }) };
            items.push(item);
        }
        let mut count = items.len();
        while list.next_element::<IgnoredAny>()?.is_some() {
            count += 1;
        }
        Ok(Capped { items, count })
    }
}

struct FieldsVisitor;

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Fields;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object of strings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
        let mut fields = Capped::default();
        while let Some(field) = map.next_entry()? {
            fields.items.extend((fields.count < MAX_FIELDS).then_some(field));
            fields.count += 1;
        }
        Ok(Fields(fields))
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, or an object with `utf8` or `base64`")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(text.as_bytes()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Bytes, A::Error> {
        Blob::deserialize(MapAccessDeserializer::new(map)).map(|blob| blob.0)
    }
}
