//! `ExecuteTransaction`, which becomes `TransactGetItems` or `TransactWriteItems`.

use serde_json::value::RawValue;
use starling_core::transaction::MAX_KEYS;

use super::call::Consumed;
use super::plan::DUPLICATE_ITEM;
use super::{Plan, Request, Source};
use crate::json::{self, ObjectWriter, Parameters};
use crate::request::with_other_reason;
use crate::{Error, ErrorKind, Operation, ReadOperation, Result, WriteOperation};

pub struct Transaction<'a> {
    pub sources: Vec<Source<'a>>,
    token: Option<&'a RawValue>,
    consumed: Consumed<'a>,
}

impl<'a> Transaction<'a> {
    /// # Errors
    /// The call is malformed.
    pub fn parse(body: &'a [u8]) -> Result<Transaction<'a>> {
        let mut given = Parameters::of_body(body)?;
        let sources = Source::read_all(&mut given, "TransactStatements", MAX_KEYS)?;
        let token = given.raw("ClientRequestToken");
        let consumed = Consumed::asked_in(&mut given)?;
        given.finish().map(|()| Transaction { sources, token, consumed })
    }

    /// Says which statement has caused an error. Programs find the statement by this text, which counts from 0.
    pub fn blame(position: usize, error: Error) -> Error {
        if error.kind != ErrorKind::Validation {
            return error;
        }
        Error::validation(format!("Validation failed in TransactStatements[{position}]: {error}"))
    }

    /// Takes the plan of each statement, [for one item](Plan::for_one_item).
    ///
    /// # Errors
    /// The statements do not fit into one transaction.
    pub fn request(&self, plans: &[Plan]) -> Result<Request> {
        let reads = plans.iter().filter(|plan| matches!(plan, Plan::Read(_))).count();
        if reads > 0 && reads < plans.len() {
            return Err(Error::validation(
                "A transaction cannot have both read and write statements: check an item with EXISTS",
            ));
        }
        let action = |(position, plan)| action_of(plan).map_err(|error| Transaction::blame(position, error));
        let mut body = ObjectWriter::default();
        body.raw("TransactItems", &json::array(plans.iter().enumerate().map(action).collect::<Result<Vec<_>>>()?));
        if reads > 0 {
            return Ok(self.consumed.request(Operation::Read(ReadOperation::TransactGetItems), body));
        }
        self.token.iter().for_each(|token| body.value("ClientRequestToken", token));
        Ok(self.consumed.request(Operation::Write(WriteOperation::TransactWriteItems), body))
    }

    /// # Errors
    /// The request has failed.
    pub fn respond(plans: &[Plan], result: Result<Vec<u8>>) -> Result<Vec<u8>> {
        let is_insert = |position: usize| matches!(&plans[position], Plan::Write(write) if write.is_insert());
        let body = result.map_err(|error| with_other_reason(error, is_insert, "DuplicateItem", DUPLICATE_ITEM))?;
        let mut of_request = Parameters::of_body(&body)?;
        let found = of_request.optional::<Vec<&RawValue>>("Responses")?.unwrap_or_default();
        let rows = plans.iter().zip(found).map(|(plan, found)| row_of(plan, found));
        let mut response = ObjectWriter::default();
        response.raw("Responses", &json::array(rows.collect::<Result<Vec<_>>>()?));
        of_request.raw("ConsumedCapacity").iter().for_each(|units| response.value("ConsumedCapacity", units));
        Ok(response.finish())
    }
}

fn action_of(plan: &Plan) -> Result<Vec<u8>> {
    let (name, body) = match plan {
        Plan::Read(read) => ("Get", read.body(0)),
        Plan::Write(write) if write.returns_values => {
            return Err(Error::validation("RETURNING clause is not supported in ExecuteTransaction"));
        }
        Plan::Write(write) => {
            let name = match write.operation {
                None => "ConditionCheck",
                Some(WriteOperation::PutItem) => "Put",
                Some(WriteOperation::UpdateItem) => "Update",
                Some(WriteOperation::DeleteItem) => "Delete",
                Some(WriteOperation::BatchWriteItem | WriteOperation::TransactWriteItems) => {
                    unreachable!("a statement writes one item")
                }
            };
            (name, write.body.clone())
        }
    };
    let mut action = ObjectWriter::default();
    action.raw(name, &body.finish());
    Ok(action.finish())
}

fn row_of(plan: &Plan, found: &RawValue) -> Result<Vec<u8>> {
    let mut response = ObjectWriter::default();
    if let (Plan::Read(read), Some(item)) = (plan, Parameters::of("Responses", found)?.raw("Item")) {
        read.row_of(item.get().as_bytes())?.iter().for_each(|row| response.raw("Item", row));
    }
    Ok(response.finish())
}
