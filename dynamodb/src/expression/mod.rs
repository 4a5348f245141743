//! Conditions, updates, projections and key conditions.
//!
//! `parser` reads them from expressions, and `legacy` builds the same types from the parameters that came before
//! expressions. Whatever is wrong for every item is refused at this point, so an empty table gives the same errors.
//!
//! Conditions and updates travel to the proposer of a key. They are flat lists in postfix order, so decoding and evaluating
//! them needs no recursion. They hold each name and value once, however often the expression mentions it.
//!
//! Clients search DynamoDB's messages for phrases such as "document path provided in the update expression is invalid", so
//! our messages contain these phrases.

mod condition;
mod formula;
mod key_condition;
mod legacy;
mod numbered;
mod parser;
mod path;
mod placeholders;
mod projection;
mod symbols;
mod update;

pub use self::condition::Condition;
pub(crate) use self::condition::{Operator, length_of};
pub use self::key_condition::KeyTest;
pub(crate) use self::numbered::Numbered;
use self::parser::Parser;
use self::placeholders::Placeholders;
pub use self::projection::Projection;
pub use self::update::Update;
use crate::json::{Parameters, missing};
use crate::value::Budget;
use crate::{Error, Result};

/// The most placeholders, and the most entries of a legacy parameter.
const MAX_ENTRIES: usize = 4096;

const EXPRESSIONS: &[&str] =
    &["ConditionExpression", "FilterExpression", "KeyConditionExpression", "ProjectionExpression", "UpdateExpression"];
/// `KeyConditions` is not listed, because it may be combined with expressions. Vault relies on that.
const LEGACY: &[&str] =
    &["AttributesToGet", "AttributeUpdates", "ConditionalOperator", "Expected", "QueryFilter", "ScanFilter"];

/// Reads the expressions of one request, which share their placeholders. Each method consumes its parameters.
pub(crate) struct Expressions {
    placeholders: Placeholders,
    budget: Budget,
}

impl Expressions {
    pub fn of(parameters: &mut Parameters<'_>) -> Result<Expressions> {
        refuse_mixture(parameters, EXPRESSIONS, LEGACY)?;
        refuse_mixture(parameters, &["KeyConditionExpression"], &["KeyConditions"])?;
        let mut budget = Budget::of_operands();
        Ok(Expressions { placeholders: Placeholders::of(parameters, &mut budget)?, budget })
    }

    pub fn condition(&mut self, parameters: &mut Parameters<'_>) -> Result<Option<Condition>> {
        self.condition_in(parameters, "ConditionExpression", "Expected")
    }

    /// `legacy_name` is `QueryFilter` or `ScanFilter`.
    pub fn filter(&mut self, parameters: &mut Parameters<'_>, legacy_name: &str) -> Result<Option<Condition>> {
        self.condition_in(parameters, "FilterExpression", legacy_name)
    }

    /// The update is empty if the request has none.
    pub fn update(&mut self, parameters: &mut Parameters<'_>) -> Result<Update> {
        match parameters.raw("AttributeUpdates") {
            Some(json) => within("AttributeUpdates", legacy::update(json, &mut self.budget)),
            None => Ok(self.parse(parameters, "UpdateExpression", parser::update)?.unwrap_or_default()),
        }
    }

    pub fn projection(&mut self, parameters: &mut Parameters<'_>) -> Result<Option<Projection>> {
        match parameters.raw("AttributesToGet") {
            Some(json) => within("AttributesToGet", legacy::projection(json, &mut self.budget)).map(Some),
            None => self.parse(parameters, "ProjectionExpression", parser::projection),
        }
    }

    /// One test for each attribute. The caller checks them against the key schema.
    pub fn key_conditions(&mut self, parameters: &mut Parameters<'_>) -> Result<Vec<(String, KeyTest)>> {
        let condition = match parameters.raw("KeyConditions") {
            Some(json) => within("KeyConditions", legacy::condition(json, None, &mut self.budget))?,
            None => self.parse(parameters, "KeyConditionExpression", parser::condition)?,
        };
        key_condition::tests_of(&condition.ok_or_else(|| missing("KeyConditions or KeyConditionExpression"))?)
    }

    /// Refuses placeholders that no expression has used.
    pub fn finish(self) -> Result<()> {
        self.placeholders.finish()
    }

    fn condition_in(
        &mut self,
        parameters: &mut Parameters<'_>,
        name: &str,
        legacy_name: &str,
    ) -> Result<Option<Condition>> {
        let Some(json) = parameters.raw(legacy_name) else { return self.parse(parameters, name, parser::condition) };
        let connective = parameters.choice("ConditionalOperator", &condition::CONNECTIVES)?;
        within(legacy_name, legacy::condition(json, connective, &mut self.budget))
    }

    fn parse<T>(
        &mut self,
        parameters: &mut Parameters<'_>,
        name: &str,
        grammar: fn(Parser<'_>) -> Result<T>,
    ) -> Result<Option<T>> {
        let Some(text) = parameters.optional::<String>(name)? else { return Ok(None) };
        within(name, Parser::new(&text, &mut self.placeholders).and_then(grammar)).map(Some)
    }
}

/// Expressions without a request or a table, for tests and fuzzing.
#[derive(Debug, Clone)]
pub struct Standalone {
    pub condition: Option<Condition>,
    pub filter: Option<Condition>,
    pub update: Update,
    pub projection: Option<Projection>,
    pub key_conditions: Vec<(String, KeyTest)>,
}

impl Standalone {
    /// Parses a JSON object that has only expressions, placeholders and legacy parameters.
    pub fn parse(json: &[u8]) -> Result<Standalone> {
        let mut parameters = Parameters::of_body(json)?;
        let is_query = parameters.has("KeyConditionExpression") || parameters.has("KeyConditions");
        let mut expressions = Expressions::of(&mut parameters)?;
        let all = Standalone {
            condition: expressions.condition(&mut parameters)?,
            filter: expressions.filter(&mut parameters, if is_query { "QueryFilter" } else { "ScanFilter" })?,
            update: expressions.update(&mut parameters)?,
            projection: expressions.projection(&mut parameters)?,
            key_conditions: if is_query { expressions.key_conditions(&mut parameters)? } else { Vec::new() },
        };
        expressions.finish()?;
        parameters.finish().map(|()| all)
    }
}

fn refuse_mixture(parameters: &Parameters<'_>, expressions: &[&str], legacy: &[&str]) -> Result<()> {
    match [expressions, legacy].map(|names| names.iter().find(|name| parameters.has(name))) {
        [Some(expression), Some(legacy)] => Err(Error::validation(format!(
            "A request cannot use both expression and non-expression parameters: it has {expression} and {legacy}"
        ))),
        _ => Ok(()),
    }
}

/// Names the parameter in an error.
fn within<T>(parameter: &str, result: Result<T>) -> Result<T> {
    result.map_err(|error| Error::new(error.kind, format!("Invalid {parameter}: {error}")))
}

/// `tag` is `None` if the type of the operand depends on the item.
fn check_type(operator: &str, tag: Option<&str>, allowed: &[&str]) -> Result<()> {
    let Some(tag) = tag.filter(|tag| !allowed.contains(tag)) else { return Ok(()) };
    let allowed = allowed.join(", ");
    Err(Error::validation(format!(
        "Incorrect operand type for operator or function; operator or function: {operator}, operand type: {tag}; it takes {allowed}"
    )))
}
