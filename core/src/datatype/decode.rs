//! Decodes the JSON of values, and encoded updates. A decoded element can take a hundred times the bytes of its encoding. So
//! both decoders count while they read, and stop at their limit.

use std::collections::BTreeSet;
use std::fmt;

use bincode::Options as _;
use serde::Deserialize as _;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::{DataType, FieldType, InvalidUpdate, MAX_CHANGES, Map, TypedValue, Update};
use crate::codec;

/// How many elements and fields a decoder has read.
struct Count {
    read: usize,
    limit: usize,
}

struct JsonMap<'a>(&'a mut Count);
struct JsonSet<'a>(&'a mut Count);

struct EncodedUpdate<'a> {
    rest: &'a [u8],
    count: Count,
}

/// Reads a value with at most `limit` elements and fields.
pub(super) fn value(data_type: DataType, json: &[u8], limit: usize) -> Result<TypedValue, InvalidUpdate> {
    let (mut count, mut json) = (Count { read: 0, limit }, serde_json::Deserializer::from_slice(json));
    let value = match data_type {
        DataType::Counter => i64::deserialize(&mut json).map(TypedValue::Counter),
        DataType::Set => json.deserialize_seq(JsonSet(&mut count)).map(TypedValue::Set),
        DataType::Map => json.deserialize_map(JsonMap(&mut count)).map(TypedValue::Map),
    };
    value.and_then(|value| json.end().map(|()| value)).map_err(|_| count.error_or(InvalidUpdate::Json(data_type)))
}

pub(super) fn update(bytes: &[u8]) -> Result<Update, InvalidUpdate> {
    let mut encoded = EncodedUpdate { rest: bytes, count: Count { read: 0, limit: MAX_CHANGES } };
    let update = encoded.update().ok().filter(|_| encoded.rest.is_empty());
    update.ok_or_else(|| encoded.count.error_or(InvalidUpdate::Malformed))
}

impl Count {
    fn add<E: de::Error>(&mut self, is_counted: bool) -> Result<(), E> {
        self.read += usize::from(is_counted);
        if self.read > self.limit { Err(E::custom("too many elements and fields")) } else { Ok(()) }
    }

    fn error_or(&self, other: InvalidUpdate) -> InvalidUpdate {
        if self.read > self.limit { InvalidUpdate::TooMany(self.limit) } else { other }
    }
}

impl<'de> Visitor<'de> for JsonMap<'_> {
    type Value = Map;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Map, A::Error> {
        let mut map = Map::default();
        while let Some(name) = fields.next_key::<String>()? {
            let (name, field_type) = FieldType::split(&name).ok_or_else(|| de::Error::custom("an unknown type"))?;
            let is_new = match field_type {
                FieldType::Counter => map.counters.insert(name.into(), fields.next_value()?).is_none(),
                FieldType::Flag => fields.next_value::<bool>()? && map.flags.insert(name.into()),
                FieldType::Register => map.registers.insert(name.into(), fields.next_value()?).is_none(),
                FieldType::Set => {
                    let elements = fields.next_value_seed(JsonSet(&mut *self.0))?;
                    map.sets.extend((!elements.is_empty()).then(|| (name.to_owned(), elements)));
                    continue;
                }
            };
            self.0.add::<A::Error>(is_new)?;
        }
        Ok(map)
    }
}

impl<'de> DeserializeSeed<'de> for JsonSet<'_> {
    type Value = BTreeSet<String>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for JsonSet<'_> {
    type Value = BTreeSet<String>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a set")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut elements = BTreeSet::new();
        while let Some(element) = list.next_element::<String>()? {
            self.0.add::<A::Error>(elements.insert(element))?;
        }
        Ok(elements)
    }
}

impl EncodedUpdate<'_> {
    /// The fields in the order of their declaration. bincode encodes a map as a list of pairs.
    fn update(&mut self) -> bincode::Result<Update> {
        Ok(Update {
            increments: self.list(Self::item::<(String, i128)>)?,
            flags: self.list(Self::item::<String>)?,
            registers: self.list(Self::item::<(String, String)>)?,
            elements: self.list(Self::named_set::<String>)?,
            removed_elements: self.list(Self::named_set::<String>)?,
            removed_fields: self.list(Self::named_set::<FieldType>)?,
        })
    }

    fn named_set<T: de::DeserializeOwned + Ord>(&mut self) -> bincode::Result<(String, BTreeSet<T>)> {
        Ok((self.item()?, self.list(Self::item::<T>)?))
    }

    fn list<T, C: FromIterator<T>>(&mut self, item: fn(&mut Self) -> bincode::Result<T>) -> bincode::Result<C> {
        (0..self.item::<u64>()?).map(|_| self.count.add(true).and_then(|()| item(self))).collect()
    }

    /// The limit keeps bincode from allocating for a length that the bytes only announce.
    fn item<T: de::DeserializeOwned>(&mut self) -> bincode::Result<T> {
        codec::options().with_limit(self.rest.len() as u64).deserialize_from(&mut self.rest)
    }
}
