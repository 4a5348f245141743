//! A region that goes back to snapshots ships nothing, until an operator rescues its tail.

use starling_tests::{Cluster, Starling, eventually, texts};

use super::{assert_keys, drained, linked_pair, put_keys, wait_for_links};
use crate::rollbacks::Snapshots;
use crate::typed_commands::Cli;

async fn wait_for_problem(cluster: &Cluster, words: &str) {
    wait_for_links(cluster, words, |link| link.problem.as_ref().is_some_and(|problem| problem.contains(words))).await;
}

/// A node audits the other region when it connects. So afterwards it has seen all earlier commits there.
async fn reconnect(region: &mut Cluster) {
    region.stop(1);
    region.restart(1).await;
    drained(region).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_is_rolled_back_while_the_other_is_away_stops_its_link_and_keeps_its_new_writes() {
    let (mut eu, mut us) = linked_pair((3, 1)).await;
    let (in_eu, in_us) = (Cli(Starling::of(&eu)), Cli(Starling::of(&us)));
    in_eu.json(0, "put carts ann first");
    in_eu.json(0, "counters add carts sold 1");
    let snapshots = Snapshots::while_stopped(&mut eu).await;
    in_eu.json(0, "put carts ann undone --resolve");
    in_eu.json(0, "counters add carts sold 20");
    drained(&eu).await;
    reconnect(&mut us).await;
    us.stop(1);
    snapshots.put_back(&mut eu);
    eu.restart_all().await;
    in_eu.json(0, "put carts ann paid --resolve");
    in_eu.json(0, "counters add carts sold 100");

    us.restart(1).await;
    wait_for_problem(&eu, "this region was rolled back").await;
    wait_for_problem(&us, "eu was rolled back").await;
    assert!([&in_eu, &in_us].iter().all(|cli| cli.text(1, "doctor").contains("rolled back")));
    assert_eq!(in_us.value("counters get carts sold"), 21);

    in_us.json(0, "region unlink eu -y");
    wait_for_problem(&eu, "has unlinked this region").await;
    in_eu.json(0, "region tail us --send -y");
    assert_eq!(in_us.value("counters get carts sold"), 121);
    let carts = us.patient_client().await.bucket("carts").unwrap();
    assert_eq!(texts(&carts.get("ann").await.unwrap()), ["paid", "undone"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_one_old_disk_nor_a_power_failure_stops_a_link() {
    let (mut eu, mut us) = linked_pair((3, 1)).await;
    let (before, snapshot) = (eu.status(2).await.unwrap().run.directory, Snapshots::while_running(&mut eu, &[2]));
    put_keys(&eu, "carts", 0..5).await;
    reconnect(&mut us).await;
    snapshot.put_back(&mut eu);
    eu.launch(2);
    eventually("the old disk is replaced", || async {
        (eu.status(2).await?.run.directory != before).then_some(()).ok_or(String::new())
    })
    .await;
    eu.wait_rebuilt(2).await;

    eu.kill_all();
    eu.restart_all().await;
    tokio::join!(put_keys(&eu, "carts", 5..10), put_keys(&us, "carts", 10..15));
    tokio::join!(drained(&eu), drained(&us));
    tokio::join!(assert_keys(&eu, "carts", 0..15), assert_keys(&us, "carts", 0..15));
}
