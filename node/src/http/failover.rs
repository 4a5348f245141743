//! The header `X-Starling-Failover`, by which a client says that it prefers another region.

use hyper::HeaderMap;
use hyper::header::HeaderName;
use hyper::http::request::Parts;

use crate::http::Api;
use crate::http::error::HttpError;
use crate::http::headers::single;
use crate::http::target::bucket_of;

const FAILOVER: HeaderName = HeaderName::from_static("x-starling-failover");

/// Refuses a request that has failed over to this region, unless its bucket is linked.
pub fn check_failover(api: &Api, head: &Parts) -> Result<(), HttpError> {
    if !is_failover(&head.headers)? {
        return Ok(());
    }
    api.node.coordinator.check_failover(&bucket_of(&head.uri)?).map_err(|error| HttpError::of(&api.node, error))
}

pub fn is_failover(headers: &HeaderMap) -> Result<bool, HttpError> {
    let is_failover = single(headers, &FAILOVER)?.map_or(Ok(false), str::parse);
    is_failover.map_err(|_| HttpError::invalid("X-Starling-Failover is true or false"))
}
