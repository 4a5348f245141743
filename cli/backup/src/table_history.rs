//! Remembers the tables of earlier points, so that a restore can tell a deleted table from a name without data.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::manifest::Manifest;
use crate::with_each_type;

/// The history is limited, because each manifest repeats it, and test suites delete thousands of tables.
const MAX_REMEMBERED: usize = 1000;

/// For each table, the closing time of the last point that has it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct TableHistory(BTreeMap<BucketName, WallTime>);

impl TableHistory {
    /// The tables that these points have or remember.
    pub fn of<'a>(points: impl IntoIterator<Item = &'a Manifest>) -> TableHistory {
        let mut history = TableHistory::default();
        for point in points {
            let saved = point.buckets.keys().filter(|name| name.properties().holds_items());
            for (table, closed) in saved.map(|table| (table, &point.closed)).chain(&point.earlier_tables.0) {
                history.0.entry(table.clone()).and_modify(|last| *last = *closed.max(last)).or_insert(*closed);
            }
        }
        history
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn last_saved(&self, table: &BucketName) -> Option<WallTime> {
        self.0.get(table).copied()
    }

    /// The most recently saved tables in the point's scope that the point lacks. A table is never forgotten while the
    /// point has a bucket of the same name, because a restore would mistake that bucket for the table.
    pub fn missing_from(&self, point: &Manifest) -> TableHistory {
        let is_saved = |bucket: &BucketName| point.buckets.contains_key(bucket);
        let missing = self.0.clone().into_iter().filter(|(table, _)| point.scope.includes(table) && !is_saved(table));
        let (namesakes, mut others): (Vec<_>, Vec<_>) =
            missing.partition(|(table, _)| with_each_type(table).any(|bucket| is_saved(&bucket)));
        others.sort_by_key(|(_, closed)| Reverse(*closed));
        TableHistory(others.into_iter().take(MAX_REMEMBERED).chain(namesakes).collect())
    }
}

#[cfg(test)]
mod tests {
    use starling_core::name::BucketType;

    use super::*;

    /// Backups contain this JSON. If it cannot be read, fix the code and not the test.
    const POINT: &str = r#"{"format":1,"sequence":0,"closed":9000,"has_users":false,
        "scope":{"cluster":"c1","partition_count":256,"first_partition":0,"last_partition":255,"recipients":[]},
        "generation":{"name":"g","began":7,"base_bytes":0,"later_bytes":0},
        "buckets":{"t0":{"cursor":"c","complete_through":8,"changes":[]}},
        "earlier_tables":{"tables\u0000t0":0,"tables\u0000t1":1}}"#;

    #[test]
    fn the_oldest_table_is_forgotten_unless_a_bucket_has_its_name() {
        let table = |number: u64| format!("t{number}").parse::<BucketName>().unwrap().with_type(BucketType::Tables);
        let point: Manifest = serde_json::from_str(POINT).unwrap();
        let mut history = TableHistory::of([&point]);
        assert_eq!(history.missing_from(&point).last_saved(&table(1)), Some(WallTime(1)));
        history.0.extend((2..).take(MAX_REMEMBERED).map(|number| (table(number), WallTime(number))));
        let kept = history.missing_from(&point);
        assert_eq!([0, 1, 2].map(|number| kept.last_saved(&table(number)).is_some()), [true, false, true]);
    }
}
