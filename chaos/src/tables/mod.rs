//! The workload `tables`: the registers and counters of the workload `strict`, through DynamoDB's API over HTTP.
//!
//! Each action of a transaction is recorded as an operation on its own item. So the checker finds an action that is
//! lost, repeated or applied after a cancellation, but does not check that two items change at the same instant.
//!
//! `wire.rs` translates calls and answers, and `sdk.rs` sends and retries the requests.

mod sdk;
mod wire;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use serde_json::{Value, json};
use starling_checker::{Answer, Call};
use starling_core::name::ObjectKey;
use starling_recorder::{Recorder, StrictOptions, StrictSession, StrictWorkload, retry_until};

use self::sdk::{Failure, Sdk};
use crate::ChaosError;
use crate::healing::HEALING_LIMIT;
use crate::load::strict_options;
use crate::metrics::{Metrics, RequestKind, RequestOutcome};
use crate::plan::NodeNumber;
use crate::test_cluster::TestCluster;

/// How long the creation or the deletion of the table is retried.
const SETUP_LIMIT: Duration = Duration::from_secs(20);

pub struct TableWorkload {
    cluster: Arc<TestCluster>,
    recorder: Recorder,
    name: String,
    /// The operations that have succeeded under load.
    succeeded: Mutex<BTreeSet<String>>,
}

/// A client with one request at a time.
pub struct TableSession {
    workload: Arc<TableWorkload>,
    history: StrictSession,
    sdk: Sdk,
}

impl TableWorkload {
    /// Creates the table, and adds its items to the recorder's history.
    pub async fn create(cluster: Arc<TestCluster>, recorder: Recorder, name: String) -> Result<Self, ChaosError> {
        recorder.add_table_workload(StrictOptions { locks: 0, ttl: None, ..strict_options(name.clone()) });
        let workload = TableWorkload { cluster, recorder, name, succeeded: Mutex::default() };
        workload.change_table("CreateTable", &wire::create_table(&workload.name), "ResourceInUseException").await?;
        Ok(workload)
    }

    pub fn session(self: &Arc<Self>, colocated_with: Option<NodeNumber>) -> TableSession {
        let history = self.recorder.strict_session().expect("the workload has added itself to the recorder");
        TableSession { workload: Arc::clone(self), history, sdk: Sdk::new(Arc::clone(&self.cluster), colocated_with) }
    }

    /// These reads are part of the history, so they show a lost write that no client has noticed.
    pub async fn read_all_items(self: &Arc<Self>) -> Result<(), ChaosError> {
        let (mut session, deadline) = (self.session(None), Instant::now() + HEALING_LIMIT);
        let keys = self.recorder.strict_workload().as_ref().map(StrictWorkload::keys).unwrap_or_default();
        for key in keys {
            let calls = [(key, Call::Get)];
            while let (_, Err(Failure { is_retryable: true, name, .. })) = session.send(&calls).await {
                if Instant::now() >= deadline {
                    return Err(ChaosError::TimedOut(format!("all items were read ({name})")));
                }
            }
        }
        Ok(())
    }

    /// The operations that never succeeded under load.
    pub fn untested(&self) -> Vec<String> {
        let succeeded = self.succeeded.lock().unwrap_or_else(PoisonError::into_inner);
        wire::OPERATIONS.into_iter().filter(|operation| !succeeded.contains(*operation)).map(str::to_owned).collect()
    }

    pub async fn delete(&self) -> Result<(), ChaosError> {
        self.change_table("DeleteTable", &json!({"TableName": self.name}), "ResourceNotFoundException").await
    }

    /// The error `already_done` means that an earlier attempt has made the change.
    async fn change_table(&self, operation: &str, request: &Value, already_done: &str) -> Result<(), ChaosError> {
        let change = || async {
            match Sdk::new(Arc::clone(&self.cluster), None).call(operation, request).await {
                Err(Failure { name, .. }) if name != already_done => Err(name),
                _ => Ok(()),
            }
        };
        let changed = retry_until(Instant::now() + SETUP_LIMIT, change).await;
        changed.map_err(|name| ChaosError::TimedOut(format!("{operation} succeeded ({name})")))
    }
}

impl TableSession {
    /// Sends two random requests.
    pub async fn round(&mut self, metrics: &Metrics) {
        let mut rng: StdRng = rand::make_rng();
        for _ in 0..2 {
            let pair = [self.history.draw(&mut rng), self.history.draw(&mut rng)];
            let calls = if wire::is_transaction(&pair) { &pair[..] } else { &pair[..1] };
            let kind = if calls[0].1 == Call::Get { RequestKind::Read } else { RequestKind::Write };
            let started = Instant::now();
            let (outcome, result) = self.send(calls).await;
            metrics.record(kind, started.elapsed(), outcome);
            match result {
                Ok(operation) => {
                    self.workload.succeeded.lock().unwrap_or_else(PoisonError::into_inner).insert(operation);
                }
                Err(failure) if outcome != RequestOutcome::Answered => metrics.record_reason(kind, failure.name),
                Err(_) => {}
            }
        }
    }

    /// Sends the calls as one request, and records them. On success, returns the name of the operation.
    async fn send(&mut self, calls: &[(ObjectKey, Call)]) -> (RequestOutcome, Result<String, Failure>) {
        let (operation, request) = wire::request(calls);
        let pending: Vec<_> = calls.iter().map(|(key, call)| self.history.begin(key, *call)).collect();
        let result = self.sdk.call(&operation, &request).await;
        let answers = wire::answers(calls, &result);
        for (call, answer) in pending.into_iter().zip(&answers) {
            self.history.end(call, *answer);
        }
        let outcome = if result.is_ok() || answers.contains(&Answer::Rejected) {
            RequestOutcome::Answered
        } else if answers.contains(&Answer::Unknown) {
            RequestOutcome::Unknown
        } else {
            RequestOutcome::Refused
        };
        (outcome, result.map(|_| operation))
    }
}
