//! By default, a restore splits no transaction.

use serde_json::{Value, json};
use starling_tests::{Starling, text};

use crate::backup::{Target, contents, counts, run, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn strict_keys_come_from_the_last_whole_point_and_plain_keys_from_the_newest_point() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "transact --add east 0 5");
    run(&starling, "put carts alice apples");
    let whole = target.create(&[]);
    run(&starling, "transact --add east 0 -1 --add west 0 1");
    run(&starling, "put carts bob beans");
    let newest = add_split_point(&target);

    let (_new_cluster, new, client) = single_node().await;
    let target = Target { starling: &new, path: target.path.clone() };
    assert!(target.refusal(&["--whole-within", "1ms"]).contains("pass `--whole`"));
    assert!(target.refusal(&["--bucket", "west"]).contains("newer than the last whole point"));
    let report = target.restore(&[]);
    assert_eq!((&report["whole"], &report["last_whole"]), (&json!(true), &whole["closed"]));
    assert_eq!((&report["closed"], &report["buckets"]), (&newest["closed"], &json!(["carts", "east (strict)"])));
    assert!(text(&report["complete_through"]) <= text(&whole["closed"]), "{report}");
    assert!(report["notes"].to_string().contains("later writes, and all of west (strict)"), "{report}");
    assert_eq!(contents(&client, "carts").await, ["alice=apples", "bob=beans"]);
    assert_eq!(balance(&new, "east", "0"), "5");

    assert_eq!(target.restore(&["--replace", "--allow-split"])["whole"], false);
    assert_eq!([balance(&new, "east", "0"), balance(&new, "west", "0")], ["4", "1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_whole_point_only_plain_buckets_are_restored_by_default() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "transact --add bank ann 5");
    run(&starling, "put carts alice apples");
    add_split_point(&target);
    assert!(target.refusal(&["--bucket", "bank", "--into", "copy"]).contains("`--allow-split`"));
    assert_eq!(counts(&target.restore(&["--bucket", "carts", "--into", "copy"])), "1 created");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_would_keep_a_part_of_a_transaction_writes_nothing() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "transact --add bank ann 5 --add bank bob 5");
    run(&starling, "put carts alice apples");
    target.create(&[]);
    run(&starling, "transact --add bank ann -1 --add bank bob 1");
    assert_eq!(counts(&target.restore(&[])), "1 unchanged, 2 kept", "it writes no strict key");

    run(&starling, "strict delete bank ann");
    run(&starling, "delete carts alice");
    assert!(target.refusal(&[]).contains("write 1 strict key, and keep 1 strict key"));
    assert!(contents(&client, "carts").await.is_empty());
    assert_eq!(counts(&target.restore(&["--allow-partial"])), "2 created, 1 kept");
    assert_eq!(counts(&target.restore(&["--replace"])), "1 changed, 2 unchanged");

    // The backup lacks the key that has received the money.
    run(&starling, "transact --delete bank ann --add bank carol 5");
    assert!(target.refusal(&[]).contains("`--replace`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_some_strict_keys_needs_a_flag_unless_it_makes_a_copy() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "transact --add east 0 5 --add west 0 5");
    let point = target.create(&[]);
    run(&starling, "transact --add east 0 -1 --add west 0 1");
    assert!(target.refusal(&["--replace", "--bucket", "east"]).contains("leaves out west (strict)"));
    assert!(target.refusal(&["--replace", "--prefix", "0"]).contains("`--prefix` leaves out"));
    assert!(target.refusal(&["--replace", "--partitions", "0-31"]).contains("the same time"));
    assert!(target.refusal(&["--at", text(&point["closed"]), "--partitions", "0-31"]).contains("`--replace`"));
    assert_eq!(balance(&starling, "east", "0"), "4");
    assert_eq!(counts(&target.restore(&["--replace", "--bucket", "east", "--bucket", "west"])), "2 changed");
    assert_eq!(counts(&target.restore(&["--bucket", "east", "--into", "copy"])), "1 created");

    run(&starling, "transact --add east 0 -1 --add west 0 1");
    assert!(target.refusal(&["--replace", "--bucket", "east", "--into", "east"]).contains("leaves out west"));
    assert!(target.refusal(&["--replace", "--bucket", "east", "--into", "west"]).contains("west (strict) has keys"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_restore_that_revives_values_keeps_no_part_of_a_transaction() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "transact --add bank ann 5 --add bank bob 5");
    run(&starling, "put carts alice apples");
    target.create(&[]);
    run(&starling, "delete carts alice");
    run(&starling, "bucket set carts --max-object-size 1B");
    assert!(target.refusal(&["--revive-expired"]).contains("has refused 1 of the values"));

    run(&starling, "transact --delete bank ann --add bank bob 5");
    assert!(target.refusal(&["--revive-expired"]).contains("write 1 strict key, and keep 1 strict key"));
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_make_a_copy_together_but_overwrite_no_bucket_that_clients_use() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    for key in 0..8 {
        run(&starling, &format!("transact --add east {key} 5 --add west {key} 7"));
    }
    let point = target.create(&[]);
    let worker = |into, partitions| {
        ["--replace", "--at", text(&point["closed"]), "--bucket", "east", "--into", into, "--partitions", partitions]
    };
    let mut created = 0;
    for partitions in ["0-31", "32-63"] {
        assert!(target.refusal(&worker("west", partitions)).contains("west (strict) has keys"));
        created += target.restore(&worker("copy", partitions))["created"].as_u64().unwrap();
    }
    assert_eq!(created, 8);

    run(&starling, "transact --add copy 0 -1 --add west 0 1");
    assert!(target.refusal(&worker("copy", "0-63")).contains("copy (strict) has keys"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_strict_bucket_stops_a_restore_until_it_is_empty() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "strict add east 0 5");
    target.create(&[]);
    run(&starling, "transact --add east 0 -1 --add west 0 1");
    assert!(target.refusal(&["--replace"]).contains("west (strict) is not in the restore point"));
    run(&starling, "strict delete west 0");
    assert_eq!(counts(&target.restore(&["--replace"])), "1 changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_transactions_needs_no_flag() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    for key in ["east 0", "east 1", "west 0"] {
        run(&starling, &format!("strict add {key} 5"));
    }
    target.create(&[]);
    run(&starling, "strict add east 0 1");
    run(&starling, "strict delete east 1");
    assert_eq!(counts(&target.restore(&["--bucket", "east"])), "1 created, 1 kept");
}

/// Only `--follow` would make the points of several workers whole. Returns the last worker's point.
fn add_split_point(target: &Target<'_>) -> Value {
    target.create(&["--partitions", "0-31", "--allow-split"]);
    target.create(&["--partitions", "32-63", "--allow-split"])
}

pub(super) fn balance(starling: &Starling, bucket: &str, key: &str) -> String {
    starling.run(&["strict", "get", bucket, key, "--raw"]).text()
}
