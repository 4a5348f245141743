//! Sends spans to an OpenTelemetry collector: OTLP over HTTP, in its JSON encoding.
//!
//! One batch is under way at a time. The batch is retried a few times while the collector is down or asks for a pause.
//! Spans that the collector does not take are dropped and counted. Requests never wait for the export.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use starling_core::backoff::Backoff;
use starling_proto::build_id;
use starling_proto::trace::SpanKind;
use tokio::time::{Instant, sleep_until};

use crate::config::{Collector, Config};
use crate::support::telemetry::Telemetry;
use crate::support::telemetry::collector::{Answer, CollectorClient, Rejected};
use crate::support::telemetry::tracer::Unexported;

/// The most spans in one request. Further spans go into the next request.
const MAX_BATCH: usize = 2048;
/// How long spans are collected before they are sent. There is no wait after a full batch.
const INTERVAL: Duration = Duration::from_millis(500);
/// A batch is dropped after this many attempts.
const MAX_ATTEMPTS: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), MAX_PAUSE);
/// A longer `Retry-After` is cut to this.
const MAX_PAUSE: Duration = Duration::from_secs(60);

struct Exporter {
    client: CollectorClient,
    /// The earliest time of the next attempt. A pause that the collector asks for also applies to the next batch.
    not_before: Instant,
}

/// Exports this node's spans until the future is dropped.
pub async fn export(telemetry: Arc<Telemetry>, Collector { address, url }: Collector) {
    let (tracer, config) = (&telemetry.tracer, &telemetry.cluster.config);
    let (mut spans, mut batch) = (tracer.subscribe(), Vec::new());
    let warn = |error: anyhow::Error| {
        tracing::warn!(address, error = format!("{error:#}"), "cannot export spans: check otlp_endpoint");
    };
    let mut exporter =
        Exporter { client: CollectorClient::new(url, config.tracing.clone()), not_before: Instant::now() };
    exporter.client.check_files().await.unwrap_or_else(warn);
    while spans.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let (count, json) = (batch.len() as u64, Bytes::from(request_json(config, &batch).to_string()));
        let dropped = match exporter.deliver(json).await {
            Ok(rejected) if rejected == Rejected::default() => 0,
            Ok(Rejected { spans, message }) => {
                tracing::warn!(address, rejected = spans, reason = ?message, "the collector objects to spans");
                spans.min(count)
            }
            Err(error) => {
                warn(error);
                count
            }
        };
        tracer.dropped.add(dropped);
        tracer.exported.add(count - dropped);
        if batch.len() < MAX_BATCH {
            tokio::time::sleep(INTERVAL).await;
        }
        batch.clear();
    }
}

impl Exporter {
    async fn deliver(&mut self, json: Bytes) -> anyhow::Result<Rejected> {
        let (mut attempt, mut backoff) = (1, BACKOFF);
        loop {
            sleep_until(self.not_before).await;
            let (error, retry_after) = match self.client.post(json.clone()).await {
                Answer::Accepted(rejected) => return Ok(rejected),
                Answer::Failed(error) => return Err(error),
                Answer::NotNow { error, retry_after } => (error, retry_after),
            };
            self.not_before = Instant::now() + pause(&mut backoff, retry_after, rand::random_range(0.5..1.5));
            if attempt == MAX_ATTEMPTS {
                return Err(error);
            }
            attempt += 1;
        }
    }
}

/// The time to wait after an attempt. The jitter keeps the nodes of a cluster from all retrying at the same moment.
fn pause(backoff: &mut Backoff, retry_after: Option<Duration>, jitter: f64) -> Duration {
    backoff.advance().mul_f64(jitter).max(retry_after.unwrap_or_default()).min(MAX_PAUSE)
}

/// An `ExportTraceServiceRequest`.
fn request_json(config: &Config, spans: &[Unexported]) -> Value {
    let mut resource = BTreeMap::from([
        ("service.name", "starling"),
        ("service.namespace", config.cluster_name.as_str()),
        ("service.instance.id", config.name.as_str()),
        ("service.version", build_id()),
    ]);
    resource.extend(config.tracing.options.resource.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let resource: Vec<Value> = resource.into_iter().map(|(key, value)| attribute(key, value)).collect();
    let spans: Vec<Value> = spans.iter().map(span_json).collect();
    json!({ "resourceSpans": [{
        "resource": { "attributes": resource },
        "scopeSpans": [{ "scope": { "name": "starling" }, "spans": spans }],
    }] })
}

fn span_json(Unexported { span, trace_state }: &Unexported) -> Value {
    const STATUS_UNSET: u8 = 0;
    const STATUS_ERROR: u8 = 2;
    let kind = match span.kind {
        SpanKind::Internal => 1,
        SpanKind::Server => 2,
        SpanKind::Client => 3,
    };
    let replica = span.replica.as_ref().map(|replica| attribute("starling.replica", replica));
    let attributes: Vec<Value> = [attribute("starling.outcome", &span.outcome)].into_iter().chain(replica).collect();
    json!({
        "traceId": format!("{:032x}", span.trace),
        "spanId": format!("{:016x}", span.id),
        "traceState": trace_state.as_deref().unwrap_or_default(),
        "parentSpanId": if span.parent == 0 { String::new() } else { format!("{:016x}", span.parent) },
        "name": span.name,
        "kind": kind,
        "startTimeUnixNano": span.start.as_nanos().to_string(),
        "endTimeUnixNano": (span.start + span.took).as_nanos().to_string(),
        "attributes": attributes,
        "status": { "code": if span.has_failed { STATUS_ERROR } else { STATUS_UNSET } },
    })
}

fn attribute(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_and_are_as_long_as_the_collector_asks_up_to_a_limit() {
        let mut backoff = BACKOFF;
        assert_eq!([(); 3].map(|()| pause(&mut backoff, None, 1.0).as_millis()), [500, 1000, 2000]);
        let asked = |seconds| pause(&mut backoff.clone(), Some(Duration::from_secs(seconds)), 1.0).as_secs();
        assert_eq!([0, 5, u64::MAX].map(asked), [4, 5, 60]);
    }
}
