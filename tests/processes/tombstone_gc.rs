//! Deleted keys stay deleted, and tombstone GC removes every trace of them (R11), even if nodes fail, join, leave or are
//! replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use starling_checker::Assertion::{AcknowledgedWriteLost, DeleteUndone, ReplicasDiffer, StaleRead};
use starling_core::change::Change;
use starling_tests::{
    Bucket, Cluster, PATIENT_NODES, Recorder, Starling, eventually, level, list, rate_limit, short_or_soak, text,
};
use tokio::task::JoinSet;

const BUCKET: &str = "carts";
/// With these flags, handoff is almost disabled, anti-entropy runs often, and tombstone GC starts early, though not
/// before clients have stopped retrying their deletes. A deleted key with the hidden attempt of a hedged put is removed
/// like an expired key, so it needs a short `expiry_margin` too.
const FLAGS: [&str; 8] =
    ["--max-hints-per-node", "1", "--reap-after", "6s", "--expiry-margin", "6s", "--anti-entropy-interval", "1s"];

fn key(n: usize) -> String {
    format!("k{n}")
}

async fn put_all(bucket: &Bucket, value: &str, keys: usize) {
    for n in 0..keys {
        bucket.put(key(n), format!("{n} {value}")).w(level("all")).await.unwrap();
    }
}

async fn delete_all(bucket: &Bucket, keys: usize) {
    for n in 0..keys {
        let got = bucket.get(key(n)).pr(level("quorum")).await.unwrap();
        bucket.delete(key(n)).context(got.context()).pw(level("quorum")).await.unwrap();
    }
}

/// Clients that put, read and delete keys of their own until the test ends. The checker sees each answer.
struct Clients {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Clients {
    fn start(bucket: &Bucket) -> Clients {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for number in 0..short_or_soak(4, 16) {
            let (bucket, stop) = (bucket.clone(), Arc::clone(&stop));
            tasks.spawn(async move {
                let mut round = 0;
                let mut rate_limit = rate_limit();
                while !stop.load(Ordering::Relaxed) {
                    rate_limit.tick().await;
                    round += 1;
                    let key = format!("client{number}.{}", round % 10);
                    let put = bucket.put(key.clone(), format!("round {round} of {number}"));
                    drop(put.pw(level("quorum")).await);
                    if let Ok(got) = bucket.get(key.clone()).pr(level("quorum")).await {
                        drop(bucket.delete(key.clone()).context(got.context()).pw(level("quorum")).await);
                    }
                    drop(bucket.get(key).pr(level("quorum")).await);
                }
            });
        }
        Clients { stop, tasks }
    }

    async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
    }
}

/// Waits until these nodes hold neither values nor tombstones of the keys.
async fn wait_for_gc(cluster: &Cluster, nodes: &[usize], keys: usize) {
    let bucket = cluster.client().await.bucket(BUCKET).unwrap();
    for n in 0..keys {
        cluster.wait_collected(nodes, &bucket, &key(n)).await;
    }
}

async fn verify_nodes(cluster: &Cluster, nodes: &[usize]) {
    for index in nodes {
        cluster.verify(*index).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstones_are_kept_until_a_replica_that_was_down_returns() {
    let mut cluster = Cluster::start_with_flags(4, &FLAGS).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let recorder = Recorder::default();
    recorder.allow_tombstone_gc();
    let bucket = recorder.session(&client).bucket(BUCKET);
    let keys = short_or_soak(60, 1000);
    put_all(&bucket, "apples", keys).await;
    cluster.kill(4);
    let clients = Clients::start(&bucket);
    delete_all(&bucket, keys).await;

    eventually("tombstone GC waits for n4", || async {
        let report = starling.json(0, &["tombstones"]);
        let waits = |round: &serde_json::Value| list(&round["waits_for"]).iter().any(|member| member["node"] == "n4");
        if list(&report["rounds"]).iter().any(waits) { Ok(()) } else { Err(report.to_string()) }
    })
    .await;
    cluster.kill(1);
    cluster.restart(1).await;
    cluster.restart(4).await;
    clients.stop().await;
    wait_for_gc(&cluster, &[1, 2, 3, 4], keys).await;
    eventually("no tombstone is pending", || async {
        let report = starling.json(0, &["tombstones"]);
        if report["pending"] == 0 && list(&report["silent"]).is_empty() { Ok(()) } else { Err(report.to_string()) }
    })
    .await;
    recorder.judge(&mut cluster, &[StaleRead, DeleteUndone, ReplicasDiffer]).await;
    verify_nodes(&cluster, &[1, 2, 3, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_in_one_group_is_removed_in_large_rounds_while_appends_continue() {
    const EXPIRED: usize = 2_000;
    let mut cluster = Cluster::builder(3).partitions(8).flags(&PATIENT_NODES).start().await;
    let bucket = cluster.patient_client().await.ordered(BUCKET).unwrap();
    let puts = bucket.put_many((0..EXPIRED).map(|n| (format!("g/{n:04}"), "old")));
    for stored in puts.each(|put| put.ttl(Duration::from_secs(1)).pw(level("all"))).await {
        stored.unwrap();
    }
    // When this key has expired, the others are past the margin. So the first search finds all of them due.
    bucket.put("g/last", "old").ttl(Duration::from_secs(3)).pw(level("all")).await.unwrap();
    eventually("all keys have expired", || async {
        let live = bucket.range("g").count().await.unwrap();
        if live == 0 { Ok(()) } else { Err(format!("{live} keys are live")) }
    })
    .await;
    cluster.kill_all();
    cluster.set_flags(&[&PATIENT_NODES[..], &["--reap-after", "2s", "--expiry-margin", "2s"]].concat());
    cluster.restart_all().await;

    let (bucket, began) = (cluster.patient_client().await.ordered(BUCKET).unwrap(), Instant::now());
    let (mut appended, mut removed, mut largest_step) = (0, 0, 0);
    while removed < EXPIRED {
        assert!(began.elapsed() < Duration::from_secs(120), "only {removed} keys were removed");
        bucket.put(format!("g/new{appended}"), "new").pw(level("quorum")).await.unwrap();
        appended += 1;
        // The counter rises once for each round.
        let total = cluster.http(1).metric("starling_tombstones_reaped_total").await as usize;
        largest_step = usize::max(largest_step, total - removed);
        removed = total;
    }
    assert!(largest_step > 2 * 256, "no round has removed more than {largest_step} keys");
    assert_eq!(bucket.range("g").count().await.unwrap(), appended);
    verify_nodes(&cluster, &[1, 2, 3]).await;
}

/// The replica that was down still holds the deleted values, and the joining node copies from it.
#[tokio::test(flavor = "multi_thread")]
async fn deleted_keys_stay_deleted_while_nodes_join_are_replaced_and_leave() {
    let mut cluster = Cluster::start_with_spares_and_flags(3, 5, &FLAGS).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let recorder = Recorder::default();
    recorder.allow_tombstone_gc();
    let bucket = recorder.session(&client).bucket(BUCKET);
    let keys = short_or_soak(40, 500);
    put_all(&bucket, "apples", keys).await;
    cluster.kill(3);
    let clients = Clients::start(&bucket);
    delete_all(&bucket, keys).await;
    let join = |index| Change::Join { name: Cluster::name(index), weight: 1 };
    let version = cluster.change(1, vec![join(4)]).await;
    cluster.restart(3).await;
    cluster.kill(4);
    cluster.launch(4);
    cluster.mark_joined(4);
    cluster.wait_settled(1, version).await;
    wait_for_gc(&cluster, &[1, 2, 3, 4], keys).await;

    put_all(&bucket, "pears", keys).await;
    recorder.lost_disk(&cluster, &client, 3);
    cluster.kill(3);
    cluster.wipe(3);
    delete_all(&bucket, keys).await;
    cluster.mark_left(3);
    cluster.wait_noticed_dead(3).await;
    let version = cluster.change(2, vec![Change::Remove(Cluster::name(3)), join(5)]).await;
    cluster.mark_joined(5);
    cluster.wait_settled(2, version).await;
    wait_for_gc(&cluster, &[1, 2, 4, 5], keys).await;

    put_all(&bucket, "plums", keys).await;
    let version = cluster.change(5, vec![Change::Leave(Cluster::name(1))]).await;
    delete_all(&bucket, keys).await;
    cluster.wait_settled(5, version).await;
    cluster.mark_left(1);
    wait_for_gc(&cluster, &[2, 4, 5], keys).await;
    clients.stop().await;
    let history = starling.json(0, &["cluster", "history"]);
    let last = list(&history["entries"]).last().cloned().unwrap_or_default();
    assert_eq!(text(&last["decree"]), "emptied", "{history}");
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    verify_nodes(&cluster, &[2, 4, 5]).await;
}
