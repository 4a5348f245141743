//! Attribute values and items.
//!
//! Every value has one canonical form: names and the members of sets are sorted, and numbers are normalised. So equal
//! values have equal JSON. Values also travel between nodes as this JSON, which gives their decoder the limits of the parser.

mod budget;
mod item;
mod number;
mod parse;
mod print;
mod set;

use std::cmp::Ordering;

use starling_core::index::ScalarKind;

pub(crate) use self::budget::Budget;
pub use self::item::Item;
pub(crate) use self::item::check_name;
pub use self::number::Number;
pub use self::set::Set;

/// The limit of [`Item::size`].
pub const MAX_ITEM_BYTES: usize = 400 * 1024;
/// The deepest level of a value. The attributes of an item are at level 1.
pub const MAX_LEVELS: usize = 32;

/// The size of an empty list or map.
const DOCUMENT_BYTES: usize = 3;
/// What each entry adds to the size of a list or map, besides its name and value.
const ENTRY_BYTES: usize = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Text(String),
    Number(Number),
    Binary(Vec<u8>),
    Bool(bool),
    Null,
    List(Vec<Value>),
    Map(Item),
    Set(Set),
}

impl Value {
    /// The type, if a key can have this type.
    pub fn kind(&self) -> Option<ScalarKind> {
        match self {
            Value::Text(_) => Some(ScalarKind::Text),
            Value::Number(_) => Some(ScalarKind::Number),
            Value::Binary(_) => Some(ScalarKind::Binary),
            Value::Bool(_) | Value::Null | Value::List(_) | Value::Map(_) | Value::Set(_) => None,
        }
    }

    /// The name of the type in JSON, such as `S`.
    pub fn tag(&self) -> &'static str {
        match self {
            Value::Text(_) => "S",
            Value::Number(_) => "N",
            Value::Binary(_) => "B",
            Value::Bool(_) => "BOOL",
            Value::Null => "NULL",
            Value::List(_) => "L",
            Value::Map(_) => "M",
            Value::Set(set) => set.tag(),
        }
    }

    /// The bytes that DynamoDB counts for limits and capacity.
    pub fn size(&self) -> usize {
        match self {
            Value::Text(text) => text.len(),
            Value::Number(number) => number.size(),
            Value::Binary(bytes) => bytes.len(),
            Value::Bool(_) | Value::Null => 1,
            Value::List(list) => DOCUMENT_BYTES + list.iter().map(|value| ENTRY_BYTES + value.size()).sum::<usize>(),
            Value::Map(map) => DOCUMENT_BYTES + map.len() * ENTRY_BYTES + map.size(),
            Value::Set(set) => set.members().iter().map(Value::size).sum(),
        }
    }

    /// Only two strings, two numbers or two binaries have an order.
    pub fn compare(&self, other: &Value) -> Option<Ordering> {
        match (self, other) {
            (Value::Text(left), Value::Text(right)) => Some(left.cmp(right)),
            (Value::Number(left), Value::Number(right)) => Some(left.cmp(right)),
            (Value::Binary(left), Value::Binary(right)) => Some(left.cmp(right)),
            _ => None,
        }
    }

    /// False unless both values are strings or both are binaries.
    pub fn begins_with(&self, prefix: &Value) -> bool {
        match (self, prefix) {
            (Value::Text(text), Value::Text(prefix)) => text.starts_with(prefix.as_str()),
            (Value::Binary(bytes), Value::Binary(prefix)) => bytes.starts_with(prefix),
            _ => false,
        }
    }
}
