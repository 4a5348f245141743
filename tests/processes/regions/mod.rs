//! Clusters that are linked as regions.

mod chaos;
mod clients;
mod commands;
mod draining;
mod expiry;
mod guards;
mod left_out;
mod limits;
mod outages;
mod receipts;
mod replication;
mod restores;
mod rollbacks;
mod slow_links;
mod status;

use std::time::Duration;

use starling_core::region::{LinkChange, LinkOptions, LinkRequest, Patterns};
use starling_proto::control::{Call, ControlError, call};
use starling_proto::region::LinkStatus;
use starling_tests::{Cluster, PATIENT_NODES, eventually, level, texts};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const LIMIT: Duration = Duration::from_secs(60);

/// Links the buckets `carts*`, in one direction. Both regions may have keys.
pub async fn link(one: &Cluster, name: &str, other: &Cluster) {
    try_link(one, name, other).await.unwrap();
}

/// Like [`link`], although the regions have different TTLs or indexes.
pub async fn link_with_own_settings(one: &Cluster, name: &str, other: &Cluster) {
    let options = LinkOptions { own_settings: true, plain_only: false, merge: true };
    ask(one, call::link_region(link_request(name, other, "carts*"), options)).await.unwrap();
}

/// The regions eu and us.
pub async fn linked_pair(nodes: (usize, usize)) -> (Cluster, Cluster) {
    let (eu, us) = tokio::join!(region(nodes.0, &[]), region(nodes.1, &[]));
    link_both(&eu, &us).await;
    (eu, us)
}

/// Waits until the nodes that answer have shipped everything.
pub async fn drained(cluster: &Cluster) {
    wait_for_links(cluster, "the links are drained", |link| {
        let left = link.unshipped + link.unconfirmed + link.set_aside + u64::from(link.uncompared);
        link.problem.is_none() && !link.is_paused_remotely && link.link.filling.is_empty() && left == 0
    })
    .await;
}

async fn region(nodes: usize, flags: &[&str]) -> Cluster {
    Cluster::start_with_flags(nodes, &[&PATIENT_NODES[..], flags].concat()).await
}

async fn link_both(eu: &Cluster, us: &Cluster) {
    link(eu, "us", us).await;
    link(us, "eu", eu).await;
    tokio::join!(drained(eu), drained(us));
}

async fn link_all(all: [(&str, &Cluster); 3]) {
    for (own, cluster) in all {
        for (name, other) in all.into_iter().filter(|(name, _)| *name != own) {
            link(cluster, name, other).await;
        }
    }
}

/// The link has a single address, as with a load balancer.
async fn try_link(one: &Cluster, name: &str, other: &Cluster) -> Result<(), ControlError> {
    try_link_buckets(one, name, other, "carts*").await
}

async fn try_link_buckets(one: &Cluster, name: &str, other: &Cluster, pattern: &str) -> Result<(), ControlError> {
    let options = LinkOptions { merge: true, ..LinkOptions::default() };
    ask(one, call::link_region(link_request(name, other, pattern), options)).await
}

fn link_request(name: &str, other: &Cluster, pattern: &str) -> LinkRequest {
    let (addresses, buckets) = (vec![other.address(1).to_owned()], Patterns([pattern.parse().unwrap()].into()));
    LinkRequest { name: name.parse().unwrap(), addresses, buckets, rate: None }
}

/// Checks that all nodes have adopted the change when the call returns.
async fn change(cluster: &Cluster, name: &str, change: LinkChange) {
    ask(cluster, call::change_link(name.parse().unwrap(), change)).await.unwrap();
    for status in links(cluster).await.concat().iter().filter(|status| status.name.as_str() == name) {
        assert_eq!(status.link.is_paused, change == LinkChange::Pause);
    }
}

async fn ask<R>(cluster: &Cluster, call: Call<R>) -> R {
    cluster.control(1).await.unwrap().ask(call, LIMIT).await.unwrap()
}

/// The links of each node that is up.
async fn links(cluster: &Cluster) -> Vec<Vec<LinkStatus>> {
    let mut links = Vec::new();
    for index in cluster.running() {
        links.push(cluster.control(index).await.unwrap().ask(call::regions(), LIMIT).await.unwrap().links);
    }
    links
}

pub async fn wait_for_links(cluster: &Cluster, what: &str, holds: impl Fn(&LinkStatus) -> bool) {
    eventually(what, || async {
        let links = links(cluster).await;
        let is_done = links.iter().all(|of_node| !of_node.is_empty() && of_node.iter().all(&holds));
        if is_done { Ok(()) } else { Err(format!("{links:?}")) }
    })
    .await;
}

fn incompressible(seed: u64, bytes: usize) -> Vec<u8> {
    (0_u64..).flat_map(|word| xxh3_64_with_seed(&word.to_le_bytes(), seed).to_le_bytes()).take(bytes).collect()
}

async fn put_keys(cluster: &Cluster, bucket: &str, keys: std::ops::Range<usize>) {
    let bucket = cluster.patient_client().await.bucket(bucket).unwrap();
    for key in keys {
        bucket.put(key.to_string(), format!("value {key}")).w(level("all")).await.unwrap();
    }
}

async fn assert_keys(cluster: &Cluster, bucket: &str, keys: std::ops::Range<usize>) {
    let bucket = cluster.patient_client().await.bucket(bucket).unwrap();
    for key in keys {
        assert_eq!(texts(&bucket.get(key.to_string()).await.unwrap()), [format!("value {key}")]);
    }
}
