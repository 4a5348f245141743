//! The settings that CreateTable and UpdateTable share. Capacity and the table class are stored, but have no effect.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::request::object;
use super::safeguards::Encryption;
use super::{Context, Table, ensure};
use crate::Result;
use crate::json::Parameters;

const PROVISIONED: [&str; 2] = ["ReadCapacityUnits", "WriteCapacityUnits"];
const ON_DEMAND: [&str; 2] = ["MaxReadRequestUnits", "MaxWriteRequestUnits"];
const WARM: [&str; 2] = ["ReadUnitsPerSecond", "WriteUnitsPerSecond"];
/// What DynamoDB reports for a new on-demand table.
const DEFAULT_WARM: Units = [Some(12_000), Some(4_000)];
/// Removes a maximum of an on-demand table.
const NO_MAXIMUM: i64 = -1;

/// For reads and for writes.
type Units = [Option<i64>; 2];
const UNSET: Units = [None, None];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Capacity {
    provisioned: Units,
    on_demand: Units,
    warm: Units,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Billing {
    Provisioned,
    PayPerRequest,
}

/// What a request leaves out stays as it is.
#[derive(Debug, PartialEq, Eq, Default)]
pub(super) struct Settings {
    billing: Option<Billing>,
    capacity: Capacity,
    is_infrequent_access: Option<bool>,
    is_protected: Option<bool>,
    encryption: Option<Option<Encryption>>,
}

impl Settings {
    pub fn read(given: &mut Parameters<'_>, context: &Context<'_>) -> Result<Settings> {
        refuse_missing_features(given)?;
        let modes = [Billing::Provisioned, Billing::PayPerRequest].map(|mode| (mode.name(), mode));
        let classes = [false, true].map(|is_infrequent| (class_name(is_infrequent), is_infrequent));
        Ok(Settings {
            billing: given.choice("BillingMode", &modes)?,
            capacity: Capacity::read(given)?,
            is_infrequent_access: given.choice("TableClass", &classes)?,
            is_protected: given.optional("DeletionProtectionEnabled")?,
            encryption: Encryption::read(given, context)?,
        })
    }

    pub fn apply_to_new(&self, table: &mut Table) -> Result<()> {
        self.store(table, self.billing.unwrap_or(Billing::Provisioned))
    }

    pub fn apply(&self, table: &mut Table) -> Result<()> {
        let billing = self.billing.unwrap_or(table.capacity.billing());
        if billing != table.capacity.billing() {
            for capacity in table.indexes.iter_mut().map(|index| &mut index.capacity).chain([&mut table.capacity]) {
                (capacity.provisioned, capacity.on_demand) = (UNSET, UNSET);
            }
        }
        self.store(table, billing)
    }

    fn store(&self, table: &mut Table, billing: Billing) -> Result<()> {
        table.is_infrequent_access = self.is_infrequent_access.unwrap_or(table.is_infrequent_access);
        table.is_protected = self.is_protected.unwrap_or(table.is_protected);
        self.encryption.iter().for_each(|encryption| table.safeguards.encryption.clone_from(encryption));
        table.capacity.update(&self.capacity);
        table.capacity.check(table.name.as_str(), billing)
    }
}

impl Capacity {
    pub fn read(given: &mut Parameters<'_>) -> Result<Capacity> {
        let provisioned = units(given, "ProvisionedThroughput", PROVISIONED)?;
        let is_whole = provisioned[0].is_some() == provisioned[1].is_some();
        ensure(is_whole, "ProvisionedThroughput needs both ReadCapacityUnits and WriteCapacityUnits")?;
        let on_demand = units(given, "OnDemandThroughput", ON_DEMAND)?;
        Ok(Capacity { provisioned, on_demand, warm: units(given, "WarmThroughput", WARM)? })
    }

    pub fn billing(&self) -> Billing {
        if self.provisioned == UNSET { Billing::PayPerRequest } else { Billing::Provisioned }
    }

    pub fn update(&mut self, new: &Capacity) {
        self.provisioned = or(new.provisioned, self.provisioned);
        self.on_demand = or(new.on_demand, self.on_demand);
        self.warm = or(new.warm, self.warm);
    }

    /// `owner` is the name of the table or the index.
    pub fn check(&self, owner: &str, billing: Billing) -> Result<()> {
        let (fits, rule) = match billing {
            Billing::Provisioned => (
                self.provisioned != UNSET && self.on_demand == UNSET,
                "needs ProvisionedThroughput, and cannot have OnDemandThroughput",
            ),
            Billing::PayPerRequest => (self.provisioned == UNSET, "cannot have ProvisionedThroughput"),
        };
        ensure(fits, format_args!("With the BillingMode {}, {owner} {rule}", billing.name()))
    }

    /// Adds the capacity to the description of a table or a global index.
    pub fn describe(&self, description: &mut Value) {
        let named = |names: [&str; 2], units: Units, unset: i64| -> Value {
            names.into_iter().zip(units.map(|count| count.unwrap_or(unset))).collect()
        };
        description["ProvisionedThroughput"] = named(PROVISIONED, self.provisioned, 0);
        description["ProvisionedThroughput"]["NumberOfDecreasesToday"] = json!(0);
        if self.on_demand != UNSET {
            description["OnDemandThroughput"] = named(ON_DEMAND, self.on_demand, NO_MAXIMUM);
        }
        // DynamoDB always reports this status, so tools can wait for it without having set a warm throughput.
        description["WarmThroughput"] = named(WARM, or(or(self.warm, self.provisioned), DEFAULT_WARM), 0);
        description["WarmThroughput"]["Status"] = json!("ACTIVE");
    }
}

impl Billing {
    pub fn name(self) -> &'static str {
        match self {
            Billing::Provisioned => "PROVISIONED",
            Billing::PayPerRequest => "PAY_PER_REQUEST",
        }
    }
}

pub(super) fn class_name(is_infrequent_access: bool) -> &'static str {
    if is_infrequent_access { "STANDARD_INFREQUENT_ACCESS" } else { "STANDARD" }
}

/// Tools also send the specifications of features that are switched off. Those are accepted.
fn refuse_missing_features(given: &mut Parameters<'_>) -> Result<()> {
    object(given, "StreamSpecification", |stream| {
        stream.optional::<String>("StreamViewType")?;
        let is_enabled: bool = stream.required("StreamEnabled")?;
        ensure(!is_enabled, "Starling does not support Streams: follow a table's changes with `starling watch`")
    })?;
    ensure(!given.has("ResourcePolicy"), "Starling does not support ResourcePolicy: use `starling role`")?;
    ensure(!given.has("ReplicaUpdates"), "Starling does not support global tables: spread one cluster over zones")
}

fn units(given: &mut Parameters<'_>, parameter: &str, names: [&str; 2]) -> Result<Units> {
    let read: Option<Units> =
        object(given, parameter, |members| Ok([members.optional(names[0])?, members.optional(names[1])?]))?;
    ensure(read != Some(UNSET), format_args!("{parameter} must not be empty"))?;
    let units = read.unwrap_or(UNSET);
    let is_valid = |count: i64| count >= 1 || (count == NO_MAXIMUM && names == ON_DEMAND);
    ensure(units.into_iter().flatten().all(is_valid), format_args!("The units of {parameter} must be at least 1"))?;
    Ok(units)
}

fn or(first: Units, second: Units) -> Units {
    [first[0].or(second[0]), first[1].or(second[1])]
}
