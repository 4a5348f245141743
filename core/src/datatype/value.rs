//! Typed values as readers see them, and their JSON. The JSON is Riak's, and is part of exports and backups.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize, Serializer};

use super::{DataType, InvalidUpdate, ONLY_FIELD, decode};

/// The value of a typed key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum TypedValue {
    Counter(i64),
    Set(BTreeSet<String>),
    Map(Map),
}

/// The fields of a map, by type. Fields of different types may have the same name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Map {
    pub counters: BTreeMap<String, i64>,
    /// The flags that are enabled.
    pub flags: BTreeSet<String>,
    pub registers: BTreeMap<String, String>,
    /// The sets that have an element.
    pub sets: BTreeMap<String, BTreeSet<String>>,
}

/// The type of a map's field. The position of a variant is part of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FieldType {
    Counter,
    Flag,
    Register,
    Set,
}

#[derive(Serialize)]
#[serde(untagged)]
enum FieldJson<Text, Elements> {
    Counter(i64),
    Flag(bool),
    Register(Text),
    Set(Elements),
}

impl TypedValue {
    /// # Errors
    /// [`InvalidUpdate::Json`]. The error does not quote the JSON, because errors never show values.
    pub fn from_json(data_type: DataType, json: &[u8]) -> Result<TypedValue, InvalidUpdate> {
        decode::value(data_type, json, usize::MAX)
    }

    /// Equal values have equal JSON.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the names of fields are text")
    }

    /// The value as a map. A counter or a set becomes the field [`ONLY_FIELD`].
    pub fn into_fields(self) -> Map {
        match self {
            TypedValue::Counter(sum) => Map { counters: [(ONLY_FIELD.to_owned(), sum)].into(), ..Map::default() },
            TypedValue::Set(elements) => Map { sets: [(ONLY_FIELD.to_owned(), elements)].into(), ..Map::default() },
            TypedValue::Map(map) => map,
        }
    }

    /// The reverse of [`TypedValue::into_fields`].
    pub fn of_fields(data_type: DataType, mut fields: Map) -> TypedValue {
        match data_type {
            DataType::Counter => TypedValue::Counter(fields.counters.remove(ONLY_FIELD).unwrap_or_default()),
            DataType::Set => TypedValue::Set(fields.sets.remove(ONLY_FIELD).unwrap_or_default()),
            DataType::Map => TypedValue::Map(fields),
        }
    }
}

/// One object whose names end with the type of their field, as in `{"figs_counter":2}`.
impl Serialize for Map {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let counters = self.counters.iter().map(|(name, sum)| (name, FieldType::Counter, FieldJson::Counter(*sum)));
        let flags = self.flags.iter().map(|name| (name, FieldType::Flag, FieldJson::Flag(true)));
        let registers =
            self.registers.iter().map(|(name, text)| (name, FieldType::Register, FieldJson::Register(text)));
        let sets = self.sets.iter().map(|(name, elements)| (name, FieldType::Set, FieldJson::Set(elements)));
        let fields = counters.chain(flags).chain(registers).chain(sets);
        serializer
            .collect_map(fields.map(|(name, field_type, value)| (format!("{name}_{}", field_type.as_str()), value)))
    }
}

impl FieldType {
    pub const ALL: &[FieldType] = &[FieldType::Counter, FieldType::Flag, FieldType::Register, FieldType::Set];

    pub fn as_str(self) -> &'static str {
        match self {
            FieldType::Counter => "counter",
            FieldType::Flag => "flag",
            FieldType::Register => "register",
            FieldType::Set => "set",
        }
    }

    /// Splits a name of the JSON, such as `figs_counter`, into the name and the type of its field.
    pub fn split(name: &str) -> Option<(&str, FieldType)> {
        let (name, suffix) = name.rsplit_once('_')?;
        Some((name, *FieldType::ALL.iter().find(|known| known.as_str() == suffix)?))
    }
}
