//! DynamoDB's protocol: `POST /`, with the operation in the header `X-Amz-Target`.
//!
//! These requests do not pass the router and its guard, because a signature covers the body, and the body names the
//! tables. This module authenticates the caller, and `services/tables/` checks the permissions.

mod reply;

use std::panic::AssertUnwindSafe;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures::FutureExt as _;
use hyper::header::{AUTHORIZATION, AsHeaderName, CONTENT_ENCODING, CONTENT_TYPE, HOST, HeaderName, USER_AGENT};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, Request};
use starling_core::strict::Attempt;
use starling_dynamodb::request::Invocation;
use starling_dynamodb::signature::{self, Header};
use starling_dynamodb::{Error, ErrorKind, Operation};
use starling_proto::login::DeniedKind;
use starling_proto::trace::Trace;

use crate::http::body::Limit;
use crate::http::error::HttpError;
use crate::http::headers::value_of;
use crate::http::transport::{Channel, Peer};
use crate::http::{Api, browsers};
use crate::services::tables::TableCall;
use crate::support::security::{Caller, SignedRequest};

const AMZ_JSON: &str = "application/x-amz-json-1.0";
const TARGET: HeaderName = HeaderName::from_static("x-amz-target");
const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");
/// The region in the ARNs for a request that names no region.
const DEFAULT_REGION: &str = "us-east-1";
/// A longer id is ignored. SDKs send a UUID.
const MAX_INVOCATION_ID_BYTES: usize = 128;

/// What is known of the caller before the body has arrived.
enum Sender<'a> {
    Authenticated(Caller),
    Unverified(Box<SignedRequest<'a>>),
}

/// Why a request was not executed.
enum Refusal {
    Error(Error),
    /// Answered with a 401, because a browser sends its user's password to a new path only after that status.
    Challenge(HttpError),
}

pub fn is_requested<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    request.method() == Method::POST
        && request.uri().path() == "/"
        && (headers.contains_key(TARGET) || header(headers, CONTENT_TYPE) == AMZ_JSON)
}

/// `checked` is the result of the checks that the connection applies to all requests.
pub async fn answer(api: &Api, peer: &Peer, request: Request<Body>, checked: Result<(), HttpError>) -> Response {
    let (head, body) = request.into_parts();
    let trace = api.trace(&head.headers);
    let served = match checked {
        Ok(()) => AssertUnwindSafe(serve(api, peer, &head, body, trace)).catch_unwind().await,
        Err(error) => Ok(Err(error.into())),
    };
    let mut response = match served.unwrap_or_else(|_panic| Err(HttpError::internal().into())) {
        Ok(response) => response,
        Err(Refusal::Error(error)) => reply::refusal(&error),
        Err(Refusal::Challenge(error)) => error.into_response(),
    };
    response.headers_mut().insert(REQUEST_ID, value_of(trace.to_string()));
    response
}

async fn serve(api: &Api, peer: &Peer, head: &Parts, body: Body, trace: Trace) -> Result<Response, Refusal> {
    let (security, headers) = (&api.node.security, &head.headers);
    let authorization = header(headers, AUTHORIZATION);
    let address = head.uri.authority().map_or_else(|| header(headers, HOST), Authority::as_str);
    // Like all other credentials, a signature is ignored on a connection without TLS.
    let is_signed = peer.channel.is_tls() && signature::is_signature(authorization);
    let signable = is_signed.then(|| signable_headers(headers, address));
    let sender = match &signable {
        Some(all) => Sender::Unverified(Box::new(security.check_signed_head(all, api.origin_of(peer, headers))?)),
        None => Sender::Authenticated(log_in(api, peer, headers).await?),
    };
    let operation = Operation::of_target(header(headers, TARGET))?;
    let limit = Limit { bytes: operation.max_body_bytes(), name: "the size limit of this operation" };
    let (body, _share) = api.incoming.receive(body, limit).await?;
    let caller = match sender {
        Sender::Authenticated(caller) => caller,
        Sender::Unverified(request) => security.verify_signature(*request, &body)?,
    };
    if matches!(header(headers, CONTENT_ENCODING), "gzip" | "deflate") {
        return Err(Error::validation("Content-Encoding is not supported: send the request uncompressed").into());
    }
    let (invocation, region) = (invocation_of(headers), signature::region_of(authorization).unwrap_or(DEFAULT_REGION));
    let endpoint = matches!(operation, Operation::Control(_)).then(|| endpoint_of(peer, headers, address));
    let address = endpoint.as_deref().unwrap_or_default();
    let call =
        TableCall { caller: &caller, operation, body: &body, invocation, region, address, trace, deadline: None };
    let result = api.node.tables.execute(call).await;
    Ok(reply::executed(&api.outgoing, operation, result))
}

/// Empty if the header is missing or is not ASCII.
fn header(headers: &HeaderMap, name: impl AsHeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn signable_headers<'a>(headers: &'a HeaderMap, host: &'a str) -> Vec<Header<'a>> {
    let all = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    all.filter(|(name, _)| *name != "host").chain([("host", host.as_bytes())]).collect()
}

/// Authenticates a request without a signature.
async fn log_in(api: &Api, peer: &Peer, headers: &HeaderMap) -> Result<Caller, Refusal> {
    api.log_in(peer, headers).await.map_err(|denied| match denied.kind {
        DeniedKind::Unauthenticated if browsers::is_browser(headers) => {
            Refusal::Challenge(HttpError::denied(denied, &peer.channel))
        }
        _ if matches!(peer.channel, Channel::Tls(None)) && !headers.contains_key(AUTHORIZATION) => {
            let message =
                "Request is missing Authentication Token: sign it with a key from `starling access-key create`";
            Error::new(ErrorKind::MissingAuthenticationToken, message).into()
        }
        _ => HttpError::denied(denied, &peer.channel).into(),
    })
}

/// Current SDKs send `amz-sdk-request: attempt=1; max=3`. Older SDKs send `amz-sdk-retry: RETRIES/DELAY/CAPACITY`. PHP's
/// headers begin with `aws`. Ruby's SDK sends no number in its legacy mode, and some of its versions count from 0.
fn invocation_of(headers: &HeaderMap) -> Option<Invocation<'_>> {
    let either = |names: [&str; 2]| names.into_iter().map(|name| header(headers, name)).find(|value| !value.is_empty());
    let id =
        either(["amz-sdk-invocation-id", "aws-sdk-invocation-id"]).filter(|id| id.len() <= MAX_INVOCATION_ID_BYTES)?;
    let attempt = header(headers, "amz-sdk-request").split(';').find_map(|part| part.trim().strip_prefix("attempt="));
    let is_retry = match attempt {
        Some("0" | "1") if header(headers, USER_AGENT).starts_with("aws-sdk-ruby") => None,
        Some(attempt) => Some(attempt != "0" && attempt != "1"),
        None => either(["amz-sdk-retry", "aws-sdk-retry"]).map(|retries| retries.split('/').next() != Some("0")),
    };
    Some(
        is_retry.map_or(Invocation { id, attempt: Attempt::Unnumbered }, |is_retry| Invocation::numbered(id, is_retry)),
    )
}

/// SDKs put `https://` before an endpoint that has no scheme. A proxy that terminates TLS says so in a header.
fn endpoint_of(peer: &Peer, headers: &HeaderMap, address: &str) -> String {
    let is_tls = peer.channel.is_tls() || header(headers, "x-forwarded-proto").starts_with("https");
    if is_tls { address.to_owned() } else { format!("http://{address}") }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        Refusal::Error(error)
    }
}

impl From<HttpError> for Refusal {
    fn from(error: HttpError) -> Refusal {
        Refusal::Error(reply::translate(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retries_of_current_and_older_sdks_are_recognised() {
        for (name, value, is_retry) in [
            ("amz-sdk-request", "attempt=1", false),
            ("amz-sdk-request", "ttl=20270102T030405Z; attempt=10; max=10", true),
            ("amz-sdk-request", "attempt=0; max=3", false),
            ("aws-sdk-retry", "0/0", false),
            ("aws-sdk-retry", "2/100", true),
            ("amz-sdk-retry", "0/0/500", false),
            ("amz-sdk-retry", "1/25/495", true),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, value_of(value.to_owned()));
            assert!(invocation_of(&headers).is_none());
            headers.insert("amz-sdk-invocation-id", value_of("a".to_owned()));
            assert_eq!(
                invocation_of(&headers).unwrap().attempt,
                Invocation::numbered("a", is_retry).attempt,
                "{value}"
            );
        }
    }

    #[test]
    fn the_attempts_of_php_and_ruby_have_an_id_even_without_a_reliable_number() {
        let attempt = |pairs: &[(&'static str, &str)]| {
            let headers =
                pairs.iter().map(|(name, value)| (HeaderName::from_static(name), value_of((*value).to_owned())));
            invocation_of(&headers.collect()).map(|invocation| invocation.attempt)
        };
        assert_eq!(attempt(&[("aws-sdk-invocation-id", "a"), ("aws-sdk-retry", "1/50")]), Some(Attempt::UndatedRetry));
        let [id, ruby] = [("amz-sdk-invocation-id", "a"), ("user-agent", "aws-sdk-ruby3/3.200.0")];
        assert_eq!(attempt(&[id, ruby, ("amz-sdk-request", "attempt=0; max=3")]), Some(Attempt::Unnumbered));
        assert_eq!(attempt(&[id, ruby]), Some(Attempt::Unnumbered));
        assert_eq!(attempt(&[id, ruby, ("amz-sdk-request", "attempt=1; max=3")]), Some(Attempt::Unnumbered));
        assert_eq!(attempt(&[id, ruby, ("amz-sdk-request", "attempt=2; max=3")]), Some(Attempt::UndatedRetry));
    }
}
