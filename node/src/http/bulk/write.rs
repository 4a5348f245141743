//! `POST /v1/put-many`. As for a single write, a condition needs the read permission, and a caller without that
//! permission learns nothing about earlier values.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{self, State};
use bytes::Bytes;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use starling_admin::transaction_json::fields::{Capped, Fields, TextOrBlob, decode_context, parse_body};
use starling_admin::units::moment;
use starling_core::access::Need;
use starling_core::condition::Condition;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_proto::data::{Expiry, PutReply, PutRequest, RequestError, Ttl};

use crate::http::attempt::Attempt;
use crate::http::bulk::any_key_of;
use crate::http::bulk::input::{items_of, receive};
use crate::http::bulk::output::{KeyResult, Results, context_text};
use crate::http::bulk::reporting::Reporting;
use crate::http::call::Call;
use crate::http::conditions::has_strict_condition;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::parameters::{Parameters, TTL_SYNTAX, parse_ttl};
use crate::http::target::Query;
use crate::http::write::with_retry_advice;
use crate::http::{Answer, Api};
use crate::services::coordinator::{Request, without_read_results};
use crate::support::telemetry::labels::{Outcome, Verb};

const PARAMETERS: [&str; 13] = [
    "bucket",
    "type",
    "w",
    "pw",
    "sloppy",
    "dw",
    "r",
    "rw",
    "regions",
    "node_confirms",
    "ttl",
    "timeout",
    "return_errors",
];
const EXAMPLE: &str = r#"{"writes":[{"key":"alice","value":"figs"},{"key":"bob","delete":true}]}. A write may also have context, condition, ttl and idempotency_key, which are strings, and metadata"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Writes {
    writes: Capped<Write>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Write {
    key: TextOrBlob,
    value: Option<TextOrBlob>,
    #[serde(default)]
    delete: bool,
    context: Option<String>,
    condition: Option<If>,
    ttl: Option<String>,
    metadata: Option<Fields>,
    idempotency_key: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum If {
    Absent,
    Unchanged,
}

/// A caller who may not read the bucket gets no `context` and no `sibling_count`.
#[derive(Serialize)]
struct Written {
    context: Option<String>,
    sibling_count: Option<usize>,
    expires_at: Option<String>,
}

/// What all writes of a request share.
struct BulkWrite<'a> {
    api: &'a Api,
    who: Authorized,
    bucket: BucketName,
    parameters: Parameters,
    /// For the writes that have no id of their own. Each key remembers ids separately, so keys may share one.
    attempt: Attempt,
    may_read: bool,
}

/// The quorums `r` and `w`.
#[derive(Clone, Copy)]
struct Levels {
    of_put: (Level, Level),
    of_delete: (Level, Level),
}

pub async fn put_many(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    query.allow_only(&PARAMETERS)?;
    let bucket = query.bucket()?;
    let reporting = Reporting::of(&mut query, &head.headers)?;
    let parameters = Parameters::of(query, &bucket)?;
    let (Writes { writes }, _share) = receive(&api, body, |json| parse_body::<Writes>(json, EXAMPLE)).await?;
    let writes = items_of(writes)?;
    if bucket.properties().has_versions() && has_strict_condition(&head.headers)? {
        return Err(HttpError::invalid(
            "a bulk write takes no condition or context in a header: put it into each write",
        ));
    }
    let attempt = Attempt::of(&api, &head.headers)?;
    if writes.iter().any(|write| {
        write.condition.is_some() || bucket.properties().implied_condition(write.context.is_some()).is_some()
    }) {
        api.authorize(&who, &Need::Read(bucket.clone()))?;
    }
    let trace = api.trace(&head.headers);
    let call = Call { verb: Verb::PutMany, level: parameters.w, key: None, trace, timeout: parameters.timeout };
    let may_read = api.node.security.may_read(&who.caller, &bucket);
    let bulk = BulkWrite { api: &api, who, bucket, parameters, attempt, may_read };
    let asked = writes.len();
    let work = async |request| Ok((bulk.write(request, writes).await?, Vec::new()));
    let results = api.call_with_outcome(call, work, Results::outcome).await;
    let answer =
        results.and_then(|results| reporting.respond(&api, &results, asked).map_err(|_overloaded| results_dropped()));
    answer.map_err(|error| with_retry_advice(error, attempt.id))
}

/// The usual error for a full budget says that nothing was done, but the writes have happened.
fn results_dropped() -> HttpError {
    let message = "this node is overloaded, and has no room for the results of the writes";
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, Outcome::Unknown, message)
}

impl BulkWrite<'_> {
    async fn write(&self, request: Request, writes: Vec<Write>) -> Result<Results<Written>, HttpError> {
        let defaults = self.api.defaults(&request, &any_key_of(&self.bucket));
        let of_delete = self.parameters.clone().of_delete(defaults).levels_of_write(defaults)?;
        let levels = Levels { of_put: self.parameters.levels_of_write(defaults)?, of_delete };
        let puts: Vec<(Bytes, Result<PutRequest, HttpError>)> =
            writes.into_iter().map(|write| (write.key.0.clone(), self.put_request(write, levels))).collect();
        let valid: Vec<PutRequest> = puts.iter().flat_map(|(_, put)| put).cloned().collect();
        let replies = if valid.is_empty() {
            Vec::new()
        } else {
            Arc::clone(&self.api.node.coordinator)
                .put_many_of(request, self.who.caller.name(), valid)
                .await
                .map_err(|error| self.api.error(error))?
        };
        let mut replies = replies.into_iter();
        let results = puts.into_iter().map(|(key, put)| {
            let result = put.and_then(|put| {
                let reply = replies.next().expect("the coordinator answers each write");
                reply.map(|reply| self.written(&put, reply)).map_err(|error| self.failed(&put, error))
            });
            KeyResult::new(key, result)
        });
        Ok(Results { results: results.collect() })
    }

    fn put_request(&self, write: Write, levels: Levels) -> Result<PutRequest, HttpError> {
        let key = ObjectKey::new(self.bucket.clone(), write.key.0).map_err(HttpError::invalid)?;
        let (value, ttl, (r, w)) = match (write.value, write.delete) {
            (Some(value), false) => {
                let ttl = write.ttl.as_deref().map_or(Some(self.parameters.ttl), parse_ttl);
                let ttl = ttl.ok_or_else(|| HttpError::invalid(format!("a ttl is {TTL_SYNTAX}")))?;
                let metadata = write.metadata.unwrap_or_default().into_metadata().map_err(HttpError::invalid)?;
                (Value::new(value.0, None, metadata), ttl, levels.of_put)
            }
            (None, true) if write.ttl.is_none() && write.metadata.is_none() => {
                (Value::Tombstone, Ttl::BucketDefault, levels.of_delete)
            }
            _ => {
                let message = r#"a write has either a value, or "delete":true without a ttl and metadata"#;
                return Err(HttpError::invalid(message));
            }
        };
        let context = decode_context(write.context.as_deref().unwrap_or_default())
            .map_err(|_| HttpError::invalid("the context is not base64: copy it from the result of a read"))?;
        let is_empty = write.context.is_some() && context.is_none();
        if is_empty
            && self.bucket.properties().context_is_condition()
            && !matches!(write.condition, Some(If::Unchanged))
        {
            return Err(HttpError::empty_strict_context());
        }
        let attempt = write.idempotency_key.map_or(Ok(self.attempt), |key| self.attempt.with_own_key(&key))?;
        let condition = write.condition.map(|condition| match condition {
            If::Absent => Condition::Absent,
            If::Unchanged => Condition::Unchanged,
        });
        let mut put = attempt.put(key, value);
        put.options.regions = self.parameters.regions;
        Ok(PutRequest { context, w, pw: self.parameters.pw, r, ttl, condition, ..put })
    }

    fn written(&self, put: &PutRequest, reply: PutReply) -> Written {
        let expires_at = match reply.expiry {
            Expiry::At(until) if self.may_read || put.ttl != Ttl::Keep => Some(moment(until)),
            Expiry::At(_) | Expiry::Never | Expiry::Unknown => None,
        };
        let context = reply.context.filter(|_| self.may_read).map(context_text);
        Written { context, sibling_count: self.may_read.then_some(reply.siblings), expires_at }
    }

    fn failed(&self, put: &PutRequest, error: RequestError) -> HttpError {
        self.api.node.security.audit_context(&self.who.caller, &put.key, put.context.as_ref());
        let error = self.api.error_in(&self.bucket, if self.may_read { error } else { without_read_results(error) });
        with_retry_advice(error, put.request_id)
    }
}
