//! Quorums of primaries, the sloppy choice, and lists that are complete or fail.

use serde_json::{Value, json};
use starling_tests::{Cluster, Http, PATIENT_NODES, Reply, eventually, list, previous_release};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use super::{ALICE, KIND};

/// The only primary of `carts/alice` that is left running.
async fn kill_two_primaries(cluster: &mut Cluster) -> Http {
    let client = cluster.client().await;
    let [up, second, third] = cluster.primaries(&client, "carts", "alice")[..] else { panic!("three primaries") };
    for down in [second, third] {
        cluster.kill(down);
        cluster.wait_noticed_dead(down).await;
    }
    cluster.http(up)
}

async fn post(http: Http, path: &str, body: Value) -> Reply {
    http.send("POST", path, &[], body.to_string()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_of_primaries_only_sloppy_requests_succeed() {
    let mut cluster = Cluster::start_with_flags(5, &PATIENT_NODES).await;
    let http = kill_two_primaries(&mut cluster).await;
    let refused = http.put(ALICE, "refused").await.expect_saying(503, "sloppy=true");
    assert_eq!((refused.header(KIND), refused.header("Connection")), ("too_few_primaries", "close"));
    assert!(!refused.headers.contains_key("Idempotency-Key"));
    assert_eq!(http.get(ALICE).await.expect_saying(503, "sloppy=true").header(KIND), "quorum_not_met");
    let writes = json!({ "writes": [{ "key": "alice", "value": "rye" }] });
    let bulk = post(http, "/v1/put-many?bucket=carts", writes.clone()).await.json();
    assert_eq!(bulk["results"][0]["error"]["kind"], "too_few_primaries");

    let sloppy = format!("{ALICE}?sloppy=true");
    http.put(&sloppy, "figs").await.expect(204);
    http.send("PUT", &sloppy, &[("If-None-Match", "*")], "no").await.expect(412);
    let read = http.get(&sloppy).await.expect(200);
    assert_eq!(read.text(), "figs", "the refused write has left no sibling");
    let only_pw = format!("{ALICE}?pw=0&returnbody=true");
    let replaced = http.send("PUT", &only_pw, &[("If-Match", read.header("ETag"))], "milk").await.expect(200);
    assert_eq!(replaced.text(), "milk");
    http.delete(&sloppy).await.expect(204);
    post(http, "/v1/put-many?bucket=carts&sloppy=true", writes).await.expect(200);
    let bulk = post(http, "/v1/get-many?bucket=carts&sloppy=true", json!({ "keys": ["alice"] })).await.json();
    assert_eq!(bulk["results"][0]["siblings"][0]["value"]["utf8"], "rye", "{bulk}");

    // One of these counters has the same two primaries down.
    for number in 0.. {
        let path = format!("/types/counters/buckets/views/datatypes/{number}");
        let update = post(http, &path, json!(1)).await;
        if update.status != 204 {
            assert_eq!(update.expect(503).header(KIND), "too_few_primaries");
            let counted = post(http, &format!("{path}?sloppy=true&returnbody=true"), json!(5)).await;
            assert_eq!(counted.expect(200).json()["value"], 5);
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_answers_404_only_once_a_majority_has_the_tombstone() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    cluster.http(1).put(&format!("{ALICE}?w=all"), "figs").await.expect(204);
    cluster.kill_noticed(&[2, 3]).await;
    cluster.http(1).delete(&format!("{ALICE}?r=one&w=one")).await.expect(204);
    cluster.restart(2).await;
    cluster.http(1).delete(ALICE).await.expect(404);
    cluster.kill(1);
    cluster.restart(3).await;
    cluster.http(3).get(ALICE).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_properties_make_a_bucket_sloppy_and_survive_a_round_trip() {
    let mut cluster = Cluster::start_with_flags(5, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let props = "/buckets/carts/props";
    let primaries = async || {
        let shown = http.get(props).await.json();
        http.put(props, shown.to_string()).await.expect(204);
        json!([shown["props"]["pr"], shown["props"]["pw"]])
    };
    assert_eq!(primaries().await, json!(["quorum", "quorum"]));
    http.put(props, r#"{"props":{"r":"one"}}"#).await.expect(204);
    assert_eq!(primaries().await, json!(["one", "quorum"]));
    http.put(props, r#"{"props":{"r":"quorum","pr":0,"pw":0}}"#).await.expect(204);
    assert_eq!(primaries().await, json!([0, 0]));
    let http = kill_two_primaries(&mut cluster).await;
    http.put(ALICE, "figs").await.expect(204);
    http.delete(ALICE).await.expect(204);
    http.put(&format!("{ALICE}?pw=quorum"), "figs").await.expect(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn sloppy_is_refused_beside_primaries_and_where_it_has_no_meaning() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    http.put(&format!("{ALICE}?sloppy=true&pr=0&pw=default"), "figs").await.expect(204);
    http.get(&format!("{ALICE}?sloppy=false&pr=1")).await.expect(200);
    http.get("/v1/range?type=ordered&bucket=b&group=g&sloppy=true").await.expect(200);
    http.delete("/v1/range?type=ordered&bucket=b&group=g&sloppy=true").await.expect(200);
    for (path, reason) in [
        ("/buckets/b/keys/k?pw=1", "cannot be combined with pw=1"),
        ("/buckets/b/keys/k?pr=quorum", "cannot be combined with pr=quorum"),
        ("/types/strict/buckets/b/keys/k?r=1", "always needs a majority"),
        ("/v1/range?type=ordered-strict&bucket=b&group=g", "always needs a majority"),
        ("/v1/keys?bucket=b", "no parameter sloppy"),
        ("/v1/scan?bucket=b", "no parameter sloppy"),
        ("/v1/query?bucket=b&index=i", "no parameter sloppy"),
    ] {
        http.get(&format!("{path}&sloppy=true")).await.expect_saying(400, reason);
    }
}

/// A default bucket is refused while hints of the previous release may exist, because that release let fallbacks count.
#[tokio::test(flavor = "multi_thread")]
async fn a_page_that_may_be_incomplete_needs_allow_incomplete_and_fails_a_range_delete() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_build(5, previous_release).await;
    let http = cluster.http(3);
    let range = "/v1/range?type=ordered&bucket=log&group=g";
    let writes: Vec<Value> = (0..300).map(|number| json!({ "key": format!("g/{number}"), "value": "v" })).collect();
    post(http, "/v1/put-many?type=ordered&bucket=log&w=all", json!({ "writes": writes })).await.expect(200);
    http.send("PUT", ALICE, &[("X-Riak-Index-Age_int", "7")], "figs").await.expect(204);
    // A node waits for requests of the previous release for this long, so the upgrade does not end during the test.
    cluster.set_flags(&["--request-timeout", "1h", "--replica-timeout", "30s"]);
    for index in 1..=5 {
        cluster.stop(index);
        cluster.restart(index).await;
    }
    http.get("/buckets/carts/index/age_int/7").await.expect(200);
    // These two nodes share a zone, so each partition keeps a majority.
    for down in [1, 4] {
        cluster.kill(down);
        cluster.wait_noticed_dead(down).await;
    }
    for path in [
        "/buckets?buckets=true",
        "/buckets/carts/keys?keys=true",
        "/buckets/carts/keys?keys=stream",
        "/buckets/carts/index/$bucket/_?stream=true",
        "/buckets/carts/index/age_int/7?max_results=9",
        "/v1/keys?bucket=carts",
        "/v1/scan?bucket=carts",
        "/v1/query?bucket=carts&index=riak",
        &format!("{range}&complete=true"),
    ] {
        let refused = eventually(path, || async {
            let reply = http.get(path).await;
            if reply.status == 503 { Ok(reply) } else { Err(reply.text()) }
        });
        assert_eq!(refused.await.expect_saying(503, "allow_incomplete=true").header(KIND), "quorum_not_met");
        http.get(&format!("{path}&allow_incomplete=true")).await.expect_saying(200, r#""may_be_incomplete":true"#);
    }

    let allowed = http.delete(&format!("{range}&to=1&allow_incomplete=true")).await.expect(200).json();
    assert_eq!(allowed, json!({ "deleted": 1, "changed": 0, "next": null, "may_be_incomplete": true }));
    assert_eq!(http.delete(range).await.expect_saying(503, "reached (299)").header(KIND), "outcome_unknown");
    assert!(list(&http.get(range).await.expect(200).json()["entries"]).is_empty());
    assert_eq!(http.delete(range).await.expect(503).header(KIND), "quorum_not_met");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_whose_later_page_fails_does_not_look_complete() {
    let mut cluster = Cluster::start_with_flags(2, &PATIENT_NODES).await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    // The list is larger than the buffers of a connection, so the node has to read the last pages later.
    let written = carts.put_many((0..12_000).map(|number| (format!("{number:01000}"), ""))).await;
    assert!(written.iter().all(Result::is_ok));
    let keys = begin(cluster.http(1), "/buckets/carts/keys?keys=stream").await;
    let matches = begin(cluster.http(1), "/buckets/carts/index/$bucket/_?stream=true").await;
    cluster.kill(2);
    let keys = rest_of(keys).await;
    assert!(!keys.contains(r#"{"keys":[]}"#) && !keys.ends_with("\r\n0\r\n\r\n"));
    assert!(rest_of(matches).await.contains(r#""kind":"quorum_not_met""#));
}

/// Reads only the status of the answer.
async fn begin(http: Http, path: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut stream = socket.connect(http.0).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", http.0);
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    stream
}

async fn rest_of(mut stream: TcpStream) -> String {
    let mut rest = Vec::new();
    // The node may reset the connection.
    let _ended = stream.read_to_end(&mut rest).await;
    String::from_utf8_lossy(&rest).into_owned()
}
