//! Tells TLS from plain text on one port.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use starling_proto::network::BoxedStream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

/// The type of a handshake record (RFC 8446, section 5.1). Neither an HTTP request nor Starling's hello can begin with
/// this byte.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Waits for the first byte, and says whether it begins TLS. The returned stream still has that byte. The caller sets
/// the timeout.
///
/// # Errors
/// The connection has ended before its first byte.
pub async fn sniff(mut stream: BoxedStream) -> io::Result<(BoxedStream, bool)> {
    let first = stream.read_u8().await?;
    Ok((Box::new(Rewound { first: Some(first), stream }), first == HANDSHAKE_RECORD))
}

struct Rewound {
    first: Option<u8>,
    stream: BoxedStream,
}

impl AsyncRead for Rewound {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(first) = self.first.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Rewound {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn the_first_byte_decides_and_is_read_again() {
        for (sent, expected) in [(b"\x16\x03\x01", true), (b"STA", false), (b"GET", false)] {
            let (mut near, far) = tokio::io::duplex(16);
            near.write_all(sent).await.unwrap();
            drop(near);
            let (mut stream, is_tls) = sniff(Box::new(far)).await.unwrap();
            let mut received = Vec::new();
            stream.read_to_end(&mut received).await.unwrap();
            assert_eq!((is_tls, received.as_slice()), (expected, sent.as_slice()));
            assert!(stream.is_write_vectored());
        }
    }
}
