//! Tables through the native protocol and the CLI. `tests/interop/` tests DynamoDB's API with boto3.

mod backup;
mod census;
mod expiry;
mod files;
mod native;

use serde_json::{Value, json};
use starling_client::Client;

/// Sends a call of DynamoDB's API that has to succeed.
pub async fn call(client: &Client, operation: &str, request: Value) -> Value {
    client.dynamodb(operation, &request).await.unwrap_or_else(|error| panic!("{operation} has failed: {error}"))
}

/// `key` has the name and the type of the partition key, and of the sort key if there is one: `[("id", "S")]`.
pub async fn create_table(client: &Client, table: &str, key: &[(&str, &str)]) {
    let types = key.iter().map(|(name, of)| json!({ "AttributeName": name, "AttributeType": of }));
    let schema =
        key.iter().zip(["HASH", "RANGE"]).map(|((name, _), of)| json!({ "AttributeName": name, "KeyType": of }));
    let request = json!({
        "TableName": table,
        "AttributeDefinitions": Vec::from_iter(types),
        "KeySchema": Vec::from_iter(schema),
        "BillingMode": "PAY_PER_REQUEST",
    });
    call(client, "CreateTable", request).await;
}

pub async fn delete_table(client: &Client, table: &str) {
    call(client, "DeleteTable", json!({ "TableName": table })).await;
}

pub async fn put_item(client: &Client, table: &str, item: Value) {
    call(client, "PutItem", json!({ "TableName": table, "Item": item })).await;
}

/// All items, sorted by their JSON.
pub async fn items(client: &Client, table: &str) -> Vec<Value> {
    let (mut request, mut items) = (json!({ "TableName": table }), Vec::new());
    loop {
        let page = call(client, "Scan", request.clone()).await;
        items.extend_from_slice(starling_tests::list(&page["Items"]));
        let Some(last) = page.get("LastEvaluatedKey") else { break };
        request["ExclusiveStartKey"] = last.clone();
    }
    items.sort_by_cached_key(Value::to_string);
    items
}
