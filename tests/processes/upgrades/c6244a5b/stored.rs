//! What the release has stored. `tests/fixtures/c6244a5b/make.sh` shows how.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use starling_proto::control::call;
use starling_tests::{Cluster, Starling, copy_directory, eventually, text, texts};

use super::signature::signed_call;
use crate::ranges::cli::Cli;
use crate::tables;
use crate::upgrades::old_backup::copy_as_recent;

/// The counter's first TTL ends before this time, and its extended TTL ends afterwards.
const YEAR_2124: WallTime = WallTime(4_860_000_000_000);

#[tokio::test(flavor = "multi_thread")]
async fn directories_open_with_their_data_their_cursors_and_their_access_key() {
    let cluster = open().await;
    check_contents(&cluster, &["ann/2", "ann/3", "ann/1", "ann/4"], 2).await;
    check_cursors(&Cli(Starling::of(&cluster)));

    let form = ("Content-Type", "application/x-www-form-urlencoded");
    let retry = [form, ("Idempotency-Key", "note-1"), ("X-Starling-Retry", "true")];
    cluster.http(1).send("PUT", "/buckets/notes/keys/ann", &retry, "call back").await.expect(204);
    let notes = cluster.patient_client().await.bucket("notes").unwrap();
    assert_eq!(notes.get("ann").await.unwrap().siblings().len(), 1);

    let get = json!({ "TableName": "users", "Key": { "id": { "S": "bob" } } });
    let https = cluster.https_without_certificate(1);
    let reply = signed_call(https, &read("access-key.txt"), "GetItem", get.to_string()).await.expect(200);
    assert_eq!(serde_json::from_slice::<Value>(&reply.body).unwrap()["Item"]["city"]["S"], "Oslo");
    for index in [1, 2] {
        assert!(cluster.verify(index).await > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unresolved_intent_is_found_and_ends_when_its_home_returns() {
    let mut cluster = Cluster::builder(2).secure().create();
    for index in [1, 2] {
        copy_directory(&fixture(&format!("n{index}")), &cluster.data_dir(index));
    }
    cluster.launch(1);
    cluster.wait_serving(1).await;
    assert!(has_unfinished_transaction(&cluster).await);

    cluster.restart(2).await;
    eventually("the sweeper ends the transaction", || async {
        if has_unfinished_transaction(&cluster).await { Err("the intent is left".to_owned()) } else { Ok(()) }
    })
    .await;
    check_stock(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_with_its_indexes_and_its_table_and_its_cluster_continues_it() {
    let cluster = open().await;
    let starling = Starling::of(&cluster);
    let backup = starling.home().join("backup");
    copy_as_recent(&fixture("backup"), &backup);
    let target = backup.to_str().unwrap();
    // This release had transactions, but made no whole points.
    check_contents(&restore(target, &["--allow-split"]).await, &["ann/2", "ann/3", "ann/1"], 1).await;

    starling.json(0, &["backup", "create", target]);
    assert_eq!(backup.read_dir().unwrap().count(), 1, "the backup stays in its generation");
    check_contents(&restore(target, &[]).await, &["ann/2", "ann/3", "ann/1", "ann/4"], 2).await;
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/c6244a5b").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(fixture(name)).unwrap().trim().to_owned()
}

async fn open() -> Cluster {
    Cluster::builder(2).secure().start_on_fixture("c6244a5b").await
}

async fn restore(target: &str, flags: &[&str]) -> Cluster {
    let cluster = Cluster::builder(1).partitions(8).start().await;
    let starling = Starling::of(&cluster);
    starling.json(0, &["backup", "verify", target]);
    starling.json(0, &[&["restore", target], flags].concat());
    cluster
}

async fn has_unfinished_transaction(cluster: &Cluster) -> bool {
    let asked = call::unfinished_transactions((0..8).map(Partition).collect());
    let control = cluster.control(1).await.unwrap();
    !control.try_ask(asked, Duration::from_secs(60)).await.unwrap().parts.is_empty()
}

async fn check_contents(cluster: &Cluster, orders_by_total: &[&str], users: usize) {
    let client = cluster.patient_client().await;
    let orders = client.ordered("orders").unwrap();
    assert_eq!(orders.range("ann").await.unwrap().entries.len(), orders_by_total.len());
    orders.wait_for_index("by-total", |_| ()).await.unwrap();
    let matches = orders.query("by-total").await.unwrap().matches;
    assert_eq!(Vec::from_iter(matches.into_iter().map(|found| found.entry.into_key())), orders_by_total);

    let visits = client.counters("visits").unwrap().get("ann").await.unwrap();
    assert_eq!(visits.value, 2);
    assert!(visits.fetched.expires(0).unwrap() > YEAR_2124);
    check_stock(cluster).await;

    let query = json!({
        "TableName": "users",
        "IndexName": "by-city",
        "KeyConditionExpression": "city = :city",
        "ExpressionAttributeValues": { ":city": { "S": "Oslo" } },
    });
    assert_eq!(tables::items(&client, "users").await.len(), users);
    let found = eventually("the table's index is built", || async {
        client.dynamodb("Query", &query).await.map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(found["Count"], users);
}

/// The first transaction has committed. The transaction with the unresolved intent has not.
async fn check_stock(cluster: &Cluster) {
    let client = cluster.patient_client().await;
    let stock = client.strict("stock").unwrap();
    let read = client.snapshot([(&stock, "figs"), (&stock, "tea"), (&stock, "wine")]).await.unwrap();
    assert_eq!(Vec::from_iter(read.iter().flat_map(texts)), ["10", "1"]);
}

fn check_cursors(cli: &Cli) {
    let range = format!("range orders ann --keys --cursor={}", read("range-cursor.txt"));
    assert_eq!(cli.text(&range), "ann/2\nann/3\nann/4\n");
    let query = format!("query orders by-total --type ordered --keys --cursor={}", read("query-cursor.txt"));
    assert_eq!(cli.text(&query), "ann/3\nann/1\nann/4\n");
    assert_eq!(changed_keys(cli, "orders --type ordered", &read("feed-cursor.txt")), ["ann/4"]);
    assert_eq!(changed_keys(cli, "users --type tables", &read("table-cursor.txt")), ["bob/"]);
}

/// Fails at a reset, because an upgrade must not cost a scan.
pub fn changed_keys(cli: &Cli, bucket: &str, cursor: &str) -> Vec<String> {
    let lines = cli.text(&format!("watch {bucket} --from={cursor} --until-caught-up -o json"));
    let events = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    events.filter(|event| event["type"] != "cursor").map(|event| text(&event["key"]["utf8"]).to_owned()).collect()
}
