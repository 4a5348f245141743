//! Repeats the steps of a call until its deadline. An SDK's own retries can end within 0.2 s, too soon for a failover.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::backoff::Backoff;
use starling_core::report::Refusal;
use starling_dynamodb::request::Definitions;
use starling_dynamodb::table::Table;
use starling_dynamodb::{Error, ErrorKind, Result};
use starling_proto::data::{Effect, RequestError};
use starling_proto::index::INDEX_BUILDING;
use starling_proto::table::NO_SUCH_TABLE;
use starling_proto::trace::Trace;

use super::Tables;
use crate::runtime::lock;
use crate::services::coordinator::{Coordinator, Request, is_refused_for};
use crate::support::telemetry::labels::Outcome;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// A call takes at most this many times `request_timeout`, so that a step that has timed out gets another attempt.
const TIMEOUTS_PER_CALL: u32 = 2;

pub(super) struct Patience {
    coordinator: Arc<Coordinator>,
    trace: Trace,
    pub began: Instant,
    pub deadline: Instant,
    /// The tables of the call. No step is repeated once one of them is deleted.
    opened: Mutex<Vec<Arc<Table>>>,
}

impl Tables {
    pub(super) fn patience(&self, trace: Trace, of_client: Option<Instant>) -> Patience {
        let began = Instant::now();
        let latest = began + TIMEOUTS_PER_CALL * self.cluster.config.request_timeout;
        let deadline = of_client.map_or(latest, |deadline| deadline.min(latest));
        Patience { coordinator: Arc::clone(&self.coordinator), trace, began, deadline, opened: Mutex::default() }
    }
}

impl Patience {
    pub fn request(&self) -> Result<Request, RequestError> {
        Ok(self.coordinator.request(self.trace, self.deadline)?)
    }

    /// A copy with the same deadline and no opened tables, for a part of the call that opens its own tables.
    pub fn fork(&self) -> Patience {
        Patience { coordinator: Arc::clone(&self.coordinator), opened: Mutex::default(), ..*self }
    }

    pub fn note_opened(&self, tables: &Definitions) {
        lock(&self.opened).clone_from(&tables.0);
    }

    pub fn take_opened(&self) -> Vec<Arc<Table>> {
        std::mem::take(&mut lock(&self.opened))
    }

    pub fn is_half_spent(&self) -> bool {
        self.began.elapsed() >= (self.deadline - self.began) / 2
    }

    /// For work that is safe to repeat.
    pub async fn retry<T, F>(&self, mut work: impl FnMut(Request) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        self.retry_write(|request, _| work(request)).await
    }

    /// Also tells the work whether one of its earlier attempts may have been applied.
    pub async fn retry_write<T, F>(&self, mut work: impl FnMut(Request, bool) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let (mut backoff, mut is_in_doubt) = (BACKOFF, false);
        loop {
            let error = match self.request() {
                Ok(request) => match work(request, is_in_doubt).await {
                    Ok(done) => return Ok(done),
                    Err(error) => error,
                },
                Err(not_serving) => not_serving,
            };
            is_in_doubt |= Outcome::of(&error) == Outcome::Unknown;
            let pause = backoff.advance();
            if !self.may_pass(&error) || Instant::now() + 2 * pause >= self.deadline {
                return Err(if is_in_doubt { outcome_unknown(describe(&error)) } else { translate(error) });
            }
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        }
    }

    /// Whether waiting on this node can help.
    fn may_pass(&self, error: &RequestError) -> bool {
        match error {
            _ if self.coordinator.is_drained() || is_refused_for(error, Refusal::DiskFull) => false,
            _ if lock(&self.opened).iter().any(|table| self.coordinator.is_fenced(table)) => false,
            RequestError::Invalid(_)
            | RequestError::ConditionNotMet(_)
            | RequestError::Internal(_)
            | RequestError::Refused(Refusal::Stopping) => false,
            RequestError::Other(other) => other.effect == Effect::TryElsewhere || other.kind == INDEX_BUILDING,
            RequestError::Refused(_)
            | RequestError::Overloaded { .. }
            | RequestError::NotServing(_)
            | RequestError::ReadQuorumNotMet { .. }
            | RequestError::WriteOutcomeUnknown { .. }
            | RequestError::Incomplete(_) => true,
        }
    }
}

pub(super) fn outcome_unknown(reason: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InternalServerError, format!("The write may or may not have been applied: {reason}"))
}

pub(super) fn translate(error: RequestError) -> Error {
    let kind = match Outcome::of(&error) {
        _ if matches!(&error, RequestError::Other(other) if other.kind == NO_SUCH_TABLE) => ErrorKind::ResourceNotFound,
        Outcome::Invalid => ErrorKind::Validation,
        Outcome::Overloaded => ErrorKind::Throttling,
        Outcome::Unavailable | Outcome::QuorumNotMet => ErrorKind::ServiceUnavailable,
        _ => ErrorKind::InternalServerError,
    };
    Error::new(kind, describe(&error))
}

/// DynamoDB's errors have no field for the replicas' answers, so the message names a full disk.
fn describe(error: &RequestError) -> String {
    if is_refused_for(error, Refusal::DiskFull) && !error.replicas().is_empty() {
        return format!("{error}; a replica {}", Refusal::DiskFull);
    }
    error.to_string()
}
