//! The names and values of one expression. The expression refers to them by position, so that mentioning a large value
//! a thousand times does not copy it a thousand times.

use serde::{Deserialize, Serialize};

use crate::value::Value;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct NameId(usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ValueId(usize);

/// Only a damaged message has an id that is out of range. Such an id reads as an empty name or as `NULL`, without a panic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Symbols {
    names: Vec<String>,
    values: Vec<Value>,
}

impl Symbols {
    /// Equal names get the same id.
    pub fn add_name(&mut self, name: &str) -> NameId {
        let known = self.names.iter().position(|known| known == name);
        known.map_or_else(|| self.add_new_name(name.to_owned()), NameId)
    }

    /// Skips the search of [`Symbols::add_name`], for callers whose names are distinct.
    pub fn add_new_name(&mut self, name: String) -> NameId {
        self.names.push(name);
        NameId(self.names.len() - 1)
    }

    pub fn add_value(&mut self, value: Value) -> ValueId {
        self.values.push(value);
        ValueId(self.values.len() - 1)
    }

    pub fn name(&self, id: NameId) -> &str {
        self.names.get(id.0).map_or("", String::as_str)
    }

    pub fn value(&self, id: ValueId) -> &Value {
        self.values.get(id.0).unwrap_or(&Value::Null)
    }

    pub fn value_bytes(&self) -> usize {
        self.values.iter().map(Value::size).sum()
    }
}
