//! `ConsumedCapacity`, in DynamoDB's units. Starling enforces no capacity, but applications use it for rate limits.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use starling_core::name::BucketName;

use super::ItemWrite;
use crate::Result;
use crate::cost::WriteCost;
use crate::json::{ObjectWriter, Parameters};
use crate::table::Index;

const READ_UNIT: usize = 4096;

#[derive(Default)]
pub(super) struct Capacity {
    detail: Option<Detail>,
    is_write: bool,
    units: BTreeMap<BucketName, Units>,
    /// The tables that the request names by their ARNs. The response names them in the same way.
    arns: BTreeMap<BucketName, String>,
}

/// The units of one table.
#[derive(Default)]
struct Units {
    table: f64,
    /// Keyed by the response field that lists the index, such as `GlobalSecondaryIndexes`, and by the index's name.
    indexes: BTreeMap<(&'static str, String), f64>,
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

    pub fn note_arn(&mut self, table: &BucketName, arn: &str) {
        self.arns.insert(table.clone(), arn.to_owned());
    }

    pub fn add_read(&mut self, table: &BucketName, index: Option<&Index>, size: usize, consistency: Consistency) {
        if self.is_wanted() {
            self.add(table, index, consistency.price() * size.div_ceil(READ_UNIT).max(1) as f64);
        }
    }

    /// A transaction doubles only the table's units.
    pub fn add_write(&mut self, write: &ItemWrite, cost: Option<WriteCost>, consistency: Consistency) {
        if !self.is_wanted() {
            return;
        }
        let (table, cost) = (&write.table, cost.unwrap_or_else(|| write.estimated_cost()));
        self.is_write = true;
        self.add(&table.name, None, consistency.price() * cost.table as f64);
        for (id, units) in cost.indexes {
            if let Some(index) = table.indexes.iter().find(|index| index.id == id) {
                self.add(&table.name, Some(index), units as f64);
            }
        }
    }

    /// For a request that names one table.
    pub fn write_one(&self, response: &mut ObjectWriter) {
        if let Some((table, units)) = self.units.first_key_value() {
            response.value("ConsumedCapacity", &self.describe(table, units));
        }
    }

    pub fn write_list(&self, response: &mut ObjectWriter) {
        if self.is_wanted() {
            let list: Vec<_> = self.units.iter().map(|(table, units)| self.describe(table, units)).collect();
            response.value("ConsumedCapacity", &list);
        }
    }

    fn add(&mut self, table: &BucketName, index: Option<&Index>, amount: f64) {
        let units = self.units.entry(table.clone()).or_default();
        match index {
            Some(index) => {
                let list = if index.is_local { "LocalSecondaryIndexes" } else { "GlobalSecondaryIndexes" };
                *units.indexes.entry((list, index.name.clone())).or_default() += amount;
            }
            None => units.table += amount,
        }
    }

    fn describe(&self, table: &BucketName, units: &Units) -> Json {
        let kind = if self.is_write { "WriteCapacityUnits" } else { "ReadCapacityUnits" };
        let amount = |units: f64| json!({ "CapacityUnits": units, kind: units });
        let mut description = amount(units.table + units.indexes.values().sum::<f64>());
        description["TableName"] = self.arns.get(table).map_or(table.as_str(), String::as_str).into();
        if self.detail == Some(Detail::Indexes) {
            description["Table"] = amount(units.table);
            for ((list, name), units) in &units.indexes {
                description[list][name] = amount(*units);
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

    fn price(self) -> f64 {
        match self {
            Consistency::Eventual => 0.5,
            Consistency::Strong => 1.0,
            Consistency::Transactional => 2.0,
        }
    }
}
