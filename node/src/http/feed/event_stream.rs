//! The feed as Server-Sent Events.
//!
//! A browser's `EventSource` reconnects when a stream ends, but gives up for good on any status except 200. So a temporary
//! failure is a stream that ends, even before the first page. A permanent failure is a status before the first page, and
//! the event `failure` later.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use hyper::header::{CACHE_CONTROL, CONNECTION, HeaderName, HeaderValue};
use hyper::{Method, Request, StatusCode};
use serde::Serialize;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::http::error::HttpError;
use crate::http::feed::{Consumer, Event, PATH, Page};
use crate::http::headers::accepts;
use crate::http::representation::add_sandbox;
use crate::http::{Answer, json_line, response};

const EVENT_STREAM: &str = "text/event-stream";
/// With `no`, nginx passes on each part of a response at once.
const PROXY_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// A shorter `wait` is raised to this time. Otherwise a quiet stream would send empty pages without a pause.
const MIN_WAIT: Duration = Duration::from_secs(1);
/// The pause before a client reconnects, unless the error names another one.
const RETRY_SECONDS: u64 = 1;

/// The text of a page. The connection drops this once it has sent the last byte.
struct Unsent {
    text: Bytes,
    _signal: DropGuard,
}

/// Whether a request asks for the feed as Server-Sent Events.
pub fn is_event_stream<B>(request: &Request<B>) -> bool {
    request.uri().path() == PATH && request.method() == Method::GET && accepts(request.headers(), EVENT_STREAM)
}

/// The answer to a request for an event stream that fails before its first page.
pub fn refuse_event_stream(error: HttpError) -> Response {
    if !is_temporary(&error) {
        return error.into_response();
    }
    let mut response = stream_response(last_part(error));
    // Close the connection, so that a load balancer chooses a node again.
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

pub(super) async fn open(mut consumer: Consumer) -> Answer {
    // The first page does not wait, so that the client gets the status at once.
    let (first, sent) = next_part(&mut consumer, Duration::ZERO).await?;
    let parts = stream::iter([first]).chain(stream::unfold(Some((consumer, sent)), later_part));
    Ok(stream_response(Body::from_stream(parts.map(Ok::<Bytes, Infallible>))))
}

/// The consumer, and a token that is cancelled when its last page was sent. `None` after a failure.
type StreamState = Option<(Consumer, CancellationToken)>;

async fn later_part(state: StreamState) -> Option<(Bytes, StreamState)> {
    let (mut consumer, sent) = state?;
    // hyper asks for the next part while it still holds the last one. Wait, so that a slow reader costs only one page.
    sent.cancelled().await;
    let wait = consumer.request.wait.max(MIN_WAIT);
    Some(match next_part(&mut consumer, wait).await {
        Ok((part, sent)) => (part, Some((consumer, sent))),
        Err(error) => (last_part(error), None),
    })
}

/// The text of the next page, and a token that is cancelled when that text was sent.
async fn next_part(consumer: &mut Consumer, wait: Duration) -> Result<(Bytes, CancellationToken), HttpError> {
    let page = consumer.next_page(wait).await?;
    let (text, sent) = (consumer.api.outgoing.send(text_of(page))?, CancellationToken::new());
    Ok((Bytes::from_owner(Unsent { text, _signal: sent.clone().drop_guard() }), sent))
}

/// Only the last event has an id. So a client that loses a part of a page gets the whole page again.
fn text_of(Page { events, end }: Page) -> Bytes {
    let mut text: Vec<u8> = Vec::new();
    for event in events {
        let field = match &event {
            Event::Reset => "event: reset",
            Event::Change(_) => "event: change",
            Event::Scanned => "event: scanned",
        };
        text.extend(event_text(field, &event));
    }
    text.extend(event_text(&format!("event: cursor\nid: {}", end.cursor), &end));
    // Free the spare capacity, which the budget for responses does not count.
    text.into_boxed_slice().into()
}

fn last_part(error: HttpError) -> Bytes {
    if !is_temporary(&error) {
        return event_text("event: failure", &error.into_fields()).into();
    }
    // The reason is a comment for people. A line break would end the comment.
    let reason = error.message().replace(['\r', '\n'], " ");
    format!(": {reason}\nretry: {}\n\n", 1000 * error.retry_after().unwrap_or(RETRY_SECONDS)).into()
}

/// JSON escapes line breaks, so the data is always one line.
fn event_text(fields: &str, data: &impl Serialize) -> Vec<u8> {
    let line = json_line(data);
    let parts: [&[u8]; 4] = [fields.as_bytes(), b"\ndata: ", &line, b"\n"];
    parts.concat()
}

fn is_temporary(error: &HttpError) -> bool {
    matches!(error.status(), StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS)
}

fn stream_response(body: impl Into<Body>) -> Response {
    let mut response = response(EVENT_STREAM, body);
    let headers = response.headers_mut();
    // A proxy that compresses the stream would hold events back.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    headers.insert(PROXY_BUFFERING, HeaderValue::from_static("no"));
    add_sandbox(headers);
    response
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}
