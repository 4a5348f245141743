//! The calls of DynamoDB's API that the simulated clients send.

use futures::future::join_all;
use serde_json::{Value, json};
use starling_core::ids::RequestId;
use starling_core::options::NoOptions;
use starling_proto::RpcError;
use starling_proto::data::{RequestError, WithOptions};
use starling_proto::table::DynamodbRequest;

use crate::kernel::network::{HostId, NetworkHandle};
use crate::workload::direct::call_directly;

#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    Done(Value),
    NoTable,
    /// A write may have been applied.
    Failed(String),
}

impl Answer {
    fn of(reply: Result<Result<WithOptions<bytes::Bytes>, RequestError>, RpcError>) -> Answer {
        match reply {
            Ok(Ok(response)) => Answer::Done(serde_json::from_slice(&response.body).expect("a response is JSON")),
            Ok(Err(RequestError::Other(other))) if other.kind == "ResourceNotFoundException" => Answer::NoTable,
            Ok(Err(error)) => Answer::Failed(error.to_string()),
            Err(error) => Answer::Failed(error.to_string()),
        }
    }
}

pub fn request(operation: &str, body: &Value, invocation: u128) -> DynamodbRequest {
    DynamodbRequest {
        operation: operation.to_owned(),
        body: body.to_string().into(),
        invocation: RequestId(invocation),
        is_retry: false,
        options: NoOptions::default(),
    }
}

/// Sends the calls at once, over one connection.
pub async fn send(network: &NetworkHandle, node: HostId, calls: &[DynamodbRequest]) -> Vec<Answer> {
    send_after(network, node, calls, async {}).await
}

/// Like [`send`], but connects first, and sends the calls when `ready` ends.
pub async fn send_after(
    network: &NetworkHandle,
    node: HostId,
    calls: &[DynamodbRequest],
    ready: impl Future<Output = ()>,
) -> Vec<Answer> {
    let owned = calls.to_vec();
    let replies = call_directly(network, node, |service, context| async move {
        ready.await;
        Ok(join_all(owned.into_iter().map(|call| service.dynamodb(context, call))).await)
    });
    let Ok(replies) = replies.await else { return vec![Answer::Failed("no reply".to_owned()); calls.len()] };
    replies.into_iter().map(Answer::of).collect()
}

pub fn definition(table: &str) -> Value {
    json!({
        "TableName": table,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
    })
}

pub fn item_in(table: &str, id: &str) -> Value {
    json!({ "TableName": table, "Key": { "id": { "S": id } } })
}

pub fn increment(table: &str, id: &str, counter: &str) -> Value {
    let mut request = item_in(table, id);
    request["UpdateExpression"] = json!(format!("ADD {counter} :one"));
    request["ExpressionAttributeValues"] = json!({ ":one": { "N": "1" } });
    request
}
