//! `ConsumedCapacity`, in DynamoDB's units. Starling enforces no capacity, but applications use it for rate limits.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use starling_core::name::BucketName;

use crate::Result;
use crate::json::{ObjectWriter, Parameters};
use crate::table::Index;

const READ_UNIT: usize = 4096;
const WRITE_UNIT: usize = 1024;

#[derive(Default)]
pub(super) struct Capacity {
    detail: Option<Detail>,
    is_write: bool,
    units: BTreeMap<BucketName, f64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Total,
    Indexes,
}

/// The requested consistency. It changes only the reported capacity, because all reads and writes are linearizable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consistency {
    Eventual,
    Strong,
    Transactional,
}

impl Capacity {
    pub fn asked_in(parameters: &mut Parameters<'_>) -> Result<Capacity> {
        let choices = [("NONE", None), ("TOTAL", Some(Detail::Total)), ("INDEXES", Some(Detail::Indexes))];
        Ok(Capacity { detail: parameters.choice("ReturnConsumedCapacity", &choices)?.flatten(), ..Capacity::default() })
    }

    pub fn is_wanted(&self) -> bool {
        self.detail.is_some()
    }

    pub fn add_read(&mut self, table: &BucketName, size: usize, consistency: Consistency) {
        self.add(table, size.div_ceil(READ_UNIT), consistency);
    }

    pub fn add_write(&mut self, table: &BucketName, size: usize, consistency: Consistency) {
        self.is_write = true;
        self.add(table, size.div_ceil(WRITE_UNIT), consistency);
    }

    /// For a request that names one table, and may have read one of its indexes.
    pub fn write_one(&self, response: &mut ObjectWriter, index: Option<&Index>) {
        if let Some((table, units)) = self.units.first_key_value() {
            response.value("ConsumedCapacity", &self.describe(table, *units, index));
        }
    }

    pub fn write_list(&self, response: &mut ObjectWriter) {
        if self.is_wanted() {
            let list: Vec<_> = self.units.iter().map(|(table, units)| self.describe(table, *units, None)).collect();
            response.value("ConsumedCapacity", &list);
        }
    }

    fn add(&mut self, table: &BucketName, units: usize, consistency: Consistency) {
        let price = match consistency {
            Consistency::Eventual => 0.5,
            Consistency::Strong => 1.0,
            Consistency::Transactional => 2.0,
        };
        if self.is_wanted() {
            *self.units.entry(table.clone()).or_default() += price * units.max(1) as f64;
        }
    }

    fn describe(&self, table: &BucketName, units: f64, index: Option<&Index>) -> Json {
        let kind = if self.is_write { "WriteCapacityUnits" } else { "ReadCapacityUnits" };
        let amount = |units: f64| json!({ "CapacityUnits": units, kind: units });
        let mut description = amount(units);
        description["TableName"] = table.as_str().into();
        if self.detail == Some(Detail::Indexes) {
            description["Table"] = amount(if index.is_some() { 0.0 } else { units });
            if let Some(index) = index {
                let list = if index.is_local { "LocalSecondaryIndexes" } else { "GlobalSecondaryIndexes" };
                description[list][&index.name] = amount(units);
            }
        }
        description
    }
}

impl Consistency {
    pub fn asked_in(parameters: &mut Parameters<'_>) -> Result<Consistency> {
        let is_strong = parameters.optional("ConsistentRead")? == Some(true);
        Ok(if is_strong { Consistency::Strong } else { Consistency::Eventual })
    }
}
