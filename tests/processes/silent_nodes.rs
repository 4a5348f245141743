//! Requests leave a silent node early, and the attempts that stay behind do no harm when the node wakes.

use std::time::Duration;

use starling_client::{Bucket, Client};
use starling_core::ids::RequestId;
use starling_core::layout::BucketRules;
use starling_core::object::{SiblingMode, Value};
use starling_core::request::RING_SIZE;
use starling_proto::control::InjectedFaults;
use starling_proto::data::PutRequest;
use starling_tests::{Cluster, eventually, level, put_request, texts};

const ALICE: &str = "/buckets/carts/keys/alice";

#[tokio::test(flavor = "multi_thread")]
async fn a_client_leaves_a_frozen_node_before_its_patience_ends() {
    let mut cluster = Cluster::start(3).await;
    let client = client_that_only_hedges(&cluster).await;
    let bucket = client.bucket("carts").unwrap();
    overwrite(&bucket, 60).await;
    let frozen = cluster.primaries(&client, "carts", "alice")[0];
    cluster.pause(frozen);
    let read = bucket.get("alice").await.unwrap();
    bucket.put("alice", "hedged").context(read.context()).await.unwrap();
    let last = overwrite(&bucket, 3 * RING_SIZE).await;
    cluster.resume(frozen);
    assert_eq!(texts(&bucket.get("alice").r(level("all")).await.unwrap()), [last]);
}

#[tokio::test(flavor = "multi_thread")]
async fn puts_are_hedged_when_a_node_answers_gets_but_its_disk_hangs() {
    let cluster = Cluster::start_with_flags(5, &["--chaos"]).await;
    let client = client_that_only_hedges(&cluster).await;
    let bucket = client.bucket("carts").unwrap();
    overwrite(&bucket, 60).await;
    let faulty = cluster.primaries(&client, "carts", "alice")[0];
    let hangs = InjectedFaults { slow_disk: Duration::from_secs(600), ..InjectedFaults::default() };
    cluster.control(faulty).await.unwrap().inject_faults(Some(hangs), Duration::from_secs(60)).await.unwrap();
    let last = overwrite(&bucket, 3).await;
    assert_eq!(cluster.http(faulty).get(ALICE).await.expect(200).text(), last);
}

/// The late request stands for a first attempt that has waited, unparsed, in the socket of a frozen node.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_first_attempt_neither_returns_nor_deletes_later_values() {
    let mut cluster = Cluster::start(3).await;
    let bucket = cluster.client().await.bucket("carts").unwrap();
    let put = put_request("carts", "alice", "figs", RequestId(1));
    let delete = PutRequest { value: Value::Tombstone, request_id: RequestId(2), ..put.clone() };
    for first in [put, delete] {
        cluster.pause(1);
        let mut retry = first.clone();
        retry.options.is_retry = true;
        cluster.direct(2).await.put(retry).await.unwrap();
        let last = overwrite(&bucket, 3 * RING_SIZE).await;
        cluster.resume(1);
        cluster.wait_noticed_alive(1).await;
        cluster.direct(1).await.put(first).await.unwrap();
        assert_eq!(texts(&bucket.get("alice").r(level("all")).await.unwrap()), [last]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_a_receipt_never_writes_again() {
    let cluster = Cluster::start(1).await;
    let (bucket, http) = (cluster.client().await.bucket("carts").unwrap(), cluster.http(1));
    let for_receipt = format!("{ALICE}?receipt_only=true");
    let [absent, recent, forgotten] = ["absent", "recent", "forgotten"].map(|id| [("Idempotency-Key", id)]);
    http.send("DELETE", ALICE, &absent, "").await.expect(404);
    http.send("DELETE", &for_receipt, &absent, "").await.expect(400);
    http.send("PUT", ALICE, &recent, "figs").await.expect(204);
    http.send("PUT", &for_receipt, &recent, "figs").await.expect(204);
    http.send("PUT", ALICE, &forgotten, "figs").await.expect(204);
    let last = overwrite(&bucket, RING_SIZE + 1).await;
    http.send("PUT", &for_receipt, &forgotten, "milk").await.expect(400);
    http.send("PUT", &for_receipt, &forgotten, "figs").await.expect(204);
    http.send("DELETE", &for_receipt, &absent, "").await.expect(400);
    // These are the late hedges of the writes that have a receipt.
    http.send("PUT", ALICE, &forgotten, "figs").await.expect(204);
    http.send("PUT", ALICE, &recent, "figs").await.expect(204);
    assert_eq!(texts(&bucket.get("alice").await.unwrap()), [last]);
    for bucket_type in ["strict", "sets"] {
        http.send("DELETE", &format!("/types/{bucket_type}{for_receipt}"), &absent, "").await.expect(400);
    }
    assert!(http.delete(&for_receipt).await.expect(400).text().contains("needs the Idempotency-Key"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_late_hedge_of_a_delete_that_found_no_value_spares_later_values() {
    let rules = BucketRules { replicas: None, mode: SiblingMode::LastWriteWins };
    let cluster = Cluster::start_with_buckets(1, [("carts".parse().unwrap(), rules)].into()).await;
    let (bucket, http) = (cluster.client().await.bucket("carts").unwrap(), cluster.http(1));
    let stored = http.send("PUT", ALICE, &[], "figs").await.expect(204);
    http.delete(ALICE).await.expect(204);
    let hedge = [
        ("Idempotency-Key", "order-17"),
        ("X-Riak-Vclock", stored.header("X-Riak-Vclock")),
        ("X-Starling-Retry", "true"),
    ];
    http.send("DELETE", ALICE, &hedge[..2], "").await.expect(404);
    http.send("DELETE", ALICE, &hedge, "").await.expect(204);
    let last = overwrite(&bucket, 3 * RING_SIZE).await;
    http.send("DELETE", &format!("{ALICE}?receipt_only=true"), &hedge[..2], "").await.expect(204);
    http.send("DELETE", ALICE, &hedge, "").await.expect(204);
    assert_eq!(texts(&bucket.get("alice").await.unwrap()), [last]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_receipts_refuses_a_request_for_a_receipt() {
    let cluster = Cluster::start_with_flags(1, &["--retry-receipts", "off"]).await;
    let id = [("Idempotency-Key", "order-17")];
    cluster.http(1).send("PUT", ALICE, &id, "figs").await.expect(204);
    cluster.http(1).send("PUT", &format!("{ALICE}?receipt_only=true"), &id, "figs").await.expect(400);
}

/// The first delete finds no value, so only its retry writes a tombstone.
#[tokio::test(flavor = "multi_thread")]
async fn a_hedge_in_a_frozen_node_does_no_harm_after_the_write_was_repeated_at_the_winner() {
    let mut cluster = Cluster::start(3).await;
    let bucket = cluster.client().await.bucket("carts").unwrap();
    for (method, body, status) in [("DELETE", "", 404), ("PUT", "figs", 204)] {
        let marked = [("Idempotency-Key", method), ("X-Starling-Retry", "true")];
        let mut frozen = cluster.http(2).connect().await.unwrap();
        cluster.pause(2);
        let hedge = tokio::spawn(async move { frozen.send(method, ALICE, &marked, body).await });
        cluster.http(1).send(method, ALICE, &marked[..1], body).await.expect(status);
        cluster.http(1).send(method, ALICE, &marked, body).await.expect(204);
        let last = overwrite(&bucket, 3 * RING_SIZE).await;
        cluster.resume(2);
        drop(hedge.await.unwrap());
        cluster.wait_noticed_alive(2).await;
        assert_eq!(texts(&bucket.get("alice").r(level("all")).await.unwrap()), [last.as_str()]);
        // The woken node may have read the hedge before the later writes. This copy certainly comes after them.
        cluster.http(1).send(method, ALICE, &marked, body).await.expect(204);
        assert_eq!(texts(&bucket.get("alice").r(level("all")).await.unwrap()), [last]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_attempt_that_only_its_coordinator_has_synced_returns_only_without_a_receipt() {
    // A user's own key gets a receipt even without the mark. These digits are a key that an older client has made.
    let generated = "0123456789abcdef0123456789abcdef";
    for (key, is_marked, siblings) in [(generated, "true", 1), (generated, "false", 2), ("order-17", "false", 1)] {
        let mut cluster = Cluster::start_with_relay(3).await;
        let (id, mark) = (("Idempotency-Key", key), ("X-Starling-Retry", is_marked));
        cluster.cut(&[1]);
        cluster.http(1).send("PUT", &format!("{ALICE}?w=1"), &[id], "figs").await.expect(204);
        cluster.kill(1);
        cluster.http(2).send("PUT", ALICE, &[id, mark], "figs").await.expect(204);
        let last = overwrite(&cluster.client_reaching(&[2, 3]).await.bucket("carts").unwrap(), 3 * RING_SIZE).await;
        cluster.kill_all();
        cluster.heal();
        cluster.restart_all().await;
        let read = cluster.client().await.bucket("carts").unwrap().get("alice").r(level("all")).await.unwrap();
        assert!(texts(&read).contains(&last));
        assert_eq!(texts(&read).len(), siblings);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_keeps_its_context_after_two_coordinators_have_applied_its_write() {
    let cluster = Cluster::start_with_relay(3).await;
    cluster.cut(&[1]);
    let first = cluster.client_reaching(&[1]).await.bucket("carts").unwrap();
    let stored = first.put("alice", "figs").request(RequestId(1)).w(level("1")).await.unwrap();
    let second = cluster.client_reaching(&[2, 3]).await.bucket("carts").unwrap();
    second.put("alice", "figs").request(RequestId(1)).await.unwrap();
    cluster.heal();
    let bucket = cluster.patient_client().await.bucket("carts").unwrap();
    eventually("all replicas have both attempts", || async {
        bucket.get("alice").r(level("all")).wait_for_repair(true).await.map_err(|error| error.to_string())
    })
    .await;
    assert!(bucket.put("alice", "milk").context(stored.context()).await.unwrap().context().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstone_gc_removes_a_deleted_key_with_a_hidden_hedge() {
    let flags = ["--expiry-margin", "2s", "--reap-after", "3s", "--anti-entropy-interval", "1s"];
    let mut cluster = Cluster::start_with_flags(3, &flags).await;
    let marked = [("Idempotency-Key", "order-17"), ("X-Starling-Retry", "true")];
    cluster.http(1).put("/buckets/carts/keys/bob?w=all", "n1 has met its peers").await.expect(204);
    cluster.kill(2);
    cluster.kill(3);
    cluster.http(1).send("PUT", &format!("{ALICE}?w=1"), &marked, "figs").await.expect(204);
    cluster.kill(1);
    cluster.restart(2).await;
    cluster.http(2).send("PUT", &format!("{ALICE}?w=1"), &marked[..1], "figs").await.expect(204);
    cluster.http(2).delete(&format!("{ALICE}?r=1&w=1")).await.expect(204);
    cluster.restart(1).await;
    cluster.restart(3).await;
    let bucket = cluster.client().await.bucket("carts").unwrap();
    eventually("the key is removed", || async {
        let read = bucket.get("alice").r(level("all")).await.map_err(|error| error.to_string())?;
        assert!(!read.is_found());
        read.context().map_or(Ok(()), |_| Err("the key still has a context".to_owned()))
    })
    .await;
}

/// The patience is longer than the timeout, so only a hedge can reach a second node.
async fn client_that_only_hedges(cluster: &Cluster) -> Client {
    let client = Client::builder(cluster.addresses().to_vec());
    client.patience(Duration::from_secs(25)).timeout(Duration::from_secs(20)).connect().await.unwrap()
}

/// Replaces the value again and again, and returns the last value.
async fn overwrite(bucket: &Bucket, times: usize) -> String {
    for number in 1..=times {
        let read = bucket.get("alice").await.unwrap();
        bucket.put("alice", number.to_string()).context(read.context()).await.unwrap();
    }
    times.to_string()
}
