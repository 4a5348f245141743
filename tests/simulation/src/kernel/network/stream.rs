//! The network as a process sees it: connect, listen, read and write.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::MutexGuard;
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_proto::network::{BoxedStream, Listener};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::{Handshake, Segment, Side, WINDOW};
use super::state::State;
use super::{HostId, Network};

/// The network access of one process. It stops working when the process ends.
#[derive(Clone)]
pub struct NetworkHandle {
    pub(super) network: Network,
    pub(super) host: HostId,
    pub(super) process: u64,
}

impl NetworkHandle {
    pub fn address(&self) -> SocketAddr {
        self.host().address()
    }

    pub fn host(&self) -> HostId {
        self.host.local()
    }

    pub fn listen(&self) -> TcpListener {
        if let Some(mut state) = self.lock() {
            state.host(self.host).is_listening = true;
        }
        TcpListener(self.clone())
    }

    /// None if the process has ended.
    pub(super) fn lock(&self) -> Option<MutexGuard<'_, State>> {
        let state = self.network.lock();
        state.is_running(self.host, self.process).then_some(state)
    }

    fn lock_or_error(&self) -> io::Result<MutexGuard<'_, State>> {
        self.lock().ok_or_else(|| io::ErrorKind::NetworkDown.into())
    }

    fn poll_connected(&self, id: u64, context: &Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock_or_error()?;
        let Some(connection) = state.connections.get_mut(&id) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into()));
        };
        let is_reset = connection.endpoint(Side::Dialer).received_reset;
        match connection.handshake {
            Handshake::Established => Poll::Ready(Ok(())),
            Handshake::Refused => Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into())),
            Handshake::Pending if is_reset => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            Handshake::Pending => {
                connection.dialer = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl starling_proto::network::Network for NetworkHandle {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move {
            let to = self.network.locate(HostId::from_address(address).ok_or(io::ErrorKind::AddrNotAvailable)?);
            let id = match self.lock() {
                Some(mut state) if state.has_host(to) => state.open(self.host, to),
                _ => return Err(io::ErrorKind::NetworkUnreachable.into()),
            };
            // Create the stream before the handshake ends, so that dropping this future closes the connection.
            let stream = TcpStream { network: self.clone(), id, side: Side::Dialer };
            poll_fn(|context| self.poll_connected(id, context)).await?;
            Ok(Box::new(stream) as BoxedStream)
        }
        .boxed()
    }
}

pub struct TcpListener(NetworkHandle);

impl TcpListener {
    fn poll_accept(&self, context: &Context<'_>) -> Poll<u64> {
        let Some(mut state) = self.0.lock() else { return Poll::Pending };
        let host = state.host(self.0.host);
        match host.backlog.pop_front() {
            Some(id) => Poll::Ready(id),
            None => {
                host.acceptor = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedStream>> {
        async move {
            let id = poll_fn(|context| self.poll_accept(context)).await;
            Ok(Box::new(TcpStream { network: self.0.clone(), id, side: Side::Acceptor }) as BoxedStream)
        }
        .boxed()
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        if let Some(mut state) = self.0.lock() {
            state.host(self.0.host).is_listening = false;
        }
    }
}

struct TcpStream {
    network: NetworkHandle,
    id: u64,
    side: Side,
}

impl AsyncRead for TcpStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.network.lock_or_error()?;
        let connection = state.connections.get_mut(&self.id).ok_or(io::ErrorKind::ConnectionReset)?;
        let endpoint = connection.endpoint(self.side);
        if endpoint.received_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if let Some(front) = endpoint.unread.front_mut() {
            let length = front.len().min(into.remaining());
            into.put_slice(&front[..length]);
            front.advance(length);
            if front.is_empty() {
                endpoint.unread.pop_front();
            }
            endpoint.pending_bytes -= length;
            // The sender learns at once that there is room. The latency of TCP's window updates is left out.
            let writer = connection.endpoint(self.side.other()).writer.take();
            drop(state);
            if let Some(writer) = writer {
                writer.wake();
            }
            return Poll::Ready(Ok(()));
        }
        if endpoint.received_fin {
            return Poll::Ready(Ok(()));
        }
        endpoint.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.network.lock_or_error()?;
        let connection = state.connections.get_mut(&self.id).ok_or(io::ErrorKind::ConnectionReset)?;
        if connection.endpoint(self.side).received_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let room = WINDOW.saturating_sub(connection.endpoint(self.side.other()).pending_bytes);
        if room == 0 {
            connection.endpoint(self.side).writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let length = bytes.len().min(room);
        state.send_segment(self.id, self.side, Segment::Data(Bytes::copy_from_slice(&bytes[..length])));
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(mut state) = self.network.lock() {
            state.send_segment(self.id, self.side, Segment::Fin);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        // If the process was killed, `end_process` has already closed its connections.
        if let Some(mut state) = self.network.lock() {
            state.close(self.id, self.side);
        }
    }
}
