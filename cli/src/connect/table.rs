//! What the commands on tables share: the definition, the form of keys, and the errors.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use starling_admin::blob::Blob;
use starling_admin::probe::STATUS_LIMIT;
use starling_client::Error;
use starling_core::name::{BucketName, ObjectKey};
use starling_dynamodb::readable_key::with_stored_partition;
use starling_dynamodb::table::KeySchema;
use starling_dynamodb::value::Number;

use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind, Out};

pub struct TableDescription {
    /// A table that is deleted and created again gets another id.
    pub id: Value,
    pub key: KeySchema,
}

pub async fn describe(table: &BucketName, session: &Session, timeout: Duration) -> Result<TableDescription, Failure> {
    let (client, request) = (session.client().with_timeout(timeout), json!({ "TableName": table.as_str() }));
    let response = client.dynamodb("DescribeTable", &request).await;
    let response = response.map_err(|error| failure(error, table, Intent::Read, session))?;
    let key = KeySchema::of_description(response.to_string().as_bytes())
        .map_err(|error| Failure::new(Kind::Internal, format!("cannot read the table's description: {error}")))?;
    Ok(TableDescription { id: response["Table"]["TableId"].clone(), key })
}

/// None unless the bucket is a table. People then see the keys in their [readable](KeySchema::readable) form.
pub async fn key_for_people(bucket: &BucketName, session: &Session, out: &Out) -> Option<KeySchema> {
    if out.is_json() || !bucket.properties().holds_items() {
        return None;
    }
    describe(bucket, session, STATUS_LIMIT).await.ok().map(|table| table.key)
}

/// The key as people see it. It differs only for an item.
pub async fn shown(key: &ObjectKey, session: &Session, out: &Out) -> ObjectKey {
    let readable = key_for_people(key.bucket(), session, out).await.map(|schema| schema.readable(key.key()));
    readable.and_then(|readable| ObjectKey::new(key.bucket().clone(), readable).ok()).unwrap_or_else(|| key.clone())
}

/// Accepts the [readable](KeySchema::readable) form of an item key. Other keys stay as they are.
pub async fn item_key(bucket: &BucketName, key: Bytes, session: &Session) -> Result<Bytes, Failure> {
    if !bucket.properties().holds_items() {
        return Ok(key);
    }
    // An item key such as `'a/b'/c` only looks quoted.
    if key.starts_with(b"'") && session.bucket(bucket).get(key.clone()).await.is_ok_and(|item| item.is_found()) {
        return Ok(key);
    }
    let sort_key = str::from_utf8(key.rsplit(|byte| *byte == b'/').next().unwrap_or_default());
    if !sort_key.is_ok_and(|text| text.parse::<Number>().is_ok()) {
        return Ok(with_stored_partition(&key));
    }
    Ok(describe(bucket, session, STATUS_LIMIT).await?.key.of_readable(&key))
}

/// Like [`item_key`], for a prefix. Refuses a prefix that ends in a readable number, because it would match no item key.
pub async fn prefix(bucket: &BucketName, prefix: Bytes, session: &Session) -> Result<Bytes, Failure> {
    let stored = item_key(bucket, prefix.clone(), session).await?;
    if stored == prefix || stored == with_stored_partition(&prefix) {
        return Ok(stored);
    }
    Err(Failure::usage("a prefix cannot include a numeric sort key")
        .hint("end the prefix with the `/`, or select the items with `starling sql`"))
}

/// Like [`item_key`], for a whole key.
pub async fn object(key: ObjectKey, session: &Session) -> Result<ObjectKey, Failure> {
    let stored = item_key(key.bucket(), key.key().clone(), session).await?;
    ObjectKey::new(key.bucket().clone(), stored).map_err(|error| Failure::usage(error.to_string()))
}

/// For an error of DynamoDB's API.
pub fn failure(error: Error, table: &BucketName, intent: Intent, session: &Session) -> Failure {
    match error.code() {
        Some("ResourceNotFoundException") => {
            Failure::new(Kind::Refused, format!("there is no table {}", table.as_str()))
                .hint("`starling bucket list` lists the tables, and `aws dynamodb create-table` creates one")
        }
        Some("AccessDeniedException") => Failure::denied(error.to_string()),
        Some("ServiceUnavailable" | "ThrottlingException") => Failure::new(Kind::Unreachable, error.to_string()),
        Some("ConditionalCheckFailedException") => {
            Failure::new(Kind::ConditionNotMet, "nothing was written: no item meets the WHERE clause")
        }
        Some("DuplicateItemException") => {
            Failure::new(Kind::ConditionNotMet, "nothing was written: an item with this key exists")
                .hint("UPDATE changes it")
        }
        Some("ValidationException") => Failure::new(Kind::Refused, Blob::of_text(&error.to_string()).line()),
        _ => Failure::from_error(error, intent, &session.names),
    }
}
