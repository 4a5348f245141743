//! What the three operations share: the statements of a call, and the requests that they become.

use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use xxhash_rust::xxh3::Xxh3;

use super::Statement;
use crate::json::{self, ObjectWriter, Parameters};
use crate::value::{Budget, Value};
use crate::{Error, Operation, Result};

/// The longest statement has room for this many `?`, with a comma between them.
const MAX_PARAMETERS: usize = 4096;

/// A request that a statement becomes, such as `Query` or `UpdateItem`.
pub struct Request {
    pub operation: Operation,
    pub body: Vec<u8>,
}

/// A statement with its parameters and options, before it is parsed.
pub struct Source<'a> {
    text: String,
    parameters: Vec<&'a RawValue>,
    pub(super) is_consistent: bool,
    pub(super) returns_item_on_failure: bool,
    pub(super) refuses_lookalikes: bool,
}

/// The `ConsumedCapacity` of a call's requests, summed for each table.
pub(super) struct Consumed<'a> {
    asked: Option<&'a RawValue>,
    tables: Vec<Json>,
}

impl<'a> Source<'a> {
    /// # Errors
    /// The statement or a parameter is invalid.
    pub fn parse(&self) -> Result<Statement> {
        let statement = Statement::parse(&self.text, self.values()?)?;
        if self.refuses_lookalikes {
            statement.check_lookalikes()?;
        }
        Ok(statement)
    }

    pub(super) fn read(given: &mut Parameters<'a>) -> Result<Source<'a>> {
        let parameters = given.raw("Parameters").map(|list| json::elements("Parameters", list, MAX_PARAMETERS));
        let on_failure = given.choice("ReturnValuesOnConditionCheckFailure", &[("NONE", false), ("ALL_OLD", true)])?;
        Ok(Source {
            text: given.required("Statement")?,
            parameters: parameters.transpose()?.unwrap_or_default(),
            is_consistent: given.optional("ConsistentRead")?.unwrap_or_default(),
            returns_item_on_failure: on_failure.unwrap_or_default(),
            refuses_lookalikes: false,
        })
    }

    /// Reads the parameter `name`, which lists up to `limit` statements.
    pub(super) fn read_all(given: &mut Parameters<'a>, name: &str, limit: usize) -> Result<Vec<Source<'a>>> {
        let all = json::elements(name, given.required_raw(name)?, limit)?;
        all.first().ok_or_else(|| Error::validation(format!("{name} needs at least one statement")))?;
        let read = |json| {
            let mut given = Parameters::of(name, json)?;
            let source = Source::read(&mut given)?;
            given.finish().map(|()| source)
        };
        all.into_iter().map(read).collect()
    }

    /// Equal for all pages of one statement, however an SDK writes the parameters.
    pub(super) fn digest(&self) -> Result<u64> {
        let mut hash = Xxh3::new();
        hash.update(self.text.as_bytes());
        self.values()?.iter().for_each(|value| hash.update(&value.to_json()));
        Ok(hash.digest())
    }

    fn values(&self) -> Result<Vec<Value>> {
        let mut budget = Budget::of_operands();
        let parse = |(number, json): (usize, &&RawValue)| {
            Value::parse_within(json.get().as_bytes(), &mut budget)
                .map_err(|error| Error::new(error.kind, format!("Parameter {number} is invalid: {error}")))
        };
        (1..).zip(&self.parameters).map(parse).collect()
    }
}

impl<'a> Consumed<'a> {
    pub fn asked_in(given: &mut Parameters<'a>) -> Result<Consumed<'a>> {
        let asked = given.peek("ReturnConsumedCapacity");
        given.choice("ReturnConsumedCapacity", &[("NONE", ()), ("TOTAL", ()), ("INDEXES", ())])?;
        Ok(Consumed { asked, tables: Vec::new() })
    }

    /// Finishes the body of a request. The request asks for its consumed capacity if the call does.
    pub fn request(&self, operation: Operation, mut body: ObjectWriter) -> Request {
        self.asked.iter().for_each(|asked| body.value("ReturnConsumedCapacity", asked));
        Request { operation, body: body.finish() }
    }

    pub fn add(&mut self, response: &mut Parameters<'_>) -> Result<()> {
        let Some(units) = response.optional::<Json>("ConsumedCapacity")? else { return Ok(()) };
        match self.tables.iter_mut().find(|sum| sum["TableName"] == units["TableName"]) {
            Some(sum) => add_numbers(sum, &units),
            None => self.tables.push(units),
        }
        Ok(())
    }

    pub fn write_one(&self, response: &mut ObjectWriter) {
        self.tables.iter().for_each(|units| response.value("ConsumedCapacity", units));
    }

    pub fn write_list(&self, response: &mut ObjectWriter) {
        if !self.tables.is_empty() {
            response.value("ConsumedCapacity", &self.tables);
        }
    }
}

fn add_numbers(sum: &mut Json, more: &Json) {
    match more {
        Json::Object(members) => members.iter().for_each(|(name, value)| add_numbers(&mut sum[name], value)),
        Json::Number(_) => *sum = json!([&*sum, more].into_iter().filter_map(Json::as_f64).sum::<f64>()),
        _ => {}
    }
}
