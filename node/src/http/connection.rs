//! Serves one connection: HTTP/1.1, or HTTP/2 for a client that begins with the HTTP/2 preface.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _};
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use starling_proto::network::BoxedStream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tower_service::Service as _;

use crate::config::TlsMode;
use crate::http::error::HttpError;
use crate::http::lingering_body::LingeringBody;
use crate::http::target::without_trailing_slash;
use crate::http::transport::{Channel, Peer, Unopened};
use crate::http::watched_stream::{Activity, HEAD_TIMEOUT, OpenRequest, Unanswered, Version, WatchedStream};
use crate::http::{Api, browsers, dynamodb, integrity};
use crate::support::telemetry::labels::Outcome;

/// Maximum size of the request line and all headers. A context with 2,000 clock entries fits.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// Maximum number of concurrent requests on one HTTP/2 connection. Further requests wait in the client.
const MAX_STREAMS: u32 = 256;
/// When the node stops, it waits this long for its last responses to be sent.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// After the last answer, input is discarded for this long. Closing with unread input resets the connection, and the client
/// could lose the answer.
const LINGER: Duration = Duration::from_secs(2);
/// A shorter `LINGER` for a connection above the limit, because its file descriptor is not in the budget.
const LINGER_REFUSED: Duration = Duration::from_millis(50);

/// What the requests of one connection share.
#[derive(Clone)]
struct Session {
    api: Arc<Api>,
    router: Router,
    peer: Arc<Peer>,
    /// The client may also speak HTTP/1.1, because this node preferred HTTP/2 in the TLS handshake.
    may_speak_http1: bool,
}

pub async fn serve(api: Arc<Api>, router: Router, stream: BoxedStream, from: Option<SocketAddr>) {
    let Some(slot) = api.connections.acquire() else { return turn_away(&api, stream).await };
    let (evicted, stopping) = (slot.evicted.clone(), api.node.cluster.tasks.stopping.clone());
    let preferred_http2 = api.transport.prefers_http2();
    let opened = evicted.run_until_cancelled(stopping.run_until_cancelled(open(&api, stream, from))).await;
    let Some(Some(Some((stream, channel)))) = opened else { return };
    let may_speak_http1 = preferred_http2 && channel.is_tls();
    let session = Session { api, router, peer: Arc::new(Peer { from, channel }), may_speak_http1 };
    let mut stream = WatchedStream::new(stream, slot);
    let served = async {
        // Boxed, so that a connection that has sent nothing costs little memory.
        match stopping.run_until_cancelled(stream.version()).await {
            Some(Ok(Version::Http1)) => Box::pin(serve_http1(&session, &mut stream)).await,
            Some(Ok(Version::Http2)) => Box::pin(serve_http2(&session, &mut stream)).await,
            Some(Err(_)) | None => {}
        }
    };
    if evicted.run_until_cancelled(served).await.is_some() {
        let (stream, unanswered, _slot) = stream.into_parts();
        let answer = unanswered.map(|unanswered| explain(&session.api, unanswered));
        stopping.run_until_cancelled(Box::pin(close(stream, answer, LINGER))).await;
    }
}

/// Refuses a connection above the limit with a 503. If TLS is required, closes it silently, because an answer would
/// cost a handshake.
async fn turn_away(api: &Api, stream: BoxedStream) {
    api.responses.note(StatusCode::SERVICE_UNAVAILABLE);
    if api.transport.mode() != TlsMode::Require {
        let message = "this node has as many HTTP connections as it takes (max_http_connections): try another node";
        let refusal = HttpError::new(StatusCode::SERVICE_UNAVAILABLE, Outcome::Overloaded, message);
        close(stream, Some(refusal), LINGER_REFUSED).await;
    }
}

async fn open(api: &Api, stream: BoxedStream, from: Option<SocketAddr>) -> Option<(BoxedStream, Channel)> {
    match api.transport.open(stream).await {
        Ok(opened) => return Some(opened),
        Err(Unopened::Gone) => {}
        Err(Unopened::Handshake(reason)) => api.node.security.refuse_connection(from, &reason),
        Err(Unopened::PlainText(stream)) => {
            api.node.security.refuse_connection(from, "plain text on the HTTP port");
            api.responses.note(StatusCode::BAD_REQUEST);
            Box::pin(refuse_plain_text(stream)).await;
        }
    }
    None
}

pub async fn refuse_plain_text(stream: BoxedStream) {
    close(stream, Some(HttpError::needs_tls()), LINGER).await;
}

async fn serve_http1(session: &Session, stream: &mut WatchedStream) {
    let activity = stream.activity();
    let unready = &session.api.node.cluster.tasks.unready;
    // A node that is about to stop asks its clients to connect again, so that a load balancer can move them. If it closed
    // an idle connection instead, the next request might already be on its way.
    let ask_to_reconnect = move |mut response: Response<AnswerBody>| {
        if unready.is_cancelled() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    };
    let service = service_fn(|request: Request<Incoming>| {
        answer(session.clone(), Activity::begin_request(&activity), request.map(Body::new)).map_ok(ask_to_reconnect)
    });
    let mut builder = http1::Builder::new();
    // `WatchedStream` enforces the timeouts, so hyper's is off. Half-close lets a client close its side before the
    // answer.
    builder.header_read_timeout(None).half_close(true).max_buf_size(MAX_HEAD_BYTES).title_case_headers(true);
    let connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    until_stopped(&session.api, connection, http1::Connection::graceful_shutdown).await;
}

async fn serve_http2(session: &Session, stream: &mut WatchedStream) {
    let activity = stream.activity();
    // GOAWAY asks the client to connect again. A connection that begins after the node has become unready gets none, because
    // the load balancer would return its client to this node again and again.
    let tasks = &session.api.node.cluster.tasks;
    let go_away = if tasks.unready.is_cancelled() { CancellationToken::new() } else { tasks.unready.child_token() };
    let service = service_fn(|request: Request<Incoming>| {
        let is_from_sdk = session.may_speak_http1 && dynamodb::is_requested(&request);
        let request = request.map(|body| Body::new(LingeringBody::new(body, LINGER)));
        let go_away = go_away.clone();
        let api = Arc::clone(&session.api);
        answer(session.clone(), Activity::begin_request(&activity), request).map_ok(move |mut response| {
            // After a timeout, an SDK closes an HTTP/1.1 connection, but keeps an HTTP/2 connection to a frozen node.
            // So the node moves SDKs to HTTP/1.1, which they all support because DynamoDB speaks nothing else. A
            // refused call does not change the preference, because an unauthenticated client could have sent it.
            let is_refusal = response.headers_mut().remove(CONNECTION).is_some();
            if is_from_sdk && !is_refusal && response.status() != StatusCode::UNAUTHORIZED {
                api.transport.prefer_http1();
                go_away.cancel();
            } else if is_refusal && response.status().is_server_error() {
                go_away.cancel();
            }
            response
        })
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.max_concurrent_streams(MAX_STREAMS).max_header_list_size(MAX_HEAD_BYTES as u32);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    // GOAWAY is sent before the response that has caused it, so that the client sends no further call on this
    // connection.
    tokio::select! {
        biased;
        () = go_away.cancelled() => connection.as_mut().graceful_shutdown(),
        ended = connection.as_mut() => return log_end(ended),
        () = tasks.stopping.cancelled() => {}
    }
    until_stopped(&session.api, connection, http2::Connection::graceful_shutdown).await;
}

async fn until_stopped<C: Future<Output = hyper::Result<()>>>(
    api: &Api,
    mut connection: Pin<&mut C>,
    shut_down: fn(Pin<&mut C>),
) {
    match api.node.cluster.tasks.stopping.run_until_cancelled(connection.as_mut()).await {
        Some(ended) => log_end(ended),
        None => {
            shut_down(connection.as_mut());
            drop(timeout(STOP_GRACE, connection).await);
        }
    }
}

fn log_end(ended: hyper::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection has failed");
    }
}

async fn answer(
    Session { api, mut router, peer, .. }: Session,
    open: OpenRequest,
    mut request: Request<Body>,
) -> Result<Response<AnswerBody>, !> {
    let checked = browsers::check(&api.node.cluster.config, &peer.channel, &request);
    if let Err(refusal) = &checked {
        api.node.security.refuse_connection(api.origin_of(&peer, request.headers()), refusal.message());
    }
    if let Some(uri) = without_trailing_slash(request.uri()) {
        *request.uri_mut() = uri;
    }
    let (receipt, intact) = integrity::verify(&request);
    let response = match checked.and(intact) {
        checked if dynamodb::is_requested(&request) => dynamodb::answer(&api, &peer, request, checked).boxed().await,
        Ok(()) => {
            request.extensions_mut().insert(peer);
            match AssertUnwindSafe(router.call(request)).catch_unwind().await {
                Ok(Ok(response)) => response,
                Err(_panic) => HttpError::internal().into_response(),
            }
        }
        Err(refusal) => refusal.into_response(),
    };
    let mut response = receipt.add_to(response).await;
    browsers::forbid_other_origins(response.headers_mut());
    api.responses.note(response.status());
    Ok(response.map(|body| AnswerBody { body, open }))
}

/// The error for a request that reached no handler. hyper itself would send no text for a malformed request, and no
/// response for a slow request.
fn explain(api: &Api, unanswered: Unanswered) -> HttpError {
    let (status, message) = match unanswered {
        Unanswered::Slow => {
            let seconds = HEAD_TIMEOUT.as_secs();
            (
                StatusCode::REQUEST_TIMEOUT,
                format!("the headers did not arrive within {seconds} s: end them with an empty line"),
            )
        }
        Unanswered::Truncated => {
            (StatusCode::BAD_REQUEST, "the request ends within its headers: end them with an empty line".to_owned())
        }
        Unanswered::Rejected(status @ (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE | StatusCode::URI_TOO_LONG)) => (
            status,
            format!("the URL and the headers may have {MAX_HEAD_BYTES} bytes together, and there may be 100 headers"),
        ),
        Unanswered::Rejected(status) => {
            let message = "this is not a valid HTTP request: percent-encode spaces and other special bytes in the URL, and check \
                           the headers and the length of the previous body. This port does not take the native protocol";
            (status, message.to_owned())
        }
    };
    api.responses.note(status);
    HttpError::refused(status, message)
}

async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin, answer: Option<HttpError>, linger: Duration) {
    let closed = async {
        stream.write_all(answer.map(HttpError::into_http1).unwrap_or_default().as_bytes()).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    drop(timeout(linger, closed).await);
}

/// The body of a response. The request counts as open until hyper has consumed the whole body.
struct AnswerBody {
    body: Body,
    open: OpenRequest,
}

impl http_body::Body for AnswerBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        if !self.body.is_end_stream() {
            self.open.note_progress();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
