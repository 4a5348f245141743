//! Calls of DynamoDB's API over the native protocol.

use bytes::Bytes;
use serde_json::Value;
use starling_core::options::NoOptions;
use starling_proto::table::DynamodbRequest;

use crate::connection::Connection;
use crate::error::invalid;
use crate::retry::Access;
use crate::router::{AttemptKind, Hedging, Reply, Target};
use crate::{Client, ClientError, Error, MAX_PAYLOAD_BYTES, new_request_id};

/// The names of the operations that change nothing begin with these words.
const READS: [&str; 7] = ["BatchGet", "Describe", "Get", "List", "Query", "Scan", "TransactGet"];
const SELECT: &str = "SELECT";

impl Client {
    /// Sends one call of DynamoDB's API with this client's login, and returns the response. The call runs in the
    /// client's first region, and never fails over.
    ///
    /// ```no_run
    /// # async fn example(client: starling_client::Client) -> Result<(), starling_client::Error> {
    /// let request = serde_json::json!({ "TableName": "carts", "Key": { "user": { "S": "alice" } } });
    /// println!("{}", client.dynamodb("GetItem", &request).await?["Item"]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The [code](Error::code) of a DynamoDB error is its name, such as `ResourceNotFoundException`. The client retries
    /// if a node is overloaded or unavailable. The outcome of a write can be unknown, as for a strict put.
    pub async fn dynamodb(&self, operation: &str, request: &Value) -> Result<Value, Error> {
        let (body, invocation) = (Bytes::from(request.to_string()), new_request_id());
        let bytes = operation.len() + body.len();
        if bytes > MAX_PAYLOAD_BYTES {
            return Err(invalid(format!("the request has {bytes} bytes, over the limit of {MAX_PAYLOAD_BYTES}")).into());
        }
        let call = |node: Connection, context, kind: AttemptKind| {
            let (operation, body) = (operation.to_owned(), body.clone());
            let asked = DynamodbRequest {
                operation,
                body,
                invocation,
                is_retry: kind != AttemptKind::First,
                options: NoOptions {},
            };
            async move { node.dynamodb(context, asked).await }
        };
        let verb = request["Statement"].as_str().and_then(|statement| statement.trim_start().get(..SELECT.len()));
        let is_read = READS.into_iter().any(|start| operation.starts_with(start))
            || (operation == "ExecuteStatement" && verb.is_some_and(|verb| verb.eq_ignore_ascii_case(SELECT)));
        let mut request =
            self.request(Target::AnyNode, if is_read { Access::Read } else { Access::StrictWrite }, self.timeout);
        request.hedging = Hedging::Waiting { bytes };
        let Reply { answer, via, .. } = self.router.call_with_kind(&request, call).await?;
        serde_json::from_slice(&answer.body).map_err(|error| {
            ClientError::Internal { address: via, reason: format!("its response is not JSON: {error}") }.into()
        })
    }
}
