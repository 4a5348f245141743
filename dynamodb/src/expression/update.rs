//! Updates. Every action reads the old item, and every list index means a position in the old list. So the order of the
//! actions does not matter, and one walk over the old item builds the new item.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::formula::{Formula, Instruction, wrong_type};
use super::path::{Path, Step};
use super::projection::select;
use super::symbols::{Symbols, ValueId};
use crate::value::{Budget, Item, Value};
use crate::{Error, Result};

/// The default update changes no attribute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    symbols: Symbols,
    /// Their paths are sorted and disjoint.
    actions: Vec<Action>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Action {
    pub path: Path,
    pub change: Change,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Change {
    Set(Formula),
    Remove,
    /// Adds to a number or a set. `AttributeUpdates` can also append to a list.
    Add(ValueId),
    /// Removes members from a set.
    Delete(ValueId),
}

impl Update {
    pub(super) fn new(symbols: Symbols, mut actions: Vec<Action>) -> Result<Update> {
        actions.sort_unstable_by(|left, right| left.path.cmp(&right.path));
        actions.windows(2).try_for_each(|pair| pair[0].path.check_disjoint(&pair[1].path, &symbols))?;
        Ok(Update { symbols, actions })
    }

    /// The new item, within the limits of size and depth. For a missing item, pass its key attributes.
    pub fn apply(&self, old: &Item) -> Result<Item> {
        let mut rewrite = Rewrite { symbols: &self.symbols, item: old, budget: Budget::of_updated_item() };
        let new = rewrite.map(old, &self.actions, 0)?;
        Budget::of_updated_item().spend_on_attributes(&new, 1).map(|()| new)
    }

    /// The top-level attribute that each action changes.
    pub fn attributes(&self) -> impl Iterator<Item = &str> {
        self.paths().map(|path| self.symbols.name(path.attribute))
    }

    /// The actions of the form `SET attribute = :value`.
    pub fn assigned_constants(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.actions.iter().filter_map(|Action { path, change }| {
            let Change::Set(formula) = change else { return None };
            let ([], [Instruction::Constant(id)]) = (path.steps.as_slice(), formula.0.as_slice()) else { return None };
            Some((self.symbols.name(path.attribute), self.symbols.value(*id)))
        })
    }

    /// The size of the update's values, each counted once.
    pub fn value_bytes(&self) -> usize {
        self.symbols.value_bytes()
    }

    /// As in DynamoDB, an update that only removes does not create a missing item, but an empty update does.
    pub fn creates_item(&self) -> bool {
        self.actions.is_empty()
            || self.actions.iter().any(|action| matches!(action.change, Change::Set(_) | Change::Add(_)))
    }

    /// The result of `ReturnValues: UPDATED_OLD`.
    pub fn updated_old(&self, old: &Item) -> Item {
        select(&self.symbols, self.paths(), old)
    }

    /// The result of `ReturnValues: UPDATED_NEW`. A list index means a position in the new list here.
    pub fn updated_new(&self, new: &Item) -> Item {
        select(&self.symbols, self.paths(), new)
    }

    fn paths(&self) -> impl Iterator<Item = &Path> {
        self.actions.iter().map(|action| &action.path)
    }
}

impl Action {
    /// The number of operators and functions. The `=` of an assignment does not count.
    pub fn operators(&self) -> usize {
        let Change::Set(formula) = &self.change else { return 0 };
        formula.0.iter().filter(|step| !matches!(step, Instruction::Constant(_) | Instruction::Attribute(_))).count()
    }
}

/// The walk over the old item. Each method gets the actions whose first `depth` steps lead to `old`.
struct Rewrite<'a> {
    symbols: &'a Symbols,
    item: &'a Item,
    /// Counts what the actions write, so that the walk ends before it has copied a large value many times.
    budget: Budget,
}

impl Rewrite<'_> {
    fn map(&mut self, old: &Item, actions: &[Action], depth: usize) -> Result<Item> {
        let (mut new, mut changed) = (Vec::new(), BTreeSet::new());
        for group in by_step(actions, depth) {
            let Some(Step::Name(name)) = group[0].path.step(depth) else { return Err(invalid_path()) };
            let name = self.symbols.name(name);
            changed.insert(name);
            if let Some(value) = self.value(old.get(name), group, depth + 1)? {
                self.budget.spend(name.len())?;
                new.push((name.to_owned(), value));
            }
        }
        let kept = old.iter().filter(|(name, _)| !changed.contains(name));
        Ok(kept.map(|(name, value)| (name.to_owned(), value.clone())).chain(new).collect())
    }

    /// Values for indexes past the end are appended in the order of their indexes.
    fn list(&mut self, old: &[Value], actions: &[Action], depth: usize) -> Result<Vec<Value>> {
        let (mut new, mut next) = (Vec::with_capacity(old.len()), 0);
        for group in by_step(actions, depth) {
            let Some(Step::Index(index)) = group[0].path.step(depth) else { return Err(invalid_path()) };
            new.extend(old.iter().take(index).skip(next).cloned());
            new.extend(self.value(old.get(index), group, depth + 1)?);
            next = index.saturating_add(1);
        }
        new.extend(old.iter().skip(next).cloned());
        Ok(new)
    }

    fn value(&mut self, old: Option<&Value>, actions: &[Action], depth: usize) -> Result<Option<Value>> {
        match old {
            _ if actions[0].path.step(depth).is_none() => self.change(old, &actions[0].change),
            Some(Value::Map(map)) => Ok(Some(Value::Map(self.map(map, actions, depth)?))),
            Some(Value::List(list)) => Ok(Some(Value::List(self.list(list, actions, depth)?))),
            _ => Err(invalid_path()),
        }
    }

    fn change(&mut self, old: Option<&Value>, change: &Change) -> Result<Option<Value>> {
        match change {
            Change::Set(formula) => formula.evaluate(self.symbols, self.item, &mut self.budget).map(Some),
            Change::Remove => Ok(None),
            Change::Add(id) => {
                let sum = add(old, self.symbols.value(*id))?;
                self.budget.spend_on(&sum, 1).map(|()| Some(sum))
            }
            Change::Delete(id) => delete(old, self.symbols.value(*id)),
        }
    }
}

/// Programs compare the whole message, and create the missing map if the message matches.
fn invalid_path() -> Error {
    Error::validation("The document path provided in the update expression is invalid for update")
}

fn by_step(actions: &[Action], depth: usize) -> impl Iterator<Item = &[Action]> {
    actions.chunk_by(move |left, right| left.path.step(depth) == right.path.step(depth))
}

fn add(old: Option<&Value>, operand: &Value) -> Result<Value> {
    match (old, operand) {
        (None, _) => Ok(operand.clone()),
        (Some(Value::Number(old)), Value::Number(number)) => old.checked_add(number).map(Value::Number),
        (Some(Value::Set(old)), Value::Set(set)) if old.tag() == set.tag() => old.union(set).map(Value::Set),
        (Some(Value::List(old)), Value::List(list)) => Ok(Value::List(old.iter().chain(list).cloned().collect())),
        _ => Err(wrong_type()),
    }
}

fn delete(old: Option<&Value>, operand: &Value) -> Result<Option<Value>> {
    match (old, operand) {
        (None, _) => Ok(None),
        (Some(Value::Set(old)), Value::Set(set)) if old.tag() == set.tag() => Ok(old.without(set).map(Value::Set)),
        _ => Err(wrong_type()),
    }
}
