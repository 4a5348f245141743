//! PUT, POST and DELETE of an object.
//!
//! `If-None-Match: *`, `If-Match` with a tag, and `X-Riak-If-Not-Modified` become conditions of the coordinator
//! ([`starling_core::condition`]). The other conditions do not say what the writer has seen, so they are only checked on a read
//! before the write. A strict key is never read first: its coordinator checks all conditions, and answers a retry with
//! the first result.
//!
//! A condition and `returnbody` reveal what the key holds, so they also need the read permission. If a caller lacks
//! that permission, the answer to a plain write reveals nothing about earlier values.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{self, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use hyper::header::{CONTENT_RANGE, LOCATION};
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode};
use starling_admin::units::moment;
use starling_core::access::Need;
use starling_core::condition::Condition;
use starling_core::coordinate::is_forgotten;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_core::strict::{Precondition, Version};
use starling_core::wall::WallTime;
use starling_proto::data::{Expiry, PutReply, PutRequest, RequestError, Ttl};
use starling_proto::region::REGIONS_NOT_MET;

use crate::http::attempt::Attempt;
use crate::http::body::Limit;
use crate::http::call::{Call, Done, ReadFor};
use crate::http::conditions::{Preconditions, Tags};
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::headers::{
    self, EXPIRES_AT, IDEMPOTENCY_KEY, IF_NOT_MODIFIED, SIBLINGS, VCLOCK, context_value, value_of,
};
use crate::http::new_key::new_key;
use crate::http::parameters::{Defaults, Parameters};
use crate::http::representation::{SiblingsAs, Snapshot};
use crate::http::target::{Query, bucket_of, key_of, path_of};
use crate::http::{Answer, Api};
use crate::runtime::memory::Share;
use crate::services::coordinator::put::PresentExpiry;
use crate::services::coordinator::response::seen_by_writer;
use crate::services::coordinator::table_items::max_item_json_bytes;
use crate::services::coordinator::{Request, without_read_results};
use crate::support::telemetry::labels::{Outcome, Verb};

/// A write as its URL and headers state it.
struct HttpWrite<'a> {
    key: ObjectKey,
    attempt: Attempt,
    parameters: Parameters,
    context: Option<Bytes>,
    /// The context is that of `X-Riak-If-Not-Modified`.
    is_if_not_modified: bool,
    receipt_only: bool,
    preconditions: Preconditions,
    headers: &'a HeaderMap,
}

pub async fn put(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    let key = key_of(&head.uri, &mut query)?;
    let attempt = Attempt::of(&api, &head.headers)?;
    let write = HttpWrite::new(key, attempt, query, &head.headers)?;
    write.store(&api, &who, body).await
}

/// A POST without a key.
pub async fn create(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, body) = request.into_parts();
    let bucket = bucket_of(&head.uri)?;
    let attempt = Attempt::of(&api, &head.headers)?;
    let name = new_key(&api, &who, &head.headers, &bucket, attempt.id).await?;
    let prefix =
        if head.uri.path().starts_with("/types/") && bucket.explicit_type().is_none() { "/types/default" } else { "" };
    let location = value_of(format!("{prefix}{}/keys/{name}", path_of(&bucket)));
    let key = ObjectKey::new(bucket, name).map_err(HttpError::invalid)?;
    let write = HttpWrite::new(key, attempt, Query::of(&head.uri), &head.headers)?;
    let mut response = write.store(&api, &who, body).await?;
    *response.status_mut() = StatusCode::CREATED;
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}

pub async fn delete(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, _body) = request.into_parts();
    delete_with(&api, &who, &head, None).await
}

/// A delete whose `context`, if there is one, takes the place of `X-Riak-Vclock`.
pub async fn delete_with(api: &Api, who: &Authorized, head: &Parts, context: Option<Bytes>) -> Answer {
    let mut query = Query::of(&head.uri);
    let key = key_of(&head.uri, &mut query)?;
    let attempt = Attempt::of(api, &head.headers)?;
    let mut write = HttpWrite::new(key, attempt, query, &head.headers)?;
    (write.parameters.ttl, write.parameters.returns_body) = (Ttl::BucketDefault, false);
    write.context = context.or(write.context);
    let may_read = write.check_reading(api, who)?;
    match write.send(api, who, Value::Tombstone).await {
        Ok(_) if !may_read => Ok(StatusCode::NO_CONTENT.into_response()),
        Err(error) if !may_read && error.outcome() == Outcome::NotFound => Ok(StatusCode::NO_CONTENT.into_response()),
        answer => answer,
    }
}

impl<'a> HttpWrite<'a> {
    fn new(
        key: ObjectKey,
        attempt: Attempt,
        mut query: Query<'_>,
        headers: &'a HeaderMap,
    ) -> Result<HttpWrite<'a>, HttpError> {
        // This is a parameter, because older nodes refuse unknown parameters but ignore unknown headers.
        let receipt_only = query.switch("receipt_only")? == Some(true);
        if receipt_only && !headers.contains_key(IDEMPOTENCY_KEY) {
            return Err(HttpError::invalid("receipt_only needs the Idempotency-Key header of the earlier write"));
        }
        let parameters = Parameters::of(query, key.bucket())?;
        let preconditions = Preconditions::of(headers)?;
        if key.bucket().properties().has_entries() {
            check_unconditional(headers)?;
        }
        let is_if_not_modified = headers.contains_key(IF_NOT_MODIFIED);
        let names_tags = matches!(preconditions.if_match, Some(Tags::Listed(_)));
        if is_if_not_modified && (names_tags || preconditions.if_none_match.is_some()) {
            return Err(HttpError::invalid(
                "X-Riak-If-Not-Modified cannot be combined with If-None-Match, or with tags in If-Match: leave one out",
            ));
        }
        if parameters.vtag.is_some() {
            return Err(HttpError::invalid(
                "a write cannot choose a sibling by vtag: put the value that should stay, with the context of your read",
            ));
        }
        let context = headers::context(headers, &if is_if_not_modified { IF_NOT_MODIFIED } else { VCLOCK })?;
        if key.bucket().properties().context_is_condition()
            && !is_if_not_modified
            && context.is_none()
            && headers.contains_key(VCLOCK)
        {
            return Err(HttpError::empty_strict_context());
        }
        Ok(HttpWrite { key, attempt, parameters, context, is_if_not_modified, receipt_only, preconditions, headers })
    }

    async fn store(&self, api: &Api, who: &Authorized, body: Body) -> Answer {
        if self.key.bucket().properties().has_entries() {
            let path = path_of(self.key.bucket());
            let message = format!("counters, sets and maps are changed by updates: POST one to {path}/datatypes/KEY");
            return Err(HttpError::invalid(message));
        }
        if self.key.bucket().properties().holds_locks() {
            return Err(HttpError::invalid("a lock cannot be put: POST to /v1/lock/acquire, renew or release"));
        }
        let may_read = self.check_reading(api, who)?;
        let (value, _share) = self.receive_value(api, body).await?;
        let mut response = self.send(api, who, value).await?;
        if !may_read {
            response.headers_mut().remove(SIBLINGS);
            // Remove the context, because it contains hashes of the key's latest values.
            response.headers_mut().remove(VCLOCK);
            if self.parameters.ttl == Ttl::Keep {
                response.headers_mut().remove(EXPIRES_AT);
            }
        }
        Ok(response)
    }

    /// Whether the caller may read the key.
    ///
    /// # Errors
    /// 403 if the caller may not read the key, and the write would reveal what the key holds.
    fn check_reading(&self, api: &Api, who: &Authorized) -> Result<bool, HttpError> {
        if self.is_conditional() || self.parameters.returns_body {
            return api.authorize(who, &Need::Read(self.key.bucket().clone())).map(|()| true);
        }
        Ok(api.node.security.may_read(&who.caller, self.key.bucket()))
    }

    fn is_conditional(&self) -> bool {
        let implied = self.key.bucket().properties().implied_condition(self.context.is_some());
        self.is_if_not_modified || self.preconditions.restrict_a_write() || implied.is_some()
    }

    async fn receive_value(&self, api: &Api, body: Body) -> Result<(Value, Share), HttpError> {
        if self.headers.contains_key(CONTENT_RANGE) {
            return Err(HttpError::invalid(
                "a part of a value cannot be written: send all of it, without Content-Range",
            ));
        }
        let (metadata, config) = (headers::metadata(self.headers)?, &api.node.cluster.config);
        let of_object = api.node.cluster.store.bucket_settings(&self.key).limits_or(config.store.object).bytes;
        let limit = match of_object.saturating_sub(metadata.as_bytes().len()) {
            _ if self.key.bucket().properties().holds_items() => {
                Limit { bytes: max_item_json_bytes(), name: "the JSON of an item" }
            }
            bytes if bytes < config.intake.value => {
                Limit { bytes, name: "max_object_size, which includes the metadata" }
            }
            _ => Limit { bytes: config.intake.value, name: "max_value_size" },
        };
        let (bytes, share) = api.incoming.receive(body, limit).await?;
        Ok((Value::new(bytes, None, metadata), share))
    }

    async fn send(&self, api: &Api, who: &Authorized, value: Value) -> Answer {
        self.preconditions.refuse_date()?;
        let verb = if value == Value::Tombstone { Verb::Delete } else { Verb::Put };
        let (level, timeout) = (self.parameters.w, self.parameters.timeout);
        let call = Call { verb, level, key: Some(&self.key), trace: api.trace(self.headers), timeout };
        let written = api.call(call, |request| self.call_coordinator(api, who, request, value)).await;
        let audit = |_: &HttpError| api.node.security.audit_context(&who.caller, &self.key, self.context.as_ref());
        written.inspect_err(audit).map_err(|error| with_retry_advice(error, self.attempt.id))
    }

    async fn call_coordinator(
        &self,
        api: &Api,
        who: &Authorized,
        request: Request,
        value: Value,
    ) -> Result<Done<Response>, HttpError> {
        let bucket = api.defaults(&request, &self.key);
        let pr = self.parameters.pr_of_write(bucket);
        let mut put = self.put_request(bucket, value)?;
        let separated = api.node.coordinator.separate_id(&request, who.caller.name(), &mut put).await;
        separated.map_err(|error| self.error_for(api, who, error))?;
        let mut present = None;
        if self.key.bucket().properties().has_versions() {
            self.make_exact(&mut put)?;
        } else if self.needs_a_read(&put) {
            // Checked before the read, so that the error for a bad context does not depend on what the key holds.
            self.check_signature(api)?;
            // A smaller read could miss the earlier attempt of a retry, and answer 404 or 412 for an applied write.
            let remembered_since = api.node.coordinator.remembered_since(&put, api.node.cluster.expiry_time().now);
            let needs_majority = remembered_since.is_some() && pr != Level::SLOPPY;
            let r = if needs_majority { bucket.at_least_majority(put.r) } else { put.r };
            let mut snapshot = api.read(ReadFor::Write, &request, &self.key, r, pr).await;
            // A 404 writes nothing, so a majority must hold the tombstone. Otherwise a later get could return the value.
            let is_deleted = |found: &Snapshot| found.is_certainly_absent() && !found.object().is_unwritten();
            if put.is_delete() && snapshot.as_ref().is_ok_and(is_deleted) {
                snapshot = api.read(ReadFor::Get, &request, &self.key, r, pr).await;
            }
            let snapshot = snapshot.map_err(|error| self.error_for(api, who, error))?;
            let applied = self.apply_read(api, who, &request, &snapshot, &mut put);
            applied.map_err(|refusal| unless_forgotten(refusal, &snapshot, put.request_id, remembered_since))?;
            // `ttl=keep` refers to the values on which the conditions were checked, even if they expire meanwhile.
            present = Some(PresentExpiry::of(&snapshot.values()));
        }
        let r = put.r;
        let written = Arc::clone(&api.node.coordinator).put(request.clone(), put, present).await;
        let written = written.map_err(|error| {
            let error = self.error_for(api, who, error);
            if error.kind() == Outcome::ConditionNotMet.as_str() { self.unmet_condition(error) } else { error }
        })?;
        let body =
            if self.parameters.returns_body { Box::pin(self.read_back(api, &request, r, pr)).await } else { None };
        Ok((body.unwrap_or_else(|| no_content(&written)), written.replicas))
    }

    /// Leaves all conditions of a strict write to the coordinator.
    fn make_exact(&self, put: &mut PutRequest) -> Result<(), HttpError> {
        // A delete without a condition requires a value, so that the answer can be an exact 404.
        let needs_value = put.is_delete() && !self.is_conditional();
        let has_value = needs_value.then(|| Precondition { one_of: None, none_of: vec![Version::ABSENT] });
        put.options.precondition = self.preconditions.exact()?.or(has_value).map(Box::new);
        put.condition = self.is_if_not_modified.then_some(Condition::Unchanged);
        // The read for `returnbody` must not be stale.
        put.r = Level::Quorum;
        Ok(())
    }

    /// Answers 409 for a context, and 412 for the conditions of HTTP.
    fn unmet_condition(&self, error: HttpError) -> HttpError {
        if !self.is_conditional() {
            // The condition was that of `make_exact`.
            HttpError::not_found()
        } else if self.is_if_not_modified || !self.preconditions.restrict_a_write() {
            error.with_status(StatusCode::CONFLICT)
        } else if self.key.bucket().properties().has_versions() {
            HttpError::condition_not_met("the key does not meet the condition of the write")
        } else {
            error
        }
    }

    fn check_signature(&self, api: &Api) -> Result<(), HttpError> {
        let checked = self.context.as_ref().map(|context| api.node.security.signer().check(&self.key, context));
        checked.transpose().map(drop).map_err(HttpError::invalid)
    }

    fn error_for(&self, api: &Api, who: &Authorized, error: RequestError) -> HttpError {
        let may_read = api.node.security.may_read(&who.caller, self.key.bucket());
        api.error_in(self.key.bucket(), if may_read { error } else { without_read_results(error) })
    }

    /// Builds the parts of the put that do not depend on what the key holds.
    fn put_request(&self, bucket: Defaults, value: Value) -> Result<PutRequest, HttpError> {
        let parameters = self.parameters.clone();
        let parameters = if value == Value::Tombstone { parameters.of_delete(bucket) } else { parameters };
        let ((r, w), pw) = (parameters.levels_of_write(bucket)?, parameters.pw);
        let condition = match self.preconditions.if_none_match {
            Some(Tags::Any) => Some(Condition::Absent),
            Some(Tags::Listed(_)) | None => self.is_if_not_modified.then_some(Condition::Unchanged),
        };
        let (context, ttl) = (self.context.clone(), parameters.ttl);
        let mut put = self.attempt.put(self.key.clone(), value);
        put.options.regions = parameters.regions;
        put.options.receipt_only = self.receipt_only;
        Ok(PutRequest { context, w, pw, r, ttl, condition, ..put })
    }

    /// Whether this module has to read the key itself.
    fn needs_a_read(&self, put: &PutRequest) -> bool {
        let reads_primaries = self.parameters.has_own_pr() && put.condition.is_some();
        put.is_delete() || put.ttl == Ttl::Keep || reads_primaries || self.preconditions.need_a_read()
    }

    /// Checks the conditions against the result of a read, and fills in the context and the condition of `put`.
    fn apply_read(
        &self,
        api: &Api,
        who: &Authorized,
        request: &Request,
        snapshot: &Snapshot,
        put: &mut PutRequest,
    ) -> Result<(), HttpError> {
        let is_delete = put.is_delete();
        let names_tags = matches!(self.preconditions.if_match, Some(Tags::Listed(_)));
        if self.receipt_only {
            return Ok(());
        }
        // Skip the checks if an earlier attempt of this request has met the conditions and changed the key.
        if snapshot.has_attempt_of(put) {
            // That attempt may have lost against a rival, so the primaries must give their verdicts again (R65).
            if names_tags {
                put.context = None;
                put.condition = Some(Condition::Unchanged);
            }
            return Ok(());
        }
        self.preconditions.check_write(snapshot.validators(&snapshot.values()).as_ref())?;
        // The coordinator confirms or refuses such a retry. A context from this read would make the coordinator apply
        // it.
        if api.node.coordinator.only_confirms_removal(request, put).map_err(|error| api.error(error))? {
            return Ok(());
        }
        // A delete that waits for other regions is always written, because those regions may still have the value.
        // A retry is always written too, because it has to leave a receipt (R38).
        if is_delete && put.options.regions.is_none() && !put.options.is_retry && snapshot.is_certainly_absent() {
            // Answer 404 only if the read covers the client's context. Otherwise the read has missed a write that the
            // client has seen.
            let seen = seen_by_writer(&request.ring, put).map_err(|error| api.error(error))?;
            // A caller without read permission gets 204 instead of 404, so it does not repeat the delete before it asks
            // for a receipt. Write the tombstone now, because a receipt needs a write (R38).
            let may_need_receipt =
                self.context.is_some() && !api.node.security.may_read(&who.caller, self.key.bucket());
            if snapshot.object().clock().covers_all(&seen.clock) && !may_need_receipt {
                return Err(snapshot.not_found());
            }
        }
        if names_tags {
            (put.context, put.condition) = (snapshot.context(), Some(Condition::Unchanged));
        } else if is_delete && put.context.is_none() && put.condition.is_none() {
            put.context = Some(snapshot.whole_context());
        }
        Ok(())
    }

    /// The object after the write. None if it cannot be read now: an error would suggest that the write has failed.
    async fn read_back(&self, api: &Api, request: &Request, r: Level, pr: Level) -> Option<Response> {
        let snapshot = api.read(ReadFor::Write, request, &self.key, r, pr).await.ok()?;
        let values = Some(snapshot.values()).filter(|values| !values.is_empty())?;
        snapshot.respond(&values, SiblingsAs::accepted_by(self.headers), &api.outgoing).ok()
    }
}

/// Refuses the conditions of a write of a typed key. If they were ignored, the write would be unconditional.
pub fn check_unconditional(headers: &HeaderMap) -> Result<(), HttpError> {
    if headers.contains_key(IF_NOT_MODIFIED) || Preconditions::of(headers)?.restrict_a_write() {
        return Err(HttpError::invalid("counters, sets and maps have no conditional writes: leave the condition out"));
    }
    Ok(())
}

/// If the outcome of a write is unknown, names the id with which the write can be repeated.
pub fn with_retry_advice(error: HttpError, id: RequestId) -> HttpError {
    if !error.invites_repetition() {
        return error;
    }
    let advice = match error.kind() {
        REGIONS_NOT_MET => format!("To wait again, repeat the write with Idempotency-Key: {id}"),
        _ => format!("The write may survive or not. It is safe to repeat it with Idempotency-Key: {id}"),
    };
    error.with_advice(&advice).with_header(IDEMPOTENCY_KEY, value_of(id.to_string()))
}

/// A 404 or a 412 says that nothing was written. That may be wrong for a retry whose id the key has forgotten (R66).
fn unless_forgotten(
    refusal: HttpError,
    snapshot: &Snapshot,
    id: RequestId,
    remembered_since: Option<WallTime>,
) -> HttpError {
    let is_in_doubt = matches!(refusal.outcome(), Outcome::NotFound | Outcome::ConditionNotMet)
        && remembered_since.is_some_and(|since| is_forgotten(snapshot.object(), id, since));
    if is_in_doubt { HttpError::request_forgotten() } else { refusal }
}

fn no_content(written: &PutReply) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.extend(written.context.as_ref().map(|context| (VCLOCK, context_value(context))));
    if written.siblings > 1 {
        headers.insert(SIBLINGS, written.siblings.into());
    }
    if let Expiry::At(until) = written.expiry {
        headers.insert(EXPIRES_AT, value_of(moment(until)));
    }
    response
}
