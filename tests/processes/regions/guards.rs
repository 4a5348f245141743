//! No link joins copies with their originals, or an unlinked region with the regions that have continued without it.

use starling_core::name::{BucketName, BucketType};
use starling_tests::Starling;

use super::*;
use crate::typed_commands::Cli;

async fn assert_refused(one: &Cluster, name: &str, other: &Cluster, because: &str) {
    let refused = try_link(one, name, other).await.unwrap_err().to_string();
    assert!(refused.contains(because), "{refused}");
}

async fn unlink(cluster: &Cluster, name: &str) {
    ask(cluster, call::unlink_region(name.parse().unwrap())).await.unwrap();
}

/// Gives a counter the value 100, and returns the command that imports it.
fn export_counter(cli: &Cli) -> String {
    cli.json(0, "counters add carts visits 100");
    format!("import carts {} --type counters", cli.export("carts", "counters"))
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_counters_reach_their_originals_neither_directly_nor_through_a_third_region() {
    let ((eu, in_eu), (us, in_us), ap) = tokio::join!(Cli::with_nodes(1), Cli::with_nodes(1), region(1, &[]));
    in_us.json(0, &export_counter(&in_eu));
    assert_refused(&us, "eu", &eu, "imported").await;
    assert_refused(&eu, "us", &us, "imported").await;

    link(&ap, "us", &us).await;
    assert_refused(&ap, "eu", &eu, "imported").await;
    link(&us, "ap", &ap).await;
    drained(&ap).await;
    unlink(&ap, "us").await;
    assert_refused(&eu, "ap", &ap, "imported").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_into_a_linked_bucket_waits_for_the_originals_and_marks_all_regions() {
    let ((eu, in_eu), (us, in_us)) = tokio::join!(Cli::with_nodes(1), Cli::with_nodes(1));
    link_both(&eu, &us).await;
    change(&eu, "us", LinkChange::Pause).await;
    let import = export_counter(&in_eu);
    in_us.refuses(4, &import, "nothing was imported");

    change(&eu, "us", LinkChange::Resume).await;
    in_us.json(0, &import);
    in_us.json(0, &import.replacen("carts", "carts-copy", 1));
    tokio::join!(drained(&eu), drained(&us));
    assert_eq!(in_eu.value("counters get carts visits"), 100);
    assert_eq!(in_eu.value("counters get carts-copy visits"), 100);
    eventually("the marks have followed the copies", || async {
        let marks = ask(&eu, call::settings()).await.restored_buckets().count();
        if marks == 2 { Ok(()) } else { Err(format!("{marks} marks")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unlinked_region_returns_neither_to_an_empty_region_nor_through_one() {
    let ((eu, us), ap) = tokio::join!(linked_pair((1, 1)), region(1, &[]));
    tokio::join!(unlink(&eu, "us"), unlink(&us, "eu"));
    // The regions would look the same if eu had deleted this key, and removed its tombstone.
    put_keys(&us, "carts", 0..1).await;
    assert_refused(&eu, "us", &us, "was unlinked earlier").await;
    link(&ap, "eu", &eu).await;
    assert_refused(&ap, "us", &us, "was unlinked earlier").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_restore_renews_the_mark_in_the_linked_regions() {
    let (eu, us) = linked_pair((1, 1)).await;
    let carts: BucketName = "carts".parse().unwrap();
    let mark_in = async |cluster: &Cluster| {
        let settings = cluster.control(1).await.unwrap().settings(LIMIT).await.unwrap();
        settings.restored_at(&carts)
    };
    for _ in 0..2 {
        let before = mark_in(&eu).await;
        ask(&eu, call::mark_copied(carts.clone())).await.unwrap();
        let marked = mark_in(&eu).await;
        assert!(marked > before);
        eventually("us has the mark", || async {
            if mark_in(&us).await >= marked { Ok(()) } else { Err("its mark is older".to_owned()) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_holds_back_the_counters_that_were_rescued_by_an_import() {
    let ((eu, in_eu), (us, in_us)) = tokio::join!(Cli::with_nodes(1), Cli::with_nodes(1));
    link_both(&eu, &us).await;
    // An earlier import has marked the bucket in both regions.
    for cluster in [&eu, &us] {
        let carts = "carts".parse::<BucketName>().unwrap().with_type(BucketType::Counters);
        ask(cluster, call::mark_copied(carts)).await.unwrap();
    }
    unlink(&eu, "us").await;
    wait_for_links(&us, "us knows", |link| link.problem.as_ref().is_some_and(|why| why.contains("has unlinked"))).await;
    in_eu.json(0, &export_counter(&in_us));
    in_us.json(0, "counters add carts orders 7");
    in_us.text(4, "region tail eu --send -y");
    assert_eq!(in_eu.value("counters get carts visits"), 100);
    assert_eq!(in_eu.value("counters get carts orders"), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn while_a_zone_is_cut_off_a_link_gets_new_addresses_but_no_new_sloppy_bucket() {
    let (eu, us) = tokio::join!(Cluster::start_with_relay(5), region(1, &[]));
    link(&eu, "us", &us).await;
    link(&us, "eu", &eu).await;
    for index in 1..=5 {
        Cli(Starling::of_node(&eu, index)).text(0, "bucket set orders --sloppy on");
    }
    eu.cut(&[2, 5]);
    eu.http(2).put("/buckets/orders/keys/alice", "figs").await.expect(204);
    let refuses = async |one: &Cluster, name: &str, other: &Cluster| {
        let refused = try_link_buckets(one, name, other, "orders").await.unwrap_err().to_string();
        assert!(refused.contains("unreachable members"), "{refused}");
        link(one, name, other).await;
    };
    tokio::join!(refuses(&eu, "us", &us), refuses(&us, "eu", &eu));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_is_added_only_where_all_regions_can_be_asked() {
    let (eu, us, ap) = tokio::join!(region(1, &[]), region(1, &[]), region(1, &[]));
    for (name, end) in [("eu", &eu), ("ap", &ap)] {
        link(end, "us", &us).await;
        link(&us, name, end).await;
    }
    try_link_buckets(&us, "eu", &eu, "orders").await.unwrap();
    tokio::join!(put_keys(&eu, "orders", 0..1), put_keys(&ap, "orders", 0..1));
    ask(&eu, call::mark_copied("orders".parse().unwrap())).await.unwrap();
    let refusal = async || try_link_buckets(&eu, "us", &us, "orders").await.unwrap_err().to_string();
    assert!(refusal().await.contains("has linked a further region"));
    link(&eu, "ap", &ap).await;
    assert!(refusal().await.contains("would be duplicated"));
}
