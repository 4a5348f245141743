//! The change feed, as a long poll and as Server-Sent Events.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{HeaderMap, Request};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use starling_tests::{Cluster, Http, PATIENT_NODES, eventually, list};
use tokio::net::TcpStream;

use super::ALICE;

const FEED: &str = "/v1/feed?bucket=carts";
const BOB: &str = "/buckets/carts/keys/bob";
const AS_EVENTS: (&str, &str) = ("Accept", "text/event-stream");

/// An open stream of Server-Sent Events.
struct Events {
    headers: HeaderMap,
    body: Incoming,
    unread: String,
}

impl Events {
    async fn open(http: Http, path: &str, last_id: Option<&str>) -> Events {
        let stream = TokioIo::new(TcpStream::connect(http.0).await.unwrap());
        let (mut sender, connection) = http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let headers = last_id.map(|id| ("Last-Event-ID", id)).into_iter().chain([AS_EVENTS]);
        let request = headers.fold(Request::get(path), |request, (name, value)| request.header(name, value));
        let (head, body) =
            sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap().into_parts();
        assert_eq!(head.status, 200);
        Events { headers: head.headers, body, unread: String::new() }
    }

    /// The lines up to the next empty line. `None` at the end of the stream.
    async fn block(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.unread.find("\n\n") {
                return Some(self.unread.drain(..end + 2).collect());
            }
            let data = self.body.frame().await?.unwrap().into_data().unwrap();
            self.unread.push_str(std::str::from_utf8(&data).unwrap());
        }
    }

    /// The events up to the end of the first page that has an event of this type, and the id of that page.
    async fn through(&mut self, last: &str) -> (Vec<Value>, String) {
        let mut events: Vec<Value> = Vec::new();
        loop {
            let block = self.block().await.expect("the stream continues");
            let (name, data) = (field(&block, "event"), data_of(&block));
            if name != "cursor" {
                assert!(data["type"] == name && !block.contains("\nid: "), "{block}");
                events.push(data);
            } else if events.iter().any(|event| event["type"] == last) {
                assert_eq!(data["cursor"], field(&block, "id"));
                return (events, field(&block, "id").to_owned());
            }
        }
    }
}

/// The value of the last field with this name.
fn field<'a>(text: &'a str, name: &str) -> &'a str {
    let value = text.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_else(|| panic!("no {name} in {text}"))
}

fn data_of(text: &str) -> Value {
    serde_json::from_str(field(text, "data")).unwrap()
}

/// The key of each change, and the type of each other event.
fn names(events: &[Value]) -> Vec<&str> {
    events.iter().map(|event| event["key"]["utf8"].as_str().or(event["type"].as_str()).unwrap()).collect()
}

fn after(page: &Value) -> String {
    format!("{FEED}&from={}", page["cursor"].as_str().unwrap())
}

async fn set_feed(http: Http, is_on: bool) {
    http.put("/buckets/carts/props", json!({ "props": { "feed": is_on } }).to_string()).await.expect(204);
}

async fn wait_for_metric(http: Http, name: &str, least: f64) {
    eventually(&format!("{name} is {least}"), || async {
        let value = http.metric(name).await;
        if value >= least { Ok(()) } else { Err(value.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_waits_for_a_change_and_each_refusal_has_its_status() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    for headers in [&[][..], &[AS_EVENTS]] {
        let off = http.send("GET", FEED, headers, "").await.expect_saying(409, "--feed on");
        assert_eq!(off.header("X-Starling-Error"), "feed_off");
    }
    set_feed(http, true).await;
    let first = http.get(FEED).await.expect(200).json();
    assert_eq!((&first["events"], &first["caught_up"]), (&json!([]), &json!(true)));

    let poll = format!("{}&wait=60000", after(&first));
    let (reply, ()) = tokio::join!(http.get(&poll), async {
        wait_for_metric(http, "starling_feed_consumers", 1.0).await;
        http.put(ALICE, "figs").await.expect(204);
    });
    let written = reply.expect(200).json();
    assert_eq!(names(list(&written["events"])), ["alice"]);
    let change = &written["events"][0];
    assert_eq!((&change["type"], &change["deleted"]), (&json!("change"), &json!(false)));
    assert_eq!(change["siblings"][0]["value"], json!({ "utf8": "figs" }));
    assert!(change["context"].is_string() && change["clock"][0].is_string(), "{change}");

    http.delete(ALICE).await.expect(204);
    let deleted = http.get(&format!("{}&wait=60000", after(&written))).await.expect(200).json();
    assert_eq!((&deleted["events"][0]["deleted"], &deleted["events"][0]["siblings"]), (&json!(true), &json!([])));

    for (query, advice) in [
        ("wait=60001", "from 0 to 60000"),
        ("limit=0", "from 1 to 1000"),
        ("last_partition=65535", "cannot watch the partitions"),
        ("from=yesterday", "not a cursor"),
        ("cursor=0.", "no parameter cursor"),
    ] {
        for headers in [&[][..], &[AS_EVENTS]] {
            http.send("GET", &format!("{FEED}&{query}"), headers, "").await.expect_saying(400, advice);
        }
    }
    http.get(&format!("{}&prefix=a", after(&deleted))).await.expect_saying(400, "another bucket, prefix");
    set_feed(http, false).await;
    let expired = http.get(&after(&deleted)).await.expect_saying(410, "`start`");
    assert_eq!(expired.header("X-Starling-Error"), "cursor_expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_stream_resumes_by_its_last_id_and_asks_for_a_retry_without_a_majority() {
    let mut cluster = Cluster::start_with_flags(2, &PATIENT_NODES).await;
    let (http, from_start) = (cluster.http(1), format!("{FEED}&from=start"));
    http.put(&format!("{ALICE}?w=all"), "figs\n\nevent: reset").await.expect(204);
    set_feed(http, true).await;
    let mut events = Events::open(http, &from_start, None).await;
    assert_eq!(events.headers["Content-Type"], "text/event-stream");
    assert_eq!(events.headers["Cache-Control"], "no-store, no-transform");
    assert_eq!(events.headers["X-Accel-Buffering"], "no");
    let (scan, id) = events.through("scanned").await;
    assert_eq!(names(&scan), ["reset", "alice", "scanned"]);
    assert_eq!(scan[1]["siblings"][0]["value"]["utf8"], "figs\n\nevent: reset");

    http.put(BOB, "rye").await.expect(204);
    assert_eq!(names(&events.through("change").await.0), ["bob"]);
    let mut resumed = Events::open(cluster.http(2), &from_start, Some(id.as_str())).await;
    assert_eq!(names(&resumed.through("change").await.0), ["bob"]);

    cluster.kill(2);
    let mut last = String::new();
    while let Some(block) = events.block().await {
        last = block;
    }
    assert_eq!(field(&last, "retry"), "1000");
    let refused = http.send("GET", FEED, &[AS_EVENTS], "").await.expect(200);
    assert_eq!((refused.header("Content-Type"), field(&refused.text(), "retry")), ("text/event-stream", "1000"));
    http.get(FEED).await.expect(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_whose_permission_or_token_ends_during_its_wait_gets_no_change() {
    let cluster = Cluster::builder(1).secure().flags(&PATIENT_NODES).start().await;
    for user in ["alice", "bob"] {
        cluster.add_user(user, &["read:carts", "list:carts"], None).await;
    }
    let token = cluster.create_token("bob", Duration::from_secs(3600)).await.token;
    let (root, alice) = (cluster.http(1), cluster.http(1).over(cluster.tls_of("alice")));
    set_feed(root, true).await;
    let poll = format!("{}&wait=60000", after(&alice.get(FEED).await.expect(200).json()));
    let (from_start, bearer) = (format!("{FEED}&from=start"), format!("Bearer {}", token.expose()));
    let as_bob = [AS_EVENTS, ("Authorization", bearer.as_str())];

    let stream = cluster.https_without_certificate(1).send("GET", &from_start, &as_bob, "");
    let (polled, streamed, ()) = tokio::join!(alice.get(&poll), stream, async {
        // The stream is past its first page after `reset` and `scanned`.
        wait_for_metric(root, "starling_feed_events_total", 2.0).await;
        wait_for_metric(root, "starling_feed_consumers", 2.0).await;
        root.put(&format!("/v1/roles/{}", Cluster::role_of("alice")), r#"{"grants":["list:carts"]}"#).await.expect(200);
        let id = root.get("/v1/tokens").await.json()["tokens"][0]["id"].take();
        root.delete(&format!("/v1/tokens/{}", id.as_str().unwrap())).await.expect(200);
        root.put(ALICE, "figs").await.expect(204);
    });
    polled.expect_saying(403, "alice may not read `carts`");
    let text = streamed.expect(200).text();
    assert!(field(&text, "event") == "failure" && !text.contains("figs"), "{text}");
    let failure = data_of(&text);
    assert_eq!((&failure["status"], &failure["kind"]), (&json!(401), &json!("denied")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_with_a_backlog_may_pause_for_longer_than_a_native_connection_may_be_silent() {
    const KEYS: usize = 16;
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    set_feed(http, true).await;
    for key in 0..KEYS {
        http.put(&format!("{BOB}{key}"), "v".repeat(200_000)).await.expect(204);
    }
    let mut stream = Events::open(http, &format!("{FEED}&from=start"), None).await;
    // The backlog fills the receive buffer. The kernel would end a native connection after 20 s in that state.
    tokio::time::sleep(Duration::from_secs(25)).await;
    let (events, _) = stream.through("scanned").await;
    assert_eq!(events.iter().filter(|event| event["type"] == "change").count(), KEYS);
}
