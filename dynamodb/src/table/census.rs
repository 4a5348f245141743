//! The item counts and sizes that DescribeTable shows. As in DynamoDB, they come from an occasional scan, because a running
//! total would make every write of a table change one key.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::index::IndexId;
use starling_core::wall::WallTime;

use super::{Index, Table};
use crate::request::Target;
use crate::value::Item;

const MIN_INTERVAL: Duration = Duration::from_secs(10);
const MAX_INTERVAL: Duration = Duration::from_secs(6 * 3600);

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Census {
    /// The table's own totals have no index id.
    totals: BTreeMap<Option<IndexId>, Totals>,
    ended: Option<WallTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub items: u64,
    pub bytes: u64,
}

impl Census {
    pub fn count(&mut self, table: &Table, item: &Item) {
        let indexes = table.indexes.iter().filter(|index| index.key.has_types_in(item));
        for index in indexes.map(Some).chain([None]) {
            let totals = self.totals.entry(index.map(|index| index.id)).or_default();
            totals.items += 1;
            totals.bytes += Target { table, index }.size_of(item) as u64;
        }
    }

    pub(super) fn of(&self, index: Option<&Index>) -> Totals {
        self.totals.get(&index.map(|index| index.id)).copied().unwrap_or_default()
    }
}

impl Table {
    /// A young table is counted each time its age has doubled, because its first load changes the totals most.
    pub fn is_census_due(&self, now: WallTime) -> bool {
        let last = self.census.ended.unwrap_or(self.created);
        last.until(now) >= self.created.until(last).clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    pub fn record_census(&mut self, census: Census, now: WallTime) {
        self.census = Census { ended: Some(now), ..census };
    }
}
