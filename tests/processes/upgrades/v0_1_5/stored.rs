//! What the release has stored. `tests/fixtures/97ec63a4/make.sh` shows how.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use starling_client::Client;
use starling_proto::control::call;
use starling_tests::{Cluster, Starling, copy_directory, eventually, previous_release, texts};

use crate::ranges::cli::Cli;
use crate::tables;
use crate::upgrades::c6244a5b::stored::changed_keys;
use crate::upgrades::old_backup::copy_as_recent;

/// What the cluster held at some moment of `make.sh`.
struct Contents {
    orders_by_total: &'static [&'static str],
    users: usize,
    stock: [&'static str; 2],
}

const BACKED_UP: Contents = Contents { orders_by_total: &["ann/2", "ann/1"], users: 1, stock: ["8", "3"] };
const FINAL: Contents = Contents { orders_by_total: &["ann/2", "ann/3", "ann/1"], users: 2, stock: ["6", "5"] };

#[tokio::test(flavor = "multi_thread")]
async fn directories_open_with_their_data_and_their_cursors() {
    let cluster = Cluster::builder(3).start_on_fixture("97ec63a4").await;
    check(&cluster, FINAL).await;
    let cli = Cli(Starling::of(&cluster));
    let range = format!("range orders ann --keys --cursor={}", read("range-cursor.txt"));
    assert_eq!(cli.text(&range), "ann/2\nann/3\n");
    let query = format!("query orders by-total --type ordered --keys --cursor={}", read("query-cursor.txt"));
    assert_eq!(cli.text(&query), "ann/3\nann/1\n");
    assert_eq!(changed_keys(&cli, "orders --type ordered", &read("feed-cursor.txt")), ["ann/3"]);
    assert_eq!(changed_keys(&cli, "users --type tables", &read("table-cursor.txt")), ["bob/"]);
    for index in 1..=3 {
        assert!(cluster.verify(index).await > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_cut_is_closed_and_a_deleted_table_is_purged_after_the_upgrade() {
    let mut cluster = Cluster::builder(3).create();
    for index in 1..=3 {
        copy_directory(&fixture(&format!("n{index}")), &cluster.data_dir(index));
    }
    // A node alone cannot close the cut.
    cluster.launch(1);
    cluster.wait_serving(1).await;
    assert!(has_open_cut(&cluster).await);
    cluster.kill(1);

    cluster.restart_all().await;
    eventually("the cut is closed, and the table is purged", || async {
        match (has_open_cut(&cluster).await, cluster.status(3).await?.counters["table_items_purged"]) {
            (false, 1) => Ok(()),
            found => Err(format!("{found:?}")),
        }
    })
    .await;
    let client = cluster.patient_client().await;
    assert_eq!(tables::call(&client, "ListTables", json!({})).await["TableNames"], json!(["users"]));
    tables::create_table(&client, "scratch", &[("id", "S")]).await;
    assert!(tables::items(&client, "scratch").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_with_allow_downgrade_opens_with_and_without_the_setting() {
    let builder = Cluster::builder(1).flags(&["--allow-downgrade", "on"]);
    let mut cluster = builder.start_on_fixture("97ec63a4/allow-downgrade").await;
    for build in [None, previous_release()] {
        let client = cluster.patient_client().await;
        assert_eq!(tables::items(&client, "users").await.len(), 1);
        assert_eq!(stock(&client).await, ["10", "1"]);
        cluster.kill(1);
        cluster.set_build(build);
        cluster.restart(1).await;
    }
    assert!(cluster.verify(1).await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn whole_points_restore_and_their_cluster_continues_the_backup() {
    let cluster = Cluster::builder(3).start_on_fixture("97ec63a4").await;
    let starling = Starling::of(&cluster);
    let backup = starling.home().join("backup");
    copy_as_recent(&fixture("backup"), &backup);
    let target = backup.to_str().unwrap();
    check(&restore(target, 2).await, BACKED_UP).await;

    starling.json(0, &["backup", "create", target]);
    assert_eq!(backup.read_dir().unwrap().count(), 1, "the backup stays in its generation");
    check(&restore(target, 3).await, FINAL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_import_as_complete() {
    let cluster = Cluster::builder(1).partitions(8).start().await;
    let client = cluster.patient_client().await;
    tables::create_table(&client, "users", &[("id", "S")]).await;
    let exports = [
        ("carts", "default", "carts.jsonl"),
        ("visits", "counters", "visits.jsonl"),
        ("orders", "ordered", "orders.jsonl"),
        ("users", "tables", "users.json"),
    ];
    let starling = Starling::of(&cluster);
    for (bucket, bucket_type, name) in exports {
        let file = starling.file(name, &fs::read_to_string(fixture("exports").join(name)).unwrap());
        starling.json(0, &["import", bucket, &file, "--type", bucket_type]);
    }
    check_plain_keys(&client).await;
    assert_eq!(client.ordered("orders").unwrap().range("ann").count().await.unwrap(), 2);
    assert_eq!(tables::items(&client, "users").await.len(), 1);
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/97ec63a4").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(fixture(name)).unwrap().trim().to_owned()
}

async fn has_open_cut(cluster: &Cluster) -> bool {
    let control = cluster.control(1).await.unwrap();
    control.ask(call::last_cut(), Duration::from_secs(60)).await.unwrap().is_open
}

async fn restore(target: &str, whole_points: u64) -> Cluster {
    let cluster = Cluster::builder(1).partitions(8).start().await;
    let starling = Starling::of(&cluster);
    let verified = starling.json(0, &["backup", "verify", target]);
    assert_eq!(verified["generations"][0]["whole_points"], whole_points, "{verified}");
    starling.json(0, &["restore", target, "--whole", "--allow-missing-names"]);
    cluster
}

async fn check(cluster: &Cluster, contents: Contents) {
    let client = cluster.patient_client().await;
    check_plain_keys(&client).await;
    let orders = client.ordered("orders").unwrap();
    orders.wait_for_index("by-total", |_| ()).await.unwrap();
    let matches = orders.query("by-total").await.unwrap().matches;
    assert_eq!(Vec::from_iter(matches.into_iter().map(|found| found.entry.into_key())), contents.orders_by_total);
    assert_eq!(tables::items(&client, "users").await.len(), contents.users);
    assert_eq!(stock(&client).await, contents.stock);
}

async fn check_plain_keys(client: &Client) {
    assert_eq!(texts(&client.bucket("carts").unwrap().get("ann").await.unwrap()), ["figs", "tea"]);
    assert_eq!(client.counters("visits").unwrap().get("ann").await.unwrap().value, 2);
}

async fn stock(client: &Client) -> Vec<String> {
    let stock = client.strict("stock").unwrap();
    let read = client.snapshot([(&stock, "figs"), (&stock, "tea")]).await.unwrap();
    read.iter().flat_map(texts).collect()
}
