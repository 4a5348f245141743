//! The write of one item: from its parameters to a strict write, and from that write's outcome to a result.

use std::sync::Arc;

use bytes::Bytes;
use starling_core::name::ObjectKey;
use starling_core::object::Value as Stored;
use starling_core::strict::{Change, Outcome};

use super::cancellation::{Reason, condition_failed};
use super::envelope::Kind;
use crate::cost::WriteCost;
use crate::edit::{Action, Edit, Failure, Report, ReturnValues, Wanted, interpret, output_for_new_item, parse_stored};
use crate::expression::{Condition, Expressions, Update};
use crate::json::{self, Parameters};
use crate::key::{MAX_PARTITION_KEY_BYTES, check_value};
use crate::table::Table;
use crate::value::Item;
use crate::{Error, ErrorKind, Result, WriteOperation};

/// The message for an invalid update whose own message is lost.
pub(super) const INAPPLICABLE_UPDATE: &str = "The update cannot be applied to the stored item";
const RETURN_VALUES: [(&str, Option<ReturnValues>); 5] = [
    ("NONE", None),
    ("ALL_OLD", Some(ReturnValues::AllOld)),
    ("UPDATED_OLD", Some(ReturnValues::UpdatedOld)),
    ("ALL_NEW", Some(ReturnValues::AllNew)),
    ("UPDATED_NEW", Some(ReturnValues::UpdatedNew)),
];

/// A write that is not yet checked against its table.
pub(super) struct Parsed {
    kind: Kind,
    /// The item of a put, and otherwise the key.
    pub attributes: Item,
    condition: Option<Condition>,
    update: Option<Update>,
    pub wanted: Wanted,
}

pub struct ItemWrite {
    pub key: ObjectKey,
    pub change: Change,
    pub(super) wanted: Wanted,
    /// The size of the item, or of the key and the values of an update.
    pub(super) size: usize,
    pub(super) table: Arc<Table>,
    /// Whether the node has to [measure](ItemWrite::measure_cost) this write first. A transaction returns no outputs, so its
    /// actions cannot report their cost.
    pub needs_cost_read: bool,
}

/// The result of a write that was applied.
#[derive(Default)]
pub struct Written(pub(super) Report);

impl Parsed {
    pub fn new(operation: WriteOperation, kind: Kind, mut parameters: Parameters<'_>) -> Result<Parsed> {
        let json = parameters.required_raw(if kind == Kind::Put { "Item" } else { "Key" })?;
        let attributes = Item::parse(json.get().as_bytes())?;
        let mut parsed = Parsed { kind, attributes, condition: None, update: None, wanted: Wanted::default() };
        match operation {
            WriteOperation::BatchWriteItem => {}
            WriteOperation::TransactWriteItems => {
                let required = [(Kind::Check, "ConditionExpression"), (Kind::Update, "UpdateExpression")];
                if let Some((_, name)) = required.iter().find(|(of, name)| *of == kind && !parameters.has(name)) {
                    return Err(json::missing(name));
                }
                parsed.read_expressions(&mut parameters)?;
            }
            WriteOperation::PutItem | WriteOperation::UpdateItem | WriteOperation::DeleteItem => {
                let choices = if kind == Kind::Update { &RETURN_VALUES[..] } else { &RETURN_VALUES[..2] };
                parsed.wanted.values = parameters.choice("ReturnValues", choices)?.flatten();
                parsed.read_expressions(&mut parameters)?;
            }
        }
        parameters.finish().map(|()| parsed)
    }

    /// DynamoDB cancels a transaction whose keys have other attributes or types than the table's. Any other fault of an
    /// action, such as an empty key, makes the whole request invalid.
    pub fn has_key_types_of(&self, table: &Table) -> bool {
        let has_only_key = self.kind == Kind::Put || self.attributes.len() == table.key.attributes().count();
        let mut written = self.attributes.iter().chain(self.update.iter().flat_map(Update::assigned_constants));
        let indexed = || table.indexes.iter().flat_map(|index| index.key.attributes());
        has_only_key
            && table.key.has_types_in(&self.attributes)
            && written.all(|(name, value)| indexed().all(|of| of.name != name || value.kind() == Some(of.kind)))
    }

    pub fn bind(self, table: &Arc<Table>) -> Result<ItemWrite> {
        let Parsed { kind, attributes, condition, update, wanted } = self;
        let size = attributes.size() + update.as_ref().map_or(0, Update::value_bytes);
        let (key, action) = match update {
            Some(update) => {
                check_update(&update, table)?;
                (table.locate(&attributes)?, Action::Update { key: attributes, update })
            }
            None if kind == Kind::Put => {
                table.check_item(&attributes)?;
                (table.stored_key(&table.key.item_key(&attributes)?)?, Action::Put(attributes.to_json().into()))
            }
            None => (table.locate(&attributes)?, if kind == Kind::Delete { Action::Delete } else { Action::Check }),
        };
        let change = Edit { condition, action, wanted }.into_change(table);
        Ok(ItemWrite { key, change, wanted, size, table: Arc::clone(table), needs_cost_read: false })
    }

    fn read_expressions(&mut self, parameters: &mut Parameters<'_>) -> Result<()> {
        let on_failure = parameters.choice("ReturnValuesOnConditionCheckFailure", &RETURN_VALUES[..2])?;
        self.wanted.item_on_failure = on_failure.flatten().is_some();
        let mut expressions = Expressions::of(parameters)?;
        self.update = (self.kind == Kind::Update).then(|| expressions.update(parameters)).transpose()?;
        self.condition = expressions.condition(parameters)?;
        expressions.finish()
    }
}

impl ItemWrite {
    /// Takes the proposer's answer. The output of a repeated write is empty if the key has not kept it.
    ///
    /// # Errors
    /// The write was refused, or its result is unknown.
    pub fn result_of(&self, outcome: Outcome, output: &[u8]) -> Result<Written> {
        let unknown = |why| Err(Error::new(ErrorKind::InternalServerError, format!("{why}: read the item")));
        match (outcome, Report::decode(output)) {
            (Outcome::Done { .. }, None) if self.wanted.values.is_some() => {
                unknown("An earlier attempt has applied this write, but its return values are gone")
            }
            (Outcome::Done { .. }, report) => Ok(Written(report.unwrap_or_default())),
            (Outcome::ConditionNotMet, None) if self.wanted.item_on_failure => {
                unknown("The condition has failed in an earlier attempt, but the item of that time is gone")
            }
            (Outcome::ConditionNotMet, report) => Err(condition_failed(report.and_then(|report| report.attributes))),
            (Outcome::Inapplicable, report) => Err(Error::validation(why_invalid(report)?)),
            (Outcome::Misdated, _) => {
                let message = "The write has waited too long, or the clocks of the nodes differ: try again";
                Err(Error::new(ErrorKind::ServiceUnavailable, message))
            }
            _ => unknown("The item does not remember whether an earlier attempt of this write was applied"),
        }
    }

    /// Whether a lost output can be [rebuilt](ItemWrite::rebuild_output).
    pub fn returns_new_values(&self) -> bool {
        matches!(self.wanted.values, Some(ReturnValues::AllNew | ReturnValues::UpdatedNew))
    }

    /// `stored` must be the version that this write has produced.
    ///
    /// # Errors
    /// The item is damaged.
    pub fn rebuild_output(&self, stored: Option<&Bytes>) -> Result<Bytes> {
        let Change::Run(program) = &self.change else { return Ok(Bytes::new()) };
        output_for_new_item(program, stored)
    }

    /// Computes the cost of this write on the stored item. The result has no return values.
    pub fn measure_cost(&self, stored: Option<&Bytes>) -> Written {
        Written(Report { cost: Some(self.cost_on(stored)), ..Report::default() })
    }

    /// Estimates the cost as if the old item were missing. The write's condition may fail on a missing item, so the
    /// estimate covers at least the size of what the request has sent.
    pub(super) fn estimated_cost(&self) -> WriteCost {
        self.cost_on(None).at_least(self.size)
    }

    /// A damaged item counts as missing, so that a put can replace it.
    fn cost_on(&self, stored: Option<&Bytes>) -> WriteCost {
        let written = match &self.change {
            Change::Set(value) | Change::SetKeepingExpiry(value) => Some(value.clone()),
            Change::Run(program) => interpret(&program.code, stored).result.ok().flatten(),
            Change::Apply { .. } => None,
        };
        let versions = [stored, written.as_ref().map_or(stored, Stored::bytes)];
        let [old, new] = versions.map(|json| parse_stored(json).unwrap_or_default());
        WriteCost::of(&old, &new, &self.table.key, &self.table.indexes)
    }

    pub(super) fn can_fail(&self) -> bool {
        matches!(self.change, Change::Run(_))
    }

    /// Why this write would be refused on this item. Returns an error if the item or the program is damaged.
    pub(super) fn refusal_on(&self, stored: Option<&Bytes>) -> Option<Result<Reason>> {
        let Change::Run(program) = &self.change else { return None };
        let evaluation = interpret(&program.code, stored);
        let report = Report::decode(&evaluation.output);
        Some(if evaluation.result.err()? == Outcome::ConditionNotMet {
            Ok(Reason::Condition(report.and_then(|report| report.attributes)))
        } else {
            why_invalid(report).map(Reason::Invalid)
        })
    }
}

/// The message for an invalid update. Fails if the item or the program is damaged.
fn why_invalid(report: Option<Report>) -> Result<String> {
    match report.and_then(|report| report.failure) {
        Some(Failure::Invalid(message)) => Ok(message),
        Some(Failure::Damaged(message)) => Err(Error::new(ErrorKind::InternalServerError, message)),
        None => Ok(INAPPLICABLE_UPDATE.to_owned()),
    }
}

fn check_update(update: &Update, table: &Table) -> Result<()> {
    if let Some(name) = update.attributes().find(|name| table.key.includes(name)) {
        return Err(Error::validation(format!("Cannot update attribute {name}, because it is part of the key")));
    }
    for (name, value) in update.assigned_constants() {
        let indexed = table.indexes.iter().flat_map(|index| index.key.attributes()).find(|of| of.name == name);
        indexed.map_or(Ok(()), |attribute| check_value(attribute, value, MAX_PARTITION_KEY_BYTES))?;
    }
    Ok(())
}
