//! POST and DELETE of a counter, a set or a map. A caller who may not read the key gets no value, context or expiry time.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{self, State};
use axum::response::{IntoResponse as _, Response};
use hyper::header::LOCATION;
use hyper::{HeaderMap, StatusCode};
use starling_core::datatype::{MAX_REQUEST_BYTES, UpdateAttempt};
use starling_core::ids::RequestId;
use starling_core::metadata::Metadata;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_proto::data::{PutReply, PutRequest, RequestError, Ttl};
use starling_proto::region::REGIONS_NOT_MET;

use crate::http::attempt::Attempt;
use crate::http::body::Limit;
use crate::http::call::{Call, Done, ReadFor};
use crate::http::datatypes::input::Input;
use crate::http::datatypes::output::{Format, with_expiry};
use crate::http::datatypes::{counter_of, data_type_of};
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::headers::{self, IDEMPOTENCY_KEY, TTL_IGNORED, VCLOCK, value_of};
use crate::http::new_key::new_key;
use crate::http::parameters::Parameters;
use crate::http::target::{Query, bucket_of, key_of, path_of};
use crate::http::write::{check_unconditional, delete_with, with_retry_advice};
use crate::http::{Answer, Api};
use crate::services::coordinator::{Request, without_read_results};
use crate::support::telemetry::labels::Verb;

const LIMIT: Limit = Limit { bytes: MAX_REQUEST_BYTES, name: "the limit of an update" };

/// An update as its URL and headers state it.
struct HttpUpdate<'a> {
    key: ObjectKey,
    attempt: Attempt,
    action: UpdateAttempt,
    extends_ttl: bool,
    parameters: Parameters,
    format: Format,
    headers: &'a HeaderMap,
}

pub async fn update(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    let key = key_of(&head.uri, &mut query)?;
    let update = HttpUpdate::new(key, Attempt::of(&api, &head.headers)?, query, &head.headers)?;
    update.send(&api, &who, body).await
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
    let location = value_of(format!("{}/datatypes/{name}", path_of(&bucket)));
    let key = ObjectKey::new(bucket, name).map_err(HttpError::invalid)?;
    let update = HttpUpdate::new(key, attempt, Query::of(&head.uri), &head.headers)?;
    let mut response = update.send(&api, &who, body).await?;
    *response.status_mut() = StatusCode::CREATED;
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}

pub async fn update_counter(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    let (key, returns_value) = (counter_of(&head.uri, &mut query)?, query.switch("returnvalue")?);
    let mut update = HttpUpdate::new(key, Attempt::of(&api, &head.headers)?, query, &head.headers)?;
    update.format = Format::Number;
    update.parameters.returns_body |= returns_value == Some(true);
    update.send(&api, &who, body).await
}

pub async fn delete(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, body) = request.into_parts();
    data_type_of(&key_of(&head.uri, &mut Query::of(&head.uri))?)?;
    let (body, _share) = api.incoming.receive(body, LIMIT).await?;
    delete_with(&api, &who, &head, Input::of_delete(&body)?.context).await
}

impl<'a> HttpUpdate<'a> {
    fn new(
        key: ObjectKey,
        attempt: Attempt,
        mut query: Query<'_>,
        headers: &'a HeaderMap,
    ) -> Result<HttpUpdate<'a>, HttpError> {
        let format = Format::document(data_type_of(&key)?, &mut query)?;
        check_unconditional(headers)?;
        let action = match query.switch("confirm")? {
            Some(true) if headers.contains_key(IDEMPOTENCY_KEY) => UpdateAttempt::Confirm,
            Some(true) => return Err(HttpError::invalid("confirm=true needs the Idempotency-Key of the update")),
            Some(false) | None => UpdateAttempt::Apply,
        };
        // Riak's Python client sends this spelling beside `returnbody`.
        let returns_body = query.switch("return_body")?;
        let extends_ttl = query.switch("extend_ttl")? == Some(true);
        let mut parameters = Parameters::of(query, key.bucket())?;
        parameters.returns_body |= returns_body == Some(true);
        // An update keeps the expiry time by default, so `keep` needs no read.
        if parameters.ttl == Ttl::Keep && !extends_ttl {
            parameters.ttl = Ttl::BucketDefault;
        }
        Ok(HttpUpdate { key, attempt, action, extends_ttl, parameters, format, headers })
    }

    async fn send(&self, api: &Api, who: &Authorized, body: Body) -> Answer {
        let (body, _share) = api.incoming.receive(body, LIMIT).await?;
        let mut input = Input::of_update(data_type_of(&self.key)?, &body)?;
        drop(body);
        input.context = input.context.or(headers::context(self.headers, &VCLOCK)?);
        let may_read = api.node.security.may_read(&who.caller, self.key.bucket());
        let (level, timeout) = (self.parameters.w, self.parameters.timeout);
        let call = Call { verb: Verb::Update, level, key: Some(&self.key), trace: api.trace(self.headers), timeout };
        let written = api.call(call, |request| self.call_coordinator(api, who, request, &input, may_read)).await;
        let audit = |_: &HttpError| api.node.security.audit_context(&who.caller, &self.key, input.context.as_ref());
        let advise = if input.update.has_increments() { with_confirm_advice } else { with_retry_advice };
        written.inspect_err(audit).map_err(|error| advise(error, self.attempt.id))
    }

    async fn call_coordinator(
        &self,
        api: &Api,
        who: &Authorized,
        request: Request,
        input: &Input,
        may_read: bool,
    ) -> Result<Done<Response>, HttpError> {
        let failed = |error| self.error(api, if may_read { error } else { without_read_results(error) });
        let (r, w) = self.parameters.levels_of_write(api.defaults(&request, &self.key))?;
        let Parameters { pr, pw, ttl, .. } = self.parameters;
        let (value, context) = (Value::new(input.update.encode(), None, Metadata::default()), input.context.clone());
        let mut put = PutRequest { context, w, pw, r, ttl, ..self.attempt.put(self.key.clone(), value) };
        api.node.coordinator.separate_id(&request, who.caller.name(), &mut put).await.map_err(failed)?;
        put.options.update = Some(self.action);
        let reads_context = self.parameters.has_own_pr() && put.context.is_none() && input.update.has_removals();
        if reads_context && !api.node.coordinator.only_confirms_removal(&request, &put).map_err(failed)? {
            let snapshot = api.read(ReadFor::Write, &request, &self.key, r, pr).await.map_err(failed)?;
            put.context = (!snapshot.has_attempt_of(&put)).then(|| snapshot.whole_context());
        }
        put.options.extends_ttl = self.extends_ttl;
        put.options.regions = self.parameters.regions;
        let written = Arc::clone(&api.node.coordinator).put(request, put, None).await.map_err(failed)?;
        let response = if may_read { self.respond(api, &written) } else { StatusCode::NO_CONTENT.into_response() };
        Ok((response, written.replicas))
    }

    /// Whatever the reason for refusing a confirmation, a 400 would suggest that the earlier attempt had no effect.
    fn error(&self, api: &Api, error: RequestError) -> HttpError {
        let error = api.error_in(self.key.bucket(), error);
        if self.action == UpdateAttempt::Apply || error.status() != StatusCode::BAD_REQUEST {
            return error;
        }
        let advice = "The outcome of the earlier attempt stays unknown.";
        error.with_status(StatusCode::CONFLICT).with_kind("unconfirmed").with_advice(advice)
    }

    /// Answers 204 if there is no room for the value: an error would suggest that the update has failed.
    fn respond(&self, api: &Api, written: &PutReply) -> Response {
        let value = written.options.updated.clone().filter(|_| self.parameters.returns_body);
        let response = value.and_then(|value| self.format.respond(api, value, written.context.clone()).ok());
        let mut response = response.unwrap_or_else(|| StatusCode::NO_CONTENT.into_response());
        if written.options.ttl_ignored {
            response.headers_mut().insert(TTL_IGNORED, value_of("true".to_owned()));
        }
        with_expiry(response, written.expiry)
    }
}

/// An increment with an unknown outcome has a kind of its own, because a repetition could count twice (R20).
fn with_confirm_advice(error: HttpError, id: RequestId) -> HttpError {
    if !error.invites_repetition() {
        return error;
    }
    let error = error.with_header(IDEMPOTENCY_KEY, value_of(id.to_string()));
    if error.kind() == REGIONS_NOT_MET {
        return error.with_advice(&format!(
            "The increment has counted in this region, so do not repeat it. \
             To wait again, add confirm=true and Idempotency-Key: {id}"
        ));
    }
    let advice = format!(
        "The increment may have counted, so sending it again could count twice. \
         To ask whether it has counted, add confirm=true and Idempotency-Key: {id}"
    );
    error.with_kind("increment_unknown").with_advice(&advice)
}
