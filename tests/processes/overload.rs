//! A node limits its connections and its requests, and stays available under overload.

use std::time::{Duration, Instant};

use futures::future::join_all;
use starling_client::{Client, ClientError};
use starling_core::ids::RequestId;
use starling_proto::data::RequestError;
use starling_tests::{Cluster, eventually, level, put_request, short_or_soak, texts};
use tokio::task::JoinSet;

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_limit_for_clients_does_not_block_peers_or_status_requests() {
    const MAX_CONNECTIONS: usize = 4;
    let limit = MAX_CONNECTIONS.to_string();
    let mut cluster = Cluster::start_with_flags(3, &["--max-connections", &limit]).await;
    let mut clients = Vec::new();
    while clients.len() < MAX_CONNECTIONS {
        // Retry, because connections from the setup of the cluster may still be open.
        clients.push(eventually("the node accepts a connection", || cluster.try_direct(1)).await);
    }
    // Use each connection, because the node does not evict a connection that was used recently.
    for client in &clients {
        client.buckets().await.unwrap();
    }
    let busy = Client::connect([cluster.address(1)]).await.err().expect("the limit is reached").to_string();
    assert!(busy.contains("as many connections as it takes"), "{busy}");

    cluster.kill(2);
    for index in [1, 3] {
        wait_for_peers(&cluster, index, 1).await;
    }
    cluster.launch(2);
    for index in 1..=3 {
        wait_for_peers(&cluster, index, 2).await;
    }
    let bucket = Client::connect([cluster.address(2)]).await.unwrap().bucket("carts").unwrap();
    bucket.put("alice", "apples").w(level("all")).await.unwrap();
    assert_eq!(texts(&bucket.get("alice").r(level("all")).await.unwrap()), ["apples"]);

    let new_client = eventually("the node closes an idle connection in favour of a new one", || async {
        Client::connect([cluster.address(1)]).await.map_err(|error| error.to_string())
    });
    assert_eq!(texts(&new_client.await.bucket("carts").unwrap().get("alice").await.unwrap()), ["apples"]);
    drop(clients);
}

/// How many requests a node may coordinate at the same time.
const MAX_REQUESTS: usize = 8;
const WRITERS_PER_CLIENT: usize = 8;
const WINDOW: Duration = Duration::from_secs(2);

/// Compares the writes that are acknowledged in equal time windows. The two loads take turns, so that both run under the same
/// conditions.
#[tokio::test(flavor = "multi_thread")]
async fn goodput_does_not_collapse_under_four_times_the_saturating_load() {
    let limit = MAX_REQUESTS.to_string();
    let cluster = Cluster::start_with_flags(3, &["--max-requests", &limit]).await;
    let saturating = 3 * MAX_REQUESTS;
    let (mut saturated, mut overloaded) = (0, 0);
    for _ in 0..short_or_soak(2, 10) {
        saturated += acknowledged_writes(&cluster, saturating).await;
        overloaded += acknowledged_writes(&cluster, 4 * saturating).await;
    }
    println!("{saturated} writes with {saturating} writers, {overloaded} with four times as many");
    assert!(overloaded * 2 >= saturated, "goodput collapsed from {saturated} to {overloaded} writes");
    let mut refused = 0;
    for index in 1..=3 {
        refused += cluster.status(index).await.unwrap().counters["requests_refused"];
    }
    assert!(refused > 0, "the limit was never reached");

    let direct = cluster.direct(1).await;
    let put = |n: usize| direct.put(put_request("carts", &format!("k{n}"), "apples", RequestId(n as u128)));
    let outcomes = join_all((0..100).map(put)).await;
    let refused = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    let delays: Vec<Duration> = refused
        .map(|error| match error {
            RequestError::Overloaded { retry_after } => *retry_after,
            other => panic!("expected an overload, got {other}"),
        })
        .collect();
    assert!(!delays.is_empty() && delays.iter().all(|delay| !delay.is_zero()), "{delays:?}");
}

/// The number of writes that are acknowledged in one window.
async fn acknowledged_writes(cluster: &Cluster, writers: usize) -> usize {
    let mut buckets = Vec::new();
    for _ in 0..writers / WRITERS_PER_CLIENT {
        buckets.push(cluster.client().await.bucket("carts").unwrap());
    }
    let (mut tasks, end) = (JoinSet::new(), Instant::now() + WINDOW);
    for (client, bucket) in buckets.into_iter().enumerate() {
        for writer in 0..WRITERS_PER_CLIENT {
            let bucket = bucket.clone();
            tasks.spawn(async move {
                let mut acknowledged = 0;
                for n in 0.. {
                    if Instant::now() >= end {
                        break;
                    }
                    match bucket.put(format!("{client} {writer} {n}"), "apples").await {
                        Ok(_) => acknowledged += 1,
                        Err(ClientError::Overloaded { retry_after, .. }) => tokio::time::sleep(retry_after).await,
                        // Timeouts are expected under this load.
                        Err(
                            ClientError::OutcomeUnknown { .. }
                            | ClientError::DeadlinePassed { .. }
                            | ClientError::RetriesSpent { .. }
                            | ClientError::WriteQuorumNotMet { .. },
                        ) => {}
                        Err(error) => panic!("overload cannot cause this error: {error}"),
                    }
                }
                acknowledged
            });
        }
    }
    tasks.join_all().await.into_iter().sum()
}

/// With the default limits, the peers must accept all replica requests that one fully loaded coordinator sends.
#[tokio::test(flavor = "multi_thread")]
async fn peers_can_serve_all_requests_that_a_coordinator_accepts() {
    const REQUESTS_PER_CLIENT: usize = 250;
    let cluster = Cluster::start(3).await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(cluster.direct(1).await);
    }
    let put = |n: usize| {
        let put = put_request("carts", &format!("k{n}"), "apples", RequestId(n as u128));
        clients[n / REQUESTS_PER_CLIENT].put(put)
    };
    let outcomes = join_all((0..clients.len() * REQUESTS_PER_CLIENT).map(put)).await;
    let failed: Vec<String> = outcomes.into_iter().filter_map(|outcome| Some(outcome.err()?.to_string())).collect();
    assert!(failed.is_empty(), "{} requests failed, the first with: {}", failed.len(), failed[0]);
}

async fn wait_for_peers(cluster: &Cluster, index: usize, expected: usize) {
    eventually("the node has the expected connections", || async {
        let connected = cluster.status(index).await?.connected.len();
        if connected == expected {
            Ok(())
        } else {
            Err(format!("n{index} is connected to {connected}, not {expected}"))
        }
    })
    .await;
}
