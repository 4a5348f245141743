//! The id of a write, and whether an earlier attempt may have had the same id (R66).

use hyper::HeaderMap;
use hyper::header::HeaderName;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_proto::data::PutRequest;
use xxhash_rust::xxh3::xxh3_128;

use crate::http::Api;
use crate::http::error::HttpError;
use crate::http::failover::is_failover;
use crate::http::headers::{IDEMPOTENCY_KEY, single};

const FIRST_ATTEMPT: HeaderName = HeaderName::from_static("x-starling-first-attempt");
const RETRY: HeaderName = HeaderName::from_static("x-starling-retry");
const MAX_IDEMPOTENCY_KEY_BYTES: usize = 255;

#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    pub id: RequestId,
    source: IdSource,
    /// The header `X-Starling-First-Attempt`.
    says_first: Option<bool>,
    /// The header `X-Starling-Retry`: another attempt with the client's id may still be under way.
    says_retry: bool,
    /// The header `X-Starling-Failover`: the client prefers another region, which may have had an earlier attempt.
    is_failover: bool,
}

/// Who has chosen an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IdSource {
    Node,
    /// A client library, or a user who repeats the id from an error.
    Client,
    /// The id has no date, so only a receipt can keep a late repetition from being applied again.
    User,
}

impl Attempt {
    /// A write without an `Idempotency-Key` gets a dated id, with which the client can safely repeat the write.
    pub fn of(api: &Api, headers: &HeaderMap) -> Result<Attempt, HttpError> {
        Attempt::new(api).with_headers(headers)
    }

    /// The first attempt of a write whose id this node chooses.
    pub fn new(api: &Api) -> Attempt {
        Attempt::first(RequestId::dated(api.node.cluster.expiry_time().now, rand::random()))
    }

    /// For a write of a bulk request that has its own idempotency key. `X-Starling-First-Attempt` does not speak for it.
    pub fn with_own_key(self, key: &str) -> Result<Attempt, HttpError> {
        Attempt { says_first: self.says_first.and(Some(false)), ..self }.with_key(key)
    }

    /// Whether no node has seen the id before.
    pub fn is_first(self) -> bool {
        self.source == IdSource::Node || self.says_first == Some(true)
    }

    pub fn put(self, key: ObjectKey, value: Value) -> PutRequest {
        let mut put = PutRequest::new(key, value, self.id);
        put.options.first_attempt = self.is_first();
        put.options.is_retry = self.says_retry && self.source != IdSource::Node;
        put.options.is_failover = self.is_failover;
        put.options.keeps_receipt = self.source == IdSource::User;
        put.options.is_own_id = self.id.date().is_none();
        put
    }

    fn first(id: RequestId) -> Attempt {
        Attempt { id, source: IdSource::Node, says_first: None, says_retry: false, is_failover: false }
    }

    fn with_headers(self, headers: &HeaderMap) -> Result<Attempt, HttpError> {
        let says_first = single(headers, &FIRST_ATTEMPT)?.map(str::parse).transpose();
        let says_first = says_first.map_err(|_| HttpError::invalid("X-Starling-First-Attempt is true or false"))?;
        let says_retry = single(headers, &RETRY)?.map_or(Ok(false), str::parse);
        let says_retry = says_retry.map_err(|_| HttpError::invalid("X-Starling-Retry is true or false"))?;
        let attempt = Attempt { says_first, says_retry, is_failover: is_failover(headers)?, ..self };
        single(headers, &IDEMPOTENCY_KEY)?.map_or(Ok(attempt), |key| attempt.with_key(key))
    }

    /// A key of 32 hexadecimal digits is the id itself, so a client can retry a write with the id from an error message.
    fn with_key(self, key: &str) -> Result<Attempt, HttpError> {
        let key = key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key);
        if !(1..=MAX_IDEMPOTENCY_KEY_BYTES).contains(&key.len()) {
            return Err(HttpError::invalid(format!(
                "an Idempotency-Key has 1 to {MAX_IDEMPOTENCY_KEY_BYTES} bytes: use a UUID"
            )));
        }
        let (id, source) = match key.parse().ok().filter(|id: &RequestId| id.to_string() == key) {
            None => (RequestId(xxh3_128(key.as_bytes())), IdSource::User),
            // The clients of version 0.1 send an undated id with every plain write, and never send this header with it.
            Some(id) if id.date().is_none() && self.says_first.is_some() => (id, IdSource::User),
            Some(id) => (id, IdSource::Client),
        };
        Ok(Attempt { id, source, ..self })
    }
}

#[cfg(test)]
mod tests {
    use starling_core::wall::WallTime;

    use super::*;

    const DATED: &str = "57a1d0c5019000000000123456789abc";
    const UNDATED: &str = "0123456789abcdef0123456789abcdef";

    fn attempt(headers: &[(HeaderName, &'static str)]) -> Attempt {
        let headers = headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap()));
        Attempt::first(RequestId::dated(WallTime(1), 1)).with_headers(&headers.collect()).unwrap()
    }

    fn put(attempt: Attempt) -> PutRequest {
        attempt.put(ObjectKey::new("b".parse().unwrap(), "k").unwrap(), Value::Tombstone)
    }

    #[test]
    fn a_dated_key_is_marked_unless_its_attempt_is_the_first() {
        assert!(put(attempt(&[(IDEMPOTENCY_KEY, DATED)])).is_marked());
        assert!(!put(attempt(&[(IDEMPOTENCY_KEY, DATED), (FIRST_ATTEMPT, "true")])).is_marked());
        assert!(put(attempt(&[(FIRST_ATTEMPT, "true")]).with_own_key(DATED).unwrap()).is_marked());
    }

    #[test]
    fn an_id_of_the_node_is_never_marked_but_the_own_keys_of_its_bulk_request_can_be() {
        let retry = attempt(&[(RETRY, "true"), (FIRST_ATTEMPT, "false")]);
        assert!(!put(retry).is_marked());
        assert!(put(retry.with_own_key(UNDATED).unwrap()).options.is_retry);
    }

    #[test]
    fn only_an_undated_key_of_a_user_keeps_a_receipt() {
        let keeps = |attempt| put(attempt).options.keeps_receipt;
        assert!(keeps(attempt(&[(IDEMPOTENCY_KEY, "order-17")])));
        assert!(keeps(attempt(&[(IDEMPOTENCY_KEY, UNDATED), (FIRST_ATTEMPT, "false")])));
        assert!(keeps(attempt(&[(FIRST_ATTEMPT, "true")]).with_own_key(UNDATED).unwrap()));
        assert!(!keeps(attempt(&[])));
        assert!(!keeps(attempt(&[(IDEMPOTENCY_KEY, UNDATED)])));
        assert!(!keeps(attempt(&[]).with_own_key(UNDATED).unwrap()));
        assert!(!keeps(attempt(&[(IDEMPOTENCY_KEY, DATED), (FIRST_ATTEMPT, "false")])));
    }
}
