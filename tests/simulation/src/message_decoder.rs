//! Decodes all messages on the simulated network, with the types of the product. The witness checks them, and the
//! transcript prints them.

use std::collections::BTreeMap;
use std::fmt;

use bytes::{Buf as _, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use starling_core::codec;
use starling_proto::control::ControlRequest;
use starling_proto::data::{DataServiceRequest, DataServiceResponse};
use starling_proto::hello::{Class, Hello, Reply};
use starling_proto::peer::{PeerServiceRequest, PeerServiceResponse};
use tarpc::trace::TraceId;
use tarpc::{ClientMessage, Response};

use crate::kernel::network::HostId;

/// The size of the hello's header: magic bytes, version, and the length of the body.
const HELLO_HEADER: usize = 11;
/// The size of a frame's header, which holds the length of the body.
const FRAME_HEADER: usize = 4;
const MAX_MESSAGE: usize = 64 << 20;

#[derive(Debug)]
pub struct Message {
    pub from: HostId,
    pub to: HostId,
    /// The call to which the message belongs. `None` for the handshake.
    pub call: Option<CallId>,
    /// Only a request has one. All calls that serve one request of a client share it.
    pub trace: Option<TraceId>,
    pub body: Body,
}

/// Identifies a call by its connection and its number on that connection. A response has the same id as its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId {
    pub connection: u64,
    pub number: u64,
    /// The position of a key in a bulk call, once the call is [split](crate::bulk_splitter).
    pub item: Option<usize>,
}

impl fmt::Display for CallId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "call {}.{}", self.connection, self.number)?;
        self.item.map_or(Ok(()), |item| write!(f, ", item {item}"))
    }
}

#[derive(Debug)]
pub enum Body {
    Hello {
        connection: u64,
        hello: Hello,
    },
    HelloReply {
        connection: u64,
        reply: Reply,
    },
    PeerRequest(PeerServiceRequest),
    PeerResponse(PeerServiceResponse),
    ClientRequest(DataServiceRequest),
    ClientResponse(DataServiceResponse),
    ControlRequest(ControlRequest),
    ControlResponse,
    /// The caller no longer waits for the response.
    Cancelled,
    /// The server did not accept the call, for example because it was overloaded.
    Rejected(String),
}

/// Reassembles the messages of each connection from the bytes that are sent.
#[derive(Default)]
pub struct MessageDecoder(BTreeMap<u64, Connection>);

struct Connection {
    id: u64,
    dialer: HostId,
    acceptor: HostId,
    /// Known after the hello.
    class: Option<Class>,
    from_dialer: Buffer,
    from_acceptor: Buffer,
}

#[derive(Default)]
struct Buffer {
    bytes: BytesMut,
    handshake_done: bool,
}

impl Buffer {
    /// The body of the next message; none if it is incomplete.
    fn next(&mut self) -> Option<BytesMut> {
        let (header, length) = if self.handshake_done {
            (FRAME_HEADER, u32::from_be_bytes(self.bytes.get(..4)?.try_into().ok()?) as usize)
        } else {
            (HELLO_HEADER, usize::from(u16::from_be_bytes(self.bytes.get(9..11)?.try_into().ok()?)))
        };
        if self.bytes.len() < header + length {
            return None;
        }
        self.bytes.advance(header);
        Some(self.bytes.split_to(length))
    }
}

impl MessageDecoder {
    pub fn connection_opened(&mut self, id: u64, dialer: HostId, acceptor: HostId) {
        let (from_dialer, from_acceptor) = (Buffer::default(), Buffer::default());
        self.0.insert(id, Connection { id, dialer, acceptor, class: None, from_dialer, from_acceptor });
    }

    /// Whether these bytes can differ between two runs of the same seed. Responses of the control service can differ,
    /// because they report the memory and CPU time of the real process.
    pub fn is_nondeterministic(&self, connection: u64, from_dialer: bool) -> bool {
        let class = self.0.get(&connection).and_then(|connection| connection.class);
        class == Some(Class::Control) && !from_dialer
    }

    /// Returns the messages that these bytes complete, each with its size in bytes.
    pub fn decode(&mut self, connection: u64, from_dialer: bool, bytes: &[u8]) -> Vec<(Message, usize)> {
        let Some(connection) = self.0.get_mut(&connection) else { return Vec::new() };
        connection.buffer(from_dialer).bytes.extend_from_slice(bytes);
        std::iter::from_fn(|| connection.next_message(from_dialer)).collect()
    }
}

impl Connection {
    fn buffer(&mut self, from_dialer: bool) -> &mut Buffer {
        if from_dialer { &mut self.from_dialer } else { &mut self.from_acceptor }
    }

    fn next_message(&mut self, from_dialer: bool) -> Option<(Message, usize)> {
        let buffer = self.buffer(from_dialer);
        let body = buffer.next()?;
        let is_handshake = !std::mem::replace(&mut buffer.handshake_done, true);
        let size = body.len() + if is_handshake { HELLO_HEADER } else { FRAME_HEADER };
        let Decoded { number, trace, body } = if is_handshake {
            Decoded { number: None, trace: None, body: self.handshake(from_dialer, &body) }
        } else {
            self.call(from_dialer, &body)
        };
        let (from, to) = if from_dialer { (self.dialer, self.acceptor) } else { (self.acceptor, self.dialer) };
        let call = number.map(|number| CallId { connection: self.id, number, item: None });
        Some((Message { from, to, call, trace, body }, size))
    }

    fn handshake(&mut self, from_dialer: bool, body: &[u8]) -> Body {
        if !from_dialer {
            return Body::HelloReply { connection: self.id, reply: decode(body) };
        }
        let hello: Hello = decode(body);
        self.class = Some(hello.class);
        Body::Hello { connection: self.id, hello }
    }

    fn call(&self, from_dialer: bool, body: &[u8]) -> Decoded {
        match (self.class.expect("the hello comes first"), from_dialer) {
            (Class::Peer | Class::Bulk, true) => request(body, Body::PeerRequest),
            (Class::Peer | Class::Bulk, false) => response(body, Body::PeerResponse),
            (Class::Data, true) => request(body, Body::ClientRequest),
            (Class::Data, false) => response(body, Body::ClientResponse),
            (Class::Control, true) => request(body, Body::ControlRequest),
            (Class::Control, false) => response(body, |_: Bytes| Body::ControlResponse),
        }
    }
}

struct Decoded {
    /// The number of the call on its connection.
    number: Option<u64>,
    trace: Option<TraceId>,
    body: Body,
}

fn request<T: DeserializeOwned>(body: &[u8], wrap: impl FnOnce(T) -> Body) -> Decoded {
    match decode::<ClientMessage<T>>(body) {
        ClientMessage::Request(request) => {
            Decoded { number: Some(request.id), trace: Some(*request.context.trace_id()), body: wrap(request.message) }
        }
        ClientMessage::Cancel { request_id, .. } => {
            Decoded { number: Some(request_id), trace: None, body: Body::Cancelled }
        }
        _ => Decoded { number: None, trace: None, body: Body::Cancelled },
    }
}

fn response<T: DeserializeOwned>(body: &[u8], wrap: impl FnOnce(T) -> Body) -> Decoded {
    let response: Response<T> = decode(body);
    let body = match response.message {
        Ok(message) => wrap(message),
        Err(error) => Body::Rejected(error.to_string()),
    };
    Decoded { number: Some(response.request_id), trace: None, body }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> T {
    codec::decode(body, MAX_MESSAGE, "a message between nodes").expect("nodes follow the protocol")
}
