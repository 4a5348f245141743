//! A link is drained only when the other region has every acknowledged write.

use starling_core::change::Change;
use starling_core::layout::BucketRules;
use starling_proto::region::Directions;
use starling_tests::Starling;

use super::*;
use crate::typed_commands::Cli;

/// A region with a single replica of each key of `carts`, and without periodic comparisons.
async fn region_with_one_replica(nodes: usize) -> Cluster {
    let rules = BucketRules { replicas: Some(1_u8.try_into().unwrap()), ..BucketRules::default() };
    let flags = [&PATIENT_NODES[..], &["--anti-entropy-interval", "1h"]].concat();
    Cluster::builder(nodes).flags(&flags).buckets([("carts".parse().unwrap(), rules)].into()).start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unshipped_writes_of_a_node_that_has_left_are_shipped() {
    let (mut eu, us) = tokio::join!(region_with_one_replica(3), region(1, &[]));
    link_both(&eu, &us).await;
    change(&eu, "us", LinkChange::Pause).await;
    put_keys(&eu, "carts", 0..30).await;
    let version = eu.change(1, vec![Change::Leave(Cluster::name(3))]).await;
    tokio::join!(eu.wait_settled(1, version), eu.wait_settled(2, version));
    eu.mark_left(3);
    eu.kill(3);
    change(&eu, "us", LinkChange::Resume).await;
    drained(&eu).await;
    assert_keys(&us, "carts", 0..30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_other_region_has_lost_with_a_disk_is_shipped_again() {
    let (eu, mut us) = tokio::join!(region_with_one_replica(1), region_with_one_replica(3));
    put_keys(&eu, "carts", 0..30).await;
    link_both(&eu, &us).await;
    change(&us, "eu", LinkChange::Pause).await;
    wait_for_links(&eu, "eu knows of the pause", |link| link.is_paused_remotely).await;
    us.kill(3);
    us.wipe(3);
    us.launch(3);
    us.wait_rebuilt(3).await;
    change(&us, "eu", LinkChange::Resume).await;
    drained(&eu).await;
    assert_keys(&us, "carts", 0..30).await;
}

/// Links two regions while only n4 of the first region has the returned keys. It hands off one key each second.
async fn link_with_hints(count: usize) -> (Cluster, Cluster, Vec<String>) {
    let (mut eu, us) = tokio::join!(region(4, &["--handoff-rate", "64KiB"]), region(1, &[]));
    let client = eu.patient_client().await;
    let keys = (0..1000).map(|key| key.to_string()).filter(|key| !eu.primaries(&client, "carts", key).contains(&4));
    let keys: Vec<String> = keys.take(count).collect();
    (1..=3).for_each(|index| eu.kill(index));
    for key in &keys {
        client.bucket("carts").unwrap().put(key.clone(), vec![0_u8; 64 << 10]).w(level("one")).sloppy().await.unwrap();
    }
    eu.kill(4);
    eu.restart_all().await;
    eventually("eu answers", || async { try_link(&us, "eu", &eu).await.map_err(|error| error.to_string()) }).await;
    link(&eu, "us", &us).await;
    (eu, us, keys)
}

async fn assert_found(cluster: &Cluster, keys: &[String]) {
    let reads = cluster.patient_client().await.bucket("carts").unwrap().get_many(keys.to_vec()).await;
    assert!(reads.into_iter().all(|read| read.unwrap().is_found()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hinted_write_from_before_the_link_holds_up_the_drain() {
    let (eu, us, keys) = link_with_hints(6).await;
    tokio::join!(drained(&eu), drained(&us));
    assert_found(&us, &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hints_of_a_node_that_has_left_hold_up_drains_and_complete_backups() {
    let (mut eu, us, keys) = link_with_hints(30).await;
    let version = eu.change(1, vec![Change::Leave(Cluster::name(4))]).await;
    tokio::join!(eu.wait_settled(1, version), eu.wait_settled(2, version), eu.wait_settled(3, version));
    eu.kill(4);
    tokio::join!(drained(&eu), drained(&us));
    let in_eu = Cli(Starling::of(&eu));
    assert!(in_eu.text(4, "region status --wait --timeout 1s").contains("n4 has left"));
    let left = ask(&us, call::drain_links("carts".parse().unwrap(), Directions::Incoming)).await.unwrap();
    assert!(left.unwrap().contains("n4 has left"));
    in_eu.text(0, "bucket set carts --w one --sloppy on");
    for node in 1..=3 {
        eventually("listings may be incomplete", || async {
            let listing = eu.http(node).get("/v1/keys?bucket=carts").await.text().to_owned();
            if listing.contains(r#""may_be_incomplete":true"#) { Ok(()) } else { Err(listing) }
        })
        .await;
    }
    let backup = format!("backup create {}/backups", in_eu.0.home().display());
    in_eu.text(4, &backup);

    eu.set_flags(&PATIENT_NODES);
    eu.launch(4);
    in_eu.text(0, "region status --wait --timeout 3m");
    in_eu.text(0, &backup);
    assert_found(&us, &keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tail_of_an_unfinished_fill_is_not_complete() {
    let ((eu, in_eu), us) = tokio::join!(Cli::with_nodes(1), region(1, &[]));
    put_keys(&eu, "carts", 0..1).await;
    link(&us, "eu", &eu).await;
    change(&us, "eu", LinkChange::Pause).await;
    link(&eu, "us", &us).await;
    ask(&us, call::unlink_region("eu".parse().unwrap())).await.unwrap();
    wait_for_links(&eu, "eu knows", |link| link.problem.as_ref().is_some_and(|why| why.contains("has unlinked"))).await;
    assert!(in_eu.text(4, "region tail us").contains("may lack unshipped writes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_region_waits_for_the_writes_of_both_regions() {
    let (eu, us) = linked_pair((2, 1)).await;
    let left =
        async |bucket: &str| ask(&us, call::drain_links(bucket.parse().unwrap(), Directions::Both)).await.unwrap();
    change(&us, "eu", LinkChange::Pause).await;
    tokio::join!(put_keys(&eu, "carts", 0..10), put_keys(&us, "carts", 10..20));
    assert_eq!((left("carts").await.unwrap(), left("private").await), ("eu: the link is paused".to_owned(), None));

    change(&us, "eu", LinkChange::Resume).await;
    eventually("the writes have crossed", || async { left("carts").await.map_or(Ok(()), Err) }).await;
    tokio::join!(assert_keys(&us, "carts", 0..10), assert_keys(&eu, "carts", 10..20));

    let ap = region(1, &[]).await;
    link(&eu, "ap", &ap).await;
    wait_for_links(&us, "us knows of the third region", |link| !link.mismatches.is_empty()).await;
    assert!(left("carts").await.unwrap().contains("has linked a further region"));
}
