//! How a node talks to a collector: the rules of OTLP/HTTP, TLS, proxies, and the standard variables.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use starling_security::write_secret;
use starling_tests::{Cluster, PROXIED_HOST, Received, WebAuthority, WebServer, eventually, list, response, text};

use super::ALICE;

const TRACEPARENT: (&str, &str) = ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");

/// The spans of one export, each with the name of its node.
pub fn spans_of(request: &Received) -> Vec<(String, Value)> {
    let export: Value = serde_json::from_slice(&request.body).unwrap();
    let spans = list(&export["resourceSpans"][0]["scopeSpans"][0]["spans"]);
    let node = attribute_of(request, "service.instance.id");
    spans.iter().map(|span| (node.clone(), span.clone())).collect()
}

fn attribute_of(request: &Received, key: &str) -> String {
    let export: Value = serde_json::from_slice(&request.body).unwrap();
    let attributes = list(&export["resourceSpans"][0]["resource"]["attributes"]);
    text(&attributes.iter().find(|attribute| attribute["key"] == key).unwrap()["value"]["stringValue"]).to_owned()
}

/// Starts one node, which traces only the requests for which clients ask for a trace.
async fn node_with(variables: &[(&str, String)]) -> Cluster {
    let sampler = [("OTEL_TRACES_SAMPLER", "parentbased_always_off".to_owned())];
    Cluster::builder(1).variables(&[&sampler[..], variables].concat()).start().await
}

async fn node_exporting_to(collector: &WebServer) -> Cluster {
    node_with(&[("STARLING_OTLP_ENDPOINT", format!("http://{}", collector.address))]).await
}

async fn traced_read(cluster: &Cluster, more: &[(&str, &str)]) {
    cluster.http(1).send("GET", ALICE, &[&[TRACEPARENT][..], more].concat(), "").await.expect(404);
}

async fn spans(cluster: &Cluster, outcome: &str) -> usize {
    cluster.http(1).metric(&format!("starling_spans_total{{outcome=\"{outcome}\"}}")).await as usize
}

/// Produces spans until the collector has received a request that satisfies `fits`.
async fn export_where(cluster: &Cluster, collector: &WebServer, fits: impl Fn(&Received) -> bool) -> Received {
    eventually("the collector has got the request", || async {
        traced_read(cluster, &[]).await;
        collector.received().into_iter().find(&fits).ok_or_else(|| cluster.log_of(1))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_repeated_after_retry_after_on_the_same_connection() {
    let collector = WebServer::start(None, |_, earlier| match earlier {
        0 => response(503, &[("Retry-After", "2")], "busy"),
        1 => response(429, &[], ""),
        _ => response(200, &[], "{}"),
    })
    .await;
    let cluster = node_exporting_to(&collector).await;
    traced_read(&cluster, &[]).await;
    let exported = || async { (spans(&cluster, "exported").await > 0).then_some(()).ok_or_else(String::new) };
    eventually("the batch is accepted", exported).await;

    let requests = collector.received();
    assert!(requests[1].at - requests[0].at >= Duration::from_secs(2));
    assert!(requests[..3].iter().all(|request| request.body == requests[0].body && request.connection == 0));
    assert_eq!(spans(&cluster, "dropped").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_spans_and_refused_batches_count_as_dropped_and_are_not_repeated() {
    let partial = json!({ "partialSuccess": { "rejectedSpans": "1", "errorMessage": "a span is too old" } });
    let collector = WebServer::start(None, move |_, earlier| match earlier {
        0 => response(200, &[], &partial),
        1 => response(400, &[], ""),
        2 => response(307, &[("Location", "/elsewhere")], ""),
        _ => response(200, &[], ""),
    })
    .await;
    let cluster = node_exporting_to(&collector).await;
    export_where(&cluster, &collector, |_| collector.received().len() > 3).await;

    let requests = collector.received();
    assert!(requests.windows(2).all(|pair| pair[0].body != pair[1].body && pair[1].uri == "/v1/traces"));
    assert_eq!(spans(&cluster, "dropped").await, 1 + spans_of(&requests[1]).len() + spans_of(&requests[2]).len());
    assert!(cluster.log_of(1).contains("a span is too old"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_standard_variables_name_a_collector_behind_a_proxy_with_mutual_tls_and_headers() {
    let (authority, clients, folder) =
        (WebAuthority::generate(), WebAuthority::generate(), tempfile::tempdir().unwrap());
    let collector = WebServer::start(Some(authority.acceptor(Some(&clients))), |_, _| response(200, &[], "{}")).await;
    let proxy = WebServer::proxy_to(&collector).await;
    let file = |name: &str, text: String| {
        write_secret(&folder.path().join(name), text.as_bytes()).unwrap();
        folder.path().join(name).display().to_string()
    };
    let ((certificate, key), host) = (clients.issue(), format!("{PROXIED_HOST}:{}", collector.address.port()));
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", format!("https://{host}/otlp")),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20hunter2, x-tenant=shop".to_owned()),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", file("ca.crt", authority.pem())),
        ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", file("node.crt", certificate.pem())),
        ("OTEL_EXPORTER_OTLP_CLIENT_KEY", file("node.key", key.serialize_pem())),
        ("OTEL_SERVICE_NAME", "carts".to_owned()),
        ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other,k8s.pod.name=db-0".to_owned()),
    ];
    let cluster = node_with(&[&variables[..], &proxy.proxy_variables()].concat()).await;

    let request = export_where(&cluster, &collector, |_| true).await;
    assert_eq!((request.uri.as_str(), request.header("content-type")), ("/otlp/v1/traces", "application/json"));
    assert_eq!(["authorization", "x-tenant"].map(|name| request.header(name)), ["Bearer hunter2", "shop"]);
    assert_eq!(["service.name", "k8s.pod.name"].map(|key| attribute_of(&request, key)), ["carts", "db-0"]);
    assert_eq!(proxy.received()[0].uri, host);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_needs_the_named_ca_and_changed_files_need_no_restart() {
    let (authority, folder) = (WebAuthority::generate(), tempfile::tempdir().unwrap());
    let collector = WebServer::start(Some(authority.acceptor(None)), |_, _| response(200, &[], "{}")).await;
    let (ca, headers) = (folder.path().join("ca.crt"), folder.path().join("headers"));
    fs::write(&ca, WebAuthority::generate().pem()).unwrap();
    write_secret(&headers, b"x-key=first-secret\n").unwrap();
    let proxy = WebServer::proxy_to(&collector).await;
    let variables = [
        ("STARLING_OTLP_ENDPOINT", format!("https://{}", collector.address)),
        ("STARLING_OTLP_AUTHORITY_FILE", ca.display().to_string()),
        ("STARLING_OTLP_HEADERS_FILE", headers.display().to_string()),
    ];
    let cluster = node_with(&[&variables[..], &proxy.proxy_variables()].concat()).await;
    traced_read(&cluster, &[]).await;
    eventually("the CA is named as the cause", || async {
        let log = cluster.log_of(1);
        if log.contains("a private CA belongs in otlp_authority_file") { Ok(()) } else { Err(log) }
    })
    .await;
    assert!(collector.received().is_empty());

    write_secret(&ca, authority.pem().as_bytes()).unwrap();
    export_where(&cluster, &collector, |request| request.header("x-key") == "first-secret").await;
    write_secret(&headers, b"x-key=second-secret\n").unwrap();
    export_where(&cluster, &collector, |request| request.header("x-key") == "second-secret").await;
    assert!(proxy.received().is_empty(), "loopback is reached without the proxy");
    assert!(!cluster.log_of(1).contains("-secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_keep_the_tracestate_of_their_request_unless_it_is_invalid() {
    let collector = WebServer::start(None, |_, _| response(200, &[], "{}")).await;
    let cluster = node_exporting_to(&collector).await;
    for invalid in ["nonsense", &format!("a={}", "b".repeat(511))] {
        traced_read(&cluster, &[("tracestate", invalid)]).await;
    }
    traced_read(&cluster, &[("tracestate", "ot=th:8, shop=7"), ("tracestate", "cdn=1")]).await;
    let states = eventually("the three reads are exported", || async {
        let spans = collector.received().iter().flat_map(spans_of).collect::<Vec<_>>();
        let reads = spans.iter().filter(|(_, span)| span["name"] == "get");
        let states: Vec<Value> = reads.map(|(_, span)| span["traceState"].clone()).collect();
        if states.len() == 3 { Ok(states) } else { Err(format!("{spans:?}")) }
    });
    assert_eq!(states.await, ["", "", "ot=th:8,shop=7,cdn=1"]);
}
