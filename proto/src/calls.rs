//! Carries the calls of a tarpc service with little work for each call.
//!
//! tarpc's own client and server start a task, a span, a channel and a timer for each call, and write each message by
//! itself. That costs more than most of our requests. Here one task serves a connection on each side. It handles all
//! messages that have arrived, and then sends all answers with one system call. The bytes are the same as tarpc's, so the
//! other side can be either.
//!
//! [`client`] makes calls: a [`Caller`](client::Caller) goes into the client that tarpc has generated for the service.
//! [`server`] answers them.

pub mod client;
pub mod server;
pub(crate) mod unsent;

use bytes::BytesMut;

/// Messages that one side receives before other tasks get their turn.
const MESSAGES_AT_ONCE: usize = 64;
/// With this many bytes to send, a connection accepts no further calls until the other side has taken some.
const MAX_UNSENT: usize = 1 << 20;
/// A larger buffer is freed when it is empty.
const MAX_IDLE_BUFFER: usize = 256 << 10;

/// Frees an empty buffer that has carried a large message.
fn shrink(buffer: &mut BytesMut) {
    // `capacity` leaves out the room of bytes that were sent; `try_reclaim` counts it.
    if buffer.is_empty() && buffer.try_reclaim(MAX_IDLE_BUFFER + 1) {
        *buffer = BytesMut::new();
    }
}
