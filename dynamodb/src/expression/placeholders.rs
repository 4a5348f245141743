//! `ExpressionAttributeNames` and `ExpressionAttributeValues`.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::parser::is_word_character;
use super::{MAX_ENTRIES, within};
use crate::json::{Parameters, members, scalar, shortened};
use crate::value::{Budget, Value, check_name};
use crate::{Error, Result};

const MAX_PLACEHOLDER_BYTES: usize = 255;
const NAMES: &str = "ExpressionAttributeNames";
const VALUES: &str = "ExpressionAttributeValues";

pub(super) struct Placeholders {
    pub names: Substitutions<String>,
    pub values: Substitutions<Value>,
}

pub(super) struct Substitutions<T> {
    parameter: &'static str,
    entries: BTreeMap<String, Substitution<T>>,
}

struct Substitution<T> {
    content: T,
    is_used: bool,
}

impl Placeholders {
    pub fn of(parameters: &mut Parameters<'_>, budget: &mut Budget) -> Result<Placeholders> {
        Ok(Placeholders {
            names: Substitutions::of(parameters, NAMES, '#', budget, read_name)?,
            values: Substitutions::of(parameters, VALUES, ':', budget, read_value)?,
        })
    }

    pub fn new(
        names: impl Iterator<Item = (String, String)>,
        values: impl Iterator<Item = (String, Value)>,
    ) -> Placeholders {
        Placeholders { names: Substitutions::new(NAMES, names), values: Substitutions::new(VALUES, values) }
    }

    pub fn finish(self) -> Result<()> {
        self.names.check_used()?;
        self.values.check_used()
    }
}

impl<T> Substitutions<T> {
    fn new(parameter: &'static str, all: impl Iterator<Item = (String, T)>) -> Substitutions<T> {
        let entries = all.map(|(placeholder, content)| (placeholder, Substitution { content, is_used: false }));
        Substitutions { parameter, entries: entries.collect() }
    }

    fn of(
        parameters: &mut Parameters<'_>,
        parameter: &'static str,
        sigil: char,
        budget: &mut Budget,
        read: fn(&RawValue, &mut Budget) -> Result<T>,
    ) -> Result<Substitutions<T>> {
        let mut entries = BTreeMap::new();
        let Some(json) = parameters.raw(parameter) else { return Ok(Substitutions { parameter, entries }) };
        for (placeholder, json) in members(parameter, json, MAX_ENTRIES)? {
            within(parameter, check_placeholder(&placeholder, sigil))?;
            budget.spend(placeholder.len())?;
            let content = read(json, budget).map_err(|error| {
                Error::new(error.kind, format!("{parameter} contains invalid value for {placeholder}: {error}"))
            })?;
            entries.insert(placeholder.into_owned(), Substitution { content, is_used: false });
        }
        if entries.is_empty() {
            return Err(Error::validation(format!("{parameter} must not be empty")));
        }
        Ok(Substitutions { parameter, entries })
    }

    /// Also marks the placeholder as used.
    pub fn resolve(&mut self, placeholder: &str) -> Result<&T> {
        let Some(entry) = self.entries.get_mut(placeholder) else {
            return Err(Error::validation(format!("{} is not defined in {}", shortened(placeholder), self.parameter)));
        };
        entry.is_used = true;
        Ok(&entry.content)
    }

    fn check_used(&self) -> Result<()> {
        let Some((placeholder, _)) = self.entries.iter().find(|(_, entry)| !entry.is_used) else { return Ok(()) };
        Err(Error::validation(format!("{placeholder} is in {}, but unused in expressions", self.parameter)))
    }
}

pub(super) fn read_name(json: &RawValue, budget: &mut Budget) -> Result<String> {
    let name: String = scalar("An attribute name", json)?;
    check_name(&name)?;
    budget.spend(name.len()).map(|()| name)
}

pub(super) fn read_value(json: &RawValue, budget: &mut Budget) -> Result<Value> {
    Value::parse_within(json.get().as_bytes(), budget)
}

fn check_placeholder(placeholder: &str, sigil: char) -> Result<()> {
    if placeholder.len() > MAX_PLACEHOLDER_BYTES {
        return Err(Error::validation(format!(
            "A placeholder is too long: the limit is {MAX_PLACEHOLDER_BYTES} bytes"
        )));
    }
    match placeholder.strip_prefix(sigil) {
        Some(word) if !word.is_empty() && word.chars().all(is_word_character) => Ok(()),
        _ => Err(Error::validation(format!(
            "Syntax error in {placeholder:?}: a placeholder is '{sigil}' followed by letters, digits or underscores"
        ))),
    }
}
