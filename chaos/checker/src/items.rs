//! How a workload writes counters, sets and maps, so that each value shows which additions it contains.
//!
//! Each addition to a key is an [`Item`] with a number of its own. An element, a flag or a register has that number as its
//! name. An increment adds a power of -4, so the digits of a counter say how often each increment has counted. This is stricter
//! than comparing the counter with the sums of the acknowledged and the unknown increments: a lost increment cannot hide a
//! repeated one, and the checker knows which increments a removal has seen.

use std::fmt;

use starling_core::datatype::{DataType, FieldType, TypedValue};
use starling_core::name::ObjectKey;

use crate::operation::ValueId;

/// The base is negative, so that every other increment subtracts.
const BASE: i64 = -4;

/// One addition to a typed key. Its number is below [`Item::PER_KEY`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item(pub u8);

/// A set of items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Items(u64);

impl Item {
    /// Only even items are increments. Thirty of them fit into 64 bits, even if each counts three times.
    pub const PER_KEY: u8 = 60;

    /// The kind of field that holds the item.
    pub fn field_type(self, data_type: DataType) -> FieldType {
        match (data_type, self.0 % 8) {
            (DataType::Counter, _) | (DataType::Map, 0 | 2 | 4 | 6) => FieldType::Counter,
            (DataType::Set, _) | (DataType::Map, 1 | 5) => FieldType::Set,
            (DataType::Map, 3) => FieldType::Flag,
            (DataType::Map, _) => FieldType::Register,
        }
    }

    /// What an even item adds to a counter.
    pub fn amount(self) -> i64 {
        BASE.pow(u32::from(self.0 / 2))
    }

    pub fn value(self) -> ValueId {
        ValueId(self.0.into())
    }

    /// The item as an element, as the name of a flag, and as the name and the text of a register.
    pub fn name(self) -> String {
        self.value().to_string()
    }
}

impl Items {
    pub const ALL: Items = Items((1 << Item::PER_KEY) - 1);

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn contains(self, value: ValueId) -> bool {
        value.0 < u64::from(Item::PER_KEY) && (self.0 >> value.0) & 1 == 1
    }

    pub fn iter(self) -> impl Iterator<Item = Item> {
        (0..Item::PER_KEY).map(Item).filter(move |item| self.contains(item.value()))
    }
}

impl FromIterator<Item> for Items {
    fn from_iter<I: IntoIterator<Item = Item>>(items: I) -> Items {
        Items(items.into_iter().fold(0, |bits, item| bits | (1 << item.0)))
    }
}

impl fmt::Display for Items {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Item::name).collect::<Vec<String>>().join(" "))
    }
}

impl ValueId {
    /// The writes that one sibling of a read shows: the value of a plain key, or the items in the JSON of a typed key.
    pub fn shown_in(key: &ObjectKey, sibling: &[u8]) -> Vec<ValueId> {
        let data_type = key.bucket().properties().data_type();
        let typed = data_type.and_then(|data_type| TypedValue::from_json(data_type, sibling).ok());
        typed.map_or_else(|| vec![ValueId::of(sibling)], ValueId::of_items)
    }

    /// The items in a typed value. An increment is listed as often as it has counted. Anything that is not an item becomes a
    /// value that nobody wrote.
    pub fn of_items(value: TypedValue) -> Vec<ValueId> {
        let fields = value.into_fields();
        let names = fields.sets.values().flatten().chain(&fields.flags).chain(fields.registers.values());
        let increments = fields.counters.values().flat_map(|sum| increments_in(*sum));
        let mut values: Vec<ValueId> = names.map(String::as_str).map(named).chain(increments).collect();
        values.sort_unstable();
        values
    }
}

fn named(name: &str) -> ValueId {
    let number = name.strip_prefix('v').and_then(|number| number.parse().ok());
    number.map_or_else(|| ValueId::of(name.as_bytes()), ValueId)
}

fn increments_in(mut sum: i64) -> Vec<ValueId> {
    let (mut increments, mut item) = (Vec::new(), 0);
    while sum != 0 {
        increments.extend((0..sum.rem_euclid(BASE)).map(|_| ValueId(item)));
        (sum, item) = (sum.div_euclid(BASE), item + 2);
    }
    increments
}
