//! `ExecuteStatement`. A page of a `SELECT` takes one request for each key or partition that it covers.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::value::RawValue;

use super::call::Consumed;
use super::plan::Read;
use super::{Plan, Request, Source};
use crate::json::{self, ObjectWriter, Parameters};
use crate::request::{MAX_BATCH_BYTES, MAX_PAGE_BYTES};
use crate::{Error, Operation, Result};

/// A page ends after this many gets or queries, which run one after the other.
const MAX_REQUESTS: usize = 100;

pub struct Single<'a> {
    pub source: Source<'a>,
    limit: Option<usize>,
    token: Option<String>,
    returns_plan: bool,
    consumed: Consumed<'a>,
}

/// Carry out each [request](Execution::next_request), pass its result to [`Execution::add`], and then respond.
pub struct Execution<'a> {
    call: Single<'a>,
    plan: Plan,
    /// None once the statement has ended.
    position: Option<Position>,
    rows: Vec<Vec<u8>>,
    requests: usize,
    fetched_bytes: usize,
    row_bytes: usize,
}

#[derive(Default)]
struct Position {
    fetch: usize,
    /// The `LastEvaluatedKey` within that fetch.
    after: Option<Box<RawValue>>,
}

impl<'a> Single<'a> {
    /// # Errors
    /// The call is malformed.
    pub fn parse(body: &'a [u8]) -> Result<Single<'a>> {
        let mut given = Parameters::of_body(body)?;
        let positive = |limit: i64| {
            usize::try_from(limit).ok().filter(|limit| *limit > 0).ok_or(Error::validation("Limit must be at least 1"))
        };
        let mut source = Source::read(&mut given)?;
        source.refuses_lookalikes = given.optional("RefuseLookalikes")?.unwrap_or_default();
        let single = Single {
            source,
            limit: given.optional("Limit")?.map(positive).transpose()?,
            token: given.optional("NextToken")?,
            returns_plan: given.optional("ReturnPlan")?.unwrap_or_default(),
            consumed: Consumed::asked_in(&mut given)?,
        };
        given.finish().map(|()| single)
    }

    /// # Errors
    /// The `NextToken` belongs to another statement.
    pub fn begin(self, plan: Plan) -> Result<Execution<'a>> {
        let position = match (&self.token, &plan) {
            (None, _) => Some(Position::default()),
            (Some(token), Plan::Read(read)) => {
                Position::decode(token, self.source.digest()?).filter(|position| position.fetch < read.fetches())
            }
            (Some(_), Plan::Write(_)) => None,
        };
        position
            .as_ref()
            .ok_or_else(|| Error::validation("NextToken does not match the statement and its parameters"))?;
        Ok(Execution { call: self, plan, position, rows: Vec::new(), requests: 0, fetched_bytes: 0, row_bytes: 0 })
    }
}

impl Execution<'_> {
    /// None if the response is complete. If `is_late`, a page that has advanced ends early.
    ///
    /// # Errors
    /// The statement works only in a transaction.
    pub fn next_request(&self, is_late: bool) -> Result<Option<Request>> {
        let Some(position) = &self.position else { return Ok(None) };
        let is_full =
            self.fetched_bytes >= MAX_PAGE_BYTES || self.call.limit == Some(0) || self.requests == MAX_REQUESTS;
        if self.requests > 0 && (is_late || is_full || position.after.is_some()) {
            return Ok(None);
        }
        let (operation, body) = match &self.plan {
            Plan::Read(read) => (read.operation(), self.body_of_read(read, position)),
            Plan::Write(write) => (write.own_operation()?, write.body.clone()),
        };
        Ok(Some(self.call.consumed.request(operation, body)))
    }

    /// # Errors
    /// The request has failed, or the rows are too large.
    pub fn add(&mut self, result: Result<Vec<u8>>) -> Result<()> {
        let body = match &self.plan {
            Plan::Read(_) => result?,
            Plan::Write(write) => result.map_err(|error| write.translate(error))?,
        };
        let mut response = Parameters::of_body(&body)?;
        self.call.consumed.add(&mut response)?;
        self.requests += 1;
        self.fetched_bytes += body.len();
        let position = self.position.take();
        let Plan::Read(read) = &self.plan else {
            self.rows.extend(response.raw("Attributes").map(|attributes| attributes.get().into()));
            return Ok(());
        };
        let mut items = response.optional::<Vec<&RawValue>>("Items")?.unwrap_or_default();
        items.extend(response.raw("Item"));
        self.call.limit = self.call.limit.map(|limit| limit.saturating_sub(items.len()));
        for item in items {
            let Some(row) = read.row_of(item.get().as_bytes())? else { continue };
            self.row_bytes += row.len();
            if self.row_bytes > MAX_BATCH_BYTES {
                return Err(Error::validation(
                    "The rows of this page exceed 16 MB: select fewer columns, or set Limit",
                ));
            }
            self.rows.push(row);
        }
        let after = response.raw("LastEvaluatedKey").map(RawValue::to_owned);
        let fetch = position.map_or(0, |position| position.fetch) + usize::from(after.is_none());
        self.position = (fetch < read.fetches()).then_some(Position { fetch, after });
        Ok(())
    }

    /// # Errors
    /// A parameter is invalid.
    pub fn respond(self) -> Result<Vec<u8>> {
        let mut response = ObjectWriter::default();
        response.raw("Items", &json::array(&self.rows));
        if let Some(position) = &self.position {
            response.value("NextToken", &position.encode(self.call.source.digest()?));
            position.after.iter().for_each(|key| response.value("LastEvaluatedKey", key));
        }
        self.call.consumed.write_one(&mut response);
        if self.call.returns_plan {
            response.value("Plan", &self.plan.describe());
        }
        Ok(response.finish())
    }

    fn body_of_read(&self, read: &Read, position: &Position) -> ObjectWriter {
        let mut body = read.body(position.fetch);
        if matches!(read.operation(), Operation::Page(_)) {
            self.call.limit.iter().for_each(|limit| body.value("Limit", limit));
            position.after.iter().for_each(|key| body.value("ExclusiveStartKey", key));
        }
        body
    }
}

impl Position {
    fn encode(&self, digest: u64) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&(digest, self.fetch, &self.after)).expect("a key is valid JSON"))
    }

    /// The key in the token is not checked here. The request checks it like a client's `ExclusiveStartKey`.
    fn decode(token: &str, digest: u64) -> Option<Position> {
        let (of_token, fetch, after): (u64, _, _) =
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
        (of_token == digest).then_some(Position { fetch, after })
    }
}
