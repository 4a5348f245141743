//! Receives the bodies of bulk requests and transactions.

use axum::body::Body;
use starling_admin::transaction_json::fields::Capped;
use starling_core::transaction;
use starling_proto::bulk::{MAX_BULK_BYTES, MAX_BULK_KEYS};

use crate::http::Api;
use crate::http::body::Limit;
use crate::http::error::HttpError;
use crate::runtime::memory::Share;

/// Receives and parses a body. The share stands for the parsed keys and values, so keep it as long as them.
pub async fn receive<T>(api: &Api, body: Body, parse: fn(&[u8]) -> Result<T, String>) -> Result<(T, Share), HttpError> {
    // Base64 adds a third. The rest is room for keys, contexts and metadata.
    let bytes = api.node.cluster.config.intake.value.max(MAX_BULK_BYTES).max(transaction::MAX_BYTES) / 2 * 3;
    let (body, share) = api.incoming.receive(body, Limit { bytes, name: "the limit of a bulk request" }).await?;
    Ok((parse(&body).map_err(HttpError::invalid)?, share))
}

/// The items of a request. Each item names a key.
pub fn items_of<T>(list: Capped<T>) -> Result<Vec<T>, HttpError> {
    list.all().map_err(|count| {
        HttpError::invalid(format!("the request has {count} keys, over the limit of {MAX_BULK_KEYS}: split it"))
    })
}
