//! One group with very many keys.

use starling_tests::{Cluster, PATIENT_NODES, short_or_soak};

use super::*;

/// `put_many` holds all its requests and results in memory.
const BATCH: usize = 50_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_large_group_has_exact_ranges_and_counts_before_and_after_a_crash() {
    // Three replicas would triple the work of loading ten million keys.
    let (nodes, keys) = short_or_soak((3, 3_000), (1, 10_000_000));
    let mut cluster = Cluster::start_with_flags(nodes, &PATIENT_NODES).await;
    load(&cluster, keys).await;
    check_ranges(&cluster, keys).await;

    cluster.kill(1);
    cluster.restart(1).await;
    check_ranges(&cluster, keys).await;
}

async fn load(cluster: &Cluster, keys: usize) {
    let bucket = cluster.patient_client().await.ordered("b").unwrap();
    let entry = |number: usize| (format!("g/{}", sort_key(number)), number.to_string());
    for first in (0..keys).step_by(BATCH) {
        let puts = bucket.put_many((first..keys).take(BATCH).map(entry));
        puts.each(|put| put.pw(level("all"))).await.into_iter().for_each(|stored| drop(stored.unwrap()));
    }
}

/// Reads from all replicas, so that the restarted node has to answer.
async fn check_ranges(cluster: &Cluster, keys: usize) {
    let bucket = cluster.patient_client().await.ordered("b").unwrap();
    let group = || bucket.range("g").r(level("all"));
    assert_eq!(numbers(group().limit(20)).await, Vec::from_iter(0..20));
    assert_eq!(numbers(group().reverse().limit(20)).await, Vec::from_iter((keys - 20..keys).rev()));
    let (from, to) = (keys / 2 - 50, keys / 2 + 50);
    assert_eq!(numbers(group().from(sort_key(from)).to(sort_key(to))).await, Vec::from_iter(from..to));
    assert_eq!(group().count().await.unwrap(), keys as u64);
}

fn sort_key(number: usize) -> String {
    format!("{number:08}")
}
