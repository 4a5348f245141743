//! Counters, sets and maps by Riak's contract. `input.rs` parses an update, `write.rs` sends it to the coordinator, and
//! `output.rs` shows the value. [`starling_core::datatype`] has the rules.
//!
//! Contexts travel in the JSON, because the context of a map with many counters is too large for a header.

mod input;
mod output;
mod read;
mod write;

use hyper::{StatusCode, Uri};
use starling_core::datatype::DataType;
use starling_core::name::{BucketType, ObjectKey};

pub use self::read::{get, get_counter};
pub use self::write::{create, delete, update, update_counter};
use crate::http::error::HttpError;
use crate::http::target::{Query, key_of};

/// The answer to a request for a data type in a bucket of plain values.
pub fn wrong_type() -> HttpError {
    let types = BucketType::choices(|row| row.has_entries());
    let message = format!("data types need the bucket type {types}, as in /types/sets/buckets/B/datatypes/KEY");
    HttpError::refused(StatusCode::NOT_FOUND, message)
}

fn data_type_of(key: &ObjectKey) -> Result<DataType, HttpError> {
    key.bucket().properties().data_type().ok_or_else(wrong_type)
}

/// The key of `/buckets/B/counters/K`. The permission for the path's bucket covers all types of that name.
fn counter_of(uri: &Uri, query: &mut Query<'_>) -> Result<ObjectKey, HttpError> {
    let plain = key_of(uri, query)?;
    let bucket = plain.bucket().clone().with_type(BucketType::Counters);
    ObjectKey::new(bucket, plain.key().clone()).map_err(HttpError::invalid)
}
