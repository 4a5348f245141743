//! A complete range and a range delete find every acknowledged key, or fail. In a sloppy bucket they warn instead.

use starling_tests::{Cluster, Starling, eventually, previous_release};

use super::*;

/// Of four nodes in three zones, these two share a zone.
const ZONE: [usize; 2] = [1, 4];
const RANGE: &str = "/v1/range?type=ordered&bucket=b&group=g";

/// Tells every node, so that the test need not wait until the setting has spread.
fn make_sloppy(cluster: &Cluster) {
    for index in cluster.running() {
        Starling::of_node(cluster, index).json(0, &["bucket", "set", "b", "--type", "ordered", "--sloppy", "on"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_complete_range_works_without_a_zone_and_is_refused_without_a_majority_unless_the_request_allows_that() {
    let mut cluster = Cluster::builder(4).partitions(8).start().await;
    let bucket = cluster.patient_client().await.ordered("b").unwrap();
    fill(&bucket, 0..3, "all").await;
    cluster.wait_hints_drained().await;
    cluster.kill_noticed(&ZONE).await;
    let deleted = bucket.range("g").to("0001").delete().await.unwrap();
    assert_eq!((deleted.deleted, deleted.may_be_incomplete), (1, false));

    cluster.kill_noticed(&[3]).await;
    let of_one_primary = || bucket.range("g").complete().r(level("one"));
    let refused = of_one_primary().await.unwrap_err();
    assert!(refused.is_incomplete() && refused.to_string().contains("allow an incomplete result"), "{refused}");
    let page = of_one_primary().allow_incomplete().await.unwrap();
    assert_eq!((numbers_of(&page.entries), page.may_be_incomplete), (vec![1, 2], true));

    let refused = of_one_primary().delete().w(level("one")).await.unwrap_err();
    assert!(refused.to_string().contains("incomplete"), "{refused}");
    assert_eq!(numbers(bucket.range("g").r(level("one"))).await, [0; 0], "it has deleted what it could reach");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sloppy_range_delete_warns_in_every_interface_while_a_zone_is_cut_off_and_finds_its_keys_afterwards() {
    let cluster = Cluster::start_with_relay(4).await;
    let bucket = cluster.client_reaching(&[2, 3]).await.ordered("b").unwrap();
    make_sloppy(&cluster);
    cluster.cut(&ZONE);
    cluster.http(ZONE[0]).put("/types/ordered/buckets/b/keys/g%2Flate", "figs").await.expect(204);
    let flagged = async |index| cluster.http(index).metric("starling_incomplete_pages_total").await as u64;
    assert_eq!(flagged(2).await + flagged(3).await, 0);
    assert!(bucket.range("g").delete().await.unwrap().may_be_incomplete);
    assert!(flagged(2).await + flagged(3).await > 0);
    assert!(bucket.range("g").complete_count().await.unwrap().may_be_incomplete);
    assert!(!bucket.range("g").await.unwrap().may_be_incomplete, "an ordinary range does not check");
    assert_eq!(cluster.http(2).delete(RANGE).await.expect(200).json()["may_be_incomplete"], true);
    assert_eq!(
        cluster.http(2).get(&format!("{RANGE}&complete=true")).await.expect(200).json()["may_be_incomplete"],
        true
    );

    cluster.heal();
    eventually("the delete is complete", || async {
        let deleted = bucket.range("g").delete().await.map_err(|error| error.to_string())?;
        if deleted.may_be_incomplete { Err(format!("{deleted:?}")) } else { Ok(()) }
    })
    .await;
    cluster.wait_hints_drained().await;
    assert_eq!(bucket.range("g").r(level("all")).count().await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_exits_with_4_if_the_members_that_are_down_could_have_acknowledged_sloppy_writes() {
    let mut cluster = Cluster::builder(4).partitions(8).start().await;
    fill(&cluster.patient_client().await.ordered("b").unwrap(), 0..3, "all").await;
    let starling = Starling::of_node(&cluster, 2);
    make_sloppy(&cluster);
    cluster.kill(ZONE[0]);
    cluster.wait_noticed_dead(ZONE[0]).await;
    assert_eq!(starling.json(0, &["delete-range", "b", "g", "--to", "0001", "-y"])["deleted"], 1);

    cluster.kill(ZONE[1]);
    cluster.wait_noticed_dead(ZONE[1]).await;
    for command in [
        &["range", "b", "g", "--complete"][..],
        &["range", "b", "g", "--complete", "--count"],
        &["delete-range", "b", "g", "--dry-run"],
    ] {
        assert_eq!(starling.json(0, command)["may_be_incomplete"], true, "{command:?}");
    }
    let deleted = starling.json(4, &["delete-range", "b", "g", "-y"]);
    assert_eq!((deleted["deleted"].as_u64(), deleted["may_be_incomplete"].as_bool()), (Some(2), Some(true)));
    let again = starling.run(&["delete-range", "b", "g", "-y"]);
    assert!(again.code == Some(4) && again.stderr.contains("may be incomplete"), "{}", again.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_one_of_two_dead_members_keeps_the_warning_until_the_other_is_back() {
    let mut cluster = Cluster::builder(5).partitions(8).start().await;
    let starling = Starling::of_node(&cluster, 2);
    make_sloppy(&cluster);
    for node in ZONE {
        cluster.kill(node);
        cluster.wait_noticed_dead(node).await;
    }
    starling.json(0, &["cluster", "remove", "n4"]);
    starling.json(0, &["cluster", "commit"]);
    cluster.mark_left(4);
    assert_eq!(cluster.http(2).delete(RANGE).await.expect(200).json()["may_be_incomplete"], true);
    let empty = starling.run(&["range", "b", "g", "--complete"]);
    assert!(empty.stderr.contains("may be incomplete") && !empty.stderr.contains("has no keys"), "{}", empty.stderr);

    cluster.restart(1).await;
    eventually("the delete is complete", || async {
        let deleted = starling.run(&["delete-range", "b", "g", "-y"]);
        if deleted.code == Some(0) { Ok(()) } else { Err(deleted.stderr) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_delete_through_a_node_of_c6244a5b_says_that_it_may_be_incomplete() {
    let Some(older) = previous_release() else { return };
    let cluster = Cluster::start_build(1, older).await;
    let client = cluster.patient_client().await;
    for (bucket, may_be_incomplete) in
        [(client.ordered("b").unwrap(), true), (client.ordered_strict("b").unwrap(), false)]
    {
        fill(&bucket, 0..3, "all").await;
        let deleted = bucket.range("g").delete().await.unwrap();
        assert_eq!((deleted.deleted, deleted.may_be_incomplete), (3, may_be_incomplete));
    }
}
