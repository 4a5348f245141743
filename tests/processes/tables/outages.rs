//! Tables and items stay available during an outage of nodes that they do not need.

use futures::future::join_all;
use serde_json::json;
use starling_client::Client;
use starling_core::name::{BucketName, ObjectKey};
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually, list, text};

use super::{body, call, create_table, increment, item, items, post};

fn catalog_primaries(cluster: &Cluster, client: &Client) -> Vec<usize> {
    let entry = ObjectKey::new(BucketName::table_catalog(), "tables/orders").unwrap();
    client.layout().primaries_of(&entry).into_iter().map(|node| cluster.index_of(client, node)).collect()
}

/// Some items of the table `orders` that have a majority without these nodes.
fn items_without(cluster: &Cluster, down: &[usize], wanted: usize) -> Vec<String> {
    let starling = Starling::of(cluster);
    let has_majority = |id: &String| {
        let found = starling.json(0, &["locate", "orders", &format!("{id}/"), "--type", "tables"]);
        let is_lost = |replica: &&serde_json::Value| {
            replica["role"] == "primary" && down.iter().any(|index| text(&replica["node"]) == format!("n{index}"))
        };
        list(&found["replicas"]).iter().filter(is_lost).count() < 2
    };
    (0..200).map(|id| id.to_string()).filter(has_majority).take(wanted).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn items_need_neither_a_majority_of_the_catalog_nor_the_homes_of_new_transactions() {
    let flags = ["--request-timeout", "2s", "--replica-timeout", "1s"];
    let mut cluster = Cluster::builder(5).partitions(32).flags(&flags).start().await;
    let client = cluster.patient_client().await;
    create_table(&client, "orders", &[("id", "S")]).await;
    let primaries = catalog_primaries(&cluster, &client);
    let ids = items_without(&cluster, &primaries[..2], 8);
    primaries[..2].iter().for_each(|index| cluster.pause(*index));
    let node = cluster.http(primaries[2]);
    let transact = async |id: &String| {
        for call in 0..2 {
            let request = json!({ "TransactItems": [{ "Update": increment("orders", id) }] });
            post(node, "TransactWriteItems", &request, &[("amz-sdk-invocation-id", &format!("{id} {call}"))]).await;
        }
        eventually("the item can be written", || async {
            let reply = post(node, "UpdateItem", &increment("orders", id), &[]).await;
            if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
        })
        .await;
    };
    join_all(ids.iter().map(transact)).await;

    eventually("a transaction blames the partition of its token", || async {
        let token = starling_admin::units::wall_time().0.to_string();
        let request =
            json!({ "TransactItems": [{ "Update": increment("orders", &ids[0]) }], "ClientRequestToken": token });
        let reply = post(node, "TransactWriteItems", &request, &[]).await;
        if reply.status == 503 && reply.text().contains("this call's token") { Ok(()) } else { Err(reply.text()) }
    })
    .await;
    let doctor = Starling::of_node(&cluster, primaries[2]).run(&["doctor"]).text();
    assert!(doctor.contains("the catalog of tables has no majority"), "{doctor}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_survive_the_loss_of_all_primaries_of_the_catalog() {
    let mut cluster = Cluster::builder(5).partitions(32).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    create_table(&client, "orders", &[("id", "S")]).await;
    for id in 0..50 {
        call(&client, "UpdateItem", increment("orders", &id.to_string())).await;
    }
    let lost = catalog_primaries(&cluster, &client);
    lost.iter().for_each(|index| cluster.kill(*index));
    for index in &lost {
        cluster.wait_noticed_dead(*index).await;
    }
    let starling = Starling::of(&cluster);
    let id = || text(&starling.run(&["status", "-o", "json"]).json()["cluster"]).to_owned();
    let names: Vec<String> = lost.iter().map(|index| format!("n{index}")).collect();
    starling.json(0, &["cluster", "force-remove", &names[0], &names[1], &names[2], "--cluster", &id(), "--wait"]);
    let target = starling.home().join("backups").display().to_string();
    let refused = starling.run(&["backup", "create", &target]);
    assert!(refused.code != Some(0) && refused.stderr.contains("reopen-strict"), "{}", refused.stderr);
    assert!(!refused.stderr.contains("trying again"), "only an operator can help: {}", refused.stderr);
    starling.json(0, &["cluster", "reopen-strict", "--cluster", &id()]);

    let client = cluster.patient_client().await;
    assert_eq!(call(&client, "ListTables", json!({})).await["TableNames"], json!(["orders"]));
    assert!(!items(&client, "orders").await.is_empty());
    let tag =
        json!({ "ResourceArn": "arn:aws:dynamodb:us-east-1:0:table/orders", "Tags": [{ "Key": "k", "Value": "v" }] });
    call(&client, "TagResource", tag).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_reads_no_definition_however_many_tables_there_are() {
    let cluster = Cluster::start(1).await;
    let client = cluster.patient_client().await;
    let tables: Vec<String> =
        (0..starling_tests::short_or_soak(20, 1000)).map(|number| format!("table{number}")).collect();
    for table in &tables {
        create_table(&client, table, &[("id", "S")]).await;
    }
    let reads = async || cluster.status(1).await.unwrap().counters["reads_coordinated"];
    // The background work also reads the catalog now and then, so the test needs only one pass without extra reads.
    eventually("each get takes one read", || async {
        // A lease on a definition would have ended by now.
        tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        let before = reads().await;
        for table in &tables {
            call(&client, "GetItem", item(table, "a")).await;
        }
        let taken = reads().await - before;
        if taken == tables.len() as u64 { Ok(()) } else { Err(format!("{taken} reads")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_with_room_serves_reads_and_deletes_after_two_full_disks_have_refused_a_write() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.patient_client().await;
    create_table(&client, "orders", &[("id", "S")]).await;
    let ids = ["a", "b", "c", "d", "e", "f"];
    for id in ids {
        call(&client, "UpdateItem", increment("orders", id)).await;
    }
    cluster.set_flags(&[&PATIENT_NODES[..], &["--disk-reserve", "1000TiB"]].concat());
    for index in [1, 2] {
        cluster.stop(index);
        cluster.restart(index).await;
    }
    for id in ids {
        let refused = post(cluster.http(3), "UpdateItem", &increment("orders", id), &[]).await;
        assert!(refused.status >= 500 && refused.text().contains("disk full"), "{refused:?}");
        let found = post(cluster.http(3), "GetItem", &item("orders", id), &[]).await.expect(200);
        assert_eq!(body(&found)["Item"]["n"]["N"], "1");
        assert!(post(cluster.http(3), "UpdateItem", &increment("orders", id), &[]).await.status >= 500);
        post(cluster.http(3), "DeleteItem", &item("orders", id), &[]).await.expect(200);
    }
}
