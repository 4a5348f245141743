//! Sends transactions, snapshots and single strict requests through the Rust client, and records them.
//!
//! The caller chooses the calls. [`starling_checker::transactions`] says which workloads keep the check fast.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use starling_checker::transactions::{Action, Condition, Effect, Outcome, Transaction, TransactionHistory};
use starling_checker::{Answer, Session};
use starling_client::transaction::Action as ClientAction;
use starling_client::{Add, Client, Context, Error, ErrorKind, Fetched};
use starling_core::metadata::Metadata;
use starling_core::name::ObjectKey;
use starling_proto::strict::NOT_A_NUMBER;

use crate::session::is_nothing_done;

/// The history of some strict keys, which begin absent. Clones share the history.
#[derive(Clone)]
pub struct TransactionRecorder {
    clock: Arc<dyn Fn() -> u64 + Send + Sync>,
    metadata: fn(i64) -> Metadata,
    log: Arc<Mutex<Log>>,
}

#[derive(Default)]
struct Log {
    operations: Vec<Transaction>,
    /// The latest context with which each value was read.
    contexts: BTreeMap<(ObjectKey, Option<i64>), Option<Context>>,
    names: BTreeMap<String, Begun>,
    last_time: u64,
}

#[derive(Clone)]
struct Begun {
    position: usize,
    /// One for each action. All calls with one name must send the same contexts.
    contexts: Vec<Option<Context>>,
}

/// The value in a [`Condition::Unchanged`] must come from a recorded get or snapshot.
#[derive(Debug, Clone)]
pub enum TransactionCall {
    /// Calls with one name are one operation. They must have the same actions, and end before the name expires.
    Transact {
        actions: Vec<Action>,
        name: Option<String>,
    },
    Snapshot(Vec<ObjectKey>),
    /// A get, a put, a delete or an add. Only a put or a delete takes a condition, and not [`Condition::Exists`].
    Single(Action),
}

/// The result of a recorded call.
#[derive(Debug, Clone)]
pub struct TransactionStep {
    pub outcome: Outcome,
    /// Why the call has failed or has an unknown outcome. A rejection is an answer, and has no error.
    pub error: Option<Error>,
}

impl TransactionRecorder {
    /// `now` gives nanoseconds on the clock of the history. `metadata` gives the metadata of the put of a value.
    pub fn new(now: impl Fn() -> u64 + Send + Sync + 'static, metadata: fn(i64) -> Metadata) -> TransactionRecorder {
        TransactionRecorder { clock: Arc::new(now), metadata, log: Arc::default() }
    }

    /// The time of the history. It rises with each call, so events keep their order while a simulated clock stands still.
    pub fn now(&self) -> u64 {
        let (now, mut log) = ((self.clock)(), self.log());
        log.last_time = now.max(log.last_time + 1);
        log.last_time
    }

    /// Makes one call. If the future is dropped, the call stays in the history with an unknown outcome.
    ///
    /// # Panics
    /// If the call breaks a rule of [`TransactionCall`].
    pub async fn perform(
        &self,
        session: Session,
        client: &Client,
        call: &TransactionCall,
        timeout: Duration,
    ) -> TransactionStep {
        let (actions, name) = match call {
            TransactionCall::Transact { actions, name } => (actions.clone(), name.as_ref()),
            TransactionCall::Snapshot(keys) => (keys.iter().map(|key| Action::new(key, Effect::Read)).collect(), None),
            TransactionCall::Single(action) => (vec![action.clone()], None),
        };
        let is_read = actions.iter().all(|action| action.effect == Effect::Read);
        let Begun { position, contexts } = self.begin(session, actions, name);
        let result = Box::pin(self.send(client, call, contexts, timeout)).await;
        let outcome = result.as_ref().map_or_else(|error| outcome_of(error, is_read), Outcome::clone);
        // Another call with the same name may still commit.
        if name.is_none() || outcome != Outcome::Failed {
            self.end(position, outcome.clone());
        }
        TransactionStep { error: result.err().filter(|_| !outcome.is_definite()), outcome }
    }

    /// Records what a range, a scan or a query has shown for one key, as a read from `invoked` until now. Take `invoked` from
    /// [`now`](Self::now) before the request. Empty `values` mean that the key was absent.
    pub fn observe(
        &self,
        session: Session,
        invoked: u64,
        key: &ObjectKey,
        values: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) {
        let outcome = number(values).map_or(Outcome::Malformed, |value| Outcome::Values(vec![value]));
        let (actions, ended) = (vec![Action::new(key, Effect::Read)], self.now());
        self.log().operations.push(Transaction { session, invoked, ended, actions, outcome });
    }

    pub fn history(&self) -> TransactionHistory {
        TransactionHistory { operations: self.log().operations.clone(), excused_from: None }
    }

    fn begin(&self, session: Session, actions: Vec<Action>, name: Option<&String>) -> Begun {
        let (invoked, mut log) = (self.now(), self.log());
        if let Some(first) = name.and_then(|name| log.names.get(name)) {
            assert_eq!(log.operations[first.position].actions, actions, "a name is repeated with the same actions");
            return first.clone();
        }
        let contexts = actions.iter().map(|action| {
            let Condition::Unchanged(value) = action.condition else { return None };
            log.contexts.get(&(action.key.clone(), value)).expect("a recorded read has found the value").clone()
        });
        let begun = Begun { position: log.operations.len(), contexts: contexts.collect() };
        log.names.extend(name.map(|name| (name.clone(), begun.clone())));
        log.operations.push(Transaction { session, invoked, ended: invoked, actions, outcome: Outcome::Unknown });
        begun
    }

    fn end(&self, position: usize, outcome: Outcome) {
        let (now, mut log) = (self.now(), self.log());
        let operation = &mut log.operations[position];
        if !operation.outcome.is_definite() {
            (operation.ended, operation.outcome) = (now, outcome);
        } else if outcome.is_definite() && outcome != operation.outcome {
            (operation.ended, operation.outcome) = (now, Outcome::Malformed);
        }
    }

    async fn send(
        &self,
        client: &Client,
        call: &TransactionCall,
        mut contexts: Vec<Option<Context>>,
        timeout: Duration,
    ) -> Result<Outcome, Error> {
        match call {
            TransactionCall::Transact { actions, name } => {
                let mut transaction = client.transaction().timeout(timeout);
                for (action, context) in actions.iter().zip(contexts) {
                    transaction = transaction.action(self.client_action(client, action, context));
                }
                if let Some(name) = name {
                    transaction = transaction.name(name.clone());
                }
                transaction.await.map(|_| Outcome::Committed)
            }
            TransactionCall::Snapshot(keys) => {
                let found = client.snapshot_of(keys.clone()).timeout(timeout).await?;
                Ok(self.note_reads(keys, &found))
            }
            TransactionCall::Single(action) => self.send_single(client, action, contexts.remove(0), timeout).await,
        }
    }

    fn client_action(&self, client: &Client, action: &Action, context: Option<Context>) -> ClientAction {
        let (bucket, key) = (client.bucket_named(action.key.bucket().clone()), action.key.key().clone());
        let built = match action.effect {
            Effect::Read => ClientAction::check(&bucket, key),
            Effect::Put(value) => ClientAction::put(&bucket, key, value.to_string()).metadata((self.metadata)(value)),
            Effect::Delete => ClientAction::delete(&bucket, key),
            Effect::Add { by, min, max } => {
                let add = min.into_iter().fold(ClientAction::add(&bucket, key, by), ClientAction::min);
                max.into_iter().fold(add, ClientAction::max)
            }
        };
        match action.condition {
            Condition::Always => built,
            Condition::Absent => built.if_absent(),
            Condition::Exists => built.if_exists(),
            Condition::Unchanged(_) => built.if_unchanged(context),
        }
    }

    async fn send_single(
        &self,
        client: &Client,
        action: &Action,
        context: Option<Context>,
        timeout: Duration,
    ) -> Result<Outcome, Error> {
        let (bucket, key) = (client.bucket_named(action.key.bucket().clone()), action.key.key().clone());
        let is_conditional = action.condition != Condition::Always;
        let takes_condition =
            matches!(action.effect, Effect::Put(_) | Effect::Delete) && action.condition != Condition::Exists;
        assert!(takes_condition || !is_conditional, "only a transaction takes this condition");
        match action.effect {
            Effect::Read => {
                let found = bucket.get(key).timeout(timeout).send().await?;
                Ok(self.note_reads(std::slice::from_ref(&action.key), &[found]))
            }
            Effect::Put(value) => {
                let put = bucket.put(key, value.to_string()).metadata((self.metadata)(value));
                let put = match action.condition {
                    Condition::Always | Condition::Exists => put,
                    Condition::Absent => put.if_absent(),
                    Condition::Unchanged(_) => put.if_unchanged(context),
                };
                put.timeout(timeout).send().await.map(|_| Outcome::Committed)
            }
            Effect::Delete => {
                let delete = if is_conditional { bucket.delete(key).if_unchanged(context) } else { bucket.delete(key) };
                delete.timeout(timeout).send().await.map(|_| Outcome::Committed)
            }
            Effect::Add { by, min, max } => {
                let add = min.into_iter().fold(bucket.add(key, by).timeout(timeout), Add::min);
                max.into_iter().fold(add, Add::max).await.map(|sum| Outcome::Values(vec![Some(sum)]))
            }
        }
    }

    fn note_reads(&self, keys: &[ObjectKey], found: &[Fetched]) -> Outcome {
        let values = keys.iter().zip(found).map(|(key, fetched)| {
            let value = number(fetched.values())?;
            self.log().contexts.insert((key.clone(), value), fetched.context());
            Some(value)
        });
        values.collect::<Option<_>>().map_or(Outcome::Malformed, Outcome::Values)
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The value of a key, which may be absent. None if the key has siblings or no number.
fn number(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Option<Option<i64>> {
    if let Answer::Value(value) = Answer::of_values(values) { Some(value) } else { None }
}

fn outcome_of(error: &Error, is_read: bool) -> Outcome {
    match error.kind() {
        ErrorKind::ConditionNotMet | ErrorKind::OutOfBounds => {
            Outcome::Rejected(error.failed_action().map_or(0, |failed| failed.index))
        }
        ErrorKind::NameInUse => Outcome::Malformed,
        _ if error.code() == Some(NOT_A_NUMBER) => Outcome::Malformed,
        _ if is_read || is_nothing_done(error.details()) => Outcome::Failed,
        _ => Outcome::Unknown,
    }
}
