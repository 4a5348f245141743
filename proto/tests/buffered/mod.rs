//! A stream that behaves like TLS, without the cryptography.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

/// Takes every write at once, and passes it on only when it is flushed. A flush is pending while the pipe is full. The
/// end of the pipe is an error, as a close without `close_notify` is.
pub struct Buffered {
    pipe: DuplexStream,
    unflushed: Vec<u8>,
}

impl Buffered {
    pub fn new(pipe: DuplexStream) -> Buffered {
        Buffered { pipe, unflushed: Vec::new() }
    }
}

impl AsyncRead for Buffered {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.pipe).poll_read(cx, buffer))?;
        Poll::Ready(if buffer.filled().len() > before { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) })
    }
}

impl AsyncWrite for Buffered {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.unflushed.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Buffered { pipe, unflushed } = &mut *self;
        while !unflushed.is_empty() {
            let written = ready!(Pin::new(&mut *pipe).poll_write(cx, unflushed))?;
            unflushed.drain(..written);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.pipe).poll_shutdown(cx)
    }
}
