//! The commands that put a delay between zones.

use std::time::{Duration, Instant};

use starling_tests::{Cluster, Local, PATIENT_NODES, Starling};

use super::{stretched, until_doctor_says};

#[tokio::test(flavor = "multi_thread")]
async fn local_up_puts_a_lasting_delay_between_the_zones() {
    let starling = Starling::without_cluster();
    assert_eq!(starling.run(&["local", "up", "--nodes", "2", "--round-trip", "1ms"]).code, Some(2));
    let local = Local::up_with(&starling, &["--nodes", "3", "--round-trip", "100ms"]);
    assert_eq!(local.run(&["up", "--round-trip", "1ms,2ms"]).code, Some(2));
    local.run(&["down"]);
    let status = local.run(&["up", "-o", "json"]).json();
    let began = Instant::now();
    starling.json(
        0,
        &["put", "stock", "figs", "1", "--type", "strict", "--node", status["nodes"][0]["address"].as_str().unwrap()],
    );
    assert!(began.elapsed() >= Duration::from_millis(200), "a slow machine only adds to two round trips");
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_writes_wait_for_two_zones_and_doctor_names_a_bucket_whose_writes_do_not() {
    let cluster = stretched(Cluster::builder(3), "20ms", &PATIENT_NODES).await;
    let starling = Starling::of(&cluster);
    assert_eq!(starling.run(&["bucket", "set", "carts", "--pw", "4"]).code, Some(2));
    starling.json(0, &["bucket", "set", "cache", "--w", "one"]);
    until_doctor_says(&cluster, 3, "bucket cache has a write quorum below a majority").await;
    let stored = cluster.patient_client().await.bucket("carts").unwrap().put("alice", "figs").await.unwrap();
    assert_eq!(stored.quorum().primaries(), 2);
}

#[test]
fn chaos_takes_whole_zones_away_and_no_promise_is_broken() {
    let starling = Starling::without_cluster();
    let run = [
        "chaos",
        "run",
        "--seed",
        "3",
        "--round-trip",
        "20ms",
        "--duration",
        "10s",
        "--workload",
        "strict",
        "--rate",
        "50",
    ];
    assert!(starling.run(&[&run[..], &["--dry-run"]].concat()).text().contains("a whole zone is"));
    let outcome = starling.json(0, &run);
    assert!(outcome["finding"] == "kept" && outcome["faults"].as_u64() > Some(0), "{outcome}");
}
