//! Writes canonical JSON. This is the stored format of items.

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use serde::{Serialize, Serializer};

use super::{Item, Value};

impl Item {
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(&Attributes(self)).expect("the names of attributes are text")
    }
}

impl Value {
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(&Tagged(self)).expect("the names of attributes are text")
    }
}

/// For the binary codec. Responses use [`Item::to_json`].
impl Serialize for Item {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.to_json())
    }
}

/// For the binary codec. Responses use [`Value::to_json`].
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.to_json())
    }
}

struct Attributes<'a>(&'a Item);

impl Serialize for Attributes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, Tagged(value))))
    }
}

struct Tagged<'a>(&'a Value);

impl Serialize for Tagged<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([(self.0.tag(), Untagged(self.0))])
    }
}

struct Untagged<'a>(&'a Value);

impl Serialize for Untagged<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Text(text) => serializer.serialize_str(text),
            Value::Number(number) => serializer.collect_str(number),
            Value::Binary(bytes) => serializer.collect_str(&Base64Display::new(bytes, &STANDARD)),
            Value::Bool(flag) => serializer.serialize_bool(*flag),
            Value::Null => serializer.serialize_bool(true),
            Value::List(list) => serializer.collect_seq(list.iter().map(Tagged)),
            Value::Map(map) => Attributes(map).serialize(serializer),
            Value::Set(set) => serializer.collect_seq(set.members().iter().map(Untagged)),
        }
    }
}
