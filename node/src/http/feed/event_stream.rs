//! The feed as Server-Sent Events.
//!
//! A browser's `EventSource` reconnects when a stream ends, but gives up for good on any status except 200. So a temporary
//! failure is a stream that ends, even before the first page. A permanent failure is a status before the first page, and
//! the event `failure` later.
//!
//! In the HTML standard, each stream begins with an empty id, and each empty line makes the current id the client's last
//! id. So a stream first repeats the position that its request names. Otherwise a stream that ends before its first
//! `cursor` event would erase the client's cursor.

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
use crate::http::feed::{Consumer, Event, PATH, Page, position_of};
use crate::http::headers::accepts;
use crate::http::representation::add_sandbox;
use crate::http::target::Query;
use crate::http::{json_line, response};

const EVENT_STREAM: &str = "text/event-stream";
/// With `no`, nginx passes on each part of a response at once.
const PROXY_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// A shorter `wait` is raised to this time. Otherwise a quiet stream would send empty pages without a pause.
const MIN_WAIT: Duration = Duration::from_secs(1);
/// The pause before a client reconnects, unless the error names another one.
const RETRY_SECONDS: u64 = 1;

/// A request for the feed as Server-Sent Events.
pub struct EventStream {
    /// The first line of the answer, if the request names a position.
    id_line: Option<Bytes>,
}

/// The text of a page. The connection drops this once it has sent the last byte.
struct Unsent {
    text: Bytes,
    _signal: DropGuard,
}

impl EventStream {
    /// `None` if the request asks for anything else.
    pub fn requested_by<B>(request: &Request<B>) -> Option<EventStream> {
        let is_feed = request.uri().path() == PATH && request.method() == Method::GET;
        (is_feed && accepts(request.headers(), EVENT_STREAM)).then(|| EventStream { id_line: id_line(request) })
    }

    /// The answer if the request fails before its first page.
    pub fn refuse(self, error: HttpError) -> Response {
        if !is_temporary(&error) {
            return error.into_response();
        }
        let mut response = stream_response([self.id_line.unwrap_or_default(), last_part(error)].concat());
        // Close the connection, so that a load balancer chooses a node again.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }

    pub(super) async fn open(self, mut consumer: Consumer) -> Response {
        // The first page does not wait, so that the client gets the status at once.
        let (first, sent) = match next_part(&mut consumer, Duration::ZERO).await {
            Ok(part) => part,
            Err(error) => return self.refuse(error),
        };
        let later = stream::unfold(Some((consumer, sent)), later_part);
        let parts = stream::iter(self.id_line.into_iter().chain([first])).chain(later);
        stream_response(Body::from_stream(parts.map(Ok::<Bytes, !>)))
    }
}

/// No empty line follows the id, because some clients would report an event without data.
fn id_line<B>(request: &Request<B>) -> Option<Bytes> {
    let id = position_of(request.headers(), &mut Query::of(request.uri())).ok().flatten()?;
    // The text has not been checked yet, and a line break in it would forge events.
    let is_url_safe = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    is_url_safe.then(|| format!("id: {id}\n").into())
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

/// Only the last event has a new id. So a client that loses a part of a page gets the whole page again.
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
