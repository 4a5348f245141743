//! Runs a tarpc service over a byte stream, with limits on message size and on concurrent calls.

use bincode::Options as _;
use bincode::config::{Bounded, DefaultOptions, WithOtherLimit};
use futures::stream::MapOk;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_core::codec;
use tarpc::server::limits::requests_per_channel::MaxRequests;
use tarpc::server::{BaseChannel, Channel as _};
use tarpc::{ClientMessage, Response, Transport};
use tokio::task::JoinSet;
use tokio_serde::formats::Bincode;

pub use crate::calls::unsent::UnsentAnswers;
use crate::frames::Frames;
pub(crate) use crate::frames::MessageLimits;
pub use crate::frames::ReceiveBudget;
use crate::hello::Class;
use crate::network::ByteStream;
use crate::{MAX_TIMEOUT, deadline_in};

/// The longest message where [`MAX_LARGE_BYTES`] does not apply. A longer message is not sent, and closes the
/// connection if it is received.
pub const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// Longest message on a connection of class bulk, and longest answer to a client.
pub const MAX_LARGE_BYTES: usize = 512 << 20;
/// This fraction of a message, 1/32, is reserved for everything that is not user data.
pub const MARGIN: usize = 32;
/// Upper bound for the number of requests that a node may be configured to coordinate at once.
pub const MAX_REQUESTS: usize = 4096;

/// The most concurrent calls on one connection. The server rejects further calls as overload.
pub const fn calls_at_once(class: Class) -> usize {
    match class {
        // Every request that a node coordinates may need the same peer.
        Class::Peer => MAX_REQUESTS,
        Class::Data | Class::Bulk | Class::Control => 256,
    }
}

/// Limits for the client side of a connection: calls in flight, and calls that wait to be sent.
pub fn client_limits(class: Class) -> tarpc::client::Config {
    let mut config = tarpc::client::Config::default();
    config.max_in_flight_requests = calls_at_once(class);
    config.pending_request_buffer = calls_at_once(class);
    config
}

/// Bytes of user data that fit into a message of `message` bytes.
pub const fn payload_of(message: usize) -> usize {
    message - message / MARGIN
}

impl MessageLimits {
    pub(crate) fn of_caller(class: Class) -> MessageLimits {
        match class {
            Class::Data => MessageLimits { received: MAX_LARGE_BYTES, sent: MAX_MESSAGE_BYTES },
            Class::Bulk => MessageLimits { received: MAX_LARGE_BYTES, sent: MAX_LARGE_BYTES },
            Class::Peer | Class::Control => MessageLimits { received: MAX_MESSAGE_BYTES, sent: MAX_MESSAGE_BYTES },
        }
    }

    pub(crate) fn of_server(class: Class) -> MessageLimits {
        let MessageLimits { received, sent } = MessageLimits::of_caller(class);
        MessageLimits { received: sent, sent: received }
    }
}

/// The client side of a service over `stream`.
pub fn client_transport<Req, Resp>(
    stream: impl ByteStream,
    class: Class,
) -> impl Transport<ClientMessage<Req>, Response<Resp>, Error: Send> + Send
where
    Req: Serialize + Send + 'static,
    Resp: DeserializeOwned + Send + 'static,
{
    tokio_serde::Framed::new(Frames::new(stream, MessageLimits::of_caller(class), None), bincode())
}

type ServerTransport<S, Req, Resp> = tokio_serde::Framed<
    Frames<S>,
    ClientMessage<Req>,
    Response<Resp>,
    Bincode<ClientMessage<Req>, Response<Resp>, MessageOptions>,
>;

type Clamped<S, Req, Resp> = MapOk<ServerTransport<S, Req, Resp>, fn(ClientMessage<Req>) -> ClientMessage<Req>>;

/// The server side of a service over `stream`. Run it with
/// `drive(channel(stream, class, budget).execute(service.serve()))`.
pub fn channel<S, Req, Resp>(
    stream: S,
    class: Class,
    budget: &ReceiveBudget,
) -> MaxRequests<BaseChannel<Req, Resp, Clamped<S, Req, Resp>>>
where
    S: ByteStream,
    Req: DeserializeOwned + Send + 'static,
    Resp: Serialize + Send + 'static,
{
    let frames = Frames::new(stream, MessageLimits::of_server(class), Some(budget.clone()));
    let transport: ServerTransport<S, Req, Resp> = tokio_serde::Framed::new(frames, bincode());
    BaseChannel::with_defaults(transport.map_ok(clamp_deadline as fn(_) -> _))
        .max_concurrent_requests(calls_at_once(class))
}

/// Caps the deadline that a caller has sent, because tarpc panics on deadlines in the far future.
pub(crate) fn clamp_deadline<Req>(mut message: ClientMessage<Req>) -> ClientMessage<Req> {
    if let ClientMessage::Request(request) = &mut message {
        request.context.deadline = request.context.deadline.min(deadline_in(MAX_TIMEOUT));
    }
    message
}

/// Runs the handlers of a connection until the connection closes or this future is dropped. A handler is dropped when
/// its caller gives up or its deadline passes, so work that must not stop half-way needs a task of its own.
pub async fn drive<F>(handlers: impl Stream<Item = F>)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut handlers = std::pin::pin!(handlers);
    // Dropping the set aborts what is still running.
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            handler = handlers.next() => match handler {
                Some(handler) => drop(running.spawn(handler)),
                None => break,
            },
            Some(_ended) = running.join_next() => {}
        }
    }
}

type MessageOptions = WithOtherLimit<DefaultOptions, Bounded>;

fn bincode<Item, SinkItem>() -> Bincode<Item, SinkItem, MessageOptions> {
    Bincode::from(codec::options().with_limit(MAX_LARGE_BYTES as u64))
}
