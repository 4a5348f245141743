//! `cluster status` and the metrics show how many copies are missing.

use serde_json::Value;
use starling_tests::{Cluster, Starling, eventually, level, list};

const KEYS: u64 = 2000;

/// Three nodes, whose transfers take minutes.
async fn slow_cluster() -> Cluster {
    let flags = ["--handoff-rate", "16KiB", "--anti-entropy-interval", "1s", "--replace-disk-after", "0s"];
    Cluster::builder(3).partitions(16).flags(&flags).start().await
}

async fn fill(cluster: &Cluster, w: &str) {
    let bucket = cluster.patient_client().await.bucket("carts").unwrap();
    let puts =
        bucket.put_many((0..KEYS).map(|n| (format!("k{n}"), vec![b'v'; 1000]))).each(|put| put.w(level(w)).sloppy());
    puts.await.into_iter().for_each(|put| drop(put.unwrap()));
}

/// Waits until the status shows the job with a time left, and returns the job's entry.
async fn wait_for_progress(cluster: &Cluster, job: &str) -> Value {
    eventually("the status shows the progress", || async {
        let status = cluster.http(1).get("/v1/cluster").await.json();
        let entry = list(&status["repairs"]).iter().find(|repair| repair["job"] == job && repair["left_ms"].is_u64());
        let is_remarked = status["remarks"].to_string().contains(" to copy");
        entry.filter(|_| is_remarked).cloned().ok_or_else(|| status["repairs"].to_string())
    })
    .await
}

async fn backlog(cluster: &Cluster, job: &str) -> f64 {
    let mut sum = 0.0;
    for index in 1..=3 {
        sum += cluster.http(index).metric(&format!("starling_repair_backlog{{repair=\"{job}\"")).await;
    }
    sum
}

/// Restarts the nodes without the rate limit, and waits until the status shows no repair.
async fn finish(cluster: &mut Cluster) {
    cluster.set_flags(&["--anti-entropy-interval", "1s"]);
    cluster.kill_all();
    cluster.restart_all().await;
    cluster.wait_rebuilt(3).await;
    let starling = Starling::of(cluster);
    starling.json(0, &["repair", "--wait"]);
    eventually("no repair is left", || async {
        let repairs = starling.json(0, &["cluster", "status"])["repairs"].clone();
        if list(&repairs).is_empty() { Ok(()) } else { Err(repairs.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missed_writes_are_shown_in_keys() {
    let mut cluster = slow_cluster().await;
    cluster.kill(3);
    fill(&cluster, "quorum").await;
    cluster.restart(3).await;
    let repair = wait_for_progress(&cluster, "anti_entropy").await;
    assert_eq!(repair["unit"], "key");
    assert!((KEYS / 8..=2 * KEYS).contains(&repair["left"].as_u64().unwrap()), "{repair}");
    assert!(backlog(&cluster, "anti_entropy").await > 0.0);
    finish(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_is_shown_in_partitions() {
    let mut cluster = slow_cluster().await;
    fill(&cluster, "all").await;
    cluster.kill(3);
    cluster.wipe(3);
    cluster.launch(3);
    let repair = wait_for_progress(&cluster, "rebuild").await;
    assert!(repair["unit"] == "partition" && repair["left"].as_u64() < Some(16), "{repair}");
    assert!(backlog(&cluster, "rebuild").await > 0.0);
    finish(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_are_shown_in_keys_and_a_ring_change_in_partitions() {
    let flags = ["--handoff-rate", "16KiB", "--anti-entropy-interval", "1day"];
    let mut cluster = Cluster::builder(5).members(4).partitions(16).flags(&flags).start().await;
    cluster.kill(3);
    fill(&cluster, "all").await;
    cluster.restart(3).await;
    let repair = wait_for_progress(&cluster, "handoff").await;
    // A key has a hint for each primary that has not confirmed it.
    assert!(repair["unit"] == "key" && repair["left"].as_u64() < Some(3 * KEYS), "{repair}");

    let starling = Starling::of(&cluster);
    starling.json(0, &["cluster", "join", "n5"]);
    starling.json(0, &["cluster", "commit", "-y"]);
    let repair = wait_for_progress(&cluster, "ring_change").await;
    assert!(repair["unit"] == "partition" && repair["left"].as_u64() < Some(16), "{repair}");
}
