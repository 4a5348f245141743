//! Sends spans to an OpenTelemetry collector: OTLP over HTTP, in its JSON encoding.
//!
//! Spans that the collector does not take are dropped and counted. Requests never wait for it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use starling_proto::BUILD;
use starling_proto::names::NamedNetwork;
use starling_proto::network::Network;
use starling_proto::trace::{Span, SpanKind};
use tokio_util::task::AbortOnDropHandle;

use crate::config::{Collector, Config};
use crate::telemetry::Telemetry;

const MAX_BATCH: usize = 2048;
/// Spans gather for this long, unless a batch was full.
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Exports the spans of this node until it is dropped.
pub async fn export(telemetry: Arc<Telemetry>, collector: Collector) {
    let (tracer, network) = (&telemetry.tracer, NamedNetwork::tcp());
    let (mut spans, mut batch) = (tracer.subscribe(), Vec::new());
    while spans.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let body = request_json(&telemetry.cluster.config, &batch).to_string();
        let sent = tokio::time::timeout(TIMEOUT, post(&network, &collector, body)).await;
        match sent.context("it does not answer").and_then(|sent| sent) {
            Ok(()) => tracer.exported.add(batch.len() as u64),
            Err(error) => {
                tracer.dropped.add(batch.len() as u64);
                tracing::warn!(
                    address = collector.address,
                    error = format!("{error:#}"),
                    "cannot export spans: check otlp_endpoint"
                );
            }
        }
        if batch.len() < MAX_BATCH {
            tokio::time::sleep(INTERVAL).await;
        }
        batch.clear();
    }
}

async fn post(network: &dyn Network, collector: &Collector, body: String) -> anyhow::Result<()> {
    let stream = network.connect(&collector.address).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request =
        Request::post(&collector.path).header(HOST, &collector.address).header(CONTENT_TYPE, "application/json");
    let status = sender.send_request(request.body(Full::new(Bytes::from(body)))?).await?.status();
    anyhow::ensure!(status.is_success(), "it answers {status}");
    Ok(())
}

/// An `ExportTraceServiceRequest`.
fn request_json(config: &Config, spans: &[Span]) -> Value {
    let resource = [
        attribute("service.name", "starling"),
        attribute("service.namespace", &config.cluster_name),
        attribute("service.instance.id", config.name.as_str()),
        attribute("service.version", BUILD),
    ];
    let spans: Vec<Value> = spans.iter().map(span_json).collect();
    json!({ "resourceSpans": [{
        "resource": { "attributes": resource },
        "scopeSpans": [{ "scope": { "name": "starling" }, "spans": spans }],
    }] })
}

fn span_json(span: &Span) -> Value {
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
