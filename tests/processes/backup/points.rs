//! What the points of a backup contain.

use std::time::Duration;

use serde_json::json;
use starling_client::{Client, Metadata};
use starling_core::object::SiblingMode;
use starling_tests::{Cluster, PATIENT_NODES, Starling, level, text, texts};
use xxhash_rust::xxh3::xxh3_128;

use super::{Target, contents, counts, mode_of, sessions_with_last_write_wins, set, setting_of, single_node};

const HOUR: Duration = Duration::from_secs(60 * 60);

#[tokio::test(flavor = "multi_thread")]
async fn a_base_a_small_increment_and_the_parts_of_two_workers_restore_into_a_cluster_of_another_shape() {
    let flags = [["--reap-after", "3s", "--anti-entropy-interval", "1s"], PATIENT_NODES].concat();
    let old = Cluster::builder(3).flags(&flags).buckets(sessions_with_last_write_wins()).start().await;
    let new = Cluster::builder(1).flags(&PATIENT_NODES).partitions(16).start().await;
    let (old_cli, old_client) = (Starling::of_node(&old, 1), old.patient_client().await);
    let (new_cli, new_client) = (Starling::of(&new), new.patient_client().await);
    let to = Target::new(&old_cli, "backups");
    let from = Target { starling: &new_cli, path: to.path.clone() };
    fill(&old_client).await;
    // The restored values must not get this TTL.
    old_cli.json(0, &["bucket", "set", "sessions", "--ttl", "7days", "--max-siblings", "5"]);
    let (base, at_base) = (to.create(&[]), contents(&old_client, "carts").await);
    assert_eq!((&base["full"], &base["buckets"]), (&json!(true), &json!(["carts", "sessions"])));

    change_and_reap(&old, &old_client).await;
    let increment = to.create(&[]);
    assert_eq!((&increment["full"], &increment["generation"]), (&json!(false), &base["generation"]));
    assert_eq!((&increment["buckets"], &increment["rescanned"]), (&json!(["carts", "later", "sessions"]), &json!([])));
    let (moved, all) = (increment["bytes"].as_u64().unwrap(), base["bytes"].as_u64().unwrap());
    assert!(moved * 100 <= all * 3, "the increment has {moved} bytes, and the base has {all}");

    assert_eq!(counts(&from.restore(&[])), "505 created");
    for bucket in ["carts", "later", "sessions"] {
        assert_eq!(contents(&new_client, bucket).await, contents(&old_client, bucket).await, "{bucket}");
    }
    assert_eq!(mode_of(&new, "sessions").await, SiblingMode::LastWriteWins);
    assert_eq!(setting_of(&new_cli, "sessions", "max_siblings"), "5");
    assert_eq!(setting_of(&new_cli, "sessions", "ttl"), "604800000");

    let earlier = from.restore(&["--at", text(&base["closed"]), "--bucket", "carts", "--into", "earlier"]);
    assert_eq!(earlier["closed"], base["closed"]);
    assert_eq!(contents(&new_client, "earlier").await, at_base);
    let too_early = from.refusal(&["--at", "2020-01-01T00:00:00Z"]);
    assert!(too_early.contains(text(&base["closed"])), "{too_early}");

    let to = Target::new(&old_cli, "halves");
    let from = Target { starling: &new_cli, path: to.path.clone() };
    let into_halves = ["--bucket", "carts", "--into", "halves"];
    to.create(&["--partitions", "0-31"]);
    let uncovered = from.refusal(&into_halves);
    assert!(uncovered.contains("lacks 32 partitions, from 32 on"), "{uncovered}");
    to.create(&["--partitions", "32-63"]);
    // The second worker of the restore needs the files of both workers of the backup.
    for partitions in ["0-9", "10-63"] {
        from.restore(&[&into_halves[..], &["--partitions", partitions]].concat());
    }
    assert_eq!(contents(&new_client, "halves").await, contents(&old_client, "carts").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_whose_cursor_has_expired_is_scanned_again() {
    let (_cluster, starling, client) = single_node().await;
    let (target, carts) = (Target::new(&starling, "backups"), client.bucket("carts").unwrap());
    set(&carts, "alice", "apples").await;
    set(&carts, "bob", "beans").await;
    target.create(&[]);
    starling.json(0, &["bucket", "set", "carts", "--feed", "off"]);
    carts.delete("alice").await.unwrap();
    set(&carts, "carol", "corn").await;
    let again = target.create(&[]);
    assert_eq!((&again["rescanned"], &again["rescanned_refs"]), (&json!(["carts"]), &json!([{"bucket": "carts"}])));
    set(&carts, "dave", "dates").await;
    assert_eq!(target.create(&[])["rescanned"], json!([]));

    target.restore(&["--into", "copy"]);
    assert_eq!(contents(&client, "copy").await, ["bob=beans", "carol=corn", "dave=dates"]);
}

/// Writes 504 keys.
async fn fill(client: &Client) {
    let (carts, sessions) = (client.bucket("carts").unwrap(), client.bucket("sessions").unwrap());
    // Hashes, because the sizes of files are compared after compression.
    let value = |n: u32| -> Vec<u8> {
        (0..16).flat_map(|part: u32| xxh3_128(&(n * 16 + part).to_le_bytes()).to_le_bytes()).collect()
    };
    for stored in carts.put_many((0..500).map(|n| (format!("k{n}"), value(n)))).each(|put| put.w(level("all"))).await {
        stored.unwrap();
    }
    let metadata = Metadata::new([("content-type", "text/plain"), ("meta-device", "phone")]).unwrap();
    let puts = [
        carts.put("described", "figs").metadata(metadata),
        carts.put("expiring", "milk").ttl(HOUR),
        carts.put("siblings", "apples"),
        carts.put("siblings", "beans").ttl(HOUR),
        sessions.put("alice", "logged out"),
        sessions.put("alice", "logged in"),
    ];
    for put in puts {
        put.w(level("all")).await.unwrap();
    }
}

/// Changes a key, adds a key and a bucket, and deletes a key so that no node has a trace of it.
async fn change_and_reap(cluster: &Cluster, client: &Client) {
    let carts = client.bucket("carts").unwrap();
    set(&carts, "k1", "changed").await;
    set(&carts, "added", "nuts").await;
    set(&client.bucket("later").unwrap(), "alice", "apples").await;
    carts.delete("k0").w(level("all")).await.unwrap();
    cluster.wait_collected(&[1, 2, 3], &carts, "k0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_stores_a_value_on_a_majority_before_it_saves_the_value() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let client = cluster.patient_client().await;
    let starling = Starling::of_node(&cluster, 1);
    cluster.kill_noticed(&[2, 3]).await;
    client.bucket("carts").unwrap().put("alice", "figs").w(level("one")).await.unwrap();
    cluster.restart(2).await;

    Target::new(&starling, "backups").create(&[]);
    assert_eq!(texts(&cluster.own_copy(&client, 2, "carts", "alice").await.unwrap()), ["figs"]);
}
