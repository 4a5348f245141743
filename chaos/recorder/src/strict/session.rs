//! Chooses the calls of one client, sends them through the Rust client, and records them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use starling_checker::{Answer, Call, Expected, Session, StrictOperation};
use starling_client::{Add, Client, Context, Error, ErrorKind, Put};
use starling_core::name::ObjectKey;
use starling_proto::strict::NOT_A_NUMBER;

use super::{StrictOptions, StrictWorkload};
use crate::session::is_nothing_done;

/// The chance that a step stays with the previous key, whose context or token is then likely to be current.
const STAY: f64 = 0.6;
/// Amounts vary widely, so that unknown adds rarely explain a wrong sum by chance.
const MAX_AMOUNT: i64 = 100_000;
const MAX_SUM: i64 = 3 * MAX_AMOUNT;

/// A client of a [`StrictWorkload`], with one operation at a time.
pub struct StrictSession {
    workload: StrictWorkload,
    number: Session,
    /// The index of the previous key, among the registers, the counters and the locks.
    previous: Option<u32>,
    /// The last value that this session has read or written in each key, with its context.
    seen: BTreeMap<ObjectKey, (Option<i64>, Option<Context>)>,
    tokens: BTreeMap<ObjectKey, u64>,
}

/// A recorded operation.
#[derive(Debug, Clone)]
pub struct StrictStep {
    pub operation: StrictOperation,
    /// Why the operation has failed or has an unknown outcome. A rejection is an answer, and has no error.
    pub error: Option<Error>,
}

/// A call between [`StrictSession::begin`] and [`StrictSession::end`]. If it is dropped, its outcome stays unknown.
pub struct PendingCall {
    position: usize,
    _in_flight: Option<Arc<()>>,
}

impl StrictSession {
    pub(super) fn new(workload: StrictWorkload, number: Session) -> StrictSession {
        StrictSession { workload, number, previous: None, seen: BTreeMap::new(), tokens: BTreeMap::new() }
    }

    /// Makes one random call.
    ///
    /// # Panics
    /// If the workload has no keys.
    pub async fn step(&mut self, client: &Client, rng: &mut impl RngExt, timeout: Duration) -> StrictStep {
        let (key, call) = self.draw(rng);
        self.perform(client, &key, call, timeout).await
    }

    /// Reads each key that was used, and tries to acquire each lock. Repeat this while a step has an error.
    /// Leaves out the items of a table, which are read through their own API.
    pub async fn final_reads(&mut self, client: &Client, timeout: Duration) -> Vec<StrictStep> {
        let mut steps = Vec::new();
        let mut keys = self.workload.keys();
        keys.retain(|key| !key.bucket().properties().holds_items());
        for key in keys {
            let call = if key.bucket().properties().holds_locks() { self.acquire() } else { Call::Get };
            steps.push(self.perform(client, &key, call, timeout).await);
        }
        steps
    }

    /// Makes one call. If the future is dropped, the call stays in the history with an unknown outcome.
    ///
    /// # Panics
    /// If the call expects a value other than the last one that this session has read or written in the key.
    pub async fn perform(&mut self, client: &Client, key: &ObjectKey, call: Call, timeout: Duration) -> StrictStep {
        let (position, _in_flight) = self.workload.begin(self.number, key, call);
        let result = Box::pin(self.send(client, key, call, timeout)).await;
        let answer = result.as_ref().map_or_else(|error| answer_of(call, error), |answer| *answer);
        let error = result.err().filter(|_| matches!(answer, Answer::Failed | Answer::Unknown));
        StrictStep { operation: self.workload.end(position, answer), error }
    }

    /// Records the start of a call that the caller sends through another API.
    pub fn begin(&self, key: &ObjectKey, call: Call) -> PendingCall {
        let (position, in_flight) = self.workload.begin(self.number, key, call);
        PendingCall { position, _in_flight: in_flight }
    }

    /// Records the answer, and remembers the key's value for later conditions.
    pub fn end(&mut self, pending: PendingCall, answer: Answer) {
        let StrictOperation { key, call, .. } = self.workload.end(pending.position, answer);
        let value = match (call, answer) {
            (Call::Get, Answer::Value(value)) => value,
            (Call::Put { value, .. }, Answer::Done) => Some(value),
            (Call::Delete { .. }, Answer::Done) => None,
            _ => return,
        };
        self.seen.insert(key, (value, None));
    }

    /// Chooses a random call.
    pub fn draw(&mut self, rng: &mut impl RngExt) -> (ObjectKey, Call) {
        let StrictOptions { registers, counters, locks, .. } = self.workload.0.options;
        let previous = self.previous.filter(|_| rng.random_bool(STAY));
        let index =
            *self.previous.insert(previous.unwrap_or_else(|| rng.random_range(0..registers + counters + locks)));
        if index < registers {
            let key = self.workload.register(index);
            (key.clone(), self.draw_for_register(&key, rng))
        } else if index < registers + counters {
            (self.workload.counter(index - registers), draw_for_counter(rng))
        } else {
            let key = self.workload.lock(index - registers - counters);
            (key.clone(), self.draw_for_lock(&key, rng))
        }
    }

    fn draw_for_register(&self, key: &ObjectKey, rng: &mut impl RngExt) -> Call {
        let unchanged = self.seen.get(key).and_then(|(value, _)| *value).map_or(Expected::Absent, Expected::Value);
        let expected = [Expected::Anything, Expected::Absent, unchanged, unchanged][rng.random_range(0..4)];
        let has_ttl = self.workload.0.options.ttl.is_some() && rng.random_bool(0.2);
        match rng.random_range(0..20) {
            _ if self.workload.is_crowded(key) => Call::Get,
            0..8 => Call::Get,
            8..17 => Call::Put { value: self.workload.next_value(), expected, has_ttl },
            _ => Call::Delete { expected },
        }
    }

    /// A session sometimes keeps a token after its release, and uses that stale token later.
    fn draw_for_lock(&mut self, key: &ObjectKey, rng: &mut impl RngExt) -> Call {
        match (self.tokens.get(key).copied(), rng.random_range(0..8)) {
            (None, _) | (_, 0) => self.acquire(),
            (Some(token), 1..3) => Call::Renew { token },
            (Some(token), 3) => Call::Release { token },
            (Some(token), _) => {
                self.tokens.remove(key);
                Call::Release { token }
            }
        }
    }

    fn acquire(&self) -> Call {
        Call::Acquire { duration: self.workload.0.options.lease }
    }

    async fn send(&mut self, client: &Client, key: &ObjectKey, call: Call, timeout: Duration) -> Result<Answer, Error> {
        let (bucket, name) = (client.bucket_named(key.bucket().clone()), key.key().clone());
        let locks = client.with_timeout(timeout).locks(key.bucket().as_str())?;
        match call {
            Call::Get => {
                let fetched = bucket.get(name).timeout(timeout).send().await?;
                let answer = Answer::of_values(fetched.values());
                if let Answer::Value(value) = answer {
                    self.seen.insert(key.clone(), (value, fetched.context()));
                }
                Ok(answer)
            }
            Call::Put { value, expected, has_ttl } => {
                let ttl = self.workload.0.options.ttl.filter(|_| has_ttl);
                let put = ttl.into_iter().fold(bucket.put(name, value.to_string()).timeout(timeout), Put::ttl);
                let put = put.metadata((self.workload.0.options.metadata)(value));
                let (context, was_absent) =
                    (self.context(key, expected), matches!(self.seen.get(key), Some((None, _))));
                let put = match expected {
                    Expected::Anything => put,
                    Expected::Absent if !was_absent => put.if_absent(),
                    // A context alone must be a condition too, even if it comes from the read of a missing key.
                    Expected::Absent | Expected::Value(_) if value % 2 == 0 => put.context(context),
                    Expected::Absent | Expected::Value(_) => put.if_unchanged(context),
                };
                self.seen.insert(key.clone(), (Some(value), put.send().await?.context()));
                Ok(Answer::Done)
            }
            Call::Delete { expected } => {
                let (delete, context) = (bucket.delete(name).timeout(timeout), self.context(key, expected));
                let delete = if expected == Expected::Anything { delete } else { delete.if_unchanged(context) };
                self.seen.insert(key.clone(), (None, delete.send().await?.context()));
                Ok(Answer::Done)
            }
            Call::Add { by, min, max } => {
                let add = min.into_iter().fold(bucket.add(name, by).timeout(timeout), Add::min);
                Ok(Answer::Value(Some(max.into_iter().fold(add, Add::max).await?)))
            }
            Call::Acquire { duration } => {
                let holder = format!("session {}", self.number.0);
                let token = locks.send_acquire(name, holder, duration).await?;
                self.tokens.insert(key.clone(), token);
                Ok(Answer::Token(token))
            }
            Call::Renew { token } => locks.renew(name, token).await.map(|()| Answer::Done),
            Call::Release { token } => locks.release(name, token).await.map(|()| Answer::Done),
        }
    }

    /// The context that expresses a condition. The context of a missing or deleted key means *absent*.
    fn context(&self, key: &ObjectKey, expected: Expected) -> Option<Context> {
        let (seen, context) = self.seen.get(key).cloned().unwrap_or_default();
        match expected {
            Expected::Anything => None,
            Expected::Absent => context.filter(|_| seen.is_none()),
            Expected::Value(value) => {
                assert_eq!(seen, Some(value), "a session has only the context of the last value that it has seen");
                context
            }
        }
    }
}

fn draw_for_counter(rng: &mut impl RngExt) -> Call {
    let amount = rng.random_range(1..=MAX_AMOUNT);
    match rng.random_range(0..3) {
        0 => Call::Get,
        1 => Call::Add { by: amount, min: None, max: Some(MAX_SUM) },
        _ => Call::Add { by: -amount, min: Some(0), max: None },
    }
}

fn answer_of(call: Call, error: &Error) -> Answer {
    match error.kind() {
        ErrorKind::ConditionNotMet | ErrorKind::OutOfBounds | ErrorKind::LockHeld | ErrorKind::LockLost => {
            Answer::Rejected
        }
        _ if error.code() == Some(NOT_A_NUMBER) => Answer::Malformed,
        _ if call == Call::Get || is_nothing_done(error.details()) => Answer::Failed,
        _ => Answer::Unknown,
    }
}
