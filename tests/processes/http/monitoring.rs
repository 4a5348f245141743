//! Metrics, traces, the log of slow requests, and the busiest keys.

use serde_json::Value;
use starling_tests::{Cluster, PATIENT_NODES, Starling, WebServer, eventually, level, list, response, text};
use tokio::net::TcpListener;

use super::ALICE;
use super::trace_export::spans_of;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CLIENT_SPAN: &str = "b7ad6b7169203331";

/// A fake OpenTelemetry collector.
struct Collector {
    url: String,
    server: WebServer,
}

impl Collector {
    async fn start() -> Collector {
        let server = WebServer::start(None, |_, _| response(200, &[], "{}")).await;
        Collector { url: format!("http://{}", server.address), server }
    }

    /// Waits for `count` spans, and returns each with the name of its node.
    async fn wait_for(&self, count: usize) -> Vec<(String, Value)> {
        eventually("the spans have arrived", || async {
            let requests = self.server.received();
            assert!(requests.iter().all(|request| request.uri == "/v1/traces"));
            let spans: Vec<_> = requests.iter().flat_map(spans_of).collect();
            if spans.len() >= count { Ok(spans) } else { Err(format!("{spans:?}")) }
        })
        .await
    }
}

/// Starts a cluster, sends a traced put to a fallback, and returns that fallback's number too. Fails if a slow node has
/// caused further calls, because they add spans.
async fn trace_forwarded_put() -> Result<(Collector, Cluster, usize), String> {
    let collector = Collector::start().await;
    let flags =
        ["--otlp-endpoint", &collector.url, "--trace-sample", "0", "--slow-request", "1ns", "--log-format", "json"];
    let cluster = Cluster::start_with_flags(4, &[&flags[..], &PATIENT_NODES].concat()).await;
    let client = cluster.client().await;
    let (fallback, traceparent) =
        (cluster.fallbacks(&client, "carts", "alice")[0], format!("00-{TRACE}-{CLIENT_SPAN}-01"));
    cluster.http(cluster.primaries(&client, "carts", "alice")[0]).get(ALICE).await.expect(404);
    cluster
        .http(fallback)
        .send("PUT", &format!("{ALICE}?w=all"), &[("traceparent", &traceparent)], "secret")
        .await
        .expect(204);
    for index in 1..=4 {
        let counters = cluster.status(index).await?.counters;
        if counters["hedges"] > 0 || counters["writes_forwarded"] > 1 {
            return Err(format!("n{index}: {counters:?}"));
        }
    }
    Ok((collector, cluster, fallback))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_gets_one_trace_from_the_client_to_every_replica() {
    let (collector, cluster, fallback) = eventually("a put meets no slow node", trace_forwarded_put).await;

    // Expect eight spans: the put, its forwarding, the coordinator, its three replica calls, and the two other
    // replicas.
    let spans = collector.wait_for(8).await;
    assert!(spans.iter().all(|(_, span)| span["traceId"] == TRACE), "only that request was sampled: {spans:?}");
    let below = |parent: &Value| spans.iter().filter(|(_, span)| span["parentSpanId"] == *parent).collect::<Vec<_>>();
    let mut step = (String::new(), Value::from(CLIENT_SPAN));
    for name in ["put", "forward", "coordinate"] {
        let [(node, span)] = below(&step.1)[..] else { panic!("one {name}: {spans:?}") };
        assert_eq!((text(&span["name"]), *node == format!("n{fallback}")), (name, name != "coordinate"));
        step = (node.clone(), span["spanId"].clone());
    }
    let replicas = below(&step.1).into_iter().flat_map(|(_, leg)| below(&leg["spanId"])).map(|(node, _)| node.clone());
    let mut replicas: Vec<String> = replicas.chain([step.0]).collect();
    replicas.sort();
    assert_eq!(
        replicas,
        (1..=4).filter(|index| *index != fallback).map(|index| format!("n{index}")).collect::<Vec<_>>()
    );
    assert!(!format!("{spans:?}").contains("alice") && !format!("{spans:?}").contains("secret"));

    let slow = eventually("the request is logged", || async {
        cluster
            .log_of(fallback)
            .lines()
            .find(|line| line.contains("a slow request"))
            .map(str::to_owned)
            .ok_or(String::new())
    });
    let slow: Value = serde_json::from_str(&slow.await).unwrap();
    assert_eq!((text(&slow["trace"]), text(&slow["verb"])), (TRACE, "put"));
    assert_eq!(text(&slow["legs"]).matches("stored it (").count(), 3, "{slow}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_samples_requests_itself_and_serves_without_its_collector() {
    let collector = Collector::start().await;
    let mut cluster = Cluster::start_with_flags(1, &["--otlp-endpoint", &collector.url, "--trace-sample", "1"]).await;
    let unsampled = format!("00-{TRACE}-{CLIENT_SPAN}-00");
    cluster.http(1).send("GET", ALICE, &[("traceparent", &unsampled)], "").await.expect(404);
    cluster.client().await.bucket("carts").unwrap().put("alice", "figs").await.unwrap();
    let spans = collector.wait_for(2).await;
    assert!(spans.iter().any(|(_, span)| span["name"] == "put" && span["parentSpanId"] == ""), "{spans:?}");
    assert!(spans.iter().all(|(_, span)| span["traceId"] != TRACE));

    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    cluster.stop(1);
    cluster.set_flags(&["--otlp-endpoint", &format!("http://{}", silent.local_addr().unwrap()), "--trace-sample", "1"]);
    cluster.restart(1).await;
    eventually("spans are dropped", || async {
        cluster.http(1).get(ALICE).await.expect(200);
        (cluster.http(1).metric("starling_spans_total{outcome=\"dropped\"}").await > 0.0)
            .then_some(())
            .ok_or(String::new())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_prints_the_tree_of_a_request_also_if_it_fails() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let starling = Starling::of(&cluster);
    let put =
        starling.json(0, &["put", "carts", "alice", "figs", "--w", "all", "--sloppy", "--trace", "--timeout", "60s"]);
    let depths: Vec<u64> = list(&put["trace"]["steps"]).iter().map(|step| step["depth"].as_u64().unwrap()).collect();
    assert_eq!([0, 1, 2].map(|depth| depths.iter().filter(|other| **other == depth).count()), [1, 3, 2], "{put}");
    let printed = starling.run(&["get", "carts", "alice", "--r", "all", "--trace"]).text();
    assert!(printed.starts_with("figs\n") && printed.matches(" read → n").count() >= 2, "{printed}");
    cluster.kill(3);
    let failed = starling.run(&["delete", "carts", "alice", "--w", "all", "--sloppy", "--trace", "--timeout", "1s"]);
    assert!(failed.code == Some(4) && failed.stderr.contains("store → n3"), "{}", failed.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_the_requests_of_both_protocols_and_show_a_member_that_is_down() {
    let mut cluster = Cluster::start_with_flags(4, &PATIENT_NODES).await;
    let client = cluster.patient_client().await;
    let [first, down, _] = cluster.primaries(&client, "carts", "alice")[..] else { panic!("three primaries") };
    let (http, fallback) = (cluster.http(first), cluster.http(cluster.fallbacks(&client, "carts", "alice")[0]));
    http.get(&format!("{ALICE}?r=one")).await.expect(404);
    cluster.kill(down);
    cluster.wait_noticed_dead(down).await;
    client.bucket("carts").unwrap().put("alice", "figs").w(level("all")).sloppy().await.unwrap();
    http.get(ALICE).await.expect(200);
    for series in [
        r#"starling_requests_total{consistency="one",outcome="not_found",protocol="http",verb="get"}"#,
        r#"starling_requests_total{consistency="all",outcome="ok",protocol="native",verb="put"}"#,
        r#"starling_request_duration_seconds_count{consistency="all",verb="put"}"#,
        r#"starling_members{state="down"}"#,
        "starling_store_sync_duration_seconds_count",
        "starling_read_siblings_count",
        "starling_build_info",
    ] {
        assert_eq!(http.metric(series).await, 1.0, "{series}");
    }
    assert_eq!(http.metric(r#"starling_replica_answers_total{call="store",outcome="ok"}"#).await, 3.0);
    assert_eq!(fallback.metric(&format!("starling_hints_pending_by_target{{target=\"n{down}\"}}")).await, 1.0);
    let metrics = http.get("/metrics").await;
    for line in metrics.text().lines().filter(|line| line.contains("carts")) {
        assert!(line.starts_with("starling_bucket_") && line.contains(r#"{bucket="carts",type="default"}"#), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_busiest_key_is_found_whichever_nodes_serve_it() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    for number in 0..60 {
        cluster.http(number % 3 + 1).get(ALICE).await.expect(404);
        cluster.http(1).get(&format!("{ALICE}{}", number / 2)).await.expect(404);
    }
    let busiest = cluster.http(2).get("/v1/busiest-keys").await.json();
    assert_eq!((text(&busiest["keys"][0]["bucket"]), text(&busiest["keys"][0]["key"]["utf8"])), ("carts", "alice"));
}
