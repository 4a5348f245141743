//! Request ids: a repeated write stays one write, whichever node gets it.

use std::future::IntoFuture as _;
use std::time::Duration;

use futures::TryStreamExt as _;
use starling_checker::Assertion::{AcknowledgedWriteLost, FailedWriteVisible, ReplicasDiffer, Resurrected, ShownTwice};
use starling_client::scan::Entry;
use starling_client::{Bucket, new_request_id};
use starling_core::ids::RequestId;
use starling_core::object::Value;
use starling_core::request::{MAX_RECEIPTS, RING_SIZE};
use starling_proto::data::{PutRequest, RequestError};
use starling_proto::strict::REQUEST_FORGOTTEN;
use starling_tests::{Cluster, PATIENT_NODES, Recorder, eventually, level, put_request, short_or_soak, texts};

/// More writes than a key remembers.
const LATER_WRITES: i64 = 10;

#[tokio::test(flavor = "multi_thread")]
async fn a_request_repeated_at_any_node_adds_no_sibling() {
    let mut cluster = Cluster::start(5).await;
    let client = cluster.patient_client().await;
    let recorder = Recorder::default();
    let session = recorder.session(&client);
    let bucket = session.bucket("carts");
    let primaries = cluster.primaries(&client, "carts", "alice");
    let request = RequestId(0x51);
    bucket.put("alice", "apples").request(request).pw(level("all")).await.unwrap();
    for index in 1..=5 {
        let forwarded = forwarded_by(&cluster, index).await;
        // A node that forwards the write to a second primary takes the duplicate for its own, and does not set
        // `repeated`.
        let again = eventually("the write is forwarded at most once", || async {
            let before = forwarded_by(&cluster, index).await;
            let again =
                session.put_at(cluster.address(index), put_request("carts", "alice", "apples", request)).await.unwrap();
            let times = forwarded_by(&cluster, index).await - before;
            if times <= 1 { Ok(again) } else { Err(format!("{times} times")) }
        })
        .await;
        assert!(again.repeated, "through n{index}");
        let coordinator = cluster.index_of(&client, again.replicas[0].node);
        if primaries.contains(&index) {
            assert_eq!(coordinator, index, "a primary coordinates it itself");
        } else {
            assert!(
                primaries.contains(&coordinator),
                "n{index} has forwarded it to n{coordinator}, which is no primary"
            );
            assert!(forwarded_by(&cluster, index).await > forwarded, "n{index} has forwarded it");
        }
    }
    let read = bucket.get("alice").r(level("all")).await.unwrap();
    assert_eq!(texts(&read), ["apples"]);
    assert_eq!(read.clock().entries().map(|(_, counter)| counter).sum::<u64>(), 1, "one dot was minted");
    recorder.judge_without_read_repair(&mut cluster, &[ShownTwice, AcknowledgedWriteLost, ReplicasDiffer]).await;
}

async fn forwarded_by(cluster: &Cluster, index: usize) -> u64 {
    cluster.status(index).await.unwrap().counters["writes_forwarded"]
}

/// The coordinator stores the write and is paused before it can answer. The client repeats the write at another node. Then the
/// first coordinator resumes and continues.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_without_a_reply_is_retried_at_another_node_and_adds_no_sibling() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    for round in 0..short_or_soak(3, 60) {
        let key = format!("dora {round}");
        let primaries = cluster.primaries(&client, "carts", &key);
        let coordinator = primaries[0];
        let writer = recorder.session(&cluster.client().await).bucket("carts");
        // While the other primaries are paused, the coordinator lacks a quorum and cannot answer.
        cluster.pause(primaries[1]);
        cluster.pause(primaries[2]);
        let writing = tokio::spawn(writer.put(key.clone(), "dates").w(level("2")).into_future());
        eventually("the coordinator has stored the write", || async {
            let own = cluster.own_copy(&client, coordinator, "carts", &key).await.map_err(|error| error.to_string())?;
            if own.is_found() { Ok(()) } else { Err("it holds nothing".to_owned()) }
        })
        .await;
        cluster.pause(coordinator);
        cluster.resume(primaries[1]);
        cluster.resume(primaries[2]);
        let stored = writing.await.unwrap().unwrap();
        assert_ne!(stored.via(), cluster.address(coordinator), "another node has answered");
        cluster.resume(coordinator);

        let bucket = recorder.session(&client).bucket("carts");
        let read = bucket.get(key.clone()).r(level("all")).wait_for_repair(true).await.unwrap();
        assert_eq!(texts(&read), ["dates"]);
    }
    recorder.judge_without_read_repair(&mut cluster, &[ShownTwice, AcknowledgedWriteLost, ReplicasDiffer]).await;
}

/// The coordinator crashes before it replicates the write. The next coordinator mints another dot for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_dots_of_two_coordinators_is_shown_once() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&client).bucket("carts");
    let primaries = cluster.primaries(&client, "carts", "bob");
    let request = RequestId(0x52);
    // Only the first coordinator stores the write before it crashes.
    cluster.kill(primaries[1]);
    cluster.kill(primaries[2]);
    bucket.put("bob", "beans").request(request).w(level("1")).await.unwrap();
    cluster.kill(primaries[0]);
    cluster.restart(primaries[1]).await;
    cluster.restart(primaries[2]).await;
    bucket.put("bob", "beans").request(request).w(level("2")).await.unwrap();
    cluster.restart(primaries[0]).await;

    let read = bucket.get("bob").r(level("all")).wait_for_repair(true).await.unwrap();
    let counters: Vec<u64> = read.clock().entries().map(|(_, counter)| counter).collect();
    assert_eq!(counters, [1, 1], "each coordinator has minted a dot");
    assert_eq!(texts(&read), ["beans"], "two dots of one request are one value");
    bucket.put("bob", "broad beans").context(read.context()).w(level("all")).await.unwrap();
    recorder
        .judge_without_read_repair(&mut cluster, &[ShownTwice, AcknowledgedWriteLost, Resurrected, ReplicasDiffer])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_id_cannot_be_reused_for_another_value() {
    let mut cluster = Cluster::start(3).await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    let request = RequestId(0x53);
    bucket.put("carol", "corn").request(request).await.unwrap();
    let refused = bucket.put("carol", "cabbage").request(request).await.unwrap_err();
    assert!(matches!(refused, starling_client::ClientError::Invalid(_)), "{refused}");
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, FailedWriteVisible]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_attempts_of_one_write_count_as_one_sibling_in_the_metrics() {
    let cluster = Cluster::start_with_relay(2).await;
    let (path, id) = ("/buckets/carts/keys/alice", [("Idempotency-Key", "order-17")]);
    cluster.cut(&[1]);
    for index in [1, 2] {
        cluster.http(index).send("PUT", &format!("{path}?w=1"), &id, "figs").await.expect(204);
    }
    cluster.heal();
    let http = cluster.http(1);
    eventually("both attempts are read", || async {
        let status = http.get(&format!("{path}?r=all")).await.status;
        if status == 200 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    assert_eq!(http.metric("starling_read_siblings_sum").await, 1.0);
}

/// n3 has missed all writes, so only a read of a majority tells it that the retry may be old.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_retry_of_a_put_is_refused_and_revives_no_deleted_value() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    cluster.kill(3);
    let profiles = cluster.patient_client().await.bucket("profiles").unwrap();
    let request = profiles.put("ann", "old address").await.unwrap().request();
    update_often_and_delete(&profiles, "ann").await;
    // n1 and n2 have the dropped ids only in memory.
    cluster.kill(1);
    cluster.kill(2);
    cluster.restart_all().await;

    let refused = cluster.direct(3).await.put(put_request("profiles", "ann", "old address", request)).await;
    assert!(matches!(&refused, Err(RequestError::Other(other)) if other.kind == REQUEST_FORGOTTEN), "{refused:?}");
    let refused = profiles.put("ann", "old address").request(request).send().await.unwrap_err();
    assert_eq!(refused.code(), Some(REQUEST_FORGOTTEN), "{refused}");
    assert!(!profiles.get("ann").r(level("all")).await.unwrap().is_found());
    profiles.put("ann", "new address").await.expect("a first attempt is never refused");
}

async fn update_often_and_delete(bucket: &Bucket, key: &'static str) {
    for number in 0..LATER_WRITES {
        bucket.update(key, |_| format!("address {number}")).await.unwrap();
    }
    bucket.delete(key).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_of_an_increment_is_confirmed_or_refused_and_never_counts() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let views = cluster.patient_client().await.counters("views").unwrap();
    let first = views.add("home", 100).w(level("all"));
    let request = first.request_id();
    first.await.unwrap();
    assert_eq!(views.add("home", 100).request(request).await.unwrap().value, Some(100));
    for _ in 0..LATER_WRITES {
        views.add("home", 1).await.unwrap();
    }
    for index in 1..=3 {
        cluster.kill(index);
        let views = cluster.patient_client().await.counters("views").unwrap();
        let refused = views.add("home", 100).request(request).await.unwrap_err();
        assert_eq!(refused.code(), Some(REQUEST_FORGOTTEN), "without n{index}: {refused}");
        cluster.restart(index).await;
    }
    assert_eq!(views.get("home").r(level("all")).await.unwrap().value, 100 + LATER_WRITES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_own_id_is_recognised_after_many_later_writes() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let client = cluster.patient_client().await;
    let order = RequestId(17);
    let profiles = client.bucket("profiles").unwrap();
    profiles.put("ann", "old address").request(order).await.unwrap();
    update_often_and_delete(&profiles, "ann").await;
    assert!(profiles.put("ann", "old address").request(order).await.unwrap().was_repeated());
    assert!(!profiles.get("ann").await.unwrap().is_found());

    let views = client.counters("views").unwrap();
    views.add("home", 100).request(order).await.unwrap();
    for _ in 0..LATER_WRITES {
        views.add("home", 1).await.unwrap();
    }
    views.add("home", 100).request(order).await.unwrap();
    assert_eq!(views.get("home").await.unwrap().value, 100 + LATER_WRITES);
}

/// Anti-entropy is off, so each kind of read is the first to merge the copy of the node that returns.
#[tokio::test(flavor = "multi_thread")]
async fn first_attempts_that_only_an_absent_node_has_stored_stay_hidden_after_many_retries() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let client = cluster.patient_client().await;
    let buckets = ["read", "listed", "scanned"].map(|name| client.bucket(name).unwrap());
    cluster.kill_noticed(&[2, 3]).await;
    let mut writes = Vec::new();
    for bucket in &buckets {
        for value in (0..MAX_RECEIPTS + RING_SIZE).map(|number| number.to_string()) {
            let first = bucket.put("top", value.clone()).w(level("one"));
            writes.push((bucket, value, first.request_id()));
            first.await.unwrap();
        }
    }
    cluster.kill(1);
    cluster.restart(2).await;
    cluster.restart(3).await;
    for (bucket, value, request) in writes {
        let context = bucket.get("top").await.unwrap().context();
        bucket.put("top", value).context(context).request(request).await.unwrap();
    }
    for bucket in &buckets {
        bucket.delete("top").await.unwrap();
    }

    cluster.restart(1).await;
    let [read, listed, scanned] = buckets;
    assert_eq!(texts(&read.get("top").r(level("all")).await.unwrap()), [""; 0]);
    assert!(listed.keys().listing().await.unwrap().found.keys.is_empty());
    let entries: Vec<Entry> = scanned.scan().ordered(None).try_concat().await.unwrap();
    assert!(entries.is_empty());
}

/// The first key keeps the receipt of its put. The other keys have so many retries that only the log has the first receipts.
#[tokio::test(flavor = "multi_thread")]
async fn puts_of_a_whole_set_that_only_an_absent_node_has_stored_bring_back_no_removed_element() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let client = cluster.patient_client().await;
    let many = MAX_RECEIPTS + RING_SIZE;
    let buckets =
        [("once", 1), ("read", many), ("scanned", many)].map(|(name, puts)| (client.sets(name).unwrap(), puts));
    cluster.kill_noticed(&[2, 3]).await;
    let mut writes = Vec::new();
    for (sets, puts) in &buckets {
        for number in 0..*puts {
            let elements: Vec<String> = (0..2 * RING_SIZE).map(|element| format!("{number}.{element}")).collect();
            let json = serde_json::to_string(&elements).unwrap();
            let first = sets.as_bucket().put("top", json.clone()).w(level("one"));
            writes.push((sets, json, first.request_id()));
            first.await.unwrap();
        }
    }
    cluster.kill(1);
    cluster.restart(2).await;
    cluster.restart(3).await;
    for (sets, json, request) in writes {
        sets.as_bucket().put("top", json).request(request).await.unwrap();
    }
    for (sets, _) in &buckets {
        sets.delete("top").await.unwrap();
    }

    cluster.restart(1).await;
    let [(once, _), (read, _), (scanned, _)] = buckets;
    for sets in [once, read] {
        assert_eq!(Vec::from_iter(sets.get("top").r(level("all")).await.unwrap().value), [""; 0]);
    }
    let entries: Vec<Entry> = scanned.as_bucket().scan().ordered(None).try_concat().await.unwrap();
    assert!(entries.is_empty());
}

/// n1 misses all retries, so only the other nodes have logged the receipt of the delete.
#[tokio::test(flavor = "multi_thread")]
async fn the_late_first_attempt_of_a_delete_removes_no_later_value_at_any_quorum() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let bucket = cluster.patient_client().await.bucket("carts").unwrap();
    bucket.put("top", "first").await.unwrap();
    cluster.kill_noticed(&[1]).await;
    let request = new_request_id();
    bucket.delete("top").request(request).await.unwrap();
    for number in 0..MAX_RECEIPTS + RING_SIZE {
        let context = bucket.get("top").await.unwrap().context();
        bucket.put("top", number.to_string()).context(context).request(new_request_id()).await.unwrap();
    }
    let latest = texts(&bucket.get("top").await.unwrap());

    cluster.restart(1).await;
    for w in ["one", "quorum"] {
        let mut late = PutRequest { value: Value::Tombstone, w: level(w), ..put_request("carts", "top", "", request) };
        late.options.first_attempt = true;
        let answer = cluster.direct(1).await.put(late).await;
        assert!(answer.is_err() || answer.is_ok_and(|reply| reply.repeated), "w={w}");
        assert_eq!(texts(&bucket.get("top").r(level("all")).await.unwrap()), latest, "w={w}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_whose_clock_is_far_ahead_can_write_but_cannot_retry() {
    let cluster = Cluster::start(1).await;
    let ahead = |number| RequestId::dated(new_request_id().date().unwrap().after(Duration::from_hours(1)), number);
    let mut first = put_request("carts", "top", "figs", ahead(1));
    first.options.first_attempt = true;
    cluster.direct(1).await.put(first).await.unwrap();

    let bucket = cluster.patient_client().await.bucket("carts").unwrap();
    let refused = bucket.put("top", "milk").request(ahead(2)).send().await.unwrap_err();
    assert_eq!(refused.code(), Some(REQUEST_FORGOTTEN), "{refused}");
    assert!(refused.to_string().contains("correct the client's clock"), "{refused}");
    assert_eq!(texts(&bucket.get("top").await.unwrap()), ["figs"]);
}
