//! `BatchExecuteStatement`. Each statement is a request of its own, and succeeds or fails alone.

use super::call::Consumed;
use super::{Plan, Request, Source};
use crate::json::{self, ObjectWriter, Parameters};
use crate::request::check_distinct;
use crate::{Error, ErrorKind, Result};

const MAX_STATEMENTS: usize = 25;

pub struct Batch<'a> {
    pub sources: Vec<Source<'a>>,
    consumed: Consumed<'a>,
}

impl<'a> Batch<'a> {
    /// # Errors
    /// The call is malformed.
    pub fn parse(body: &'a [u8]) -> Result<Batch<'a>> {
        let mut given = Parameters::of_body(body)?;
        let sources = Source::read_all(&mut given, "Statements", MAX_STATEMENTS)?;
        let consumed = Consumed::asked_in(&mut given)?;
        given.finish().map(|()| Batch { sources, consumed })
    }

    /// Takes the plan of each statement, [for one item](Plan::for_one_item), and returns its request.
    ///
    /// # Errors
    /// The batch has both reads and writes, or writes one item twice. The second of two equal writes would count as a
    /// retry of the first.
    pub fn requests(&self, plans: &[Result<Plan>]) -> Result<Vec<Result<Request>>> {
        let written = plans.iter().flatten().filter_map(|plan| match plan {
            Plan::Read(_) => None,
            Plan::Write(write) => Some(&write.key),
        });
        let written = Vec::from_iter(written);
        if !written.is_empty() && written.len() < plans.iter().flatten().count() {
            return Err(Error::validation("Read and write statements cannot be in the same batch"));
        }
        check_distinct(written.into_iter())?;
        Ok(plans.iter().map(|plan| self.request(plan.as_ref().map_err(Error::clone)?)).collect())
    }

    /// Takes the plan and the result of each statement.
    ///
    /// # Errors
    /// As in `BatchWriteItem`, the whole call fails if an outcome is unknown, or if the node could serve no statement.
    /// The SDK then repeats the call, and the statements that were applied are not applied again.
    ///
    /// In a call that `may_be_retry`, the outcome of an unserved write is unknown, because an earlier attempt may have
    /// applied that write.
    pub fn respond(
        mut self,
        plans: &[Result<Plan>],
        results: Vec<Result<Vec<u8>>>,
        may_be_retry: bool,
    ) -> Result<Vec<u8>> {
        let errors = || results.iter().filter_map(|result| result.as_ref().err());
        let unknown = errors().find(|error| error.kind == ErrorKind::InternalServerError);
        let unserved = Vec::from_iter(errors().filter(|error| code_of(error.kind) == THROTTLED));
        if let Some(error) = unknown.or(unserved.get(results.len() - 1).copied()) {
            return Err(error.clone());
        }
        let may_write = |plan: &Result<Plan>| match plan {
            Ok(plan) => matches!(plan, Plan::Write(_)),
            Err(error) => code_of(error.kind) == THROTTLED,
        };
        if let Some(error) = unserved.first().filter(|_| may_be_retry && plans.iter().any(may_write)) {
            let message = format_args!("An earlier attempt may have applied a statement that has now failed: {error}");
            return Err(Error::new(ErrorKind::InternalServerError, message));
        }
        let responses = plans.iter().zip(results).map(|(plan, result)| self.response(plan.as_ref().ok(), result));
        let mut response = ObjectWriter::default();
        response.raw("Responses", &json::array(responses));
        self.consumed.write_list(&mut response);
        Ok(response.finish())
    }

    fn request(&self, plan: &Plan) -> Result<Request> {
        Ok(match plan {
            Plan::Read(read) => self.consumed.request(read.operation(), read.body(0)),
            Plan::Write(write) => self.consumed.request(write.own_operation()?, write.body.clone()),
        })
    }

    fn response(&mut self, plan: Option<&Plan>, result: Result<Vec<u8>>) -> Vec<u8> {
        let mut response = ObjectWriter::default();
        plan.iter().for_each(|plan| response.value("TableName", &plan.table().as_str()));
        let item = match plan {
            Some(plan) => self.item_of(plan, result),
            None => result.map(|_| None),
        };
        match item {
            Ok(item) => item.iter().for_each(|item| response.raw("Item", item)),
            Err(error) => response.raw("Error", &error.to_json_with_code(code_of(error.kind))),
        }
        response.finish()
    }

    fn item_of(&mut self, plan: &Plan, result: Result<Vec<u8>>) -> Result<Option<Vec<u8>>> {
        let body =
            result.map_err(|error| if let Plan::Write(write) = plan { write.translate(error) } else { error })?;
        let mut response = Parameters::of_body(&body)?;
        self.consumed.add(&mut response)?;
        match plan {
            Plan::Read(read) => response.raw("Item").map_or(Ok(None), |item| read.row_of(item.get().as_bytes())),
            Plan::Write(_) => Ok(response.raw("Attributes").map(|attributes| attributes.get().into())),
        }
    }
}

/// The statement has written nothing, and the application can repeat it.
const THROTTLED: &str = "ThrottlingError";

fn code_of(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::AccessDenied => "AccessDenied",
        ErrorKind::ConditionalCheckFailed => "ConditionalCheckFailed",
        ErrorKind::DuplicateItem => "DuplicateItem",
        ErrorKind::ResourceNotFound => "ResourceNotFound",
        ErrorKind::ServiceUnavailable | ErrorKind::Throttling => THROTTLED,
        _ => "ValidationError",
    }
}
