//! Sends the reads and changes of a typed key through the Rust client, and records them.

use std::time::Duration;

use starling_checker::{
    Acknowledgement, ContextId, Found, Item, OperationKind, Read, ReadOutcome, RequestedQuorum, ValueId, Write,
    WriteOutcome,
};
use starling_client::datatype::{Mergeable, TypedUpdate};
use starling_client::{Client, ClientError, Context, Error, Stored};
use starling_core::datatype::{DataType, FieldType, Map, TypedValue};
use starling_core::name::ObjectKey;
use starling_core::quorum::{Level, Quorum};

use crate::session::{ANY_NUMBER, found, is_nothing_done, stored_by};
use crate::typed_change::{Removal, TypedChange};

/// The name of a map's counter, and of its set.
const FIELD: &str = "items";

/// Where the operations of one session are recorded.
pub trait SessionLog: Sync {
    /// Nanoseconds on the clock of the history.
    fn now(&self) -> u64;

    /// True if no fault can have affected the session since `invoked`. Only the simulator can tell, so the default is false.
    fn had_no_fault_since(&self, _invoked: u64) -> bool {
        false
    }

    /// Records an operation that has just ended.
    fn append(&self, key: &ObjectKey, invoked: u64, kind: OperationKind);
}

/// The options of one request for a typed key.
pub struct TypedRequest<'a> {
    pub client: &'a Client,
    pub log: &'a dyn SessionLog,
    pub key: &'a ObjectKey,
    /// `r` or `w`.
    pub replicas: Level,
    /// `pr` or `pw`.
    pub primaries: Level,
    pub timeout: Duration,
    /// The TTL of an update. The checker then has to be told when each item expires.
    pub ttl: Option<Duration>,
    pub extends_ttl: bool,
}

/// The acknowledgement of a change, and the value that an update has returned.
type Reply = (Stored, Option<TypedValue>);

impl TypedRequest<'_> {
    /// Reads the key, and returns its context.
    ///
    /// # Errors
    /// The error of the client.
    pub async fn read(&self) -> Result<Option<Context>, ClientError> {
        let copies = self.client.layout().replicas_of(self.key.bucket());
        let quorum = Quorum::of_read(self.replicas, self.primaries, copies).map_err(invalid)?;
        let (invoked, bucket) = (self.log.now(), self.client.bucket_named(self.key.bucket().clone()));
        let fetched =
            bucket.get(self.key.key().clone()).r(self.replicas).pr(self.primaries).timeout(self.timeout).await;
        let outcome = fetched.as_ref().map_or(ReadOutcome::Failed, |read| ReadOutcome::Found(found(self.key, read)));
        self.record_read(invoked, RequestedQuorum::new(quorum, copies), outcome);
        fetched.map(|fetched| fetched.context())
    }

    /// Sends a change. Returns the context of the value that an update returns.
    ///
    /// # Errors
    /// The error of the client.
    pub async fn write(&self, change: TypedChange, context: Option<Context>) -> Result<Option<Context>, ClientError> {
        let copies = self.client.layout().replicas_of(self.key.bucket());
        let quorum = Quorum::of_write(self.replicas, self.primaries, copies).map_err(invalid)?;
        let (invoked, parts) = (self.log.now(), change.parts(context.as_ref().map(id_of)));
        let is_sloppy = quorum.is_sloppy() && !quorum.has_majority_of(copies);
        let is_only_confirmed = change.has_increment() || (change.is_only_confirmed(context.is_some()) && !is_sloppy);
        let reply = self.send(change, context).await.map_err(Error::into_details);
        let (outcome, attempts) = outcome_of(&reply);
        let attempts = if is_only_confirmed { attempts.min(1) } else { attempts };
        let quorum = RequestedQuorum::new(quorum, copies);
        // A removal without a context reads at the bucket's `r`, which the workloads leave at a majority. Without a fault, only
        // primaries answer that read.
        let majority = Quorum::of_read(Level::Quorum, Level::Quorum, copies).map_err(invalid)?;
        let strict_read = self.log.had_no_fault_since(invoked).then(|| RequestedQuorum::new(majority, copies));
        for change in parts {
            let write = Write {
                change,
                quorum,
                attempts,
                settled_by: None,
                strict_read,
                is_conditional: false,
                applies_once: false,
                outcome: outcome.clone(),
            };
            self.log.append(self.key, invoked, OperationKind::Write(write));
        }
        let (stored, Some(value)) = reply? else { return Ok(None) };
        let context = stored.context();
        let shown =
            Found { values: ValueId::of_items(value), context: context.as_ref().map(id_of), ..Found::default() };
        self.record_read(invoked, RequestedQuorum::OF_REPLY, ReadOutcome::Found(shown));
        Ok(context)
    }

    async fn send(&self, change: TypedChange, context: Option<Context>) -> Result<Reply, Error> {
        let (bucket, key) = (self.key.bucket().as_str(), self.key.key().clone());
        match (change.data_type, change.removal) {
            (_, Some(Removal::Key)) => {
                let delete = self.client.bucket_named(self.key.bucket().clone()).delete(key).context(context);
                Ok((delete.w(self.replicas).pw(self.primaries).timeout(self.timeout).send().await?, None))
            }
            (DataType::Counter, _) => {
                let update = self.client.counters(bucket)?.add(key, change.added.iter().map(Item::amount).sum());
                self.update(update, context, TypedValue::Counter).await
            }
            (DataType::Set, Some(Removal::Items(items))) => {
                let update = self.client.sets(bucket)?.remove(key, items.iter().map(Item::name));
                self.update(update, context, TypedValue::Set).await
            }
            (DataType::Set, _) => {
                let update = self.client.sets(bucket)?.add(key, change.added.iter().map(Item::name));
                self.update(update, context, TypedValue::Set).await
            }
            (DataType::Map, _) => {
                let update = change_map(self.client.maps(bucket)?.update(key), change);
                self.update(update, context, TypedValue::Map).await
            }
        }
    }

    async fn update<T: Mergeable>(
        &self,
        update: TypedUpdate<T>,
        context: Option<Context>,
        typed: fn(T) -> TypedValue,
    ) -> Result<Reply, Error> {
        let update = self.ttl.into_iter().fold(update, TypedUpdate::ttl);
        let update = if self.extends_ttl { update.extend_ttl() } else { update };
        let updated = update.context(context).w(self.replicas).pw(self.primaries).timeout(self.timeout).await?;
        Ok((updated.stored, updated.value.map(typed)))
    }

    fn record_read(&self, invoked: u64, quorum: RequestedQuorum, outcome: ReadOutcome) {
        self.log.append(self.key, invoked, OperationKind::Read(Read { quorum, waits_for_repair: false, outcome }));
    }
}

fn change_map(update: TypedUpdate<Map>, change: TypedChange) -> TypedUpdate<Map> {
    let update = match change.removal {
        None | Some(Removal::Key) => update,
        Some(Removal::Field(field_type)) => update.remove_field(FIELD, field_type),
        Some(Removal::Items(items)) => items.iter().fold(update, |update, item| match item.field_type(DataType::Map) {
            FieldType::Set => update.remove_from(FIELD, [item.name()]),
            other => update.remove_field(&item.name(), other),
        }),
    };
    change.added.iter().fold(update, |update, item| match item.field_type(DataType::Map) {
        FieldType::Counter => update.add(FIELD, item.amount()),
        FieldType::Flag => update.enable(&item.name()),
        FieldType::Register => update.set(&item.name(), item.name()),
        _ => update.add_to(FIELD, [item.name()]),
    })
}

/// The outcome, and how many of the client's attempts may have been applied. The retries of a node do not count: they only
/// confirm an update, and they repeat a delete with the same context.
fn outcome_of(reply: &Result<Reply, ClientError>) -> (WriteOutcome, u32) {
    match reply {
        Ok((stored, _)) => {
            let (siblings, stored_by) = (stored.siblings(), stored_by(stored.replicas()));
            (WriteOutcome::Acknowledged(Acknowledgement { context: None, siblings, stored_by }), stored.attempts())
        }
        Err(error) if is_nothing_done(error) => (WriteOutcome::Failed, 0),
        Err(_) => (WriteOutcome::Unknown, ANY_NUMBER),
    }
}

fn id_of(context: &Context) -> ContextId {
    ContextId::of(context.as_bytes())
}

fn invalid(error: impl ToString) -> ClientError {
    ClientError::Invalid(error.to_string())
}
