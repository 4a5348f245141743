//! Strict keys and locks.

use std::time::{Duration, SystemTime};

use futures::future::join_all;
use serde_json::json;
use starling_tests::{Cluster, Http, PATIENT_NODES, Reply, eventually};

use super::VCLOCK;

const BUCKET: &str = "/types/strict/buckets/stock";
const FIGS: &str = "/types/strict/buckets/stock/keys/figs";
const ADD: &str = "/v1/add?bucket=stock&key=figs";
const PUT_MANY: &str = "/v1/put-many?type=strict&bucket=stock";
const LOCK: &str = "/types/locks/buckets/locks/keys/job";
const ID: &str = "Idempotency-Key";

async fn add(http: Http, arguments: &str, headers: &[(&str, &str)]) -> Reply {
    http.send("POST", &format!("{ADD}&{arguments}"), headers, "").await
}

async fn lock(http: Http, verb: &str, arguments: &str) -> Reply {
    http.send("POST", &format!("/v1/lock/{verb}?bucket=locks&key=job&{arguments}"), &[], "").await
}

#[track_caller]
fn assert_conflict(reply: Reply, kind: &str) {
    assert_eq!(reply.expect(409).header("X-Starling-Error"), kind);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_condition_is_exact_or_refused() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let put_if = async |name, value: &str| http.send("PUT", FIGS, &[(name, value)], "same").await;
    for tag in ["*", "", "0000000000000000"] {
        put_if("If-Match", tag).await.expect(412);
    }
    http.send("PUT", FIGS, &[("If-Match", "*"), ("If-None-Match", "*")], "no").await.expect(412);
    put_if("If-None-Match", "*").await.expect(204);
    let first = http.get(FIGS).await.expect(200);
    let (tag, weak) = (first.header("ETag"), format!("W/{}", first.header("ETag")));
    http.send("GET", FIGS, &[("If-None-Match", tag)], "").await.expect(304);
    http.send("GET", FIGS, &[("If-Modified-Since", first.header("Last-Modified"))], "").await.expect(200);
    http.get(&format!("{FIGS}?vtag={}", tag.trim_matches('"'))).await.expect(200);
    for (name, value) in [("If-None-Match", "*"), ("If-None-Match", &weak), ("If-Match", &weak)] {
        put_if(name, value).await.expect(412);
    }
    for mistyped in ["", "README.md", "\"*\""] {
        put_if("If-None-Match", mistyped).await.expect_saying(400, "needs *");
    }
    put_if("X-Riak-If-Not-Modified", "").await.expect(409);
    put_if("If-Unmodified-Since", first.header("Last-Modified")).await.expect_saying(400, "cannot be exact");
    put_if("If-Match", &[tag; 33].join(",")).await.expect_saying(400, "at most 32");

    let second = put_if("If-Match", &format!("\"other\", {tag}")).await.expect(204);
    for method in ["PUT", "DELETE"] {
        http.send(method, FIGS, &[("If-Match", tag)], "").await.expect(412);
        http.send(method, FIGS, &[(VCLOCK, first.header(VCLOCK))], "").await.expect(409);
        let both = [("X-Riak-If-Not-Modified", first.header(VCLOCK)), ("If-Match", "*")];
        http.send(method, FIGS, &both, "").await.expect(409);
    }
    http.send("DELETE", FIGS, &[(VCLOCK, second.header(VCLOCK))], "").await.expect(204);
    http.delete(FIGS).await.expect(404);
    put_if(VCLOCK, http.get(FIGS).await.expect(404).header(VCLOCK)).await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unwritten_key_has_a_context_and_is_not_reported_as_deleted() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let missing = http.get(FIGS).await.expect(404);
    assert!(!missing.headers.contains_key("X-Riak-Deleted"), "{missing:?}");
    let many = http.send("POST", "/v1/get-many?type=strict&bucket=stock", &[], r#"{"keys":["figs"]}"#).await.json();
    assert_eq!(many["results"][0]["context"], missing.header(VCLOCK));
    assert_eq!(many["results"][0]["deleted"], false);
    for status in [204, 409] {
        http.send("PUT", FIGS, &[(VCLOCK, missing.header(VCLOCK))], "3").await.expect(status);
    }
    http.delete(FIGS).await.expect(204);
    assert_eq!(http.get(FIGS).await.expect(404).header("X-Riak-Deleted"), "true");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_context_or_a_misplaced_condition_overwrites_nothing() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(FIGS, "3").await.expect(204);
    for method in ["PUT", "DELETE"] {
        http.send(method, FIGS, &[(VCLOCK, "")], "").await.expect_saying(400, "the context is empty");
    }
    let many = http.send("POST", PUT_MANY, &[], r#"{"writes":[{"key":"figs","value":"4","context":""}]}"#).await;
    assert_eq!(many.expect(424).json()["results"][0]["error"]["status"], 400);
    let writes = r#"{"writes":[{"key":"figs","value":"4"}]}"#;
    http.send("POST", PUT_MANY, &[("If-None-Match", "*")], writes).await.expect_saying(400, "each write");
    assert_eq!(http.get(FIGS).await.expect(200).text(), "3");
    http.send("PUT", "/buckets/stock/keys/figs", &[(VCLOCK, "")], "plain").await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_attempt_whose_date_is_an_hour_off_is_refused_as_misdated() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (http, hour) = (cluster.http(1), Duration::from_secs(3600));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    for date in [now.saturating_sub(hour), now + hour] {
        let id = format!("57a1d0c5{:012x}000000000001", date.as_millis());
        let refused = add(http, "by=1", &[(ID, id.as_str()), ("X-Starling-First-Attempt", "true")]).await;
        assert_eq!(refused.expect_saying(400, "clock").header("X-Starling-Error"), "request_misdated");
    }
    http.get(FIGS).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_writers_wins_and_a_retry_gets_its_first_result_after_later_writes() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let read = http.put(&format!("{FIGS}?returnbody=true"), "first").await.expect(200);
    let write = async |number: usize| {
        let id = number.to_string();
        let headers = [("If-Match", read.header("ETag")), (ID, &id)];
        cluster.http(number % 3 + 1).send("PUT", FIGS, &headers, id.clone()).await.status
    };
    let statuses = join_all((0..12).map(write)).await;
    assert_eq!(statuses.iter().filter(|status| **status == 412).count(), 11, "{statuses:?}");
    http.send("DELETE", FIGS, &[(ID, "delete")], "").await.expect(204);
    for _ in 0..20 {
        http.put(FIGS, "later").await.expect(204);
    }
    assert_eq!(write(statuses.iter().position(|status| *status == 204).unwrap()).await, 204);
    cluster.http(2).send("DELETE", FIGS, &[(ID, "delete")], "").await.expect(204);
    assert_eq!(cluster.http(3).get(FIGS).await.expect(200).text(), "later");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_only_an_explicit_stale_read_is_answered() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(&format!("{BUCKET}/props"), r#"{"props":{"r":"one","w":"one"}}"#).await.expect(204);
    cluster.kill(3);
    http.put(FIGS, "3").await.expect(204);
    cluster.kill(2);
    assert_eq!(http.get(&format!("{FIGS}?r=1")).await.expect(200).text(), "3");
    http.get(&format!("{FIGS}?timeout=1000")).await.expect(503);
    let many = http.send("POST", "/v1/get-many?type=strict&bucket=stock&timeout=1000", &[], r#"{"keys":["figs"]}"#);
    let many = many.await;
    assert!(many.status == 503 || many.json()["results"][0]["error"]["status"] == 503, "{many:?}");
    http.put(&format!("{FIGS}?w=1&timeout=1000"), "4").await.expect(503);
    eventually("a write names the missing majority", || async {
        let reply = http.put(&format!("{FIGS}?timeout=1000"), "4").await.expect(503);
        if reply.text().starts_with("no majority") { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_add_applies_once_and_keeps_its_bounds() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let delivery = [(ID, "delivery"), ("X-Starling-First-Attempt", "true")];
    assert_eq!(add(http, "by=5&ttl=1h", &delivery).await.expect(200).json(), json!({ "value": 5 }));
    let sales = join_all((0..12).map(|number| add(cluster.http(number % 3 + 1), "by=-1&min=0", &[]))).await;
    let (sold, refused): (Vec<_>, Vec<_>) = sales.into_iter().partition(|reply| reply.status == 200);
    assert_eq!(sold.len(), 5);
    for reply in refused {
        assert_conflict(reply, "out_of_bounds");
    }
    assert_eq!(add(cluster.http(2), "by=5&ttl=1h", &delivery[..1]).await.expect(200).json()["value"], 5);

    let forgotten = add(http, "by=1", &[(ID, "57a1d0c5000000000001000000000001")]).await;
    assert!(!forgotten.headers.contains_key(ID));
    assert_conflict(forgotten, "request_forgotten");
    for wrong in ["", "by=1.5", "by=9223372036854775808", "by=1&minimum=0", "by=1&type=counters"] {
        add(http, wrong, &[]).await.expect(400);
    }
    add(http, "by=1", &[("If-Match", "*")]).await.expect(400);
    http.send("POST", &format!("{ADD}&by=-1"), &[], r#"{"min":0}"#).await.expect_saying(400, "no body");
    let read = http.get(FIGS).await.expect(200);
    assert!(read.text() == "0" && read.headers.contains_key("X-Starling-Expires-At"), "{read:?}");
    http.put(FIGS, "many").await.expect(204);
    assert_conflict(add(http, "by=1", &[]).await, "not_a_number");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_rival_takes_over_a_lock_that_is_not_renewed() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let first = lock(http, "acquire", "holder=alice&duration=1").await.expect(200).json();
    let second = lock(cluster.http(2), "acquire", "holder=bob&duration=1h&wait=60000").await.expect(200).json();
    assert!(second["token"].as_u64().unwrap() > first["token"].as_u64().unwrap());
    assert_conflict(lock(http, "acquire", "holder=bob&duration=1&wait=100").await, "lock_held");
    for verb in ["renew", "release"] {
        assert_conflict(lock(http, verb, &format!("token={}", first["token"])).await, "lock_lost");
    }
    for wrong in ["holder=&duration=1", "holder=a&duration=2h", "holder=a", "holder=a&duration=1&wait=60001"] {
        lock(http, "acquire", wrong).await.expect(400);
    }
    let waiting = "/v1/lock/acquire?bucket=locks&key=job&holder=a&duration=1&wait=1";
    http.send("POST", waiting, &[(ID, "mine")], "").await.expect(400);
    http.put(LOCK, "mine").await.expect(400);
    assert_conflict(http.delete(LOCK).await, "lock_held");

    let token = format!("token={}", second["token"]);
    lock(http, "renew", &token).await.expect(204);
    let shown = json!({ "holder": "bob", "token": second["token"], "duration_ms": 3_600_000, "renewals": 1 });
    assert_eq!(http.get(LOCK).await.expect(200).json(), shown);
    for _ in 0..2 {
        lock(http, "release", &token).await.expect(204);
    }
    http.delete(LOCK).await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn properties_bulk_requests_lists_scans_and_the_feed_take_the_type() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (http, props) = (cluster.http(1), format!("{BUCKET}/props"));
    let mut shown = http.get(&props).await.expect(200).json();
    assert!(shown["props"]["consistent"] == true && shown["props"]["allow_mult"] == false, "{shown}");
    shown["props"]["feed"] = json!(true);
    http.put(&props, shown.to_string()).await.expect(204);
    http.put(&props, r#"{"props":{"last_write_wins":true}}"#).await.expect(400);

    let url = |resource: &str, more: &str| format!("/v1/{resource}?type=strict&bucket=stock&{more}");
    let start = http.get(&url("feed", "")).await.expect(200).json();
    let writes = r#"{"writes":[{"key":"figs","value":"3","condition":"absent"}]}"#;
    for status in [json!(null), json!(412)] {
        let written = http.send("POST", &url("put-many", ""), &[], writes).await.expect(200).json();
        assert_eq!(written["results"][0]["error"]["status"], status);
    }
    let read = http.send("POST", &url("get-many", ""), &[], r#"{"keys":["figs"]}"#).await.expect(200).json();
    let siblings = &read["results"][0]["siblings"];
    assert_eq!(siblings[0]["value"]["utf8"], "3");
    let partition = &http.get(&format!("{FIGS}/preflist")).await.json()["preflist"][0]["partition"];
    let scan = http.get(&url("scan", &format!("values=true&first_partition={partition}"))).await.expect(200).json();
    let feed = http.get(&url("feed", &format!("from={}", start["cursor"].as_str().unwrap()))).await.expect(200).json();
    assert_eq!([&scan["entries"][0]["siblings"], &feed["events"][0]["siblings"]], [siblings; 2]);
    assert_eq!(http.get(&format!("{BUCKET}/keys?keys=true")).await.json()["keys"], json!(["figs"]));
    assert_eq!(http.get("/types/strict/buckets?buckets=true").await.json()["buckets"], json!(["stock"]));

    let created = http.send("POST", &format!("{BUCKET}/keys"), &[], "new").await.expect(201);
    assert_eq!(http.get(created.header("Location")).await.expect(200).text(), "new");
}
