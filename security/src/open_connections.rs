//! Ends open connections when their CA is retired.
//!
//! TLS verifies a certificate only in the handshake, and a connection can last for months. So each connection keeps the
//! other side's chain, which is verified again when the trusted CAs change. If the chain fails, so does every further
//! read and write of the stream. This ends the connection whatever protocol it carries, and whichever side has dialled.
//! An accepted connection fails at once. A dialled connection fails after the handover time, which may be zero.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use rustls::pki_types::{CertificateDer, UnixTime};
use starling_proto::network::{BoxedStream, ByteStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::Subject;
use crate::authority::{Chain, Usage};
use crate::verifiers::Trust;

/// The connections whose other side has presented a certificate.
pub(crate) struct OpenConnections(Mutex<State>);

struct State {
    trust: Arc<Trust>,
    /// How long a dialled connection stays open after its CA is retired, so that a new connection can take over first.
    handover: Duration,
    connections: Vec<Weak<Connection>>,
}

/// What the other side has proved in a handshake.
pub(crate) struct VerifiedChain {
    pub certificates: Vec<CertificateDer<'static>>,
    pub usage: Usage,
    pub subject: Subject,
    /// Later checks use this time too. A certificate that has expired since then has usually been renewed, and is no
    /// reason to end the connection.
    pub time: UnixTime,
}

struct Connection {
    chain: VerifiedChain,
    ends_at: OnceLock<Instant>,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

struct RevocableStream<S> {
    stream: S,
    connection: Arc<Connection>,
}

impl OpenConnections {
    pub fn new(trust: &Arc<Trust>, handover: Duration) -> OpenConnections {
        OpenConnections(Mutex::new(State { trust: Arc::clone(trust), handover, connections: Vec::new() }))
    }

    /// Returns a stream that fails once `chain` is no longer trusted. `verified_by` has the CAs of the handshake.
    pub fn add(&self, stream: impl ByteStream, chain: VerifiedChain, verified_by: &Trust) -> BoxedStream {
        let connection = Arc::new(Connection {
            chain,
            ends_at: OnceLock::new(),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
        });
        let trust = self.lock().add(&connection);
        // The CAs may have changed during the handshake.
        if !trust.has_same_cas(verified_by) && !connection.chain.is_trusted_by(&trust) {
            connection.end_after(Duration::ZERO);
        }
        Box::new(RevocableStream { stream, connection })
    }

    /// Ends the connections that `trust` would have refused. If the CAs have changed, it verifies each chain, and blocks
    /// meanwhile.
    pub fn set_trust(&self, trust: &Arc<Trust>) {
        let mut state = self.lock();
        if state.trust.has_same_cas(trust) {
            return;
        }
        state.trust = Arc::clone(trust);
        let open: Vec<Arc<Connection>> = state.connections.iter().filter_map(Weak::upgrade).collect();
        let handover = state.handover;
        drop(state);
        let mut count = 0;
        for connection in open.iter().filter(|connection| !connection.chain.is_trusted_by(trust)) {
            connection.end_after(match connection.chain.usage {
                Usage::Server => handover,
                Usage::Client => Duration::ZERO,
            });
            count += 1;
        }
        if count > 0 {
            tracing::info!(count, "closing the connections whose CA is no longer trusted");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Adds the connection, and returns the current CAs. Closed connections are dropped before the list grows.
    fn add(&mut self, connection: &Arc<Connection>) -> Arc<Trust> {
        if self.connections.len() == self.connections.capacity() {
            self.connections.retain(|connection| connection.strong_count() > 0);
        }
        self.connections.push(Arc::downgrade(connection));
        Arc::clone(&self.trust)
    }
}

impl VerifiedChain {
    /// The subject must stay the same, because a node's certificate becomes a user's if its CA moves to the other file.
    fn is_trusted_by(&self, trust: &Trust) -> bool {
        let certified =
            Chain::of(&self.certificates).and_then(|chain| trust.identify(chain, self.usage, self.time).ok());
        certified.is_some_and(|certified| certified.subject == self.subject)
    }
}

impl Connection {
    /// Each poll after the delay fails. A connection that is not polled again transfers nothing, so no timer is needed.
    fn end_after(&self, delay: Duration) {
        self.ends_at.get_or_init(|| Instant::now() + delay);
        self.reader.wake();
        self.writer.wake();
    }

    /// Polls an operation unless the connection has ended. [`Connection::end_after`] wakes a pending operation.
    fn poll<T>(
        &self,
        waker: &AtomicWaker,
        cx: &mut Context<'_>,
        operation: impl FnOnce(&mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.check()?;
        let polled = operation(cx);
        if polled.is_pending() {
            waker.register(cx.waker());
            self.check()?;
        }
        polled
    }

    fn check(&self) -> io::Result<()> {
        if self.ends_at.get().is_some_and(|end| *end <= Instant::now()) {
            let reason = "the CA of the other side's certificate is no longer trusted";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason));
        }
        Ok(())
    }
}

impl<S: ByteStream> AsyncRead for RevocableStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let RevocableStream { stream, connection } = self.get_mut();
        connection.poll(&connection.reader, cx, |cx| Pin::new(stream).poll_read(cx, buffer))
    }
}

impl<S: ByteStream> AsyncWrite for RevocableStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let RevocableStream { stream, connection } = self.get_mut();
        connection.poll(&connection.writer, cx, |cx| Pin::new(stream).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let RevocableStream { stream, connection } = self.get_mut();
        connection.poll(&connection.writer, cx, |cx| Pin::new(stream).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let RevocableStream { stream, connection } = self.get_mut();
        connection.poll(&connection.writer, cx, |cx| Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let RevocableStream { stream, connection } = self.get_mut();
        connection.poll(&connection.writer, cx, |cx| Pin::new(stream).poll_shutdown(cx))
    }
}
