//! Tells TLS from plain text on one port.

use std::io;

use starling_proto::network::BoxedStream;
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// The type of a handshake record (RFC 8446, section 5.1). Neither an HTTP request nor Starling's hello can begin with
/// this byte.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Waits for the first byte, and says whether it begins TLS. The returned stream still has that byte. The caller sets
/// the timeout.
///
/// # Errors
/// The connection has ended before its first byte.
pub async fn sniff(stream: BoxedStream) -> io::Result<(BoxedStream, bool)> {
    // Later reads bypass a buffer of one byte, so nothing else is copied.
    let mut stream = BufReader::with_capacity(1, stream);
    let first = *stream.fill_buf().await?.first().ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((Box::new(stream), first == HANDSHAKE_RECORD))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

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
