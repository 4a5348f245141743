//! The parameters that came before expressions. Their names are literal top-level attributes, even with dots or brackets.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use super::condition::{Condition, Connective, Node, Operand, Operator, SCALAR_TAGS, Test};
use super::formula::{Formula, Instruction};
use super::path::Path;
use super::placeholders::{read_name, read_value};
use super::symbols::Symbols;
use super::update::{Action, Change};
use super::{MAX_ENTRIES, Projection, Update, check_type};
use crate::json::{Parameters, elements, members, missing, shortened};
use crate::value::{Budget, Value, check_name};
use crate::{Error, Result};

const OPERATORS: &[(&str, Operator)] = &[
    ("EQ", Operator::Equal),
    ("NE", Operator::NotEqual),
    ("LT", Operator::Less),
    ("LE", Operator::AtMost),
    ("GT", Operator::Greater),
    ("GE", Operator::AtLeast),
    ("BETWEEN", Operator::Between),
    ("IN", Operator::In),
    ("NOT_NULL", Operator::Exists),
    ("NULL", Operator::NotExists),
    ("BEGINS_WITH", Operator::BeginsWith),
    ("CONTAINS", Operator::Contains),
    ("NOT_CONTAINS", Operator::NotContains),
];
/// An entry of `AttributeValueList` spends this much in place of a placeholder, so that empty strings have a limit too.
const LISTED_VALUE_BYTES: usize = 16;

/// Reads `Expected`, `KeyConditions`, `QueryFilter` or `ScanFilter`. The result is `None` if the parameter is empty.
pub(super) fn condition(
    json: &RawValue,
    connective: Option<Connective>,
    budget: &mut Budget,
) -> Result<Option<Condition>> {
    let (mut symbols, mut nodes) = (Symbols::default(), Vec::new());
    for (name, json) in by_attribute(json, budget)? {
        let (operator, values) = comparison(Parameters::of("A condition", json)?, budget)?;
        check_values(operator, &values)?;
        let subject = Operand::Attribute(Path::of(symbols.add_new_name(name)));
        let arguments = values.into_iter().map(|value| Operand::Constant(symbols.add_value(value))).collect();
        let test = Test { subject, operator, arguments };
        test.check(&symbols)?;
        nodes.push(Node::Test(test));
        if nodes.len() > 1 {
            nodes.push(Node::Connective(connective.unwrap_or(Connective::And)));
        }
    }
    if nodes.is_empty() && connective.is_some() {
        return Err(Error::validation("ConditionalOperator needs conditions to join"));
    }
    Ok((!nodes.is_empty()).then_some(Condition { symbols, nodes }))
}

/// Reads `AttributeUpdates`.
pub(super) fn update(json: &RawValue, budget: &mut Budget) -> Result<Update> {
    let (mut symbols, mut actions) = (Symbols::default(), Vec::new());
    for (name, json) in by_attribute(json, budget)? {
        let change = change(Parameters::of("An update", json)?, &mut symbols, budget)?;
        actions.push(Action { path: Path::of(symbols.add_new_name(name)), change });
    }
    Update::new(symbols, actions)
}

/// Reads `AttributesToGet`.
pub(super) fn projection(json: &RawValue, budget: &mut Budget) -> Result<Projection> {
    let mut names = BTreeSet::new();
    for json in elements("The parameter", json, MAX_ENTRIES)? {
        if let Some(name) = names.replace(read_name(json, budget)?) {
            return Err(Error::validation(format!("Duplicate attribute name {}", shortened(&name))));
        }
    }
    if names.is_empty() {
        return Err(Error::validation("The list must not be empty"));
    }
    let mut symbols = Symbols::default();
    let paths = names.into_iter().map(|name| Path::of(symbols.add_new_name(name))).collect();
    Projection::new(symbols, paths)
}

/// Sorts the entries, so that their order in the request does not change the result.
fn by_attribute<'a>(json: &'a RawValue, budget: &mut Budget) -> Result<BTreeMap<String, &'a RawValue>> {
    let mut entries = BTreeMap::new();
    for (name, json) in members("The parameter", json, MAX_ENTRIES)? {
        check_name(&name)?;
        budget.spend(name.len())?;
        entries.insert(name.into_owned(), json);
    }
    Ok(entries)
}

fn comparison(mut entry: Parameters<'_>, budget: &mut Budget) -> Result<(Operator, Vec<Value>)> {
    let (operator, exists) = (entry.choice("ComparisonOperator", OPERATORS)?, entry.optional::<bool>("Exists")?);
    let values = match (entry.raw("Value"), entry.raw("AttributeValueList")) {
        (Some(_), Some(_)) => return Err(Error::validation("Value and AttributeValueList cannot be used together")),
        (None, Some(_)) if operator.is_none() => return Err(missing("ComparisonOperator")),
        (None, Some(list)) => elements("AttributeValueList", list, MAX_ENTRIES)?,
        (value, None) => Vec::from_iter(value),
    };
    entry.finish()?;
    let operator = match (operator, exists) {
        (Some(_), Some(_)) => return Err(Error::validation("Exists and ComparisonOperator cannot be used together")),
        (Some(operator), None) => operator,
        (None, Some(false)) if values.is_empty() => Operator::NotExists,
        (None, Some(false)) => return Err(Error::validation("Value cannot be used when Exists is false")),
        (None, _) if values.is_empty() => return Err(missing("Value or ComparisonOperator")),
        (None, _) => Operator::Equal,
    };
    budget.spend(values.len() * LISTED_VALUE_BYTES)?;
    Ok((operator, values.into_iter().map(|json| read_value(json, budget)).collect::<Result<_>>()?))
}

/// Checks the rules that apply only to legacy parameters.
fn check_values(operator: Operator, values: &[Value]) -> Result<()> {
    let tag = values.first().map(Value::tag);
    if values.iter().any(|value| Some(value.tag()) != tag) {
        return Err(Error::validation(format!("The values of {} must have the same data type", operator.name())));
    }
    match operator {
        Operator::In => check_type(operator.name(), tag, SCALAR_TAGS),
        Operator::Contains | Operator::NotContains => {
            check_type(operator.name(), tag, &["S", "N", "B", "BOOL", "NULL"])
        }
        _ => Ok(()),
    }
}

fn change(mut entry: Parameters<'_>, symbols: &mut Symbols, budget: &mut Budget) -> Result<Change> {
    let action = entry.optional::<String>("Action")?;
    let value = entry.raw("Value").map(|json| read_value(json, budget)).transpose()?;
    entry.finish()?;
    let tag = value.as_ref().map(Value::tag);
    match (action.as_deref().unwrap_or("PUT"), value.map(|value| symbols.add_value(value))) {
        ("PUT", Some(id)) => Ok(Change::Set(Formula(vec![Instruction::Constant(id)]))),
        ("ADD", Some(id)) => check_type("ADD", tag, &["N", "SS", "NS", "BS", "L"]).map(|()| Change::Add(id)),
        ("DELETE", Some(id)) => check_type("DELETE", tag, &["SS", "NS", "BS"]).map(|()| Change::Delete(id)),
        ("DELETE", None) => Ok(Change::Remove),
        ("PUT" | "ADD", None) => Err(missing("Value")),
        _ => Err(Error::validation("Action must be one of PUT, ADD, DELETE")),
    }
}
