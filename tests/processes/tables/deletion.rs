//! No request reaches a deleted table, and its records are purged without rounds or tombstones.

use std::cell::Cell;

use futures::{StreamExt as _, stream};
use serde_json::json;
use starling_client::Client;
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually, previous_release, short_or_soak};

use super::{body, call, count, create_table, delete_table, increment, items, post};

async fn fill(client: &Client, table: &str, items: u64) {
    let batch = |first: u64| {
        let put = |id: u64| json!({ "PutRequest": { "Item": { "id": { "S": id.to_string() } } } });
        let request = json!({ "RequestItems": { table: Vec::from_iter((first..first + 25).map(put)) } });
        async move { assert_eq!(call(client, "BatchWriteItem", request).await["UnprocessedItems"], json!({})) }
    };
    stream::iter((0..items).step_by(25)).for_each_concurrent(8, batch).await;
}

async fn total(cluster: &Cluster, counter: &str) -> u64 {
    let mut total = 0;
    for index in cluster.running() {
        total += cluster.status(index).await.unwrap().counters[counter];
    }
    total
}

/// Waits until each node has only the entry of the table left.
async fn wait_purged(cluster: &Cluster) {
    for index in cluster.running() {
        eventually("the records are purged", || async {
            let report = Starling::of(cluster).json(0, &["node", "verify", &format!("n{index}")]);
            let records = report["nodes"][0]["records"].as_u64().unwrap();
            if records <= 1 { Ok(()) } else { Err(format!("n{index} has {records} records")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disks_delete_a_table_and_purge_it_without_rounds_or_tombstones() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.patient_client().await;
    create_table(&client, "scratch", &[("id", "S")]).await;
    fill(&client, "scratch", short_or_soak(500, 1_000_000)).await;
    cluster.set_flags(&[&PATIENT_NODES[..], &["--disk-reserve", "1000TiB"]].concat());
    for index in 1..=3 {
        cluster.stop(index);
        cluster.restart(index).await;
    }
    delete_table(&cluster.patient_client().await, "scratch").await;
    wait_purged(&cluster).await;
    let rounds = total(&cluster, "strict_rounds").await;
    assert!(rounds < 50, "{rounds} rounds");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disks_drop_an_index() {
    let mut cluster = Cluster::start(1).await;
    Starling::of(&cluster).json(0, &["index", "create", "users", "by-tag", "--field", "tags"]);
    cluster.set_flags(&["--disk-reserve", "1000TiB"]);
    cluster.stop(1);
    cluster.restart(1).await;
    Starling::of(&cluster).json(0, &["index", "drop", "users", "by-tag"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_down_during_a_deletion_purges_its_records_and_uses_the_new_table() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.patient_client().await;
    create_table(&client, "orders", &[("id", "N")]).await;
    call(&client, "PutItem", json!({ "TableName": "orders", "Item": { "id": { "N": "1" } } })).await;
    cluster.kill(3);
    delete_table(&client, "orders").await;
    create_table(&client, "orders", &[("id", "S")]).await;
    cluster.restart(3).await;
    let scan = post(cluster.http(3), "Scan", &json!({ "TableName": "orders" }), &[]).await.expect(200);
    assert_eq!(body(&scan)["Count"], 0);
    wait_purged(&cluster).await;
    post(cluster.http(3), "UpdateItem", &increment("orders", "a"), &[]).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_calls_in_a_paused_node_reach_neither_a_deleted_table_nor_its_successor() {
    let mut cluster = Cluster::start_with_relay(3).await;
    let client = cluster.client_reaching(&[1, 2]).await;
    for table in ["debits", "credits"] {
        create_table(&client, table, &[("id", "S")]).await;
    }
    let accounts = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let (node, transfers, is_paused) = (cluster.http(3), Cell::new(0), Cell::new(false));
    let transfer = async |account| {
        let actions = ["debits", "credits"].map(|table| json!({ "Update": increment(table, account) }));
        while !is_paused.get() {
            post(node, "TransactWriteItems", &json!({ "TransactItems": actions }), &[]).await;
            transfers.set(transfers.get() + 1);
        }
    };
    let debits = async || futures::future::join_all(accounts.map(|account| count(&client, "debits", account))).await;
    let replace = async {
        eventually("transfers run", || async { if transfers.get() > 40 { Ok(()) } else { Err("too few".to_owned()) } })
            .await;
        cluster.pause(3);
        is_paused.set(true);
        let late = increment("credits", "late");
        let replace = async {
            delete_table(&client, "credits").await;
            create_table(&client, "credits", &[("id", "S")]).await;
            let before = debits().await;
            cluster.resume(3);
            before
        };
        let deletion = json!({ "TableName": "credits" });
        tokio::join!(post(node, "UpdateItem", &late, &[]), post(node, "DeleteTable", &deletion, &[]), replace).2
    };
    let (_, before) = tokio::join!(futures::future::join_all(accounts.map(&transfer)), replace);
    assert_eq!(debits().await, before);
    assert_eq!(items(&client, "credits").await, Vec::<serde_json::Value>::new());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn tables_of_c6244a5b_allow_a_downgrade_until_the_setting_is_removed() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_build(3, previous_release.clone()).await;
    let client = cluster.patient_client().await;
    create_table(&client, "orders", &[("id", "S")]).await;
    fill(&client, "orders", 100).await;
    let restart = async |cluster: &mut Cluster, index, build, flags: &[&str]| {
        cluster.set_build(build);
        cluster.set_flags(&[&PATIENT_NODES[..], flags].concat());
        cluster.stop(index);
        cluster.restart(index).await;
    };
    for index in 1..=3 {
        restart(&mut cluster, index, None, &["--allow-downgrade", "on"]).await;
        call(&client, "UpdateItem", increment("orders", "a")).await;
    }
    delete_table(&client, "orders").await;
    create_table(&client, "orders", &[("id", "S")]).await;
    restart(&mut cluster, 1, Some(previous_release), &[]).await;
    let scan = post(cluster.http(1), "Scan", &json!({ "TableName": "orders" }), &[]).await.expect(200);
    assert_eq!(body(&scan)["Count"], 0);
    for index in 1..=3 {
        restart(&mut cluster, index, None, &[]).await;
    }
    wait_purged(&cluster).await;
    call(&client, "UpdateItem", increment("orders", "a")).await;
    assert_eq!(count(&client, "orders", "a").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_node_of_c6244a5b_cannot_join_a_cluster_with_fenced_tables() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_with_spares(1, 2).await;
    create_table(&cluster.patient_client().await, "orders", &[("id", "S")]).await;
    cluster.kill(2);
    cluster.wipe(2);
    cluster.set_build(Some(previous_release));
    cluster.launch(2);
    eventually("the join is refused because of the tables", || async {
        let said = Starling::of_node(&cluster, 1).run(&["cluster", "join", "n2"]).stderr;
        if said.contains("upgrade it") { Ok(()) } else { Err(said) }
    })
    .await;
}
