//! The write capacity units that DynamoDB charges for the change of one item.

use serde::{Deserialize, Serialize};
use starling_core::index::IndexId;

use crate::table::{Index, KeySchema};
use crate::value::Item;

const WRITE_UNIT: usize = 1024;

/// Part of the stored format of a [`Report`](crate::edit::Report).
#[derive(Serialize, Deserialize)]
pub(crate) struct WriteCost {
    pub table: usize,
    /// Only the indexes in which an entry changes.
    pub indexes: Vec<(IndexId, usize)>,
}

impl WriteCost {
    /// Pass a missing item as an item without attributes.
    pub fn of(old: &Item, new: &Item, table_key: &KeySchema, indexes: &[Index]) -> WriteCost {
        let indexes = indexes.iter().map(|index| (index.id, index_units(old, new, table_key, index)));
        WriteCost {
            table: old.size().max(new.size()).div_ceil(WRITE_UNIT).max(1),
            indexes: indexes.filter(|(_, units)| *units > 0).collect(),
        }
    }

    pub fn at_least(self, item_bytes: usize) -> WriteCost {
        WriteCost { table: self.table.max(item_bytes.div_ceil(WRITE_UNIT)), ..self }
    }
}

/// An entry whose key changes is deleted and written again, so both versions count.
fn index_units(old: &Item, new: &Item, table_key: &KeySchema, index: &Index) -> usize {
    let keeps_key = index.key.attributes().all(|attribute| old.get(&attribute.name) == new.get(&attribute.name));
    let entries = [old, new].map(|item| {
        let is_indexed = index.key.has_types_in(item);
        Vec::from_iter(item.iter().filter(|(name, _)| is_indexed && index.projects(table_key, name)))
    });
    if entries[0] == entries[1] {
        return 0;
    }
    let [old, new] = entries.map(|entry| Item::size_of(entry).div_ceil(WRITE_UNIT));
    if keeps_key { old.max(new) } else { old + new }
}
