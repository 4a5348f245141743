//! A backup can read only a part of the cluster.

use std::time::Duration;

use serde_json::{Value, json};
use starling_core::layout::BucketRules;
use starling_core::object::SiblingMode;
use starling_core::quorum::ReplicaCount;
use starling_tests::{Cluster, Starling, eventually, level, list, text};

use super::{Follower, behind, last_point};
use crate::backup::golden::copy_fixture;
use crate::backup::{Target, contents, run, set, setting_of, single_node};
use crate::network_partition::wait_seen;

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_the_user_may_no_longer_read_keeps_its_last_state_and_its_settings() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("saver", &["read:*", "list:*", "settings:*"], None).await;
    let (root, client, _) = (Starling::of(&cluster), cluster.patient_client().await, cluster.tls_of("saver"));
    let target = Target::new(&root, "backups");
    for line in ["put carts alice figs", "put orders 17 paid", "bucket set orders --max-siblings 5"] {
        run(&root, line);
    }
    let follower = Follower::start(&target, &["--user", "saver"]);
    follower.wait_until("there is a point", |points| !points.is_empty()).await;
    run(&root, &format!("role set {} read:carts list:carts settings:carts", Cluster::role_of("saver")));
    let is_behind =
        |points: &[Value]| points.last().is_some_and(|last| behind(last) == ["orders"] && last["unlisted"].is_string());
    follower.wait_until("a point names the bucket", is_behind).await;
    run(&root, "put carts bob beans");
    follower.wait_until("the other bucket is saved", |points| points.iter().any(|point| point["changes"] == 1)).await;

    target.generations(1, "verify", &[]);
    let restored = target.restore(&["--bucket", "orders", "--into", "copy"]);
    assert!(restored["notes"].to_string().contains("orders was last saved at 20"), "{restored}");
    assert_eq!(contents(&client, "copy").await, ["17=paid"]);
    assert_eq!(setting_of(&root, "copy", "max_siblings"), "5");

    // The later points of the follower must not hide a backup that has read the bucket.
    run(&root, "put orders 18 open");
    target.create(&["--bucket", "orders"]);
    run(&root, "put carts carol corn");
    let has_both = |points: &[Value]| points.iter().filter(|point| point["changes"] == 1).count() >= 2;
    follower.wait_until("the follower has a later point", has_both).await;
    target.restore(&["--bucket", "orders", "--into", "copy"]);
    assert_eq!(contents(&client, "copy").await, ["17=paid", "18=open"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_partition_after_a_forced_removal_stops_only_its_strict_bucket_whose_last_copy_stays() {
    let mut cluster = Cluster::builder(3).partitions(8).start().await;
    let (starling, client) = (Starling::of_node(&cluster, 1), cluster.patient_client().await);
    let target = Target::new(&starling, "backups");
    run(&starling, "strict add stock figs 5");
    run(&starling, "put carts alice apples --w all");
    let old = last_point(&target, 0, &[]);
    cluster.kill(2);
    cluster.kill(3);
    wait_seen(&cluster, &[1], &[2, 3], false).await;
    run(&starling, &format!("cluster force-remove n2 n3 --wait --cluster {}", client.layout().cluster()));
    run(&starling, "put carts bob beans");

    let point = last_point(&target, 4, &[]);
    assert_eq!((behind(&point), &point["buckets"]), (vec!["stock (strict)"], &json!(["carts"])));
    assert!(target.generations(0, "prune", &["--keep", "1ms"]).is_empty());
    let verified = starling.json(1, &target.backup_args("verify", &[]));
    assert_eq!(list(&verified["clusters"]).len(), 1, "{verified}");

    run(&starling, &format!("cluster reopen-strict --cluster {}", text(&verified["clusters"][0]["id"])));
    run(&starling, "strict add stock figs 1");
    run(&starling, "delete carts bob");
    // The closed partition has also stopped the listing of strict buckets.
    let restored = target.restore(&["--replace", "--allow-incomplete"]);
    assert!(restored["notes"].to_string().contains(text(&old["closed"])), "{restored}");
    assert_eq!(starling.run(&["strict", "get", "stock", "figs", "--raw"]).text(), "5");
    assert_eq!(starling.run(&["get", "carts", "bob", "--raw"]).text(), "beans");

    last_point(&target, 0, &[]);
    let pruned = eventually("a complete point replaces the old generation", || async {
        target.generations(0, "prune", &["--keep", "1ms"]).pop().ok_or("it is kept".to_owned())
    });
    assert_eq!(pruned.await["name"], old["generation"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_off_node_holds_the_claim_back_only_where_it_can_acknowledge_writes() {
    let cluster = Cluster::start_with_relay(3).await;
    let (starling, client) = (Starling::of_node(&cluster, 3), cluster.patient_client().await);
    let (target, begun_in_cut) = (Target::new(&starling, "backups"), Target::new(&starling, "begun"));
    for bucket in ["carts", "orders"] {
        set(&client.bucket(bucket).unwrap(), "first", "1").await;
    }
    cluster.cut(&[3]);
    wait_seen(&cluster, &[3], &[1, 2], false).await;
    wait_seen(&cluster, &[1, 2], &[3], false).await;
    let complete = last_point(&target, 0, &[]);

    run(&Starling::of_node(&cluster, 1), "bucket set orders --w 1");
    run(&starling, "bucket set orders --w 1 --allow-minority");
    let alone = cluster.client_reaching(&[3]).await;
    alone.bucket("orders").unwrap().put("late", "2").w(level("1")).await.unwrap();
    let follower = Follower::start(&begun_in_cut, &[]);
    let point = last_point(&target, 4, &[]);
    assert_eq!((behind(&point), &point["complete_through"]), (vec!["orders"], &complete["complete_through"]));
    let points = follower.wait_until("there is a point", |points| !points.is_empty()).await;
    assert!(points[0]["keys"] == 2 && text(&points[0]["complete_through"]).starts_with("1970"), "{points:?}");
    let refusal = starling.error(2, &begun_in_cut.restore_args(&["--replace"]));
    assert!(text(&refusal["message"]).contains("not known to be complete"), "{refusal}");

    cluster.heal();
    let has_claim = |points: &[Value]| points.iter().any(|point| !text(&point["complete_through"]).starts_with("1970"));
    follower.wait_until("a point is complete", has_claim).await;
    drop(follower);
    begun_in_cut.restore(&["--bucket", "orders", "--into", "copy"]);
    assert_eq!(contents(&client, "copy").await, ["first=1", "late=2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_does_not_wait_for_each_of_many_unreadable_buckets() {
    let rules = BucketRules { replicas: Some(ReplicaCount::DEFAULT.at_most(1)), mode: SiblingMode::Keep };
    let unreadable = (0..30).map(|number| (format!("cache{number}").parse().unwrap(), rules)).collect();
    let mut cluster = Cluster::builder(3).partitions(8).buckets(unreadable).start().await;
    let starling = Starling::of_node(&cluster, 1);
    let target = Target::new(&starling, "backups");
    run(&starling, "put orders 17 paid");
    last_point(&target, 0, &[]);
    run(&starling, "put orders 18 open --w all");
    cluster.stop(3);

    let points = Follower::start(&target, &[]).wait_until("there is a point", |points| !points.is_empty()).await;
    assert_eq!(behind(&points[0]).len(), 30, "{points:?}");
    // The client's own retries would pause for each bucket, until they have used up its retry budget.
    for bucket in list(&points[0]["behind"]) {
        assert_eq!(bucket["bucket_ref"]["bucket"], bucket["bucket"]);
        let reason = text(&bucket["reason"]);
        assert!(reason.contains("needs a majority") && !reason.contains("too many recent requests"), "{reason}");
    }

    // Now no bucket has a majority. The new generation says so, and does not hide the last good state.
    cluster.stop(2);
    let full = Follower::spawn(&target, Duration::ZERO, &["--full"]);
    let points = full.wait_until("there is a point", |points| !points.is_empty()).await;
    assert_eq!(behind(&points[0]).len(), 31, "{points:?}");
    drop(full);
    cluster.restart(2).await;
    assert!(target.generations(0, "prune", &["--keep", "1ms"]).is_empty());
    assert_eq!(target.restore(&["--bucket", "orders", "--dry-run"])["unchanged"], 2);
}

/// If this test fails, change the code, not the fixture.
#[tokio::test(flavor = "multi_thread")]
async fn the_fixture_with_a_bucket_that_is_behind_is_restored() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target { starling: &starling, path: copy_fixture(&starling, "fixture") + "/partial" };
    let generations = target.generations(1, "verify", &[]);
    let unlisted = starling.run(&target.restore_args(&[]));
    assert!(unlisted.code == Some(1) && unlisted.stderr.contains("`--allow-incomplete`"), "{}", unlisted.stderr);
    assert_eq!(contents(&client, "carts").await.len(), 3, "the saved buckets are restored");
    let restored = target.restore(&["--allow-incomplete"]);
    let note = format!("orders was last saved at {}", text(&generations[0]["from"]));
    assert!(restored["notes"].to_string().contains(&note), "{restored}");
    assert_eq!(contents(&client, "carts").await, ["alice=figs", "bob=beans", "carol=corn"]);
    assert_eq!(contents(&client, "orders").await, ["17=paid"]);
    assert_eq!(setting_of(&starling, "orders", "max_siblings"), "5");

    // Without the first generation, no point has the bucket.
    std::fs::remove_dir_all(format!("{}/{}", target.path, text(&generations[0]["name"]))).unwrap();
    run(&starling, "delete carts bob");
    let done = starling.run(&target.restore_args(&["--replace"]));
    assert!(done.code != Some(0) && done.stderr.contains("orders"), "{}", done.stderr);
    assert_eq!(contents(&client, "carts").await.len(), 3);
    assert_eq!(contents(&client, "orders").await, ["17=paid"]);
}
