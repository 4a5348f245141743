//! Listings keep working while members are unreachable, and say when those members could have acknowledged writes.

use serde_json::Value;
use starling_tests::{Cluster, Starling, eventually, level};

/// Of four nodes in three zones, these two share a zone.
const ZONE: [usize; 2] = [1, 4];
const FLAG: &str = r#""may_be_incomplete":true"#;
const SCAN: &str = "/v1/scan?bucket=carts";
const ROUTES: [&str; 6] = [
    SCAN,
    "/v1/keys?bucket=carts",
    "/buckets/carts/keys?keys=true",
    "/buckets/carts/keys?keys=stream",
    "/buckets?buckets=true",
    "/buckets?buckets=stream",
];
const COMMANDS: [&[&str]; 7] = [
    &["keys", "carts"],
    &["buckets"],
    &["export", "carts"],
    &["export", "carts", "--r", "quorum"],
    &["export", "empty"],
    &["keys", "empty", "--type", "sets"],
    &["delete-all", "carts", "--dry-run"],
];

async fn is_flagged(cluster: &Cluster, route: &str) -> bool {
    cluster.http(2).get(route).await.expect(200).text().contains(FLAG)
}

async fn check_all_listings(cluster: &Cluster, may_be_incomplete: bool) {
    for route in ROUTES {
        assert_eq!(is_flagged(cluster, route).await, may_be_incomplete, "{route}");
    }
    let starling = Starling::of_node(cluster, 2);
    let check = |command: &[&str], code| {
        let (text, json) = (starling.run(command), starling.run(&[command, &["-o", "json"]].concat()));
        assert_eq!((text.code, json.code), (Some(code), Some(code)), "{command:?}: {}{}", text.stderr, json.stderr);
        let flags = [text.stderr.contains("may be incomplete"), json.text().contains(FLAG)];
        assert_eq!(flags, [may_be_incomplete; 2], "{command:?}");
    };
    COMMANDS.into_iter().for_each(|command| check(command, 0));
    check(&["delete-all", "empty", "-y"], if may_be_incomplete { 4 } else { 0 });
    let file = starling.home().join(format!("{may_be_incomplete}.jsonl")).display().to_string();
    let exported = starling.json(0, &["export", "carts", &file]);
    assert_eq!((exported["keys"].as_u64(), exported["may_be_incomplete"] == true), (Some(1), may_be_incomplete));
    check(&["import", "copy", &file], 0);
    check(&["import", "copy", &file, "--verify"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_listings_work_while_a_zone_of_two_nodes_is_down_and_say_that_they_may_be_incomplete() {
    let mut cluster = Cluster::builder(4).partitions(8).start().await;
    cluster.patient_client().await.bucket("carts").unwrap().put("alice", "figs").pw(level("all")).await.unwrap();
    let starling = Starling::of_node(&cluster, 2);
    starling.json(0, &["bucket", "set", "views", "--type", "counters", "--w", "one"]);
    cluster.wait_hints_drained().await;

    cluster.stop(ZONE[0]);
    cluster.wait_noticed_dead(ZONE[0]).await;
    check_all_listings(&cluster, false).await;
    assert!(is_flagged(&cluster, "/v1/keys?bucket=views&type=counters").await, "one node is a quorum of this bucket");

    cluster.stop(ZONE[1]);
    cluster.wait_noticed_dead(ZONE[1]).await;
    check_all_listings(&cluster, true).await;
    assert_eq!(starling.json(0, &["keys", "stock", "--type", "strict"])["may_be_incomplete"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_may_be_incomplete_from_the_first_moment_of_a_network_partition_until_its_end() {
    let cluster = Cluster::start_with_relay(4).await;
    cluster.cut(&ZONE);
    assert!(is_flagged(&cluster, SCAN).await);
    cluster.http(ZONE[0]).put("/buckets/carts/keys/alice", "figs").await.expect(204);
    cluster.heal();
    eventually("the scan is complete", || async {
        let page = cluster.http(2).get(SCAN).await.text();
        (page.contains("alice") && !page.contains(FLAG)).then_some(()).ok_or(page)
    })
    .await;
}
