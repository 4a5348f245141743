//! `GET /v1/feed`: the changes of a bucket, as a long poll or as Server-Sent Events (`event_stream.rs`).
//!
//! These requests do not pass through `call.rs`, because the wait for a change is not latency, and may be longer than
//! `request_timeout`.

mod event_stream;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{Request, State};
use hyper::header::{HeaderMap, HeaderName};
use hyper::http::request::Parts;
use serde::Serialize;
use starling_core::access::Need;
use starling_core::token::Partition;
use starling_proto::feed::{FeedEvent, FeedPage, FeedRequest, FeedStart, MAX_FEED_KEYS, MAX_FEED_WAIT};
use starling_proto::trace::Trace;
use tracing::Instrument as _;

pub use self::event_stream::EventStream;
use crate::http::bulk::{Entry, respond};
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::headers::single;
use crate::http::parameters::{limit, partition, wait};
use crate::http::target::Query;
use crate::http::{Answer, Api};

pub const PATH: &str = "/v1/feed";
const KNOWN: &str = "bucket, type, prefix, first_partition, last_partition, from, limit and wait";
/// Shorter than the read timeouts of common proxies.
const DEFAULT_WAIT: Duration = Duration::from_secs(10);
/// A browser that reconnects sends the last cursor in this header.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// A client's place in a feed.
struct Consumer {
    api: Arc<Api>,
    who: Authorized,
    trace: Trace,
    /// The request for the next page.
    request: FeedRequest,
}

#[derive(Serialize)]
struct Page {
    events: Vec<Event>,
    #[serde(flatten)]
    end: PageEnd,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Event {
    Reset,
    Change(Entry),
    Scanned,
}

#[derive(Serialize)]
struct PageEnd {
    cursor: String,
    caught_up: bool,
}

pub async fn get(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let stream = EventStream::requested_by(&request);
    let (head, _body) = request.into_parts();
    let (request, trace) = (request_of(&head)?, api.trace(&head.headers));
    let wait = request.wait;
    let mut consumer = Consumer { api, who, trace, request };
    if let Some(stream) = stream {
        return Ok(stream.open(consumer).await);
    }
    let page = consumer.next_page(wait).await?;
    respond(&consumer.api, &page)
}

fn request_of(head: &Parts) -> Result<FeedRequest, HttpError> {
    let mut query = Query::of(&head.uri);
    let position = position_of(&head.headers, &mut query)?;
    let wait = wait(&mut query, MAX_FEED_WAIT)?;
    let request = FeedRequest {
        prefix: query.bytes("prefix")?.unwrap_or_default().into_owned().into(),
        first: partition(&mut query, "first_partition")?.unwrap_or(Partition(0)),
        last: partition(&mut query, "last_partition")?,
        from: position.as_deref().map_or(FeedStart::Now, start_of),
        limit: limit(&mut query, MAX_FEED_KEYS)?.unwrap_or(MAX_FEED_KEYS),
        wait: wait.unwrap_or(DEFAULT_WAIT),
        ..FeedRequest::new(query.bucket()?)
    };
    query.finish(KNOWN)?;
    Ok(request)
}

/// Where the client wants to begin. The header overrides the parameter, because a client reconnects to the same URL.
fn position_of(headers: &HeaderMap, query: &mut Query<'_>) -> Result<Option<String>, HttpError> {
    let from = query.parsed("from", "now, start, or the `cursor` of a page", |text| Some(text.to_owned()))?;
    Ok(single(headers, &LAST_EVENT_ID)?.filter(|id| !id.is_empty()).map(str::to_owned).or(from))
}

fn start_of(text: &str) -> FeedStart {
    match text {
        "now" => FeedStart::Now,
        "start" => FeedStart::Start,
        cursor => FeedStart::After(cursor.to_owned()),
    }
}

impl Consumer {
    /// Reads a page, and continues after that page in the next call.
    async fn next_page(&mut self, wait: Duration) -> Result<Page, HttpError> {
        self.authorize()?;
        let (node, trace) = (&self.api.node, self.trace);
        let deadline = Instant::now() + wait + node.cluster.config.request_timeout;
        let span = tracing::debug_span!(parent: node.cluster.tasks.span(), "http", verb = "feed", %trace);
        let page = Box::pin(node.feed.page(trace, deadline, FeedRequest { wait, ..self.request.clone() }));
        let page = tokio::time::timeout_at(deadline.into(), page.instrument(span)).await;
        // A permission or the login may have ended during the wait.
        self.authorize()?;
        let page = page.map_err(|_elapsed| HttpError::unavailable("a page of the feed has timed out"))?;
        let FeedPage { events, cursor, is_caught_up, .. } = page.map_err(|error| self.api.error(error))?;
        self.request.from = FeedStart::After(cursor.clone());
        let events = events.into_iter().map(Event::of).collect();
        Ok(Page { events, end: PageEnd { cursor, caught_up: is_caught_up } })
    }

    fn authorize(&self) -> Result<(), HttpError> {
        self.api.authorize(&self.who, &Need::List(self.request.bucket.clone()))?;
        self.api.authorize(&self.who, &Need::Read(self.request.bucket.clone()))
    }
}

impl Event {
    fn of(event: FeedEvent) -> Event {
        match event {
            FeedEvent::Reset => Event::Reset,
            FeedEvent::Change(entry) => Event::Change(Entry::new(entry, true)),
            FeedEvent::Scanned => Event::Scanned,
        }
    }
}
