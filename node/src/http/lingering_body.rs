//! The body of an HTTP/2 request that may be refused before it is read.
//!
//! Dropping an unread body resets its stream. RFC 9113 allows that after a complete answer (section 8.1), but curl 7.88 then
//! discards the answer. So the rest of the body is read and discarded for a moment, as at the end of an HTTP/1.1 connection.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

pub struct LingeringBody {
    /// `None` once the body has ended.
    body: Option<Incoming>,
    linger: Duration,
}

impl LingeringBody {
    pub fn new(body: Incoming, linger: Duration) -> LingeringBody {
        LingeringBody { body: Some(body), linger }
    }
}

impl Body for LingeringBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for LingeringBody {
    /// Drains the body in a new task. These tasks are bounded, because each keeps its stream open, and the connection
    /// limits its streams.
    fn drop(&mut self) {
        let Some(mut body) = self.body.take().filter(|body| !body.is_end_stream()) else { return };
        let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
        tokio::spawn(tokio::time::timeout(self.linger, discard));
    }
}
