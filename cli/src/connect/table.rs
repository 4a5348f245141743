//! Reads what commands need of a table's definition.

use std::time::Duration;

use serde_json::{Value, json};
use starling_core::name::BucketName;
use starling_dynamodb::table::KeySchema;

use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind};

pub struct TableDescription {
    /// A table that is deleted and created again gets another id.
    pub id: Value,
    pub key: KeySchema,
}

pub async fn describe(table: &BucketName, session: &Session, timeout: Duration) -> Result<TableDescription, Failure> {
    let (client, request) = (session.client().with_timeout(timeout), json!({ "TableName": table.as_str() }));
    let response = client.dynamodb("DescribeTable", &request).await.map_err(|error| match error.code() {
        Some("ResourceNotFoundException") => {
            Failure::new(Kind::Refused, format!("there is no table {}", table.as_str()))
                .hint("`starling bucket list` lists the tables, and `aws dynamodb create-table` creates one")
        }
        Some("AccessDeniedException") => Failure::denied(error.to_string()),
        Some("ServiceUnavailable" | "ThrottlingException") => Failure::new(Kind::Unreachable, error.to_string()),
        _ => Failure::from_error(error, Intent::Read, &session.names),
    })?;
    let key = KeySchema::of_description(response.to_string().as_bytes())
        .map_err(|error| Failure::new(Kind::Internal, format!("cannot read the table's description: {error}")))?;
    Ok(TableDescription { id: response["Table"]["TableId"].clone(), key })
}
