//! Anti-entropy makes replicas equal without hints and without read repair.

use std::time::Instant;

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_client::Client;
use starling_tests::{Cluster, Load, Recorder, Starling, eventually, short_or_soak, text};

const BUCKET: &str = "carts";

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_writes_without_hints_is_repaired() {
    let mut cluster = Cluster::start_with_flags(4, &["--max-hints-per-node", "1"]).await;
    let client = cluster.client().await;
    let bucket = client.bucket(BUCKET).unwrap();
    let recorder = Recorder::default();
    let load = Load::on(&cluster, &recorder).await;
    for n in 0..20 {
        bucket.put(format!("k{n}"), "before").await.unwrap();
    }
    cluster.kill(4);
    let keys = short_or_soak(2_000, 50_000);
    let puts = (0..keys).map(|n| {
        let bucket = bucket.clone();
        async move { bucket.put(format!("k{n}"), format!("v{n}")).await }
    });
    let mut puts = futures::StreamExt::buffer_unordered(futures::stream::iter(puts), 64);
    while let Some(put) = futures::StreamExt::next(&mut puts).await {
        put.unwrap();
    }
    drop(puts);
    let hints = cluster.hints_for(cluster.id_of(&client, 4)).await;
    assert!(hints < keys as u64 / 10, "handoff would deliver {hints} writes");

    cluster.restart(4).await;
    let restarted = Instant::now();
    cluster.kill_and_restart_random(&[1, 2, 3]).await;
    let missed: Vec<String> =
        (0..keys).map(|n| format!("k{n}")).filter(|key| cluster.primaries(&client, BUCKET, key).contains(&4)).collect();
    assert!(missed.len() > keys / 4, "n4 missed only {} of {keys} keys", missed.len());
    eventually("the node has all keys that it is a primary of", || async {
        for key in &missed {
            let own = cluster.own_copy(&client, 4, BUCKET, key).await.map_err(|error| error.to_string())?;
            let is_new = own.values().any(|value| value.starts_with(b"v"));
            if !is_new {
                return Err(format!("n4 lacks {key}"));
            }
        }
        Ok(())
    })
    .await;
    let mut repaired = 0;
    for index in 1..=4 {
        repaired += cluster.status(index).await.unwrap().counters["objects_repaired"];
    }
    println!("{} keys repaired in {:?}, {repaired} objects sent", missed.len(), restarted.elapsed());
    load.end().await;
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_repair_command_finds_and_repairs_all_differences() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let starling = Starling::of(&cluster);
    let client = cluster.patient_client().await;
    let (carts, drafts) = (client.bucket(BUCKET).unwrap(), client.bucket("drafts").unwrap());
    cluster.kill(3);
    for n in 0..30 {
        carts.put(format!("k{n}"), "apples").await.unwrap();
        drafts.put(format!("k{n}"), "a draft").await.unwrap();
    }
    let report = starling.json(1, &["repair", "--wait"]);
    assert_eq!(
        (&report["over"], &report["complete"], &report["differences"]),
        (&true.into(), &false.into(), &0.into()),
        "a repair is incomplete while a node is down"
    );
    cluster.restart(3).await;

    let report = starling.json(0, &["repair", BUCKET, "--wait"]);
    assert_eq!(report["complete"], true);
    assert_repaired(&report);
    assert_eq!(
        (keys_held_by(&cluster, &client, 3, BUCKET).await, keys_held_by(&cluster, &client, 3, "drafts").await),
        (30, 0)
    );
    let report = starling.json(0, &["repair", "--wait"]);
    assert_eq!(report["complete"], true);
    assert_repaired(&report);
    assert_eq!(keys_held_by(&cluster, &client, 3, "drafts").await, 30);
    let report = starling.json(0, &["repair", "--wait"]);
    assert_eq!((&report["complete"], &report["differences"]), (&true.into(), &0.into()), "all replicas are equal");

    let refused = starling.error(2, &["repair", "--partition", "64"]);
    assert!(text(&refused["message"]).contains("numbered from 0 to 63"), "{refused}");
    let report = starling.json(0, &["repair", "--partition", "63", "--wait"]);
    assert_eq!(report["comparisons"], 3, "three nodes form three pairs: {report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_is_complete_although_the_epoch_changes_meanwhile() {
    let cluster = Cluster::start_without_anti_entropy(4).await;
    let starling = Starling::of(&cluster);
    std::thread::scope(|threads| {
        let overwrite = |bucket| drop(starling.json(0, &["bucket", "overwrite", bucket]));
        let changes = threads.spawn(move || ["a", "b", "c", "d"].map(overwrite));
        while !changes.is_finished() {
            assert_eq!(starling.json(0, &["repair", "--wait"])["complete"], true);
        }
    });
}

/// Checks the report of a repair in which the third node lacked 30 keys. Each key counts as a difference once for each
/// of the two peers, unless the first comparison has already repaired it.
fn assert_repaired(report: &serde_json::Value) {
    let differences = report["differences"].as_u64().unwrap();
    assert!((30..=60).contains(&differences), "{report}");
}

async fn keys_held_by(cluster: &Cluster, client: &Client, index: usize, bucket: &str) -> usize {
    let mut held = 0;
    for n in 0..30 {
        let own = cluster.own_copy(client, index, bucket, &format!("k{n}")).await.unwrap();
        held += usize::from(own.is_found());
    }
    held
}

#[tokio::test(flavor = "multi_thread")]
async fn node_verify_checks_all_records() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    for n in 0..20 {
        starling.json(0, &["put", BUCKET, &format!("k{n}"), "apples", "--w", "all"]);
    }
    let report = starling.json(0, &["node", "verify"]);
    assert_eq!((&report["flawless"], report["nodes"].as_array().map(Vec::len)), (&true.into(), Some(3)));
    for node in report["nodes"].as_array().unwrap() {
        assert_eq!((&node["partitions"], &node["records"]), (&64.into(), &20.into()), "{node}");
        assert!(node["bytes"].as_u64().unwrap() > 0, "{node}");
    }
    let report = starling.json(0, &["node", "verify", "n2"]);
    assert_eq!((&report["nodes"][0]["node"], report["nodes"].as_array().map(Vec::len)), (&"n2".into(), Some(1)));
}
