//! `GetItem`, `BatchGetItem` and `TransactGetItems`.

use bytes::Bytes;
use serde_json::value::RawValue;
use starling_core::name::ObjectKey;

use super::cancellation::{Reason, cancelled_by};
use super::capacity::{Capacity, Consistency};
use super::envelope::{MAX_BATCH_READS, Part, no_items};
use super::{Definitions, Envelope, check_distinct, check_transaction_size};
use crate::edit::parse_stored;
use crate::expression::{Expressions, Projection};
use crate::json::{self, Member, ObjectWriter};
use crate::value::Item;
use crate::{Error, ReadOperation, Result};

/// The most bytes of stored items in the response to a batch. Its further keys stay unprocessed.
pub const MAX_BATCH_BYTES: usize = 16 << 20;

pub struct Reads<'a> {
    operation: ReadOperation,
    groups: Vec<Group<'a>>,
    /// The keys of all groups.
    keys: Vec<ObjectKey>,
    capacity: Capacity,
}

/// Keys that share their parameters: those of one table in a batch, and otherwise a single key.
struct Group<'a> {
    keys: Vec<&'a RawValue>,
    projection: Option<Projection>,
    consistency: Consistency,
    original: Option<Member<'a>>,
}

impl<'a> Reads<'a> {
    /// # Errors
    /// The request is invalid, or a table is missing.
    pub fn new(operation: ReadOperation, envelope: Envelope<'a>, tables: &Definitions) -> Result<Reads<'a>> {
        let (mut groups, mut keys, count) = (Vec::new(), Vec::new(), envelope.parts.len());
        for (position, part) in envelope.parts.into_iter().enumerate() {
            let (table, group) = (tables.of(&part.table), Group::parse(operation, part)?);
            let blame = |error: Error| cancelled_by(position, count, Reason::Invalid(error.message));
            for json in &group.keys {
                let key = Item::parse(json.get().as_bytes())?;
                let table = table.clone()?;
                // As for writes, only a key that does not match the schema cancels a transaction.
                let cancels = operation == ReadOperation::TransactGetItems && !table.key.matches(&key);
                keys.push(table.locate(&key).map_err(|error| if cancels { blame(error) } else { error })?);
            }
            keys = json::within_limit("RequestItems", keys, MAX_BATCH_READS)?;
            groups.push(group);
        }
        check_distinct(keys.iter())?;
        Ok(Reads { operation, groups, keys, capacity: envelope.capacity })
    }

    pub fn keys(&self) -> &[ObjectKey] {
        &self.keys
    }

    /// Takes the stored items of the keys. A batch may have fewer items than keys, and reports the rest as unprocessed.
    ///
    /// # Errors
    /// The items of a transaction are too large, or an item is damaged.
    pub fn respond(mut self, mut items: Vec<Option<Bytes>>) -> Result<Vec<u8>> {
        self.measure_and_project(&mut items)?;
        let mut response = ObjectWriter::default();
        match self.operation {
            ReadOperation::GetItem => {
                response = with_item(items.pop().flatten());
                self.capacity.write_one(&mut response);
            }
            ReadOperation::TransactGetItems => {
                let items = items.into_iter().map(|item| with_item(item.filter(|json| json != "{}")).finish());
                response.raw("Responses", &json::array(items));
                self.capacity.write_list(&mut response);
            }
            ReadOperation::BatchGetItem => {
                self.write_batch(&mut response, items)?;
                self.capacity.write_list(&mut response);
            }
        }
        Ok(response.finish())
    }

    fn measure_and_project(&mut self, items: &mut [Option<Bytes>]) -> Result<()> {
        let (is_transaction, mut total) = (self.operation == ReadOperation::TransactGetItems, 0);
        let groups = self.groups.iter().flat_map(|group| group.keys.iter().map(move |_| group));
        for ((stored, key), group) in items.iter_mut().zip(&self.keys).zip(groups) {
            if is_transaction || self.capacity.is_wanted() || group.projection.is_some() {
                let item = parse_stored(stored.as_ref())?;
                total += item.size();
                self.capacity.add_read(key.bucket(), None, item.size(), group.consistency);
                if let Some((json, projection)) = stored.as_mut().zip(group.projection.as_ref()) {
                    *json = projection.apply(&item).to_json().into();
                }
            }
        }
        if is_transaction { check_transaction_size(total) } else { Ok(()) }
    }

    fn write_batch(&self, response: &mut ObjectWriter, items: Vec<Option<Bytes>>) -> Result<()> {
        let (mut found, mut unprocessed, mut items) =
            (ObjectWriter::default(), ObjectWriter::default(), items.into_iter());
        for (group, (table, request)) in self.groups.iter().filter_map(|group| Some((group, group.original.as_ref()?)))
        {
            let (read, unread) = group.keys.split_at(group.keys.len().min(items.len()));
            found.raw(table, &json::array(items.by_ref().take(read.len()).flatten()));
            if !unread.is_empty() {
                unprocessed.raw(table, &with_other_keys(request, unread)?);
            }
        }
        response.raw("UnprocessedKeys", &unprocessed.finish());
        response.raw("Responses", &found.finish());
        Ok(())
    }
}

impl<'a> Group<'a> {
    fn parse(operation: ReadOperation, Part { mut parameters, original, .. }: Part<'a>) -> Result<Group<'a>> {
        let keys = match operation {
            ReadOperation::BatchGetItem => json::elements("Keys", parameters.required_raw("Keys")?, MAX_BATCH_READS)?,
            ReadOperation::GetItem | ReadOperation::TransactGetItems => vec![parameters.required_raw("Key")?],
        };
        keys.first().ok_or_else(no_items)?;
        let consistency = match operation {
            ReadOperation::TransactGetItems => Consistency::Transactional,
            ReadOperation::GetItem | ReadOperation::BatchGetItem => Consistency::asked_in(&mut parameters)?,
        };
        let mut expressions = Expressions::of(&mut parameters)?;
        let projection = expressions.projection(&mut parameters)?;
        expressions.finish()?;
        parameters.finish()?;
        Ok(Group { keys, projection, consistency, original })
    }
}

fn with_item(item: Option<Bytes>) -> ObjectWriter {
    let mut object = ObjectWriter::default();
    item.iter().for_each(|item| object.raw("Item", item));
    object
}

fn with_other_keys(request: &RawValue, keys: &[&RawValue]) -> Result<Vec<u8>> {
    let mut object = ObjectWriter::default();
    object.value("Keys", &keys);
    let parameters = json::members("RequestItems", request, MAX_BATCH_READS)?;
    parameters.iter().filter(|(name, _)| name != "Keys").for_each(|(name, json)| object.value(name, json));
    Ok(object.finish())
}
