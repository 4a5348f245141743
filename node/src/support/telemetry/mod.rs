//! What a node records about the requests of clients: metrics, spans, the busiest keys, and a log of slow requests.
//!
//! The native and the HTTP interface wrap each request in an [`Observation`]. The coordinator wraps each call to a
//! replica in a [`Leg`]. A request that is neither sampled nor slow only adds to atomic counters, and waits for no
//! lock.

mod busiest_keys;
#[cfg(feature = "http")]
mod collector;
pub mod labels;
pub mod metrics;
#[cfg(feature = "http")]
pub mod otlp;
pub mod slow_requests;
pub mod tracer;

use std::sync::Arc;
use std::time::Instant;

use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::report::{Failure, ReplicaReport};
use starling_proto::trace::{SpanKind, Trace};

use self::busiest_keys::KeyCounts;
use self::labels::{LegCall, LegOutcome, Outcome, RequestLabels, Verb};
use self::metrics::RequestMetrics;
use self::slow_requests::SlowRequests;
use self::tracer::{OpenSpan, Tracer};
use crate::cluster::Cluster;

pub struct Telemetry {
    cluster: Arc<Cluster>,
    pub metrics: RequestMetrics,
    pub tracer: Tracer,
    pub keys: KeyCounts,
    slow: SlowRequests,
}

/// A request of a client. If it is dropped before its end, it counts as abandoned.
pub struct Observation<'a> {
    telemetry: &'a Telemetry,
    labels: RequestLabels,
    began: Instant,
    span: OpenSpan<'a>,
    has_ended: bool,
}

/// A coordinator's call to one replica, which may be its own store.
pub struct Leg<'a> {
    metrics: &'a RequestMetrics,
    call: LegCall,
    span: OpenSpan<'a>,
}

impl Telemetry {
    pub fn new(cluster: Arc<Cluster>) -> Arc<Telemetry> {
        Arc::new(Telemetry {
            metrics: RequestMetrics::default(),
            tracer: Tracer::new(cluster.config.tracing.sampled_share()),
            keys: KeyCounts::default(),
            slow: SlowRequests::new(cluster.config.slow_request),
            cluster,
        })
    }

    /// Begins a request of a client, and decides whether it is sampled.
    pub fn observe(&self, labels: RequestLabels, trace: Trace, key: Option<&ObjectKey>) -> Observation<'_> {
        let began = Instant::now();
        if let Some(key) = key {
            self.keys.note(key, labels.verb != Verb::Get, began);
        }
        let span = self.tracer.begin(self.tracer.sample(trace), SpanKind::Server, labels.verb.as_str());
        Observation { telemetry: self, labels, began, span, has_ended: false }
    }

    pub fn leg(&self, trace: Trace, call: LegCall, replica: NodeId) -> Leg<'_> {
        let kind = if replica == self.cluster.id() { SpanKind::Internal } else { SpanKind::Client };
        let span = self.tracer.begin(trace, kind, call.as_str()).with_replica(|| self.cluster.name_of(replica));
        Leg { metrics: &self.metrics, call, span }
    }
}

impl Observation<'_> {
    /// The trace for the steps of this request.
    pub fn trace(&self) -> Trace {
        self.span.trace()
    }

    pub fn end(mut self, outcome: Outcome, replicas: &[ReplicaReport]) {
        self.record(outcome, replicas);
    }

    fn record(&mut self, outcome: Outcome, replicas: &[ReplicaReport]) {
        let (telemetry, took) = (self.telemetry, self.began.elapsed());
        self.has_ended = true;
        self.span.end(outcome.as_str(), outcome.is_failure());
        telemetry.metrics.note_request(self.labels, outcome, took);
        if telemetry.slow.is_slow(took) {
            telemetry.slow.log(&telemetry.cluster, self.labels, self.trace(), (outcome, took), replicas);
        }
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.record(Outcome::Abandoned, &[]);
        }
    }
}

impl Leg<'_> {
    /// The trace for the call.
    pub fn trace(&self) -> Trace {
        self.span.trace()
    }

    pub fn end(mut self, failure: Option<Failure>) {
        let outcome = LegOutcome::of(failure);
        self.span.end(outcome.as_str(), failure.is_some());
        self.metrics.note_leg(self.call, outcome);
    }
}
