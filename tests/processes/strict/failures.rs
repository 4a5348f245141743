//! Strict keys while nodes fail, fill up or join.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::join_all;
use starling_client::Bucket;
use starling_core::change::Change;
use starling_tests::{Cluster, PATIENT_NODES, eventually, text};

use super::read;
use super::recovery::store;
use crate::typed_commands::Cli;

/// Adds 1, and repeats the request with its id until it is answered.
async fn add_once(bucket: &Bucket, key: usize) -> i64 {
    let add = || bucket.add(key.to_string(), 1);
    let first = add();
    let id = first.request_id();
    let repeat = || async { add().request(id).await.map_err(|error| error.to_string()) };
    match first.await {
        Ok(sum) => sum,
        Err(_) => eventually("the addition is answered", repeat).await,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_addition_counts_once_while_nodes_fail_and_the_ring_changes() {
    const KEYS: usize = 4;
    let mut cluster = Cluster::start_with_spares(3, 4).await;
    let bucket = cluster.client().await.strict("b").unwrap();
    let (sums, is_over) = (RefCell::new(vec![Vec::new(); KEYS]), Cell::new(false));
    let adder = async |key: usize| {
        while !is_over.get() {
            // The rivals wait for each other, so that a fast rival cannot push out the receipt of a slow rival.
            let pair = join_all([add_once(&bucket, key), add_once(&bucket, key)]).await;
            sums.borrow_mut()[key].extend(pair);
            // The pause only limits the load.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let progress = async || {
        let before = sums.borrow().clone();
        let has_grown = || sums.borrow().iter().zip(&before).all(|(now, before)| now.len() > before.len() + 5);
        eventually("all keys grow", || async { has_grown().then_some(()).ok_or_else(String::new) }).await;
    };
    let faults = async {
        progress().await;
        cluster.pause(2);
        progress().await;
        cluster.resume(2);
        let version = cluster.change(1, vec![Change::Join { name: Cluster::name(4), weight: 1 }]).await;
        cluster.mark_joined(4);
        cluster.kill(3);
        progress().await;
        cluster.restart(3).await;
        cluster.wait_settled(1, version).await;
        cluster.kill(1);
        progress().await;
        is_over.set(true);
    };
    tokio::join!(join_all((0..KEYS).map(adder)), faults);
    for (key, mut sums) in sums.take().into_iter().enumerate() {
        sums.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=sums.len() as i64));
        assert_eq!(read(&bucket, &key.to_string()).await, [sums.len().to_string()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_only_stale_reads_are_answered() {
    let (mut cluster, cli) = Cli::with_nodes(3).await;
    let bucket = cluster.client().await.strict("b").unwrap();
    cluster.kill(3);
    add_once(&bucket, 0).await;
    cluster.kill(2);
    cluster.wait_noticed_dead(2).await;
    cli.refuses(4, "strict get b 0", "needs a majority");
    assert_eq!(cli.text(0, "strict get b 0 --stale --raw"), "1");
    let error = cli.0.error(4, &["strict", "add", "b", "0"]);
    cluster.restart(3).await;
    let repeat = error.get("request").map(|id| format!(" --request {}", text(id))).unwrap_or_default();
    assert_eq!(cli.value(&format!("strict add b 0{repeat}")), 2);
}

/// A reserve larger than any disk makes all disks full.
#[tokio::test(flavor = "multi_thread")]
async fn full_disks_serve_reads_and_deletes_but_new_values_need_a_majority_with_space() {
    let (mut cluster, cli) = Cli::with_nodes(3).await;
    store(&cluster).await;
    cluster.set_flags(&[&PATIENT_NODES[..], &["--disk-reserve", "1000TiB"]].concat());
    for index in 1..=3 {
        cluster.stop(index);
        cluster.restart(index).await;
    }
    let bucket = cluster.patient_client().await.strict("b").unwrap();
    assert_eq!(read(&bucket, "k").await, ["5"]);
    cli.refuses(4, "strict add b k", "disk full");
    // The failed round has left promises, so this read has to write the value back.
    assert_eq!(read(&bucket, "k").await, ["5"]);
    cli.json(0, "strict delete b k");
    assert!(read(&bucket, "k").await.is_empty());

    cluster.set_flags(&PATIENT_NODES);
    for index in 1..=2 {
        cli.refuses(4, "strict add b k", "disk full");
        cluster.stop(index);
        cluster.restart(index).await;
    }
    assert_eq!(add_once(&bucket, 0).await, 1);
}
