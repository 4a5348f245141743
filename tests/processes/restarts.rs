//! Restarts: after a crash of all nodes no acknowledged write is lost, and after a clean stop a node continues its history.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream;
use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer, Resurrected, StaleRead, ValueNobodyWrote};
use starling_client::ControlClient;
use starling_core::ids::RequestId;
use starling_proto::control::InjectedFaults;
use starling_proto::data::PutRequest;
use starling_tests::{Bucket, Cluster, Recorder, level, program, put_request, short_or_soak, texts};

/// The number of concurrent requests.
const CONCURRENCY: usize = 32;

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_when_all_nodes_are_killed_at_once() {
    let mut cluster = Cluster::start(3).await;
    let recorder = Recorder::default();
    let mut acknowledged = BTreeSet::new();
    for round in 0..short_or_soak(2, 40) {
        let bucket = recorder.session(&cluster.client().await).bucket("ledger");
        acknowledged.extend(write_until_all_are_killed(&mut cluster, &bucket, round).await);
        cluster.restart_all().await;
    }
    // Read with strict quorums before the replicas are repaired.
    let bucket = &recorder.session(&cluster.client().await).bucket("ledger");
    let read = |key: String| async move { bucket.get(key).r(level("quorum")).pr(level("quorum")).await.unwrap() };
    let reads = stream::iter(acknowledged).map(read).buffer_unordered(CONCURRENCY).count().await;
    let about = [AcknowledgedWriteLost, StaleRead, ValueNobodyWrote, ReplicasDiffer];
    let verdict = recorder.judge(&mut cluster, &about).await;
    assert_eq!(verdict.of(StaleRead).times, reads as u64, "{verdict}");
}

/// Writes continuously while all nodes are killed. Returns the keys whose writes were acknowledged.
async fn write_until_all_are_killed(cluster: &mut Cluster, bucket: &Bucket, round: usize) -> Vec<String> {
    let write = |number: usize| {
        let bucket = bucket.clone();
        async move {
            let key = format!("{round}/{number}");
            // Three nodes have no fallbacks, so every quorum consists of primaries.
            let put = bucket.put(key.clone(), key.clone()).pw(level("quorum")).timeout(Duration::from_secs(2));
            put.await.ok().map(|_| key)
        }
    };
    let mut load = stream::iter(0..100_000).map(write).buffer_unordered(CONCURRENCY);
    let mut acknowledged: Vec<String> = Vec::new();
    while acknowledged.len() < 1500 {
        acknowledged.extend(load.next().await.unwrap());
    }
    cluster.kill_all();
    // Some writes in flight were acknowledged before the kill.
    acknowledged.extend(load.by_ref().take(CONCURRENCY).filter_map(|key| async { key }).collect::<Vec<_>>().await);
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleanly_stopped_node_continues_its_history() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let first = cluster.primaries(&client, "counters", "visits")[0];
    let recorder = Recorder::default();
    let session = recorder.session(&client);
    let (rounds, writes) = (short_or_soak(4, 100), 5);
    let mut context = None;
    for round in 0..rounds {
        // Send the writes directly to one primary, so that it is the only coordinator.
        for number in 1..=writes {
            let visit: u64 = round * writes + number;
            let put = put_request("counters", "visits", &visit.to_string(), RequestId(visit.into()));
            let put = PutRequest { context, w: level("all"), ..put };
            context = session.put_at(cluster.address(first), put).await.unwrap().context;
        }
        cluster.stop(first);
        cluster.restart(first).await;
    }
    let visits = rounds * writes;
    let read = recorder.session(&cluster.client().await).bucket("counters").get("visits").await.unwrap();
    assert_eq!(texts(&read), [visits.to_string()]);
    let counters: Vec<u64> = read.clock().entries().map(|(_, counter)| counter).collect();
    assert_eq!(counters, [visits], "all dots belong to one history");
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, Resurrected, ReplicasDiffer]).await;
}

/// A commit that takes an hour simulates a hung disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_stops_and_says_what_it_waited_for() {
    let mut cluster = Cluster::start_with_flags(1, &["--chaos"]).await;
    let client = cluster.client().await;
    let control = ControlClient::connect(cluster.address(1)).await.unwrap();
    let hangs = InjectedFaults { slow_disk: Duration::from_secs(3600), ..InjectedFaults::default() };
    control.inject_faults(Some(hangs), Duration::from_secs(5)).await.unwrap();
    let put = client.bucket("carts").unwrap().put("alice", "apples").timeout(Duration::from_secs(1)).await;
    assert!(put.is_err(), "the disk has not synced it");
    cluster.stop(1);
    let log = cluster.log_of(1);
    assert!(log.contains("its disk has not finished the last writes within 10 s"), "{log}");
}

/// A package manager replaces the binary while the old version runs.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_restarts_itself_after_an_upgrade_runs_the_new_program() {
    let dir = tempfile::tempdir().unwrap();
    let (installed, new) = (dir.path().join("starling-node"), dir.path().join("starling-node.new"));
    std::fs::copy(program("starling-node"), &installed).unwrap();
    let mut cluster = Cluster::start_build(3, installed.clone()).await;
    // A node with an empty directory restarts itself once a majority has registered the directory.
    cluster.kill(3);
    cluster.wipe(3);
    cluster.kill(2);
    cluster.launch(3);
    cluster.wait_excluded(3).await;
    std::fs::copy(&installed, &new).unwrap();
    std::fs::rename(&new, &installed).unwrap();
    cluster.restart(2).await;
    cluster.wait_rebuilt(3).await;
    let running = std::fs::read_link(format!("/proc/{}/exe", cluster.pid(3))).unwrap();
    assert_eq!(running, installed.canonicalize().unwrap());
}
