//! Late repetitions of writes, and of conditional writes that have met a rival.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;
use starling_tests::{Cluster, Http, PATIENT_NODES, Reply, Starling};

use super::{ALICE, KIND, VCLOCK};
use crate::typed_commands::Cli;

const ID: &str = "Idempotency-Key";
const FIRST: (&str, &str) = ("X-Starling-First-Attempt", "true");
const RETRY: (&str, &str) = ("X-Starling-Retry", "true");
const VIEWS: &str = "/types/counters/buckets/views/datatypes/home";
const TAGS: &str = "/types/sets/buckets/tags/datatypes/post";

fn dated_id(number: u64) -> String {
    format!("57a1d0c5{:012x}{number:012x}", SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis())
}

/// Replaces the value more often than a key remembers, and deletes it.
async fn outlast_the_memory_of(http: Http, path: &str) {
    for _ in 0..10 {
        let read = http.get(path).await;
        http.send("PUT", path, &[(VCLOCK, read.header(VCLOCK))], "later").await.expect(204);
    }
    http.delete(path).await.expect(204);
}

#[track_caller]
fn assert_final(reply: Reply, kind: &str) {
    assert!(!reply.headers.contains_key(ID) && !reply.text().contains("Nothing was"), "{reply:?}");
    assert_eq!(reply.expect_saying(409, "read the key").header(KIND), kind);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_that_the_key_has_forgotten_is_neither_applied_nor_called_a_failure() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let [put, conditional, delete] = [1, 2, 3].map(dated_id);
    http.send("PUT", ALICE, &[(ID, &put), FIRST], "figs").await.expect(204);
    let read = http.get(ALICE).await;
    let if_match = ("If-Match", read.header("ETag"));
    http.send("PUT", ALICE, &[(ID, &conditional), FIRST, if_match], "milk").await.expect(204);
    http.send("DELETE", ALICE, &[(ID, &delete), FIRST], "").await.expect(204);
    http.send("DELETE", ALICE, &[(ID, &dated_id(4)), FIRST], "").await.expect(404);
    outlast_the_memory_of(http, ALICE).await;
    // The nodes have the dropped ids only in memory.
    cluster.kill_all();
    cluster.restart_all().await;

    let http = cluster.http(1);
    assert_final(http.send("PUT", ALICE, &[(ID, &put)], "figs").await, "request_forgotten");
    assert_final(http.send("PUT", ALICE, &[(ID, &conditional), if_match], "milk").await, "request_forgotten");
    assert_final(http.send("DELETE", ALICE, &[(ID, &delete)], "").await, "request_forgotten");
    let writes = json!({ "writes": [{ "key": "alice", "value": "figs", "idempotency_key": put }] }).to_string();
    let bulk = http.send("POST", "/v1/put-many?bucket=carts", &[], writes).await.json();
    assert_eq!(bulk["results"][0]["error"]["kind"], "request_forgotten");
    http.get(ALICE).await.expect(404);

    let old = "57a1d0c5000000000001000000000001";
    assert_final(http.send("DELETE", "/buckets/carts/keys/reaped", &[(ID, old)], "").await, "request_forgotten");
    http.send("PUT", ALICE, &[(ID, old), FIRST], "a first attempt").await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_idempotency_key_of_a_user_is_remembered_from_its_first_attempt() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let order = [(ID, "order-17")];
    http.send("PUT", ALICE, &order, "figs").await.expect(204);
    http.send("POST", VIEWS, &order, "100").await.expect(204);
    outlast_the_memory_of(http, ALICE).await;
    for _ in 0..12 {
        http.send("POST", VIEWS, &[], "1").await.expect(204);
    }
    cluster.http(2).send("PUT", ALICE, &order, "figs").await.expect(204);
    cluster.http(2).send("POST", VIEWS, &order, "100").await.expect(204);
    http.get(ALICE).await.expect(404);
    assert_eq!(http.get(VIEWS).await.json()["value"], 112);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_fails_if_a_restore_may_have_undone_its_write() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let cli = Cli(Starling::of(&cluster));
    let http = cluster.http(1);
    let target = cli.0.home().join("backups").display().to_string();
    let kept = || http.send("PUT", "/buckets/carts/keys/bob", &[(ID, "kept")], "tea");
    kept().await.expect(204);
    http.send("POST", VIEWS, &[], "1").await.expect(204);
    cli.json(0, &format!("backup create {target}"));
    // Each restore counts, and not only the first.
    for id in [dated_id(1), "order-17".to_owned(), "0123456789abcdef0123456789abcdef".to_owned()] {
        let first = [(ID, id.as_str()), FIRST];
        let headers = if id.starts_with("57a1d0c5") { &first[..] } else { &first[..1] };
        let writes = [("PUT", ALICE), ("POST", VIEWS)];
        for (method, path) in writes {
            http.send(method, path, headers, "5").await.expect(204);
            http.send(method, path, &[(ID, &id)], "5").await.expect(204);
        }
        cli.json(0, &format!("restore {target} --replace -y"));
        for (method, path) in writes {
            let refused = http.send(method, path, &[(ID, &id)], "5").await.expect_saying(409, "before a restore");
            assert_final(refused, "request_forgotten");
        }
    }
    kept().await.expect(204);
    http.get(ALICE).await.expect(404);
    assert_eq!(http.get(VIEWS).await.json()["value"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_an_increment_is_only_confirmed() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let [sent, lost] = [1, 2].map(dated_id);
    http.send("POST", VIEWS, &[(ID, &sent), FIRST], "5").await.expect(204);
    cluster.http(2).send("POST", VIEWS, &[(ID, &sent)], "5").await.expect(204);
    assert_final(http.send("POST", VIEWS, &[(ID, &lost)], "5").await, "request_forgotten");
    assert_eq!(http.get(VIEWS).await.json()["value"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_an_addition_is_only_confirmed_unless_it_is_sloppy() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let [sent, lost] = [1, 2].map(dated_id);
    http.send("POST", TAGS, &[(ID, &sent), FIRST], r#"{"add":"a"}"#).await.expect(204);
    cluster.http(2).send("POST", TAGS, &[(ID, &sent)], r#"{"add":"a"}"#).await.expect(204);
    assert_final(http.send("POST", TAGS, &[(ID, &lost)], r#"{"add":"b"}"#).await, "request_forgotten");
    assert_eq!(http.get(TAGS).await.json()["value"], json!(["a"]));

    http.send("POST", &format!("{TAGS}?sloppy=true"), &[(ID, &lost)], r#"{"add":"b"}"#).await.expect(204);
    http.send("POST", TAGS, &[(ID, "order-17"), RETRY], r#"{"add":"c"}"#).await.expect(204);
    assert_eq!(http.get(TAGS).await.json()["value"], json!(["a", "b", "c"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_removal_is_only_confirmed_unless_it_has_a_context_or_is_sloppy() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let [sent, lost, with_context, sloppy] = [1, 2, 3, 4].map(dated_id);
    assert_final(http.send("DELETE", TAGS, &[(ID, &lost)], "").await, "request_forgotten");
    http.send("POST", TAGS, &[], r#"{"add_all":["a","b","c"]}"#).await.expect(204);
    http.send("POST", TAGS, &[(ID, &sent), FIRST], r#"{"remove":"a"}"#).await.expect(204);
    cluster.http(2).send("POST", TAGS, &[(ID, &sent)], r#"{"remove":"a"}"#).await.expect(204);
    for path in [TAGS.to_owned(), format!("{TAGS}?pr=all")] {
        assert_final(http.send("POST", &path, &[(ID, &lost)], r#"{"remove":"b"}"#).await, "request_forgotten");
        assert_final(http.send("DELETE", &path, &[(ID, &lost), RETRY], "").await, "request_forgotten");
    }
    let read = http.get(TAGS).await.json();
    assert_eq!(read["value"], json!(["b", "c"]));

    let removal = json!({ "remove": "b", "context": read["context"] }).to_string();
    http.send("POST", TAGS, &[(ID, &with_context)], removal).await.expect(204);
    assert_eq!(http.get(TAGS).await.json()["value"], json!(["c"]));
    http.send("DELETE", &format!("{TAGS}?sloppy=true"), &[(ID, &sloppy)], "").await.expect(204);
    http.get(TAGS).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conditional_write_that_meets_a_rival_is_stored_and_its_retry_does_not_win() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let client = cluster.client().await;
    let [first, second, _] = cluster.primaries(&client, "carts", "alice")[..] else { panic!("three primaries") };
    let read = cluster.http(first).put(&format!("{ALICE}?w=all&returnbody=true"), "figs").await.expect(200);
    let if_match = ("If-Match", read.header("ETag"));
    cluster.kill(first);
    cluster.http(second).send("PUT", ALICE, &[if_match], "winner").await.expect(204);
    cluster.restart(first).await;

    // With r=1, the node that has missed the winner checks the condition only on its own copy.
    let loser = [if_match, (ID, "loser")];
    assert_final(cluster.http(first).send("PUT", &format!("{ALICE}?r=1"), &loser, "loser").await, "concurrent_write");
    for index in [first, second] {
        assert_final(cluster.http(index).send("PUT", ALICE, &loser, "loser").await, "concurrent_write");
    }
    let siblings = cluster.http(second).send("GET", ALICE, &[("Accept", "multipart/mixed")], "").await;
    siblings.expect_saying(300, "winner").expect_saying(300, "loser");
}
