//! Tables through the native protocol and the CLI. `tests/interop/` tests DynamoDB's API with boto3.

mod backup;
mod census;
mod deletion;
mod expiry;
mod files;
mod native;
mod outages;
mod recovery;
mod retries;
mod sql;

use serde_json::{Value, json};
use starling_client::Client;
use starling_tests::{Http, Reply};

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

/// Sends a call over HTTP, with the headers of an SDK.
pub async fn post(node: Http, operation: &str, request: &Value, sdk: &[(&str, &str)]) -> Reply {
    let target = format!("DynamoDB_20120810.{operation}");
    node.send("POST", "/", &[&[("X-Amz-Target", target.as_str())], sdk].concat(), request.to_string()).await
}

pub fn body(reply: &Reply) -> Value {
    serde_json::from_slice(&reply.body).unwrap()
}

/// The parameters that name an item of a table whose key is the text `id`.
pub fn item(table: &str, id: &str) -> Value {
    json!({ "TableName": table, "Key": { "id": { "S": id } } })
}

/// The parameters of an update that adds 1 to the attribute `n`.
pub fn increment(table: &str, id: &str) -> Value {
    let mut request = item(table, id);
    request["UpdateExpression"] = json!("ADD n :one");
    request["ExpressionAttributeValues"] = json!({ ":one": { "N": "1" } });
    request
}

/// The attribute `n`, or 0 without an item.
pub async fn count(client: &Client, table: &str, id: &str) -> u64 {
    call(client, "GetItem", item(table, id)).await["Item"]["n"]["N"].as_str().map_or(0, |n| n.parse().unwrap())
}
