//! `PUT /v1/buckets/B/overwriting`. The service `overwriting` checks the permissions for whatever has to change.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::IntoResponse as _;
use hyper::StatusCode;
use serde_json::{Map, Value};
use starling_core::wall::Lifetime;
use starling_proto::control::OverwriteError;

use crate::http::body::Limit;
use crate::http::error::HttpError;
use crate::http::guard::{Authorized, peer_of};
use crate::http::parameters::{flag, parse_lifetime, timeout};
use crate::http::target::{Query, bucket_of};
use crate::http::{Answer, Api};
use crate::services::overwriting::Types;
use crate::support::telemetry::labels::Outcome;

/// The body is a small JSON object. A larger body gets 413.
const LIMIT: Limit = Limit { bytes: 1 << 10, name: "the limit of this resource" };

pub async fn ensure(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let (head, body) = request.into_parts();
    let (bucket, mut query) = (bucket_of(&head.uri)?, Query::of(&head.uri));
    query.allow_only(&["type", "timeout", "both_types"])?;
    let types = if flag(&mut query, "both_types")? == Some(true) { Types::Both } else { Types::Named };
    // The service has a deadline of its own.
    let timeout = timeout(&mut query)?.unwrap_or(Duration::MAX);
    let (body, _share) = api.incoming.receive(body, LIMIT).await?;
    let ensuring = api.node.overwriting.ensure(&who.caller, bucket, ttl_of(&body)?, types);
    match tokio::time::timeout(timeout, ensuring).await {
        Ok(Ok(_has_changed)) => Ok(StatusCode::NO_CONTENT.into_response()),
        Ok(Err(OverwriteError::Denied(denied))) => Err(HttpError::denied(denied, &peer_of(&head).channel)),
        Ok(Err(OverwriteError::Invalid(reason))) => Err(HttpError::invalid(reason)),
        Ok(Err(OverwriteError::Unavailable(reason))) => Err(unfinished(&reason)),
        Err(_elapsed) => Err(unfinished(&format!("request timed out after {} ms", timeout.as_millis()))),
    }
}

fn ttl_of(body: &[u8]) -> Result<Option<Lifetime>, HttpError> {
    if body.is_empty() {
        return Ok(None);
    }
    let fields = serde_json::from_slice::<Map<String, Value>>(body).ok();
    let fields = fields.filter(|fields| fields.keys().all(|name| name == "ttl"));
    let fields = fields.ok_or_else(|| HttpError::invalid(r#"send JSON such as {"ttl":"30m"}, or no body"#))?;
    let Some(ttl) = fields.get("ttl").filter(|ttl| !ttl.is_null()) else { return Ok(None) };
    let message = "the ttl is a number of seconds, or a duration such as 30m, from 1ms to 100years\n\
                   To remove a TTL, set the property ttl to never.";
    let text = ttl.as_str().map_or_else(|| ttl.to_string(), str::to_owned);
    parse_lifetime(&text).map(Some).ok_or_else(|| HttpError::invalid(message))
}

fn unfinished(reason: &str) -> HttpError {
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, Outcome::Unknown, reason)
        .with_advice("The change may still take effect. It is safe to repeat the request.")
}
