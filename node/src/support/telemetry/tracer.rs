//! Records the spans of sampled requests. A request that is not sampled allocates nothing here, and reads no clock.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use starling_proto::trace::{Span, SpanKind, Trace};
use tokio::sync::mpsc;

use crate::runtime::counters::Counter;
use crate::runtime::lock;

/// How many spans are kept for `--trace`. The oldest are dropped first.
const MAX_RECENT: usize = 4096;
/// How many spans may wait for export. Further spans are dropped and counted.
const MAX_UNEXPORTED: usize = 8192;
/// Maximum number of traces whose `tracestate` is kept. The oldest are dropped first.
const MAX_STATES: usize = 1024;

pub struct Tracer {
    /// The fraction of requests that are sampled even though their clients did not ask for it.
    share: f64,
    recent: Mutex<VecDeque<Span>>,
    /// The `tracestate` of recent traces, by their ids. RPCs do not carry `tracestate`, so other nodes do not learn it.
    states: Mutex<VecDeque<(u128, Arc<str>)>>,
    exporter: OnceLock<mpsc::Sender<Unexported>>,
    /// Spans that a collector has accepted.
    pub exported: Counter,
    /// Spans that were meant for a collector, and have not reached it.
    pub dropped: Counter,
}

pub struct Unexported {
    pub span: Span,
    pub trace_state: Option<Arc<str>>,
}

/// A step that has begun. It is recorded when it is dropped.
pub struct OpenSpan<'a> {
    /// The trace context for child spans.
    trace: Trace,
    sampled: Option<Box<Recording<'a>>>,
}

struct Recording<'a> {
    tracer: &'a Tracer,
    span: Span,
    began: Instant,
}

impl Tracer {
    pub fn new(share: f64) -> Tracer {
        let (recent, states, exported, dropped) = Default::default();
        Tracer { share, recent, states, exporter: OnceLock::new(), exported, dropped }
    }

    /// Decides whether to sample a trace that begins with this request. The decision depends only on the trace id, so
    /// it is the same for all attempts of a request.
    pub fn sample(&self, trace: Trace) -> Trace {
        let is_chosen = trace.parent == 0 && f64::from(trace.id as u32) < self.share * (f64::from(u32::MAX) + 1.0);
        Trace { is_sampled: trace.is_sampled || is_chosen, ..trace }
    }

    /// Gives the client's `tracestate` to the spans of this trace. `state` is called only if they will be exported.
    pub fn note_state(&self, trace: Trace, state: impl FnOnce() -> Option<String>) {
        let is_exported = trace.is_sampled && self.exporter.get().is_some();
        let Some(state) = is_exported.then(state).flatten() else { return };
        let mut states = lock(&self.states);
        if states.len() == MAX_STATES {
            states.pop_front();
        }
        states.push_back((trace.id, state.into()));
    }

    pub fn begin(&self, trace: Trace, kind: SpanKind, name: &str) -> OpenSpan<'_> {
        if !trace.is_sampled {
            return OpenSpan { trace, sampled: None };
        }
        let span = Span {
            trace: trace.id,
            id: rand::random::<u64>().max(1),
            parent: trace.parent,
            kind,
            name: name.to_owned(),
            replica: None,
            start: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
            took: Duration::ZERO,
            outcome: "abandoned".to_owned(),
            has_failed: false,
        };
        let trace = Trace { parent: span.id, ..trace };
        OpenSpan { trace, sampled: Some(Box::new(Recording { tracer: self, span, began: Instant::now() })) }
    }

    /// The spans of a trace that are still kept.
    pub fn spans_of(&self, trace: u128) -> Vec<Span> {
        lock(&self.recent).iter().filter(|span| span.trace == trace).cloned().collect()
    }

    /// Subscribes to the spans that end from now on. Only the first subscriber receives spans.
    pub fn subscribe(&self) -> mpsc::Receiver<Unexported> {
        let (sender, spans) = mpsc::channel(MAX_UNEXPORTED);
        self.exporter.get_or_init(|| sender);
        spans
    }

    fn record(&self, span: Span) {
        if let Some(exporter) = self.exporter.get() {
            let trace_state =
                lock(&self.states).iter().rfind(|(id, _)| *id == span.trace).map(|(_, state)| Arc::clone(state));
            if exporter.try_send(Unexported { span: span.clone(), trace_state }).is_err() {
                self.dropped.add(1);
            }
        }
        let mut recent = lock(&self.recent);
        if recent.len() == MAX_RECENT {
            recent.pop_front();
        }
        recent.push_back(span);
    }
}

impl OpenSpan<'_> {
    pub fn trace(&self) -> Trace {
        self.trace
    }

    pub fn with_replica(mut self, name: impl FnOnce() -> String) -> Self {
        if let Some(recording) = &mut self.sampled {
            recording.span.replica = Some(name());
        }
        self
    }

    /// Sets the outcome of the span. A span that is dropped without this call has the outcome `abandoned`.
    pub fn end(&mut self, outcome: &str, has_failed: bool) {
        if let Some(Recording { span, .. }) = self.sampled.as_deref_mut() {
            (span.outcome, span.has_failed) = (outcome.to_owned(), has_failed);
        }
    }

    pub fn end_with<T, E>(mut self, result: &Result<T, E>) {
        self.end(if result.is_ok() { "ok" } else { "failed" }, result.is_err());
    }
}

impl Drop for OpenSpan<'_> {
    fn drop(&mut self) {
        if let Some(recording) = self.sampled.take() {
            recording.tracer.record(Span { took: recording.began.elapsed(), ..recording.span });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_new_traces_is_sampled_and_the_decision_of_a_client_is_kept() {
        let ids = (0..1000_u128).map(|number| number * u128::from(u32::MAX) / 999);
        let traces: Vec<Trace> = ids.map(|id| Trace { id, parent: 0, is_sampled: false }).collect();
        let sampled = |share| traces.iter().filter(|trace| Tracer::new(share).sample(**trace).is_sampled).count();
        assert_eq!([0.0, 0.25, 1.0].map(sampled), [0, 250, 1000]);
        assert!(Tracer::new(0.0).sample(Trace::sampled()).is_sampled);
        assert!(!Tracer::new(1.0).sample(Trace { parent: 7, ..Trace::random() }).is_sampled);
    }

    #[test]
    fn steps_within_a_span_are_its_children() {
        let (tracer, trace) = (Tracer::new(0.0), Trace::sampled());
        let mut request = tracer.begin(trace, SpanKind::Server, "put");
        drop(tracer.begin(request.trace(), SpanKind::Client, "store"));
        request.end("ok", false);
        drop(request);
        let [leg, request] = &tracer.spans_of(trace.id)[..] else { panic!("two spans") };
        assert_eq!((leg.parent, request.parent), (request.id, 0));
        assert_eq!((leg.outcome.as_str(), request.outcome.as_str()), ("abandoned", "ok"));
    }

    #[test]
    fn spans_are_bounded_while_nobody_takes_them() {
        let (tracer, trace) = (Tracer::new(0.0), Trace::sampled());
        let _stalled = tracer.subscribe();
        (0..MAX_UNEXPORTED + 5).for_each(|_| drop(tracer.begin(trace, SpanKind::Server, "get")));
        assert_eq!((tracer.spans_of(trace.id).len(), tracer.dropped.get()), (MAX_RECENT, 5));
    }
}
