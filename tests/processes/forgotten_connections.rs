//! The network silently drops open connections: no packet arrives any more and no reset is sent, but new connections
//! work. Requests must recover within seconds.

use std::time::{Duration, Instant};

use futures::future::join_all;
use starling_client::Bucket;
use starling_tests::{Cluster, Connections, Forgotten, Starling, Ways, eventually, list, text};

/// The time limit for the recovery. It is generous, for a busy machine, but far below the 15 minutes that TCP would
/// need.
const LIMIT: Duration = Duration::from_secs(20);
const WORKERS: usize = 8;
/// A worker counts as recovered after this many successful requests in a row.
const IN_A_ROW: usize = 20;

/// Writes and reads until everything succeeds promptly again.
async fn wait_for_full_rate(bucket: &Bucket, what: &str) {
    let began = Instant::now();
    let work = |worker: usize| async move {
        let (mut succeeded, mut number) = (0, 0);
        while succeeded < IN_A_ROW {
            assert!(began.elapsed() < LIMIT, "{what}: requests do not succeed after {:?}", began.elapsed());
            number += 1;
            let (key, request) = (format!("{what}-{worker}-{number}"), Instant::now());
            let written = bucket.put(key.clone(), what.to_owned()).await.is_ok();
            let is_fine = written && bucket.get(key).await.is_ok() && request.elapsed() < Duration::from_millis(500);
            succeeded = if is_fine { succeeded + 1 } else { 0 };
        }
    };
    join_all((0..WORKERS).map(work)).await;
    println!("{what}: full rate after {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_go_on_soon_after_the_connections_between_nodes_have_died_silently() {
    let cluster = Cluster::start_with_relay(3).await;
    let bucket = cluster.client().await.bucket("carts").unwrap();
    wait_for_full_rate(&bucket, "before").await;
    for ways in [Ways::Both, Ways::Answers] {
        cluster.forget_connections(Forgotten { connections: Connections::BetweenNodes, ways });
        wait_for_full_rate(&bucket, &format!("{ways:?}")).await;
    }
    let starling = Starling::of(&cluster);
    eventually("the doctor finds nothing wrong with the network", || async {
        let report = starling.json(0, &["doctor"]);
        let network = list(&report["findings"]).iter().find(|finding| finding["check"] == "network").unwrap().clone();
        if network["verdict"] == "ok" { Ok(()) } else { Err(text(&network["finding"]).to_owned()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_goes_on_soon_after_its_connections_have_died_silently() {
    let cluster = Cluster::start_with_relay(3).await;
    let bucket = cluster.client().await.bucket("carts").unwrap();
    wait_for_full_rate(&bucket, "before").await;
    for ways in [Ways::Both, Ways::Answers] {
        cluster.forget_connections(Forgotten { connections: Connections::OfClients, ways });
        wait_for_full_rate(&bucket, &format!("{ways:?}")).await;
    }
}
