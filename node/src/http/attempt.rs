//! The id of a write, and whether an earlier attempt may have had the same id.

use hyper::HeaderMap;
use hyper::header::HeaderName;
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_proto::data::PutRequest;

use crate::http::Api;
use crate::http::error::HttpError;
use crate::http::headers::{IDEMPOTENCY_KEY, request_id, single};

const FIRST_ATTEMPT: HeaderName = HeaderName::from_static("x-starling-first-attempt");
const RETRY: HeaderName = HeaderName::from_static("x-starling-retry");

#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    pub id: RequestId,
    /// No node has seen the id before. Only the writes of strict keys say so.
    pub is_first: bool,
    /// Another attempt with the id may still be under way.
    is_retry: bool,
}

impl Attempt {
    /// A strict write without an `Idempotency-Key` gets a dated id, with which the client can safely repeat the write.
    pub fn of(api: &Api, bucket: &BucketName, headers: &HeaderMap) -> Result<Attempt, HttpError> {
        Attempt::parse(api, headers, bucket.properties().dates_requests())
    }

    /// A transaction uses dated request ids, as a strict write does.
    pub fn of_transaction(api: &Api, headers: &HeaderMap) -> Result<Attempt, HttpError> {
        Attempt::parse(api, headers, true)
    }

    fn parse(api: &Api, headers: &HeaderMap, is_dated: bool) -> Result<Attempt, HttpError> {
        let is_first = single(headers, &FIRST_ATTEMPT)?.map_or(Ok(false), str::parse);
        let is_first = is_first.map_err(|_| HttpError::invalid("X-Starling-First-Attempt is true or false"))?;
        let is_retry = single(headers, &RETRY)?.map_or(Ok(false), str::parse);
        let is_retry = is_retry.map_err(|_| HttpError::invalid("X-Starling-Retry is true or false"))?;
        if is_dated && !headers.contains_key(IDEMPOTENCY_KEY) {
            let id = RequestId::dated(api.node.cluster.expiry_time().now, rand::random());
            return Ok(Attempt { id, is_first: true, is_retry });
        }
        Ok(Attempt { id: request_id(headers)?, is_first: is_first && is_dated, is_retry })
    }

    /// An attempt that may repeat an earlier one.
    pub fn with_id(self, id: RequestId) -> Attempt {
        Attempt { id, is_first: false, ..self }
    }

    pub fn put(self, key: ObjectKey, value: Value) -> PutRequest {
        let mut put = PutRequest::new(key, value, self.id);
        put.options.first_attempt = self.is_first;
        put.options.is_retry = self.is_retry;
        put
    }
}
