//! One table in memory, behind the same requests that a node carries out.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use starling_core::object::Value as Stored;
use starling_core::range::Direction;
use starling_core::strict::{Change, Evaluation, Outcome, Version};
use starling_dynamodb::edit::interpret;
use starling_dynamodb::partiql::{Plan, Single};
use starling_dynamodb::request::{Definitions, Envelope, Fetch, Page, Reads, Writes};
use starling_dynamodb::table::Table;
use starling_dynamodb::{Operation, PageOperation, Result, WriteOperation};

#[derive(Clone)]
pub struct Server {
    table: Arc<Table>,
    pub items: BTreeMap<Bytes, Bytes>,
    /// The requests that statements have become.
    pub requests: Vec<(&'static str, Value)>,
}

impl Server {
    pub fn new(table: Table) -> Server {
        Server { table: Arc::new(table), items: BTreeMap::new(), requests: Vec::new() }
    }

    pub fn call(&mut self, operation: &str, mut body: Value) -> Result<Value> {
        if operation != "ExecuteStatement" {
            body["TableName"] = self.table.name.as_str().into();
        }
        let response = self.carry_out(Operation::named(operation)?, body.to_string().as_bytes())?;
        Ok(serde_json::from_slice(&response).expect("a response is JSON"))
    }

    fn carry_out(&mut self, operation: Operation, body: &[u8]) -> Result<Vec<u8>> {
        let tables = Definitions(vec![Arc::clone(&self.table)]);
        match operation {
            Operation::Read(operation) => {
                let reads = Reads::new(operation, Envelope::of_reads(operation, body)?, &tables)?;
                let items = reads.keys().iter().map(|key| self.items.get(key.key()).cloned()).collect();
                reads.respond(items)
            }
            Operation::Write(operation) => self.write(operation, body, &tables),
            Operation::Page(operation) => self.page(operation, body, &tables),
            Operation::Statement(_) => self.statement(body),
            Operation::Control(_) => unreachable!("the table is fixed"),
        }
    }

    fn statement(&mut self, body: &[u8]) -> Result<Vec<u8>> {
        let single = Single::parse(body)?;
        let plan = Plan::new(single.source.parse()?, &single.source, Arc::clone(&self.table))?;
        let mut execution = single.begin(plan)?;
        while let Some(request) = execution.next_request(false)? {
            let parameters = serde_json::from_slice(&request.body).expect("a request is JSON");
            self.requests.push((request.operation.name(), parameters));
            execution.add(self.carry_out(request.operation, &request.body))?;
        }
        execution.respond()
    }

    fn write(&mut self, operation: WriteOperation, body: &[u8], tables: &Definitions) -> Result<Vec<u8>> {
        let writes = Writes::new(operation, Envelope::of_writes(operation, body)?, tables, |_| true)?;
        let write = &writes.items[0];
        let Evaluation { result, output } = match &write.change {
            Change::Run(program) => interpret(&program.code, self.items.get(write.key.key())),
            Change::Set(value) => Evaluation { result: Ok(Some(value.clone())), output: Bytes::new() },
            other => unreachable!("no request makes {other:?}"),
        };
        match result.as_ref().map(|value| value.as_ref().map(Stored::bytes)) {
            Ok(Some(Some(item))) => drop(self.items.insert(write.key.key().clone(), item.clone())),
            Ok(Some(None)) => drop(self.items.remove(write.key.key())),
            Ok(None) | Err(_) => {}
        }
        let outcome = result.err().unwrap_or(Outcome::Done { version: Version(1), number: None });
        let written = write.result_of(outcome, &output)?;
        Ok(writes.respond_to_single(written))
    }

    /// An index is always empty.
    fn page(&self, operation: PageOperation, body: &[u8], tables: &Definitions) -> Result<Vec<u8>> {
        let (mut page, fetch) = Page::new(operation, Envelope::of_page(body)?, tables)?;
        let mut found = Vec::from_iter(&self.items);
        match fetch {
            Fetch::Range(range) => {
                let (_, span) = range.resolve(&self.table.name).expect("the range is valid");
                found.retain(|(key, _)| span.from <= *key && **key < span.until);
                found.sort_by(|left, right| Direction::order(span.direction, left.0, right.0));
            }
            Fetch::Scan { after, .. } => found.retain(|(key, _)| after.as_ref().is_none_or(|after| *key > after.key())),
            Fetch::Index { .. } => found.clear(),
        }
        found.into_iter().try_for_each(|(key, item)| page.add(key, Some(item.clone())))?;
        page.respond(true)
    }
}
