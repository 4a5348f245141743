//! Unary gRPC calls and the wire format of Protocol Buffers, as far as the messages of `etcd/` need them.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{HeaderMap, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A message starts with a flag for compression, and its length in four bytes.
const PREFIX_BYTES: usize = 5;
const MAX_REPLY_BYTES: usize = 16 << 20;
/// The timeout of a call. It equals tarpc's default.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// The wire types of a field, which are the low three bits of its tag.
const VARINT: u64 = 0;
const LENGTH_DELIMITED: u64 = 2;

/// An HTTP/2 connection. Its clones share it.
#[derive(Clone)]
pub struct Channel {
    address: SocketAddr,
    sender: SendRequest<Full<Bytes>>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Field {
    Number(u64),
    Bytes(Bytes),
}

impl Channel {
    pub async fn open(address: SocketAddr) -> io::Result<Channel> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (sender, connection) = timeout(CALL_LIMIT, handshake).await?.map_err(io::Error::other)?;
        // The task ends with the last clone of the channel.
        tokio::spawn(connection);
        Ok(Channel { address, sender })
    }

    /// Sends a message whose fields, numbered from 1, are strings of bytes. Returns the message of the reply.
    pub async fn call(&mut self, method: &str, fields: &[&[u8]]) -> io::Result<Bytes> {
        self.send(method, encode((1..).zip(fields))).await
    }

    /// Like [`Channel::call`], for fields with the given numbers, which may repeat.
    pub async fn call_numbered(&mut self, method: &str, fields: Vec<(u64, Vec<u8>)>) -> io::Result<Bytes> {
        self.send(method, encode(fields.into_iter())).await
    }

    /// Like [`Channel::call`], for a message whose only field is a number.
    pub async fn call_with_number(&mut self, method: &str, value: u64) -> io::Result<Bytes> {
        let mut frame = vec![0; PREFIX_BYTES];
        put_number(&mut frame, 1, value);
        self.send(method, with_length(frame)).await
    }

    async fn send(&mut self, method: &str, frame: Bytes) -> io::Result<Bytes> {
        let request = Request::post(format!("http://{}/{method}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Full::new(frame))
            .map_err(io::Error::other)?;
        let reply = async {
            let (head, body) = self.sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
            let body = Limited::new(body, MAX_REPLY_BYTES).collect().await.map_err(io::Error::other)?;
            // A reply without a message has its status in the headers.
            check_status(body.trailers().unwrap_or(&head.headers))?;
            let mut message = body.to_bytes();
            message.advance(PREFIX_BYTES.min(message.len()));
            Ok(message)
        };
        timeout(CALL_LIMIT, reply).await?
    }
}

/// The first field with this number. None if there is no such field, or if the message is malformed.
pub fn field(mut message: Bytes, number: u64) -> Option<Field> {
    take_field(&mut message, number)
}

/// The messages in a repeated field, up to the first malformed field.
pub fn messages(mut message: Bytes, number: u64) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || match take_field(&mut message, number)? {
        Field::Bytes(inner) => Some(inner),
        Field::Number(_) => None,
    })
}

fn take_field(message: &mut Bytes, number: u64) -> Option<Field> {
    loop {
        let tag = take_varint(message)?;
        let field = match (tag & 7, take_varint(message)?) {
            (VARINT, value) => Field::Number(value),
            (LENGTH_DELIMITED, length) if length <= message.len() as u64 => {
                Field::Bytes(message.split_to(length as usize))
            }
            _ => return None,
        };
        if tag >> 3 == number {
            return Some(field);
        }
    }
}

/// Appends a field that holds bytes or a message.
pub fn put_bytes(message: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    put_varint(message, number << 3 | LENGTH_DELIMITED);
    put_varint(message, bytes.len() as u64);
    message.extend_from_slice(bytes);
}

/// Appends a field that holds an integer or an enum.
pub fn put_number(message: &mut Vec<u8>, number: u64, value: u64) {
    put_varint(message, number << 3 | VARINT);
    put_varint(message, value);
}

fn encode(fields: impl Iterator<Item = (u64, impl AsRef<[u8]>)>) -> Bytes {
    let mut frame = vec![0; PREFIX_BYTES];
    for (number, field) in fields {
        put_bytes(&mut frame, number, field.as_ref());
    }
    with_length(frame)
}

fn with_length(mut frame: Vec<u8>) -> Bytes {
    let length = (frame.len() - PREFIX_BYTES) as u32;
    frame[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    frame.into()
}

fn check_status(headers: &HeaderMap) -> io::Result<()> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("none");
    match text("grpc-status") {
        "0" => Ok(()),
        status => Err(io::Error::other(format!("gRPC status {status}: {}", text("grpc-message")))),
    }
}

fn put_varint(frame: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        frame.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    frame.put_u8(value as u8);
}

fn take_varint(message: &mut Bytes) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = message.try_get_u8().ok()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_its_length_and_its_numbered_fields() {
        let frame = encode((1..).zip([&b"k"[..], &[7; 300]]));
        assert_eq!(frame[..11], [0, 0, 0, 1, 50, 0x0a, 1, b'k', 0x12, 0xac, 0x02]);
        assert_eq!(field(frame.slice(PREFIX_BYTES..), 2), Some(Field::Bytes(vec![7; 300].into())));
        assert_eq!(field(frame.slice(PREFIX_BYTES..), 3), None);
        assert_eq!(field(frame.slice(PREFIX_BYTES..100), 2), None);
        assert_eq!(field(Bytes::from_static(&[0x20, 0x96, 0x01]), 4), Some(Field::Number(150)));
    }

    #[test]
    fn a_repeated_field_is_read_in_order() {
        let frame = encode([(3, "a"), (1, "b"), (3, "c")].into_iter());
        assert_eq!(messages(frame.slice(PREFIX_BYTES..), 3).collect::<Vec<_>>(), ["a", "c"]);
    }

    #[test]
    fn a_reply_without_the_status_zero_is_an_error() {
        let with = |status: &str| HeaderMap::from_iter([("grpc-status".parse().unwrap(), status.parse().unwrap())]);
        assert_eq!([with("0"), with("8"), HeaderMap::new()].map(|of| check_status(&of).is_ok()), [true, false, false]);
    }
}
