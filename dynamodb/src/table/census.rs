//! The item counts and sizes that DescribeTable shows. They are [estimates](starling_core::estimate), because a running
//! total would make every write of a table change one key.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use starling_core::estimate::{Estimate, Part};
use starling_core::wall::WallTime;

use super::{Index, Table};
use crate::request::Target;
use crate::value::Item;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Census {
    totals: BTreeMap<Part, Totals>,
    ended: Option<WallTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub items: u64,
    pub bytes: u64,
}

impl Census {
    pub fn of(&self, index: Option<&Index>) -> Totals {
        self.totals.get(&index.map(|index| index.id)).copied().unwrap_or_default()
    }
}

impl Table {
    /// The size of an item in the table, and in each index that contains the item.
    pub fn sizes_of(&self, item: &Item) -> Vec<(Part, u64)> {
        let indexes = self.indexes.iter().filter(|index| index.key.has_types_in(item));
        let size =
            |index: Option<&Index>| (index.map(|index| index.id), Target { table: self, index }.size_of(item) as u64);
        indexes.map(Some).chain([None]).map(size).collect()
    }

    /// Whether this estimate is newer than the stored totals, and differs from them. A sample from before the table's creation
    /// may have counted an earlier table.
    pub fn needs_census(&self, estimate: &Estimate, sampled: WallTime) -> bool {
        sampled >= self.census.ended.unwrap_or(self.created) && totals_of(estimate) != self.census.totals
    }

    pub(crate) fn without_census(self) -> Table {
        Table { census: Census::default(), ..self }
    }

    pub fn record_census(&mut self, estimate: &Estimate, sampled: WallTime) {
        if self.needs_census(estimate, sampled) {
            self.census = Census { totals: totals_of(estimate), ended: Some(sampled) };
        }
    }
}

fn totals_of(estimate: &Estimate) -> BTreeMap<Part, Totals> {
    estimate.sizes().iter().map(|(part, size)| (*part, Totals { items: size.keys, bytes: size.bytes })).collect()
}
