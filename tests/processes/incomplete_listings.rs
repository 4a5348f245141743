//! Listings are complete or refused. Only those of a bucket with a weak write quorum say that they may be incomplete.

use serde_json::Value;
use starling_tests::{Cluster, Starling, eventually, level};

/// Of four nodes in three zones, these two share a zone.
const ZONE: [usize; 2] = [1, 4];
const FLAG: &str = r#""may_be_incomplete":true"#;
const SCAN: &str = "/v1/scan?bucket=carts";
const ROUTES: [&str; 4] =
    [SCAN, "/v1/keys?bucket=carts", "/buckets/carts/keys?keys=true", "/buckets/carts/keys?keys=stream"];
const COMMANDS: [&[&str]; 4] = [
    &["keys", "carts"],
    &["export", "carts"],
    &["export", "carts", "--r", "quorum"],
    &["delete-all", "carts", "--dry-run"],
];

async fn is_flagged(cluster: &Cluster, route: &str) -> bool {
    cluster.http(2).get(route).await.expect(200).text().contains(FLAG)
}

/// Runs a command with each format, and checks its exit code and its flag.
fn check(starling: &Starling, command: &[&str], code: i32, may_be_incomplete: bool) {
    let text = starling.run(command);
    let json = starling.run(&[command, &["-o", "json"]].concat());
    assert_eq!((text.code, json.code), (Some(code), Some(code)), "{command:?}: {}{}", text.stderr, json.stderr);
    let flags = [text.stderr.contains("may be incomplete"), json.text().contains(FLAG)];
    assert_eq!(flags, [may_be_incomplete; 2], "{command:?}");
}

/// Checks each listing of the bucket `carts`, which has one key. Returns the path of its export.
async fn check_all_listings(cluster: &Cluster, starling: &Starling, may_be_incomplete: bool) -> String {
    for route in ROUTES {
        assert_eq!(is_flagged(cluster, route).await, may_be_incomplete, "{route}");
    }
    COMMANDS.into_iter().for_each(|command| check(starling, command, 0, may_be_incomplete));
    let file = starling.home().join(format!("{may_be_incomplete}.jsonl")).display().to_string();
    let exported = starling.json(0, &["export", "carts", &file]);
    assert_eq!((exported["keys"].as_u64(), exported["may_be_incomplete"] == true), (Some(1), may_be_incomplete));
    file
}

async fn start_with_one_key() -> (Cluster, Starling) {
    let cluster = Cluster::builder(4).partitions(8).start().await;
    cluster.patient_client().await.bucket("carts").unwrap().put("alice", "figs").w(level("all")).await.unwrap();
    cluster.wait_hints_drained().await;
    let starling = Starling::of_node(&cluster, 2);
    (cluster, starling)
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_are_complete_while_a_zone_is_down_and_refused_without_a_majority() {
    let (mut cluster, starling) = start_with_one_key().await;
    cluster.kill_noticed(&ZONE).await;
    let file = check_all_listings(&cluster, &starling, false).await;
    // Two of four members cannot store the mark of an import.
    check(&starling, &["import", "copy", &file, "--allow", "unmarked"], 0, false);
    check(&starling, &["delete-all", "empty", "-y"], 0, false);
    check(&starling, &["buckets"], 0, false);
    assert!(!is_flagged(&cluster, "/buckets?buckets=true").await);

    cluster.kill_noticed(&[3]).await;
    for route in [SCAN, "/v1/keys?bucket=carts", "/v1/keys?bucket=carts&allow_incomplete=true"] {
        cluster.http(2).get(route).await.expect(503);
    }
    assert_eq!(starling.run(&["keys", "carts"]).code, Some(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_of_a_weak_bucket_say_that_they_may_be_incomplete_and_an_import_refuses_such_an_export() {
    let (mut cluster, starling) = start_with_one_key().await;
    for bucket in ["carts", "empty"] {
        starling.json(0, &["bucket", "set", bucket, "--sloppy", "on"]);
    }
    starling.json(0, &["bucket", "set", "views", "--type", "counters", "--w", "one"]);

    cluster.kill_noticed(&ZONE[..1]).await;
    check_all_listings(&cluster, &starling, false).await;
    assert!(is_flagged(&cluster, "/v1/keys?bucket=views&type=counters").await, "one node is a quorum of this bucket");

    cluster.kill_noticed(&ZONE[1..]).await;
    let file = check_all_listings(&cluster, &starling, true).await;
    check(&starling, &["delete-all", "empty", "-y"], 4, true);
    check(&starling, &["buckets"], 0, true);
    assert!(is_flagged(&cluster, "/buckets?buckets=stream").await, "a sloppy bucket may be missing");
    check(&starling, &["keys", "others"], 0, false);
    assert_eq!(starling.json(0, &["keys", "stock", "--type", "strict"])["may_be_incomplete"], Value::Null);

    let refused = starling.run(&["import", "copy", &file]);
    assert!(refused.code != Some(0) && refused.stderr.contains("--allow-incomplete"), "{}", refused.stderr);
    assert_eq!(starling.run(&["keys", "copy"]).text(), "");
    check(&starling, &["import", "copy", &file, "--allow-incomplete", "--allow", "unmarked"], 0, true);
    assert_eq!(starling.run(&["keys", "copy"]).text(), "alice\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zone_that_is_cut_off_acknowledges_only_sloppy_writes_and_only_their_scan_may_be_incomplete() {
    let cluster = Cluster::start_with_relay(4).await;
    for index in 1..=4 {
        Starling::of_node(&cluster, index).json(0, &["bucket", "set", "carts", "--sloppy", "on"]);
    }
    cluster.cut(&ZONE);
    assert!(is_flagged(&cluster, SCAN).await);
    assert!(!is_flagged(&cluster, "/v1/scan?bucket=orders").await);
    cluster.http(ZONE[0]).put("/buckets/carts/keys/alice", "figs").await.expect(204);
    cluster.http(ZONE[0]).put("/buckets/orders/keys/alice", "figs").await.expect(503);
    cluster.heal();
    eventually("the scan is complete", || async {
        let page = cluster.http(2).get(SCAN).await.text();
        (page.contains("alice") && !page.contains(FLAG)).then_some(()).ok_or(page)
    })
    .await;
}
