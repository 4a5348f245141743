//! What a statement does on its table: some reads, or one write.

use std::sync::Arc;

use serde_json::{Value as Json, json};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::range::Direction;

use super::keys::{self, Lookup};
use super::render::Renderer;
use super::rows::Rows;
use super::syntax::{Action, Change, Select, Where};
use super::{Mistake, Place, Source, Statement};
use crate::expression::KeyTest;
use crate::json::ObjectWriter;
use crate::request::Target;
use crate::table::Table;
use crate::value::Item;
use crate::{Error, ErrorKind, Operation, PageOperation, ReadOperation, Result, WriteOperation};

/// Applications match on this text, so it must not change.
const INCOMPLETE_KEY: &str = "Where clause does not contain a mandatory equality on all key attributes";
pub(super) const DUPLICATE_ITEM: &str = "Duplicate primary key exists in table";

pub enum Plan {
    Read(Read),
    Write(Write),
}

pub struct Read {
    table: Arc<Table>,
    index: Option<String>,
    /// None for a scan.
    lookups: Option<Vec<Lookup>>,
    direction: Direction,
    is_consistent: bool,
    rows: Rows,
}

pub struct Write {
    table: Arc<Table>,
    /// None for `EXISTS`, which only checks.
    pub(super) operation: Option<WriteOperation>,
    pub(super) key: ObjectKey,
    pub(super) returns_values: bool,
    /// The parameters that are the same whether the write is a request of its own or an action of a transaction.
    pub(super) body: ObjectWriter,
}

/// The parts of a statement that names one item in its `WHERE` clause.
struct Edit<'s> {
    operation: Option<WriteOperation>,
    selection: &'s Where,
    changes: &'s [Change],
    returning: Option<&'static str>,
}

impl Plan {
    /// # Errors
    /// The statement does not fit the table.
    pub fn new(statement: Statement, source: &Source<'_>, table: Arc<Table>) -> Result<Plan> {
        let mut write = match statement.action {
            Action::Select(select) => return Read::new(select, source.is_consistent, table).map(Plan::Read),
            Action::Insert(place, item) => Write::of_insert(place, &item, table)?,
            Action::Update { changes, selection, returning } => {
                let operation = Some(WriteOperation::UpdateItem);
                Write::of_edit(&Edit { operation, selection: &selection, changes: &changes, returning }, table)?
            }
            Action::Delete { selection, returning } => {
                let operation = Some(WriteOperation::DeleteItem);
                Write::of_edit(&Edit { operation, selection: &selection, changes: &[], returning }, table)?
            }
            Action::Exists(selection) => {
                Write::of_edit(&Edit { operation: None, selection: &selection, changes: &[], returning: None }, table)?
            }
        };
        if source.returns_item_on_failure {
            write.body.value("ReturnValuesOnConditionCheckFailure", &"ALL_OLD");
        }
        Ok(Plan::Write(write))
    }

    /// Checks the plan for a batch or a transaction. Call this before the next statement is planned, because the keys of a
    /// `SELECT` can take far more memory than its text.
    ///
    /// # Errors
    /// The statement can read several items.
    pub fn for_one_item(self) -> Result<Plan> {
        match &self {
            Plan::Read(read) if read.operation() != Operation::Read(ReadOperation::GetItem) || read.fetches() > 1 => {
                Err(Error::validation(
                    "Select statements in a batch or a transaction must specify the primary key of one item",
                ))
            }
            Plan::Read(_) | Plan::Write(_) => Ok(self),
        }
    }

    pub(super) fn table(&self) -> &BucketName {
        match self {
            Plan::Read(Read { table, .. }) | Plan::Write(Write { table, .. }) => &table.name,
        }
    }

    /// The response to `ReturnPlan`, for tools that show the result to people.
    pub(super) fn describe(&self) -> Json {
        let (table, operation, index, columns) = match self {
            Plan::Read(read) => (&read.table, Some(read.operation()), read.index.as_deref(), read.rows.columns()),
            Plan::Write(write) => (&write.table, write.operation.map(Operation::Write), None, None),
        };
        json!({
            "TableName": table.name.as_str(),
            "IndexName": index,
            "Operation": operation.map(Operation::name),
            "Key": Vec::from_iter(table.key.attributes().map(|attribute| &attribute.name)),
            "Columns": columns,
        })
    }
}

impl Read {
    fn new(
        Select { columns, index, selection, order }: Select,
        is_consistent: bool,
        table: Arc<Table>,
    ) -> Result<Read> {
        let target = match &index {
            Some((place, name)) => Target::new(&table, Some(name)).map_err(|error| place.mistake(error))?,
            None => Target::new(&table, None)?,
        };
        let lookups = selection.as_ref().map(|selection| keys::lookups(selection, target.key()));
        let mut lookups = lookups.transpose()?.flatten();
        let direction = match (&mut lookups, order.first()) {
            (_, None) => Direction::Ascending,
            (Some(lookups), Some(_)) => keys::sort(lookups, &order, target.key())?,
            (None, Some((path, _))) => {
                let problem = "Must have WHERE clause with = or IN on the partition key when using ORDER BY clause";
                return Err(path.place.mistake(problem).into());
            }
        };
        let filter = selection.filter(|selection| !lookups.as_ref().is_some_and(|all| keys::are_exact(all, selection)));
        let rows = Rows::new(columns, filter, target, lookups.is_none())?;
        Ok(Read { index: index.map(|(_, name)| name), table, lookups, direction, is_consistent, rows })
    }

    pub(super) fn operation(&self) -> Operation {
        match &self.lookups {
            None => Operation::Page(PageOperation::Scan),
            Some(all) if self.index.is_none() && key_of(&all[0], &self.table).is_some() => {
                Operation::Read(ReadOperation::GetItem)
            }
            Some(_) => Operation::Page(PageOperation::Query),
        }
    }

    /// How many gets, queries or scans the statement needs.
    pub(super) fn fetches(&self) -> usize {
        self.lookups.as_ref().map_or(1, Vec::len)
    }

    /// The parameters of the request for one of the fetches.
    pub(super) fn body(&self, fetch: usize) -> ObjectWriter {
        let mut body = body_for(&self.table);
        self.index.iter().for_each(|index| body.value("IndexName", index));
        if self.is_consistent {
            body.value("ConsistentRead", &true);
        }
        if self.rows.reads_table_behind_index {
            body.value("Select", &"ALL_ATTRIBUTES");
        }
        let Some(lookup) = self.lookups.as_ref().map(|all| &all[fetch]) else { return body };
        match key_of(lookup, &self.table).filter(|_| self.index.is_none()) {
            Some(key) => body.raw("Key", &key.to_json()),
            None => self.write_query(lookup, &mut body),
        }
        body
    }

    /// The row for a fetched item. None if the item does not match.
    pub(super) fn row_of(&self, item: &[u8]) -> Result<Option<Vec<u8>>> {
        self.rows.row_of(item, self.target())
    }

    fn target(&self) -> Target<'_> {
        Target::new(&self.table, self.index.as_deref()).expect("the plan was made for this definition")
    }

    fn write_query(&self, lookup: &Lookup, body: &mut ObjectWriter) {
        let tests = Vec::from_iter(lookup.equal.iter().cloned().map(KeyTest::Equal).chain(lookup.range.clone()));
        let mut renderer = Renderer::default();
        let named = self.target().key().attributes().zip(&tests);
        let rendered = Vec::from_iter(named.map(|(attribute, test)| renderer.key_test(&attribute.name, test)));
        body.value("KeyConditionExpression", &rendered.join(" AND "));
        body.value("ScanIndexForward", &(self.direction == Direction::Ascending));
        renderer.finish(body);
    }
}

impl Write {
    fn of_insert(place: Place, item: &Item, table: Arc<Table>) -> Result<Write> {
        table.check_item(item).map_err(|error| place.mistake(error))?;
        let key = table.stored_key(&table.key.item_key(item)?)?;
        let mut body = body_for(&table);
        let mut renderer = Renderer::default();
        body.raw("Item", &item.to_json());
        body.value("ConditionExpression", &renderer.is_missing(&table.key.partition[0].name));
        renderer.finish(&mut body);
        Ok(Write { table, operation: Some(WriteOperation::PutItem), key, returns_values: false, body })
    }

    /// The condition includes the equalities on the key, so the write fails if the item is missing. As in DynamoDB,
    /// only a delete succeeds in that case.
    fn of_edit(&Edit { operation, selection, changes, returning }: &Edit<'_>, table: Arc<Table>) -> Result<Write> {
        let (key, has_only_key) = single_key(selection, &table)?;
        let mut body = body_for(&table);
        let mut renderer = Renderer::default();
        body.raw("Key", &key.to_json());
        if operation != Some(WriteOperation::DeleteItem) {
            body.value("ConditionExpression", &renderer.predicate(&selection.predicate));
        } else if !has_only_key {
            let is_missing = renderer.is_missing(&table.key.partition[0].name);
            body.value("ConditionExpression", &format!("{is_missing} OR {}", renderer.predicate(&selection.predicate)));
        }
        if let Some(path) = changes.iter().map(Change::path).find(|path| table.key.includes(&path.attribute)) {
            let problem = format_args!("Cannot update attribute {}, because it is part of the key", path.attribute);
            return Err(path.place.mistake(problem).into());
        }
        if !changes.is_empty() {
            body.value("UpdateExpression", &renderer.changes(changes));
        }
        returning.iter().for_each(|values| body.value("ReturnValues", values));
        renderer.finish(&mut body);
        let key = table.locate(&key).map_err(|error| selection.place.mistake(error))?;
        Ok(Write { table, operation, key, returns_values: returning.is_some(), body })
    }

    /// The operation of a write that is not in a transaction.
    pub(super) fn own_operation(&self) -> Result<Operation> {
        let only_in_transactions = || Error::validation("EXISTS can only be used in ExecuteTransaction");
        self.operation.map(Operation::Write).ok_or_else(only_in_transactions)
    }

    pub(super) fn is_insert(&self) -> bool {
        self.operation == Some(WriteOperation::PutItem)
    }

    /// The statement's error for an error of its request.
    pub(super) fn translate(&self, error: Error) -> Error {
        if self.is_insert() && error.kind == ErrorKind::ConditionalCheckFailed {
            return error.renamed(ErrorKind::DuplicateItem, DUPLICATE_ITEM);
        }
        error
    }
}

fn body_for(table: &Table) -> ObjectWriter {
    let mut body = ObjectWriter::default();
    body.value("TableName", &table.name.as_str());
    body
}

/// The key of the one item that the clause names, and whether the clause tests nothing but that key.
fn single_key(selection: &Where, table: &Table) -> Result<(Item, bool), Mistake> {
    let lookups = keys::lookups(selection, &table.key)?.unwrap_or_default();
    let key = if let [lookup] = lookups.as_slice() { key_of(lookup, table) } else { None };
    let key = key.ok_or_else(|| {
        let names = Vec::from_iter(table.key.attributes().map(|attribute| attribute.name.as_str()));
        selection.place.mistake(format_args!("{INCOMPLETE_KEY}: it must name one item by {}", names.join(" and ")))
    })?;
    Ok((key, keys::are_exact(&lookups, selection)))
}

/// None unless the lookup has a value for each attribute of the table's key.
fn key_of(lookup: &Lookup, table: &Table) -> Option<Item> {
    let names = table.key.attributes().map(|attribute| attribute.name.clone());
    (lookup.equal.len() == table.key.attributes().count()).then(|| names.zip(lookup.equal.clone()).collect())
}
