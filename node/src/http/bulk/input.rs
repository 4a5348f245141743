//! Parses the bodies of bulk requests.
//!
//! A short JSON item can become a much larger value in memory. So lists and maps keep only as many items as their
//! limits allow, and nothing is parsed into a generic tree first.

use std::fmt;
use std::marker::PhantomData;

use axum::body::Body;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeOwned, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use starling_admin::blob::Blob;
use starling_core::metadata::MAX_FIELDS;
use starling_proto::bulk::{MAX_BULK_BYTES, MAX_BULK_KEYS};

use crate::http::Api;
use crate::http::body::Limit;
use crate::http::error::HttpError;
use crate::runtime::memory::Share;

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
pub struct Fields(pub Capped<(String, String)>);

/// Receives and parses a body. The share stands for the parsed keys and values, so keep it as long as them.
pub async fn receive<T: DeserializeOwned>(api: &Api, body: Body, example: &str) -> Result<(T, Share), HttpError> {
    // Base64 adds a third. The rest is room for keys, contexts and metadata.
    let bytes = api.node.cluster.config.intake.value.max(MAX_BULK_BYTES) / 2 * 3;
    let (body, share) = api.incoming.receive(body, Limit { bytes, name: "the limit of a bulk request" }).await?;
    // Leave out the parser's message, because it can quote a value.
    let parsed = serde_json::from_slice(&body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        HttpError::invalid(format!("the body is wrong at line {line}, column {column}: send JSON such as {example}"))
    });
    Ok((parsed?, share))
}

impl<T> Capped<T> {
    /// All items, or their number if there are too many.
    pub fn all(self) -> Result<Vec<T>, usize> {
        if self.count == self.items.len() { Ok(self.items) } else { Err(self.count) }
    }

    /// The items of a request, of which each names a key.
    pub fn of_request(self) -> Result<Vec<T>, HttpError> {
        self.all().map_err(|count| {
            HttpError::invalid(format!("the request has {count} keys, over the limit of {MAX_BULK_KEYS}: split it"))
        })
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
