//! `PutItem`, `UpdateItem`, `DeleteItem`, `BatchWriteItem` and `TransactWriteItems`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::value::RawValue;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::transaction::{Action, ActionFailure, FailureReason, Transaction};

use super::cancellation::{Reason, cancelled, cancelled_by};
use super::capacity::{Capacity, Consistency};
use super::envelope::Part;
use super::write::{INAPPLICABLE_UPDATE, Parsed};
use super::{Definitions, Envelope, ItemWrite, Written, check_distinct, check_transaction_size};
use crate::json::{self, Member, ObjectWriter};
use crate::table::Table;
use crate::value::Item;
use crate::{Error, ErrorKind, Result, WriteOperation};

pub struct Writes<'a> {
    pub items: Vec<ItemWrite>,
    /// The `ClientRequestToken` of a transaction.
    pub token: Option<String>,
    /// In a batch, the request of each item.
    originals: Vec<Member<'a>>,
    capacity: Capacity,
    /// The `ItemCollectionMetrics` of each table.
    collections: BTreeMap<BucketName, BTreeSet<Vec<u8>>>,
}

impl<'a> Writes<'a> {
    /// `may_read` says whether the caller may learn the sizes of a table's items.
    ///
    /// # Errors
    /// The request is invalid, or a table is missing.
    pub fn new(
        operation: WriteOperation,
        Envelope { parts, capacity, wants_collections, token }: Envelope<'a>,
        tables: &Definitions,
        may_read: impl Fn(&BucketName) -> bool,
    ) -> Result<Writes<'a>> {
        let (is_transaction, count) = (operation == WriteOperation::TransactWriteItems, parts.len());
        let mut writes =
            Writes { items: Vec::new(), token, originals: Vec::new(), capacity, collections: BTreeMap::new() };
        for (position, Part { kind, table, parameters, original, .. }) in parts.into_iter().enumerate() {
            let (mut parsed, table) = (Parsed::new(operation, kind, parameters)?, tables.of(&table)?);
            let wants_cost = writes.capacity.is_wanted() && may_read(&table.name);
            parsed.wanted.cost = wants_cost && !is_transaction;
            if wants_collections && table.indexes.iter().any(|index| index.is_local) {
                writes.collections.entry(table.name.clone()).or_default().insert(collection(table, &parsed.attributes));
            }
            let cancels = is_transaction && !parsed.has_key_types_of(table);
            let blame = |error: Error| cancelled_by(position, count, Reason::Invalid(error.message));
            let write = parsed.bind(table).map_err(|error| if cancels { blame(error) } else { error })?;
            writes.items.push(ItemWrite { needs_cost_read: wants_cost && is_transaction, ..write });
            writes.originals.extend(original);
        }
        check_distinct(writes.items.iter().map(|write| &write.key)).map(|()| writes)
    }

    pub fn respond_to_single(mut self, Written(report): Written) -> Vec<u8> {
        let (mut response, write) = (ObjectWriter::default(), &self.items[0]);
        report.attributes.iter().for_each(|attributes| response.raw("Attributes", attributes));
        self.capacity.add_write(write, report.cost, Consistency::Strong);
        self.capacity.write_one(&mut response);
        self.collections.values().flatten().for_each(|metrics| response.raw("ItemCollectionMetrics", metrics));
        response.finish()
    }

    /// An item counts as unprocessed only if this attempt has certainly not written it.
    ///
    /// # Errors
    /// No item was written, or the outcome of an item is unknown.
    pub fn respond_to_batch(mut self, results: Vec<Result<Written>>) -> Result<Vec<u8>> {
        let errors = || results.iter().filter_map(|result| result.as_ref().err());
        let unknown = errors().find(|error| error.kind == ErrorKind::InternalServerError);
        if let Some(error) = unknown.or_else(|| errors().nth(results.len() - 1)) {
            return Err(error.clone());
        }
        let (mut response, mut unprocessed) = (ObjectWriter::default(), BTreeMap::<&str, Vec<&RawValue>>::new());
        for ((result, write), (table, request)) in results.into_iter().zip(&self.items).zip(&self.originals) {
            match result {
                Ok(Written(report)) => self.capacity.add_write(write, report.cost, Consistency::Strong),
                Err(_) => unprocessed.entry(table).or_default().push(request),
            }
        }
        response.value("UnprocessedItems", &unprocessed);
        Ok(self.finish_with_lists(response))
    }

    /// # Errors
    /// The items are too large.
    pub fn transaction(&self) -> Result<Transaction> {
        check_transaction_size(self.items.iter().map(|write| write.size).sum())?;
        let action =
            |write: &ItemWrite| (write.key.clone(), Action { change: Some(write.change.clone()), ..Action::default() });
        Transaction::new(self.items.iter().map(action).collect()).map_err(Error::validation)
    }

    /// Takes one result for each item.
    pub fn respond_to_commit(mut self, results: Vec<Written>) -> Vec<u8> {
        for (write, Written(report)) in self.items.iter().zip(results) {
            self.capacity.add_write(write, report.cost, Consistency::Transactional);
        }
        self.finish_with_lists(ObjectWriter::default())
    }

    /// The keys to read at one instant for [`Writes::cancellation`]. A verdict names only one failed action and has no
    /// item, but clients expect a reason for each action. Empty if the verdict says everything.
    pub fn keys_to_explain(&self, failure: ActionFailure) -> Vec<ObjectKey> {
        let keys: Vec<_> = self.items.iter().filter(|write| write.can_fail()).map(|write| write.key.clone()).collect();
        if keys.len() == 1 && matches!(self.reason_for(failure), Reason::Condition(_)) { Vec::new() } else { keys }
    }

    /// A failed transaction has changed nothing, so it may as well have run at the instant of `items`. If it would have
    /// succeeded then, or `items` is empty, only the verdict's action is reported.
    pub fn cancellation(&self, failure: ActionFailure, items: &[Option<Bytes>]) -> Error {
        let mut items = items.iter();
        let refusal = |write: &ItemWrite| write.refusal_on(write.can_fail().then(|| items.next())??.as_ref());
        match self.items.iter().map(refusal).map(Option::transpose).collect::<Result<Vec<_>>>() {
            Ok(reasons) if reasons.iter().any(Option::is_some) => cancelled(&reasons),
            Ok(_) => cancelled_by(failure.action, self.items.len(), self.reason_for(failure)),
            Err(damaged) => damaged,
        }
    }

    fn reason_for(&self, ActionFailure { action, reason }: ActionFailure) -> Reason {
        match reason {
            // A failed condition without its item would say that the item does not exist.
            FailureReason::ConditionNotMet if self.items[action].wanted.item_on_failure => Reason::Conflict,
            FailureReason::ConditionNotMet => Reason::Condition(None),
            FailureReason::OutOfBounds | FailureReason::NotANumber => Reason::Invalid(INAPPLICABLE_UPDATE.to_owned()),
        }
    }

    fn finish_with_lists(&self, mut response: ObjectWriter) -> Vec<u8> {
        self.capacity.write_list(&mut response);
        if !self.collections.is_empty() {
            let mut tables = ObjectWriter::default();
            self.collections.iter().for_each(|(table, metrics)| tables.raw(table.as_str(), &json::array(metrics)));
            response.raw("ItemCollectionMetrics", &tables.finish());
        }
        response.finish()
    }
}

/// Starling neither limits nor measures the size of an item collection, so the metrics have only its key.
fn collection(table: &Table, item: &Item) -> Vec<u8> {
    let (mut key, mut metrics) = (item.clone(), ObjectWriter::default());
    key.retain(|name| table.key.partition.iter().any(|attribute| attribute.name == name));
    metrics.raw("ItemCollectionKey", &key.to_json());
    metrics.finish()
}
