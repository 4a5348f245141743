//! The key for a POST that names none. It is derived from the request id, so a repeated request creates only one
//! object.

use std::time::Instant;

use hyper::HeaderMap;
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_proto::data::PutRequest;
use xxhash_rust::xxh3::xxh3_128;

use crate::http::Api;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::services::coordinator::own_ids::IdForms;

/// Two users who choose the same id get different keys.
pub async fn new_key(
    api: &Api,
    who: &Authorized,
    headers: &HeaderMap,
    bucket: &BucketName,
    id: RequestId,
) -> Result<String, HttpError> {
    let coordinator = &api.node.coordinator;
    let Some(user) = who.caller.name().filter(|_| id.date().is_none()) else { return Ok(key_of(id)) };
    let IdForms { usual, other } = coordinator.id_forms(user, bucket, id);
    let Some(other) = other else { return Ok(key_of(usual)) };

    let request = coordinator.request(api.trace(headers), Instant::now() + api.time_limit(None));
    let request = request.map_err(|not_serving| api.error(not_serving.into()))?;
    let key = ObjectKey::new(bucket.clone(), key_of(other)).map_err(HttpError::invalid)?;
    let earlier = PutRequest::new(key, Value::Tombstone, other);
    let is_repeated = Box::pin(coordinator.remembers(&request, &earlier, other)).await;
    let is_repeated = is_repeated.map_err(|error| api.error_in(bucket, error))?;
    Ok(key_of(if is_repeated { other } else { usual }))
}

fn key_of(id: RequestId) -> String {
    format!("{:032x}", xxh3_128(&id.0.to_le_bytes()))
}
