//! The change of one item. The node that has received the request encodes the edit as a [`Program`], and the proposer of
//! the item's key [interprets](interpret) it inside its round.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::codec;
use starling_core::object::Value as Stored;
use starling_core::strict::{Change, Evaluation, Outcome, Program};
use xxhash_rust::xxh3::xxh3_64;

use crate::cost::WriteCost;
use crate::expression::{Condition, Update};
use crate::table::{Index, KeySchema, Table};
use crate::value::Item;
use crate::{Error, ErrorKind, Result};

#[derive(Serialize, Deserialize)]
pub(crate) struct Edit {
    pub condition: Option<Condition>,
    pub action: Action,
    pub wanted: Wanted,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Action {
    /// The checked item, as it is stored.
    Put(Bytes),
    Update {
        key: Item,
        update: Update,
    },
    Delete,
    Check,
}

/// What the [`Report`] has to contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Wanted {
    pub values: Option<ReturnValues>,
    pub item_on_failure: bool,
    pub cost: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReturnValues {
    AllOld,
    UpdatedOld,
    AllNew,
    UpdatedNew,
}

/// The output of the program. Keys store it for retries, so its encoding never changes. An edit that wants nothing has
/// no output, unless it cannot be applied.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The wanted values, or the item that has failed the condition.
    pub attributes: Option<Bytes>,
    pub cost: Option<WriteCost>,
    pub failure: Option<Failure>,
}

/// Why an edit cannot be applied, with the message for the client.
#[derive(Serialize, Deserialize)]
pub(crate) enum Failure {
    /// The update cannot be applied to the stored item.
    Invalid(String),
    /// The stored item or the program cannot be read.
    Damaged(String),
}

/// What the proposer needs of the table's definition.
#[derive(Serialize, Deserialize)]
struct Schema {
    key: KeySchema,
    /// All indexes if the cost is wanted, and otherwise the indexes whose keys the edit updates.
    indexes: Vec<Index>,
}

/// The [`Interpreter`](starling_core::strict::Interpreter) of edits.
pub fn interpret(code: &[u8], stored: Option<&Bytes>) -> Evaluation {
    decode(code).and_then(|(edit, schema)| edit.evaluate(stored, &schema)).unwrap_or_else(|error| {
        let failure = if error.kind == ErrorKind::InternalServerError { Failure::Damaged } else { Failure::Invalid };
        let report = Report { failure: Some(failure(error.message)), ..Report::default() };
        Evaluation { result: Err(Outcome::Inapplicable), output: report.encode() }
    })
}

/// The output of an applied program, rebuilt from the item that the program has written.
///
/// # Errors
/// The program or the item is damaged.
pub(crate) fn output_for_new_item(program: &Program, stored: Option<&Bytes>) -> Result<Bytes> {
    let (edit, schema) = decode(&program.code)?;
    Ok(edit.report(&Item::default(), &parse_stored(stored)?, &schema).encode())
}

/// A missing item has no attributes.
pub(crate) fn parse_stored(stored: Option<&Bytes>) -> Result<Item> {
    let damaged =
        |_| Error::new(ErrorKind::InternalServerError, "A stored item is damaged: run `starling node verify`");
    stored.map_or_else(|| Ok(Item::default()), |json| Item::parse(json).map_err(damaged))
}

impl Edit {
    /// A put or a delete that does not depend on the old item needs no program.
    pub fn into_change(self, table: &Table) -> Change {
        let is_blind = self.condition.is_none() && self.wanted == Wanted::default();
        let adds_value = match &self.action {
            Action::Put(item) if is_blind => return Change::Set(Stored::live(item.clone())),
            Action::Delete if is_blind => return Change::Set(Stored::Tombstone),
            Action::Put(_) | Action::Update { .. } => true,
            Action::Delete | Action::Check => false,
        };
        let mut code = codec::encode(&self);
        // The digest leaves out the indexes, because they can change between two attempts.
        let digest = xxh3_64(&code);
        let indexes = table.indexes.iter().filter(|index| self.wanted.cost || self.updates_key_of(index));
        code.extend(codec::encode(&Schema { key: table.key.clone(), indexes: indexes.cloned().collect() }));
        let needs_output = self.wanted.values.is_some() || self.wanted.item_on_failure;
        Change::Run(Program { code: code.into(), digest, adds_value, needs_output })
    }

    fn evaluate(&self, stored: Option<&Bytes>, schema: &Schema) -> Result<Evaluation> {
        // Asking for the cost must not keep a put or a delete from replacing a damaged item.
        let is_update = matches!(self.action, Action::Update { .. });
        let needs_old = is_update || self.condition.is_some() || self.wanted.values.is_some();
        let old = parse_stored(stored).or_else(|error| if needs_old { Err(error) } else { Ok(Item::default()) })?;
        if self.condition.as_ref().is_some_and(|condition| !condition.holds(&old)) {
            let report = Report { attributes: stored.cloned(), ..Report::default() };
            let output = if self.wanted.item_on_failure { report.encode() } else { Bytes::new() };
            return Ok(Evaluation { result: Err(Outcome::ConditionNotMet), output });
        }
        let (value, new) = match &self.action {
            Action::Put(item) => (Some(Stored::live(item.clone())), parse_stored(self.wanted.cost.then_some(item))?),
            Action::Delete => (Some(Stored::Tombstone), Item::default()),
            Action::Update { key, update } if stored.is_some() || update.creates_item() => {
                let new = update.apply(if stored.is_some() { &old } else { key })?;
                // An item that is older than an index may violate that index's key. Updates of other attributes still work.
                let mut updated = schema.indexes.iter().filter(|index| self.updates_key_of(index));
                updated.try_for_each(|index| index.key.check_present(&new))?;
                (Some(Stored::live(new.to_json().into())), new)
            }
            Action::Update { .. } | Action::Check => (None, Item::default()),
        };
        let has_output = self.wanted.values.is_some() || self.wanted.cost;
        let output = if has_output { self.report(&old, &new, schema).encode() } else { Bytes::new() };
        Ok(Evaluation { result: Ok(value), output })
    }

    fn updates_key_of(&self, index: &Index) -> bool {
        matches!(&self.action, Action::Update { update, .. } if update.attributes().any(|name| index.key.includes(name)))
    }

    fn report(&self, old: &Item, new: &Item, schema: &Schema) -> Report {
        let json = |item: &Item| (!item.is_empty()).then(|| item.to_json().into());
        let attributes = self.wanted.values.and_then(|values| match (values, &self.action) {
            (ReturnValues::UpdatedOld, Action::Update { update, .. }) => json(&update.updated_old(old)),
            (ReturnValues::UpdatedNew, Action::Update { update, .. }) => json(&update.updated_new(new)),
            (ReturnValues::AllOld | ReturnValues::UpdatedOld, _) => json(old),
            (ReturnValues::AllNew | ReturnValues::UpdatedNew, _) => json(new),
        });
        let cost = self.wanted.cost.then(|| WriteCost::of(old, new, &schema.key, &schema.indexes));
        Report { attributes, cost, failure: None }
    }
}

impl Report {
    /// None if the output is empty.
    pub fn decode(output: &[u8]) -> Option<Report> {
        (!output.is_empty()).then(|| codec::decode(output, output.len(), "the output of an edit").ok())?
    }

    fn encode(&self) -> Bytes {
        codec::encode(self).into()
    }
}

fn decode(code: &[u8]) -> Result<(Edit, Schema)> {
    codec::decode(code, code.len(), "an edit").map_err(|error| Error::new(ErrorKind::InternalServerError, error))
}
