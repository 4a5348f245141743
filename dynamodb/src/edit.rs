//! The change of one item. The node that has received the request encodes the edit as a [`Program`], and the proposer of
//! the item's key [interprets](interpret) it inside its round.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::codec;
use starling_core::object::Value as Stored;
use starling_core::strict::{Change, Evaluation, Outcome, Program};
use xxhash_rust::xxh3::xxh3_64;

use crate::expression::{Condition, Update};
use crate::table::{KeySchema, Table};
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
    pub size: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReturnValues {
    AllOld,
    UpdatedOld,
    AllNew,
    UpdatedNew,
}

/// The output of the program. Keys store it for retries, so its encoding never changes. An edit that wants nothing has
/// no output, unless it is invalid.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The wanted values, or the item that has failed the condition.
    pub attributes: Option<Bytes>,
    /// The size of the old or the new item, whichever is larger.
    pub size: usize,
    /// Why the update does not fit the item.
    pub invalid: Option<String>,
}

/// The [`Interpreter`](starling_core::strict::Interpreter) of edits.
pub fn interpret(code: &[u8], stored: Option<&Bytes>) -> Evaluation {
    decode(code).and_then(|(edit, index_keys)| edit.evaluate(stored, &index_keys)).unwrap_or_else(|error| {
        let report = Report { invalid: Some(error.message), ..Report::default() };
        Evaluation { result: Err(Outcome::Inapplicable), output: report.encode() }
    })
}

/// The output of an applied program, rebuilt from the item that the program has written.
///
/// # Errors
/// The program or the item is damaged.
pub(crate) fn output_for_new_item(program: &Program, stored: Option<&Bytes>) -> Result<Bytes> {
    Ok(decode(&program.code)?.0.report(&Item::default(), &parse_stored(stored)?).encode())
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
        let (adds_value, index_keys) = match &self.action {
            Action::Put(item) if is_blind => return Change::Set(Stored::live(item.clone())),
            Action::Delete if is_blind => return Change::Set(Stored::Tombstone),
            Action::Put(_) => (true, Vec::new()),
            Action::Update { update, .. } => (true, index_keys_changed_by(update, table)),
            Action::Delete | Action::Check => (false, Vec::new()),
        };
        let mut code = codec::encode(&self);
        // The digest leaves out the indexes, because they can change between two attempts.
        let digest = xxh3_64(&code);
        code.extend(codec::encode(&index_keys));
        let needs_output = self.wanted.values.is_some() || self.wanted.item_on_failure;
        Change::Run(Program { code: code.into(), digest, adds_value, needs_output })
    }

    fn evaluate(&self, stored: Option<&Bytes>, index_keys: &[KeySchema]) -> Result<Evaluation> {
        let old = parse_stored(stored)?;
        if self.condition.as_ref().is_some_and(|condition| !condition.holds(&old)) {
            let report = Report { attributes: stored.cloned(), ..Report::default() };
            let output = if self.wanted.item_on_failure { report.encode() } else { Bytes::new() };
            return Ok(Evaluation { result: Err(Outcome::ConditionNotMet), output });
        }
        let (value, new) = match &self.action {
            Action::Put(item) => (Some(Stored::live(item.clone())), Item::default()),
            Action::Delete => (Some(Stored::Tombstone), Item::default()),
            Action::Update { key, update } if stored.is_some() || update.creates_item() => {
                let new = update.apply(if stored.is_some() { &old } else { key })?;
                index_keys.iter().try_for_each(|key| key.check_present(&new))?;
                (Some(Stored::live(new.to_json().into())), new)
            }
            Action::Update { .. } | Action::Check => (None, Item::default()),
        };
        let has_output = self.wanted.values.is_some() || self.wanted.size;
        let output = if has_output { self.report(&old, &new).encode() } else { Bytes::new() };
        Ok(Evaluation { result: Ok(value), output })
    }

    /// `new` is empty unless the action is an update.
    fn report(&self, old: &Item, new: &Item) -> Report {
        let json = |item: &Item| (!item.is_empty()).then(|| item.to_json().into());
        let attributes = self.wanted.values.and_then(|values| match (values, &self.action) {
            (ReturnValues::UpdatedOld, Action::Update { update, .. }) => json(&update.updated_old(old)),
            (ReturnValues::UpdatedNew, Action::Update { update, .. }) => json(&update.updated_new(new)),
            (ReturnValues::AllOld | ReturnValues::UpdatedOld, _) => json(old),
            (ReturnValues::AllNew | ReturnValues::UpdatedNew, _) => json(new),
        });
        Report { attributes, size: old.size().max(new.size()), invalid: None }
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

/// An item that is older than an index may violate that index's key. Updates of its other attributes still work.
fn index_keys_changed_by<'a>(update: &Update, table: &'a Table) -> Vec<&'a KeySchema> {
    let keys = table.indexes.iter().map(|index| &index.key);
    keys.filter(|key| update.attributes().any(|name| key.includes(name))).collect()
}

fn decode(code: &[u8]) -> Result<(Edit, Vec<KeySchema>)> {
    codec::decode(code, code.len(), "an edit").map_err(|error| Error::new(ErrorKind::InternalServerError, error))
}
