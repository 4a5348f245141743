//! Outages heal by themselves, and deleted values stay deleted.

use starling_core::layout::{BucketRules, LayoutVersion};
use starling_tests::Starling;

use super::*;
use crate::typed_commands::Cli;

const EARLY_GC: [&str; 4] = ["--reap-after", "1s", "--anti-entropy-interval", "1s"];
const NO_COMPARISONS: [&str; 2] = ["--anti-entropy-interval", "1h"];

async fn wait_for_gc(cluster: &Cluster, bucket: &str) {
    cluster.wait_collected(&cluster.running(), &cluster.client().await.bucket(bucket).unwrap(), "0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_primaries_ship_the_writes_of_a_dead_coordinator() {
    let (mut eu, mut us) = linked_pair((3, 1)).await;
    us.kill(1);
    put_keys(&eu, "carts", 0..60).await;
    eu.kill(3);
    eu.kill(2);
    eu.restart(2).await;
    us.restart(1).await;
    drained(&eu).await;
    assert_keys(&us, "carts", 0..60).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_sends_what_the_change_log_has_dropped() {
    let small_log = [&NO_COMPARISONS[..], &["--feed-log-size", "1KiB", "--feed-retention", "1s"]].concat();
    let (mut eu, mut us) = tokio::join!(region(1, &small_log), region(1, &NO_COMPARISONS));
    link_both(&eu, &us).await;
    us.kill(1);
    put_keys(&eu, "carts", 0..200).await;
    wait_for_links(&eu, "the log has overflowed", |link| link.uncompared > 0).await;
    eu.kill(1);
    tokio::join!(eu.restart(1), us.restart(1));
    drained(&eu).await;
    assert_keys(&us, "carts", 0..200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fill_includes_the_writes_that_a_primary_has_missed() {
    let slow_handoff = [&NO_COMPARISONS[..], &["--handoff-rate", "64KiB"]].concat();
    let (mut eu, us) = tokio::join!(region(3, &slow_handoff), region(1, &NO_COMPARISONS));
    eu.kill(3);
    let carts = eu.patient_client().await.bucket("carts").unwrap();
    for key in 0..200 {
        carts.put(key.to_string(), vec![0_u8; 64 << 10]).await.unwrap();
    }
    eu.restart(3).await;
    link(&us, "eu", &eu).await;
    link(&eu, "us", &us).await;
    drained(&us).await;
    let carts = us.patient_client().await.bucket("carts").unwrap();
    for key in 0..200 {
        assert!(carts.get(key.to_string()).await.unwrap().is_found(), "key {key} is missing");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fill_waits_for_the_only_replica_of_a_bucket() {
    let (mut eu, us) = tokio::join!(region(3, &NO_COMPARISONS), region(1, &NO_COMPARISONS));
    let rules = BucketRules { replicas: Some(1_u8.try_into().unwrap()), ..BucketRules::default() };
    ask(&eu, call::change_rules("carts".parse().unwrap(), rules)).await.unwrap().unwrap();
    for index in 1..=3 {
        eu.wait_settled(index, LayoutVersion(2)).await;
    }
    put_keys(&eu, "carts", 0..30).await;
    // While n3 is down, a copy on another node could not be shipped, and that node's link would never drain.
    eu.wait_hints_drained().await;
    link(&us, "eu", &eu).await;
    change(&us, "eu", LinkChange::Pause).await;
    link(&eu, "us", &us).await;
    eu.kill(3);
    eu.wait_noticed_dead(3).await;
    change(&us, "eu", LinkChange::Resume).await;
    drained(&eu).await;
    let status = ask(&eu, call::regions()).await;
    let (caller, revision) = (status.links[0].link.id, status.links[0].compared.as_ref().unwrap().0);
    assert!(ask(&eu, call::link_filled(caller, revision, [].into())).await.unwrap() < status.partitions);
    eu.restart(3).await;
    drained(&us).await;
    assert_keys(&us, "carts", 0..30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_bucket_is_filled_by_a_third_region_if_its_source_is_lost() {
    let start = || region(1, &NO_COMPARISONS);
    let (eu, mut us, ap) = tokio::join!(start(), start(), start());
    link_all([("eu", &eu), ("us", &us), ("ap", &ap)]).await;
    put_keys(&eu, "orders", 0..20).await;
    tokio::join!(drained(&eu), drained(&us), drained(&ap));
    try_link_buckets(&us, "eu", &eu, "orders").await.unwrap();
    try_link_buckets(&eu, "us", &us, "orders").await.unwrap();
    wait_for_links(&us, "us is filled", |link| link.link.filling.is_empty()).await;
    let to_ap = links(&eu).await.concat().into_iter().find(|link| link.name.as_str() == "ap").unwrap();
    assert!(to_ap.uncompared > 0, "the link looks drained, although ap lacks the bucket");

    change(&ap, "us", LinkChange::Pause).await;
    try_link_buckets(&ap, "us", &us, "orders").await.unwrap();
    us.kill(1);
    ask(&ap, call::unlink_region("us".parse().unwrap())).await.unwrap();
    drained(&ap).await;
    assert_keys(&ap, "orders", 0..20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_stays_until_the_last_replica_of_the_other_region_has_it() {
    let (eu, mut us) = tokio::join!(region(1, &EARLY_GC), region(3, &EARLY_GC));
    link_both(&eu, &us).await;
    put_keys(&us, "carts", 0..1).await;
    drained(&us).await;
    us.kill(3);
    let client = eu.patient_client().await;
    client.bucket("carts").unwrap().delete("0").regions(2).await.unwrap();
    // Two later tombstones of a bucket without a link come and go, so GC has searched every partition.
    for _ in 0..2 {
        put_keys(&eu, "private", 0..1).await;
        client.bucket("private").unwrap().delete("0").await.unwrap();
        wait_for_gc(&eu, "private").await;
    }
    let own = eu.own_copy(&client, 1, "carts", "0").await.unwrap();
    assert!(!own.is_found() && !own.clock().is_empty());

    us.restart(3).await;
    tokio::join!(wait_for_gc(&eu, "carts"), wait_for_gc(&us, "carts"));
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_pass_through_a_third_region_and_an_unlinked_region_cannot_return_with_its_data() {
    let (eu, us, ap) = tokio::join!(region(1, &EARLY_GC), region(1, &EARLY_GC), region(1, &EARLY_GC));
    link_all([("eu", &eu), ("us", &us), ("ap", &ap)]).await;
    change(&eu, "ap", LinkChange::Pause).await;
    put_keys(&eu, "carts", 0..2).await;
    wait_for_links(&eu, "us has the writes", |link| link.link.is_paused || link.unshipped + link.set_aside == 0).await;
    drained(&us).await;
    assert_keys(&ap, "carts", 0..2).await;

    for cluster in [&eu, &us] {
        ask(cluster, call::unlink_region("ap".parse().unwrap())).await.unwrap();
    }
    eu.patient_client().await.bucket("carts").unwrap().delete("0").await.unwrap();
    tokio::join!(wait_for_gc(&eu, "carts"), wait_for_gc(&us, "carts"));
    wait_for_links(&eu, "eu knows that us has unlinked ap", |link| link.mismatches.is_empty()).await;
    let refused = try_link(&eu, "ap", &ap).await.unwrap_err();
    assert!(refused.to_string().contains("was unlinked earlier"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_forced_removal_the_other_region_links_again_and_both_regions_catch_up() {
    let (mut eu, us) = linked_pair((2, 1)).await;
    put_keys(&eu, "carts", 0..10).await;
    drained(&eu).await;
    let before = eu.status(1).await.unwrap().cluster.unwrap();
    eu.kill(2);
    eu.wait_noticed_dead(2).await;
    Cli(Starling::of(&eu)).json(0, &format!("cluster force-remove n2 --cluster {before}"));
    eu.wait_settled(1, LayoutVersion(2)).await;
    tokio::join!(put_keys(&eu, "carts", 10..20), put_keys(&us, "carts", 20..30));
    let names_the_command = |problem: &String| problem.contains("`starling region link` again");
    wait_for_links(&us, "us notices the new id", |link| link.problem.as_ref().is_some_and(names_the_command)).await;

    link(&us, "eu", &eu).await;
    tokio::join!(drained(&eu), drained(&us));
    tokio::join!(assert_keys(&eu, "carts", 0..30), assert_keys(&us, "carts", 0..30));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_is_complete_although_tombstone_gc_has_removed_a_key_of_the_log() {
    let (eu, us) = tokio::join!(region(1, &EARLY_GC), region(1, &EARLY_GC));
    link_both(&eu, &us).await;
    // A large object holds up the log, so the tail begins before the deleted key.
    change(&us, "eu", LinkChange::Limit(Some(64 << 10))).await;
    let carts = us.patient_client().await.bucket("carts").unwrap();
    carts.put("large", incompressible(1, 6 << 20)).await.unwrap();
    carts.put("0", "figs").await.unwrap();
    carts.delete("0").regions(2).await.unwrap();
    tokio::join!(wait_for_gc(&eu, "carts"), wait_for_gc(&us, "carts"));

    ask(&eu, call::unlink_region("us".parse().unwrap())).await.unwrap();
    wait_for_links(&us, "us knows", |link| link.problem.as_ref().is_some_and(|why| why.contains("has unlinked"))).await;
    change(&us, "eu", LinkChange::Limit(None)).await;
    let in_us = Cli(Starling::of(&us));
    assert!(in_us.text(0, "region tail eu").contains("found 2 keys"));
    assert!(in_us.text(0, "region tail eu --send -y").contains("sent 1 key"));
}
