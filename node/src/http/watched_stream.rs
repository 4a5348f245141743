//! The stream of a connection, with its timeouts.
//!
//! hyper has one timeout for both an idle connection and a slow sender, and its own error responses have no text. So
//! this stream tracks the [`Phase`] of the connection, suppresses hyper's error responses, and afterwards reports any
//! request that still needs an answer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::StatusCode;
use starling_proto::network::BoxedStream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::runtime::connection_limit::ConnectionSlot;

/// Timeout from the first byte of a request to the end of its headers.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection is closed after this time without progress. Progress means that a request begins or ends, or that the
/// client reads more of a streamed list.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The first bytes of the HTTP/2 preface. No HTTP/1.1 request begins with them.
pub const HTTP2_START: &[u8] = b"PRI ";
/// The first bytes of a TLS handshake.
const TLS_START: &[u8] = &[0x16, 0x03];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Http1,
    Http2,
}

/// A request that has not reached a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unanswered {
    Slow,
    Truncated,
    /// hyper refused the request with this status.
    Rejected(StatusCode),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    /// A part of the request line or of the headers has arrived. Only in HTTP/1.1.
    Head,
    /// This many requests are being handled.
    Answering(usize),
    /// hyper has the whole answer, and may not have written it yet.
    Flushing,
}

/// What the stream shares with the requests on it.
pub struct Activity {
    slot: ConnectionSlot,
    /// The current phase, and when the connection last made progress.
    phase: Mutex<(Phase, Instant)>,
}

/// A guard that marks a request as open, from the end of its headers until the guard is dropped.
pub struct OpenRequest(Arc<Activity>);

pub struct WatchedStream {
    stream: BoxedStream,
    version: Version,
    /// The bytes that were read to detect the HTTP version, until they are passed on to hyper.
    start: Vec<u8>,
    activity: Arc<Activity>,
    /// The timer may fire before the deadline, and is then set again. That way most requests need not reset it.
    timer: Pin<Box<Sleep>>,
    unanswered: Option<Unanswered>,
}

impl Activity {
    pub fn begin_request(activity: &Arc<Activity>) -> OpenRequest {
        activity.slot.note_activity();
        activity.change(|phase| match phase {
            Phase::Answering(requests) => Phase::Answering(requests + 1),
            Phase::Idle | Phase::Head | Phase::Flushing => Phase::Answering(1),
        });
        OpenRequest(Arc::clone(activity))
    }

    fn change(&self, next: impl FnOnce(Phase) -> Phase) {
        let mut phase = self.lock();
        *phase = (next(phase.0), Instant::now());
    }

    fn lock(&self) -> MutexGuard<'_, (Phase, Instant)> {
        self.phase.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenRequest {
    pub fn note_progress(&self) {
        self.0.slot.note_activity();
        self.0.change(|phase| phase);
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.change(|phase| match phase {
            Phase::Answering(requests @ 2..) => Phase::Answering(requests - 1),
            Phase::Answering(_) | Phase::Idle | Phase::Head | Phase::Flushing => Phase::Flushing,
        });
    }
}

impl WatchedStream {
    pub fn new(stream: BoxedStream, slot: ConnectionSlot) -> WatchedStream {
        let activity = Arc::new(Activity { slot, phase: Mutex::new((Phase::Idle, Instant::now())) });
        let timer = Box::pin(tokio::time::sleep(IDLE_TIMEOUT));
        WatchedStream { stream, version: Version::Http1, start: Vec::new(), activity, timer, unanswered: None }
    }

    /// Reads the client's first bytes to detect the HTTP version.
    ///
    /// # Errors
    ///
    /// The read fails, or the bytes begin a TLS handshake. A TLS client could not read a plain-text answer.
    pub async fn version(&mut self) -> io::Result<Version> {
        let mut start = [0; HTTP2_START.len()];
        self.read_exact(&mut start).await?;
        if start.starts_with(TLS_START) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.start = start.to_vec();
        if start == HTTP2_START {
            self.version = Version::Http2;
            self.activity.change(|_| Phase::Idle);
        }
        Ok(self.version)
    }

    pub fn activity(&self) -> Arc<Activity> {
        Arc::clone(&self.activity)
    }

    /// Takes the stream apart. The returned `Activity` holds the connection's slot in the connection limit until it is
    /// dropped.
    pub fn into_parts(self) -> (BoxedStream, Option<Unanswered>, Arc<Activity>) {
        (self.stream, self.unanswered, self.activity)
    }

    /// Whether no request is being handled. Anything that hyper writes in that state is its own error response.
    fn has_no_request(&self) -> bool {
        self.version == Version::Http1 && matches!(self.activity.lock().0, Phase::Idle | Phase::Head)
    }

    fn note_read(&mut self, bytes: &[u8]) {
        // Empty lines between requests are allowed (RFC 9112, section 2.2).
        let is_blank = bytes.iter().all(|byte| matches!(byte, b'\r' | b'\n'));
        let phase = self.activity.lock().0;
        match phase {
            Phase::Idle if self.version == Version::Http1 && !is_blank => self.activity.change(|_| Phase::Head),
            Phase::Head if bytes.is_empty() => self.unanswered = Some(Unanswered::Truncated),
            Phase::Idle | Phase::Head | Phase::Answering(_) | Phase::Flushing => {}
        }
    }

    /// Passes on the result of the stream, or fails if it is pending beyond the deadline.
    fn in_time<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            return polled;
        }
        let (phase, since) = *self.activity.lock();
        let deadline = since + if phase == Phase::Head { HEAD_TIMEOUT } else { IDLE_TIMEOUT };
        loop {
            if self.timer.deadline() > deadline || (self.timer.is_elapsed() && self.timer.deadline() < deadline) {
                self.timer.as_mut().reset(deadline);
            }
            ready!(self.timer.as_mut().poll(cx));
            if self.timer.deadline() == deadline {
                self.unanswered = (phase == Phase::Head).then_some(Unanswered::Slow);
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (before, start) = (buffer.filled().len(), self.start.len().min(buffer.remaining()));
        buffer.put_slice(self.start.drain(..start).as_slice());
        // Return the saved first bytes together with any that follow. hyper refuses garbage at once only in its first
        // read; later it waits for an empty line.
        let polled = match Pin::new(&mut self.stream).poll_read(cx, buffer) {
            Poll::Pending if start > 0 => Poll::Ready(Ok(())),
            polled => polled,
        };
        ready!(self.in_time(cx, polled))?;
        self.note_read(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.has_no_request() {
            let digits = parts.first().and_then(|head| head.get("HTTP/1.1 ".len()..)?.get(..3));
            let status = digits.and_then(|digits| StatusCode::from_bytes(digits).ok());
            self.unanswered = Some(Unanswered::Rejected(status.unwrap_or(StatusCode::BAD_REQUEST)));
            return Poll::Ready(Ok(parts.iter().map(|part| part.len()).sum()));
        }
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.in_time(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        ready!(self.in_time(cx, polled))?;
        let mut phase = self.activity.lock();
        if phase.0 == Phase::Flushing {
            phase.0 = Phase::Idle;
        }
        Poll::Ready(Ok(()))
    }

    /// Does nothing. `connection.rs` shuts the stream down itself, after the last response.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt as _, DuplexStream};

    use super::*;
    use crate::runtime::connection_limit::ConnectionLimit;

    fn connected() -> (DuplexStream, WatchedStream) {
        let (client, server) = tokio::io::duplex(64);
        (client, WatchedStream::new(Box::new(server), ConnectionLimit::new(1, Duration::ZERO).acquire().unwrap()))
    }

    /// Reads until the stream times out. Returns how long that took, and the request that was left unanswered.
    async fn end_of(mut stream: WatchedStream) -> (Duration, Option<Unanswered>) {
        let began = Instant::now();
        stream.read_to_end(&mut Vec::new()).await.unwrap_err();
        (began.elapsed(), stream.into_parts().1)
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_closed_without_an_answer_long_after_its_last_request() {
        let (_client, mut stream) = connected();
        tokio::time::sleep(IDLE_TIMEOUT / 2).await;
        drop(Activity::begin_request(&stream.activity()));
        stream.flush().await.unwrap();
        assert_eq!(end_of(stream).await, (IDLE_TIMEOUT, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_byte_now_and_then_does_not_extend_the_time_for_the_headers() {
        let (mut client, stream) = connected();
        tokio::spawn(async move {
            while client.write_all(b"a").await.is_ok() {
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
        });
        assert_eq!(end_of(stream).await, (HEAD_TIMEOUT, Some(Unanswered::Slow)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_takes_no_answer_is_given_up() {
        let (_client, mut stream) = connected();
        let _open = Activity::begin_request(&stream.activity());
        assert_eq!(stream.write_all(&[0; 128]).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
