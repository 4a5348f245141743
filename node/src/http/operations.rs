//! The operations of strict keys: `POST /v1/add`, and `POST /v1/lock/acquire`, `renew` and `release`.
//!
//! All arguments are query parameters, so that `X-Starling-Check` covers them. The answer to an operation reveals what
//! the key holds, so each one needs the read permission too.

use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::IntoResponse as _;
use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{StatusCode, Uri};
use serde_json::json;
use starling_core::access::Need;
use starling_core::bucket_type::Values;
use starling_core::metadata::Metadata;
use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_core::strict::Operation;
use starling_proto::data::{PutReplyOptions, PutRequest, Ttl};
use starling_proto::strict::LOCK_HELD;

use crate::http::attempt::Attempt;
use crate::http::body::Limit;
use crate::http::call::Call;
use crate::http::conditions::has_strict_condition;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::headers::{IDEMPOTENCY_KEY, TTL_IGNORED};
use crate::http::parameters::{TTL_SYNTAX, parse_lifetime, parse_ttl, timeout, wait};
use crate::http::target::{Query, key_of};
use crate::http::write::with_retry_advice;
use crate::http::{Answer, Api, json};
use crate::support::telemetry::labels::Verb;

/// The longest `wait` for a lock. After the wait, the answer is `lock_held`.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The pause between two tries to acquire a lock.
const PAUSE_MILLIS: RangeInclusive<u64> = 25..=250;
const INTEGER: &str = "an integer of 64 bits";

/// What all operations share.
struct HttpOperation {
    api: Arc<Api>,
    who: Authorized,
    head: Parts,
    key: ObjectKey,
    ttl: Ttl,
    timeout: Option<Duration>,
}

pub async fn add(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let bucket_type = strict_type_of(request.uri())?;
    let call = HttpOperation::new(api, who, request, bucket_type, &["type", "by", "min", "max", "ttl"]).await?;
    let bound = |name| call.query().parsed(name, INTEGER, |text| text.parse().ok());
    let by = call.required("by", INTEGER, |text| text.parse().ok())?;
    let add = Operation::Add { by, min: bound("min")?, max: bound("max")? };
    let added = call.send(add).await?;
    let ttl_ignored = added.ttl_ignored.then_some([(TTL_IGNORED, "true")]);
    Ok((ttl_ignored, json(&json!({ "value": added.number }))).into_response())
}

pub async fn acquire(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let began = Instant::now();
    let call = HttpOperation::new(api, who, request, BucketType::Locks, &["holder", "duration", "wait"]).await?;
    let holder = call.required("holder", "a label in UTF-8", |text| Some(text.to_owned()))?;
    let duration = call.required("duration", "a number of seconds, or a duration such as 5m", parse_lifetime)?.get();
    let wait = wait(&mut call.query(), MAX_WAIT)?.unwrap_or_default();
    if !wait.is_zero() && call.head.headers.contains_key(IDEMPOTENCY_KEY) {
        let message = "wait cannot be combined with an Idempotency-Key, because each try needs a new id: leave one out";
        return Err(HttpError::invalid(message));
    }
    loop {
        let waited = began.elapsed();
        match call.send(Operation::Acquire { holder: holder.clone(), duration }).await {
            Ok(done) => return Ok(json(&json!({ "token": done.number, "waited_ms": waited.as_millis() }))),
            Err(error) if error.kind() == LOCK_HELD && began.elapsed() < wait => {}
            Err(error) => return Err(error),
        }
        let pause = Duration::from_millis(rand::random_range(PAUSE_MILLIS));
        tokio::time::sleep(pause.min(wait.saturating_sub(began.elapsed()))).await;
        // A permission or the login may have ended during the wait.
        call.authorize()?;
    }
}

pub async fn renew(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    with_token(api, who, request, |token| Operation::Renew { token }).await
}

pub async fn release(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    with_token(api, who, request, |token| Operation::Release { token }).await
}

fn strict_type_of(uri: &Uri) -> Result<BucketType, HttpError> {
    static CHOICES: LazyLock<String> = LazyLock::new(|| BucketType::choices(|row| row.values == Values::Register));
    let is_strict = |named: &BucketType| named.properties().values == Values::Register;
    let named = Query::of(uri).parsed("type", &CHOICES, |text| text.parse().ok().filter(is_strict))?;
    Ok(named.unwrap_or(BucketType::Strict))
}

async fn with_token(api: Arc<Api>, who: Authorized, request: Request, operation: fn(u64) -> Operation) -> Answer {
    let call = HttpOperation::new(api, who, request, BucketType::Locks, &["token"]).await?;
    let token = call.required("token", "the number that acquire has returned", |text| text.parse().ok())?;
    call.send(operation(token)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

impl HttpOperation {
    async fn new(
        api: Arc<Api>,
        who: Authorized,
        request: Request,
        bucket_type: BucketType,
        arguments: &[&str],
    ) -> Result<HttpOperation, HttpError> {
        let (head, body) = request.into_parts();
        let mut query = Query::of(&head.uri);
        query.allow_only(&[&["bucket", "key", "timeout"], arguments].concat())?;
        let named = key_of(&head.uri, &mut query)?;
        let bucket = named.bucket().clone().with_type(bucket_type);
        let key = ObjectKey::new(bucket, named.key().clone()).map_err(HttpError::invalid)?;
        let (ttl, timeout) = (query.parsed("ttl", TTL_SYNTAX, parse_ttl)?, timeout(&mut query)?);
        let call = HttpOperation { api, who, head, key, ttl: ttl.unwrap_or(Ttl::BucketDefault), timeout };
        call.authorize()?;
        if has_strict_condition(&call.head.headers)? {
            return Err(HttpError::invalid("this resource takes no condition and no context: leave the header out"));
        }
        // If a body were ignored, a bound in it would be ignored too.
        let has_body = |_| HttpError::invalid("this resource takes no body: put the arguments into the URL").closing();
        call.api.incoming.receive(body, Limit { bytes: 0, name: "no body" }).await.map_err(has_body)?;
        Ok(call)
    }

    fn authorize(&self) -> Result<(), HttpError> {
        self.api.authorize(&self.who, &Need::Write(self.key.bucket().clone()))?;
        self.api.authorize(&self.who, &Need::Read(self.key.bucket().clone()))
    }

    fn query(&self) -> Query<'_> {
        Query::of(&self.head.uri)
    }

    fn required<T>(&self, name: &str, expected: &str, parse: fn(&str) -> Option<T>) -> Result<T, HttpError> {
        let missing = || HttpError::invalid(format!("the parameter {name} is missing: it is {expected}"));
        self.query().parsed(name, expected, parse)?.ok_or_else(missing)
    }

    /// The result has the sum of an add, or the token of a lock.
    async fn send(&self, operation: Operation) -> Result<PutReplyOptions, HttpError> {
        let HttpOperation { api, who, head, key, .. } = self;
        let attempt = Attempt::of(api, &head.headers)?;
        let value = Value::new(Bytes::new(), None, Metadata::default());
        let mut put = PutRequest { ttl: self.ttl, ..attempt.put(key.clone(), value) };
        put.options.operation = Some(Box::new(operation));
        let (trace, timeout) = (api.trace(&head.headers), self.timeout);
        let call = Call { verb: Verb::Update, level: Level::Default, key: Some(key), trace, timeout };
        let work = |request| async move {
            let separated = api.node.coordinator.separate_id(&request, who.caller.name(), &mut put).await;
            separated.map_err(|error| api.error_in(key.bucket(), error))?;
            let written = Arc::clone(&api.node.coordinator).put(request, put, None).await;
            written
                .map(|written| (written.options, written.replicas))
                .map_err(|error| api.error_in(key.bucket(), error))
        };
        api.call(call, work).await.map_err(|error| with_retry_advice(error, attempt.id))
    }
}
