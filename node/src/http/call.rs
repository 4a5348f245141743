//! Passes an HTTP request to the coordinator, with a deadline, a trace and metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::{HeaderMap, StatusCode};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::Level;
use starling_core::report::ReplicaReport;
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::trace::Trace;
use tracing::Instrument as _;

use crate::http::error::HttpError;
use crate::http::parameters::Defaults;
use crate::http::representation::Snapshot;
use crate::http::{Api, headers};
use crate::services::coordinator::Request;
pub use crate::services::coordinator::get::ReadFor;
use crate::support::telemetry::labels::{Outcome, Protocol, RequestLabels, Verb};

/// The HTTP layer waits this much longer than the deadline. That lets the coordinator report its own timeout, which
/// names the slow replicas.
const GRACE: Duration = Duration::from_millis(100);

/// What the client has asked for.
pub struct Call<'a> {
    pub verb: Verb,
    pub level: Level,
    pub key: Option<&'a ObjectKey>,
    pub trace: Trace,
    /// At most the node's `request_timeout`, which is also the default.
    pub timeout: Option<Duration>,
}

/// A result, and what each replica did for it.
pub type Done<T> = (T, Vec<ReplicaReport>);

impl Api {
    pub async fn call<T, F>(&self, call: Call<'_>, work: impl FnOnce(Request) -> F) -> Result<T, HttpError>
    where
        F: Future<Output = Result<Done<T>, HttpError>>,
    {
        self.call_with_outcome(call, work, |_| Outcome::Ok).await
    }

    /// [`Api::call`] for work that can have a result although a part of it has failed.
    pub async fn call_with_outcome<T, F>(
        &self,
        call: Call<'_>,
        work: impl FnOnce(Request) -> F,
        outcome_of: fn(&T) -> Outcome,
    ) -> Result<T, HttpError>
    where
        F: Future<Output = Result<Done<T>, HttpError>>,
    {
        let Call { verb, level, key, trace, timeout } = call;
        let observation = self.node.telemetry.observe(RequestLabels::new(Protocol::Http, verb, level), trace, key);
        let (trace, timeout) = (observation.trace(), self.time_limit(timeout));
        let deadline = Instant::now() + timeout;
        let span = tracing::debug_span!(parent: self.node.cluster.tasks.span(), "http", verb = verb.as_str(), %trace);
        let done = match self.node.coordinator.request(trace, deadline) {
            Ok(mut request) => {
                // Request bodies have a budget of their own.
                self.node.coordinator.learn_settings(&mut request, || 0).await;
                let done = tokio::time::timeout_at((deadline + GRACE).into(), work(request).instrument(span)).await;
                done.unwrap_or_else(|_elapsed| Err(timed_out(verb, timeout)))
            }
            Err(not_serving) => Err(self.error(not_serving.into())),
        };
        match &done {
            Ok((result, replicas)) => observation.end(outcome_of(result), replicas),
            Err(error) => observation.end(error.outcome(), error.replicas()),
        }
        done.map(|(result, _)| result)
    }

    /// How long a request with this [`Call::timeout`] may take.
    pub fn time_limit(&self, timeout: Option<Duration>) -> Duration {
        let longest = self.node.cluster.config.request_timeout;
        timeout.map_or(longest, |timeout| timeout.min(longest))
    }

    /// The trace to which a request belongs.
    pub fn trace(&self, headers: &HeaderMap) -> Trace {
        let trace = headers::trace(headers);
        self.node.telemetry.tracer.note_state(trace, || headers::trace_state(headers));
        trace
    }

    pub fn error(&self, error: RequestError) -> HttpError {
        HttpError::of(&self.node, error)
    }

    /// [`Api::error`] for a key of this bucket.
    pub fn error_in(&self, bucket: &BucketName, error: RequestError) -> HttpError {
        if bucket.properties().uses_paxos() {
            HttpError::of_strict(&self.node, error)
        } else {
            HttpError::of_quorum(&self.node, error)
        }
    }

    pub fn defaults(&self, request: &Request, key: &ObjectKey) -> Defaults {
        Defaults {
            settings: self.node.cluster.bucket_settings(key),
            replicas: request.ring.read().replicas_of(key.bucket()),
        }
    }

    /// A read that is one step of a larger request, and so is not counted as a request itself.
    pub async fn read(
        &self,
        purpose: ReadFor,
        request: &Request,
        key: &ObjectKey,
        r: Level,
        pr: Level,
    ) -> Result<Snapshot, RequestError> {
        let coordinator = &self.node.coordinator;
        let mapping = coordinator.key_mapping(request, key.bucket()).await?;
        let get = GetRequest { r, pr, ..GetRequest::new(mapping.stored_key(key)?) };
        let found = Box::pin(Arc::clone(coordinator).read_as(purpose, request.clone(), get)).await?;
        mapping.confirm(coordinator, request).await?;
        Ok(Snapshot::new(key, found, self.node.cluster.expiry_time()))
    }
}

fn timed_out(verb: Verb, timeout: Duration) -> HttpError {
    let message = format!("request timed out after {} ms", timeout.as_millis());
    match verb {
        Verb::Put
        | Verb::Delete
        | Verb::Update
        | Verb::PutMany
        | Verb::Indexes
        | Verb::Tables
        | Verb::Statement
        | Verb::Transact => HttpError::new(StatusCode::SERVICE_UNAVAILABLE, Outcome::Unknown, message),
        Verb::Get
        | Verb::GetMany
        | Verb::Scan
        | Verb::Range
        | Verb::Query
        | Verb::Snapshot
        | Verb::ListKeys
        | Verb::ListBuckets => HttpError::unavailable(message),
    }
}
