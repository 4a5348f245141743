//! The item counts of DescribeTable.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use starling_client::Client;
use starling_recorder::retry_until;
use starling_tests::{Cluster, short_or_soak};

use super::{call, create_table, delete_table, put_item};

const TABLE: &str = "orders";

#[tokio::test(flavor = "multi_thread")]
async fn a_table_and_its_index_count_their_items_but_not_those_of_an_earlier_table() {
    let cluster = Cluster::start(3).await;
    let client = cluster.patient_client().await;
    create_table(&client, TABLE, &[("id", "N")]).await;
    put_item(&client, TABLE, json!({ "id": { "N": "-1" } })).await;
    delete_table(&client, TABLE).await;
    create_table(&client, TABLE, &[("id", "N")]).await;
    add_index(&client).await;
    let items = short_or_soak(100, 200_000);
    let batches = (0..items).step_by(25).map(|first| put_batch(&client, first));
    futures::StreamExt::count(futures::StreamExt::buffer_unordered(futures::stream::iter(batches), 8)).await;

    let is_near =
        |count: &Value, expected: u64| count.as_u64().unwrap().abs_diff(expected) <= short_or_soak(0, expected / 10);
    // A sample from before the last put stays for a minute.
    retry_until(Instant::now() + Duration::from_secs(240), || async {
        let table = &call(&client, "DescribeTable", json!({ "TableName": TABLE })).await["Table"];
        let index = &table["GlobalSecondaryIndexes"][0];
        let has_sizes = table["TableSizeBytes"].as_u64() > index["IndexSizeBytes"].as_u64();
        let is_counted = is_near(&table["ItemCount"], items) && is_near(&index["ItemCount"], items / 2);
        if is_counted && has_sizes { Ok(()) } else { Err(table.to_string()) }
    })
    .await
    .unwrap();
}

async fn add_index(client: &Client) {
    let index = json!({
        "IndexName": "by-shop",
        "KeySchema": [{ "AttributeName": "shop", "KeyType": "HASH" }],
        "Projection": { "ProjectionType": "ALL" },
    });
    let request = json!({
        "TableName": TABLE,
        "AttributeDefinitions": [{ "AttributeName": "shop", "AttributeType": "S" }],
        "GlobalSecondaryIndexUpdates": [{ "Create": index }],
    });
    call(client, "UpdateTable", request).await;
}

/// Every second item is in the index.
async fn put_batch(client: &Client, first: u64) {
    let put = |id: u64| {
        let attribute = if id.is_multiple_of(2) { "shop" } else { "note" };
        json!({ "PutRequest": { "Item": { "id": { "N": id.to_string() }, attribute: { "S": "corner" } } } })
    };
    let mut unwritten = json!({ TABLE: Vec::from_iter((first..first + 25).map(put)) });
    while unwritten.get(TABLE).is_some() {
        unwritten =
            call(client, "BatchWriteItem", json!({ "RequestItems": unwritten })).await["UnprocessedItems"].take();
    }
}
