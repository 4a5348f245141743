//! `put_many`, `get_many` and `import` in the Rust client and the CLI.

use std::ops::Range;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use starling_client::{Bucket, ClientError, Many};
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually, list, previous_release, text, texts};

fn entries(keys: Range<usize>) -> impl Iterator<Item = (String, String)> {
    keys.map(|key| (format!("k{key}"), format!("value of {key}")))
}

async fn assert_stored(bucket: &Bucket, keys: Range<usize>) {
    let reads = bucket.get_many(entries(keys.clone()).map(|(key, _)| key)).await;
    assert_eq!(reads.len(), keys.len());
    for (read, (_, value)) in reads.into_iter().zip(entries(keys)) {
        assert_eq!(texts(&read.unwrap()), [value]);
    }
}

fn records(keys: Range<usize>, version: usize) -> String {
    keys.map(|key| format!("{{\"key\":{key},\"version\":{version}}}\n")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn put_many_writes_each_key_once_although_a_coordinator_is_killed() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let client = cluster.patient_client().await;
    let carts = client.bucket("carts").unwrap();
    // This opens a connection to each node.
    assert!(carts.put_many(entries(0..60)).await.iter().all(Result::is_ok));

    // The victim is paused first, so that it dies with a call in flight.
    cluster.pause(2);
    let writer = carts.clone();
    let writing = tokio::spawn(async move { writer.put_many(entries(60..600)).await });
    let (elsewhere, _) = entries(60..90).find(|(key, _)| cluster.primaries(&client, "carts", key)[0] != 2).unwrap();
    eventually("the first calls are sent", || async {
        let copy = client.get_replica("n1", "carts", elsewhere.clone()).await.map_err(|error| error.to_string())?;
        copy.is_found().then_some(()).ok_or_else(String::new)
    })
    .await;
    cluster.kill(2);

    let attempts: Vec<u32> = writing.await.unwrap().into_iter().map(|stored| stored.unwrap().attempts()).collect();
    assert!(attempts.iter().filter(|attempts| **attempts > 1).count() > 1, "no bulk call was lost");
    assert_stored(&carts, 0..600).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_uses_bulk_calls_and_keeps_the_order_and_the_limits_of_its_records() {
    let cluster = Cluster::start(1).await;
    let starling = Starling::of(&cluster);
    let first = starling.file("first.jsonl", &records(0..1000, 1));
    assert_eq!(starling.json(0, &["import", "carts", &first])["stored"], 1000);

    let changes = [records(0..500, 1), records(500..1000, 2), records(500..1000, 3)].concat();
    let changes = starling.file("changes.jsonl", &changes);
    let replaced = starling.json(0, &["import", "carts", &changes, "--replace", "--allow=duplicates"]);
    assert_eq!((&replaced["unchanged"], &replaced["stored"]), (&500.into(), &1000.into()), "{replaced}");
    let last = starling.file("last.jsonl", &[records(0..500, 1), records(500..1000, 3)].concat());
    assert_eq!(starling.json(0, &["import", "carts", &last, "--verify"])["matching"], 1000);

    let metrics = cluster.http(1).get("/metrics").await.expect(200).text();
    for verb in ["put_many", "get_many"] {
        let counts = |line: &&str| line.starts_with("starling_requests_total") && line.contains(verb);
        assert!(metrics.lines().filter(counts).any(|line| !line.ends_with(" 0")), "no {verb}");
    }

    // The first records open the window, so the malformed records are all in flight at the halt.
    let broken = starling.file("broken.jsonl", &(records(0..1000, 1) + &"no JSON\n".repeat(3000)));
    let halted = starling.run(&["import", "broken", &broken, "--allow=malformed", "-o", "json"]);
    assert!(halted.stderr.contains("more than 1000 records failed"), "{}", halted.stderr);
    let report = halted.json();
    assert_eq!((list(&report["failures"]).len(), &report["complete"]), (1001, &false.into()));
    assert_eq!(text(&report["failures"][0]["kind"]), "malformed");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_import_reports_a_write_with_an_unknown_outcome() {
    let mut cluster = Cluster::start(3).await;
    let (carts, starling) = (cluster.patient_client().await.bucket("carts").unwrap(), Starling::of(&cluster));
    cluster.kill(3);
    let file = starling.file("records.jsonl", &records(0..1, 1));
    let mut import = starling.command(&["import", "carts", &file, "--w", "all", "--pw", "quorum", "-o", "json"]);
    let import = import.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    eventually("the first attempt has reached two replicas", || async {
        let read = carts.get("0").await.map_err(|error| error.to_string())?;
        read.is_found().then_some(()).ok_or_else(String::new)
    })
    .await;
    kill_process(Pid::from_child(&import), Signal::INT).unwrap();
    let ended = import.wait_with_output().unwrap();
    let report: serde_json::Value = serde_json::from_slice(&ended.stdout).unwrap();
    assert_eq!((ended.status.code(), text(&report["failures"][0]["kind"])), (Some(4), "outcome_unknown"));
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_denied_key_nor_overload_fails_other_keys() {
    let cluster = Cluster::builder(1).secure().flags(&["--max-requests", "8"]).start().await;
    cluster.add_user("alice", &["write:carts"], None).await;
    let alice = cluster.client_of("alice").await;
    let (carts, orders) = (alice.bucket("carts").unwrap(), alice.bucket("orders").unwrap());
    // A condition needs the permission to read.
    let puts =
        ["a", "b"].map(|key| [carts.put(key, "v"), orders.put(key, "v"), carts.put(key.repeat(2), "v").if_absent()]);
    for results in Many::from(puts.into_iter().flatten().collect::<Vec<_>>()).await.chunks(3) {
        assert!(results[0].is_ok(), "{results:?}");
        assert!(results[1..].iter().all(|result| result.as_ref().is_err_and(ClientError::is_denied)), "{results:?}");
    }

    let starling = Starling::of(&cluster);
    let file = starling.file("records.jsonl", &records(0..500, 1));
    assert_eq!(starling.json(0, &["import", "many", &file])["stored"], 500);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn nodes_of_5c3b54d_get_single_calls() {
    let Some(previous_release) = previous_release() else { return };
    let cluster = Cluster::builder(3).program(previous_release).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    let carts = client.bucket("carts").unwrap();
    let stored = carts.put_many(entries(0..200)).await;
    for (stored, (key, _)) in stored.into_iter().zip(entries(0..200)) {
        let (stored, first) = (stored.unwrap(), cluster.primaries(&client, "carts", &key)[0]);
        assert_eq!((stored.via(), stored.attempts()), (cluster.address(first), 1), "{stored:?}");
    }
    assert_stored(&carts, 0..200).await;

    let starling = Starling::of(&cluster);
    let file = starling.file("records.jsonl", &records(0..200, 1));
    assert_eq!(starling.json(0, &["import", "many", &file])["stored"], 200);
    assert_eq!(starling.json(0, &["import", "many", &file, "--verify"])["matching"], 200);
    assert_eq!(starling.run(&["export", "carts"]).text().matches("value of").count(), 200);
    assert_eq!(starling.json(0, &["delete-all", "carts", "-y"])["deleted"], 200);
}
