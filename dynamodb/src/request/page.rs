//! A page of `Query` or `Scan`. The node [fetches](Fetch) items, and adds them until the page is full.

use bytes::Bytes;
use starling_core::name::ObjectKey;

use super::capacity::{Capacity, Consistency};
use super::envelope::Part;
use super::scope::Scope;
use super::view::{Target, View};
use super::{Definitions, Envelope, Fetch};
use crate::edit::parse_stored;
use crate::expression::Expressions;
use crate::json::{self, ObjectWriter};
use crate::key::without_table_id;
use crate::table::{Index, Table};
use crate::value::Item;
use crate::{Error, PageOperation, Result};

/// A page ends with the item that reaches this size, counted before the filter.
pub const MAX_PAGE_BYTES: usize = 1 << 20;

pub struct Page<'t> {
    target: Target<'t>,
    scope: Scope,
    view: View,
    limit: usize,
    consistency: Consistency,
    capacity: Capacity,
    shown: Vec<Bytes>,
    scanned: usize,
    size: Size,
    /// The last item that the page covers, or the key attributes of a deleted item.
    last: Option<Bytes>,
}

/// The size of the scanned items. An item is smaller than its JSON, so it is parsed only once its exact size matters.
#[derive(Default)]
struct Size {
    at_most: usize,
    unmeasured: Vec<Bytes>,
}

impl<'t> Page<'t> {
    /// # Errors
    /// The request is invalid, or the table is missing.
    pub fn new(
        operation: PageOperation,
        mut envelope: Envelope<'_>,
        tables: &'t Definitions,
    ) -> Result<(Page<'t>, Fetch)> {
        let Part { table, mut parameters, .. } = envelope.parts.swap_remove(0);
        let mut expressions = Expressions::of(&mut parameters)?;
        let scope = Scope::parse(operation, &mut expressions, &mut parameters)?;
        let view = View::parse(operation, &mut expressions, &mut parameters)?;
        expressions.finish()?;
        let limit = usize::try_from(parameters.optional("Limit")?.unwrap_or(i64::MAX)).ok().filter(|limit| *limit > 0);
        let limit = limit.ok_or_else(|| Error::validation("Limit must be at least 1"))?;
        let start = parameters.raw("ExclusiveStartKey").map(|json| Item::parse(json.get().as_bytes())).transpose()?;
        let (index, consistency) =
            (parameters.optional::<String>("IndexName")?, Consistency::asked_in(&mut parameters)?);
        parameters.finish()?;

        let target = Target::new(tables.of(&table)?, index.as_deref())?;
        if consistency == Consistency::Strong && target.is_global_index() {
            return Err(Error::validation("ConsistentRead is not supported on a global secondary index"));
        }
        let fetch = scope.fetch(target, start.as_ref())?;
        view.check(operation, target)?;
        let (capacity, shown, size) = (envelope.capacity, Vec::new(), Size::default());
        Ok((Page { target, scope, view, limit, consistency, capacity, shown, scanned: 0, size, last: None }, fetch))
    }

    pub fn table(&self) -> &'t Table {
        self.target.table
    }

    pub fn index(&self) -> Option<&'t Index> {
        self.target.index
    }

    /// How many more items the page may take. 0 if it is full.
    pub fn room(&self) -> usize {
        if self.size.at_most >= MAX_PAGE_BYTES { 0 } else { self.limit - self.scanned }
    }

    /// The bytes of the items that the page holds.
    pub fn memory(&self) -> usize {
        self.shown.iter().map(Bytes::len).sum()
    }

    /// Whether the page may end here, because the next page would not repeat its work.
    pub fn has_advanced(&self) -> bool {
        self.last.is_some()
    }

    /// Takes the next key of the fetch, unless the page is full. Passing the keys of deleted items lets a page end among
    /// them.
    ///
    /// # Errors
    /// The item is damaged.
    pub fn add(&mut self, stored_key: &Bytes, stored: Option<Bytes>) -> Result<()> {
        let Target { table, index } = self.target;
        let key = || ObjectKey::new(table.name.clone(), stored_key.clone()).ok();
        if self.room() == 0 || (index.is_none() && !self.scope.has_position_of(key)) {
            return Ok(());
        }
        match stored {
            Some(json) if index.is_none() && self.view.is_transparent() => {
                self.size.at_most += json.len();
                self.size.unmeasured.push(json.clone());
                self.pass(json.clone(), Some(json));
            }
            Some(json) => self.add_parsed(json)?,
            None => {
                let attributes = without_table_id(stored_key).and_then(|key| table.key.attributes_of(&key));
                self.last = attributes.map(|key| key.to_json().into()).or(self.last.take());
            }
        }
        if self.size.at_most >= MAX_PAGE_BYTES { self.size.measure() } else { Ok(()) }
    }

    /// `has_ended` says that the fetch has no further items. If it has not ended, the page must have advanced.
    ///
    /// # Errors
    /// An item is damaged.
    pub fn respond(mut self, has_ended: bool) -> Result<Vec<u8>> {
        let mut response = ObjectWriter::default();
        response.value("Count", &self.shown.len());
        response.value("ScannedCount", &self.scanned);
        if !has_ended || self.room() == 0 {
            let mut key = parse_stored(self.last.as_ref())?;
            key.retain(|name| self.target.is_in_cursor(name));
            response.raw("LastEvaluatedKey", &key.to_json());
        }
        if self.capacity.is_wanted() {
            self.size.measure()?;
            self.capacity.add_read(&self.target.table.name, self.target.index, self.size.at_most, self.consistency);
            self.capacity.write_one(&mut response);
        }
        if !self.view.only_counts() {
            response.raw("Items", &json::array(self.shown));
        }
        Ok(response.finish())
    }

    fn add_parsed(&mut self, json: Bytes) -> Result<()> {
        let (item, target) = (parse_stored(Some(&json))?, self.target);
        // An item that is older than its index can have a key that is too long for a cursor.
        if target.index.is_some_and(|index| !self.scope.accepts(&item) || index.key.check_present(&item).is_err()) {
            return Ok(());
        }
        let size = target.size_of(&item);
        let shown = self.view.show(item, target);
        self.size.at_most += size.max(shown.as_ref().map_or(0, Item::size));
        self.pass(json, shown.map(|item| item.to_json().into()));
        Ok(())
    }

    fn pass(&mut self, stored: Bytes, shown: Option<Bytes>) {
        self.scanned += 1;
        self.last = Some(stored);
        self.shown.extend(shown);
    }
}

impl Size {
    fn measure(&mut self) -> Result<()> {
        for json in self.unmeasured.drain(..) {
            self.at_most = self.at_most - json.len() + parse_stored(Some(&json))?.size();
        }
        Ok(())
    }
}
