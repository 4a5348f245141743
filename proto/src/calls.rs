//! Carries the calls of a tarpc service with little work for each call.
//!
//! tarpc's own client and server create a task, a span, a channel and a timer for each call, and write each message
//! separately. That costs more than most of our requests. Here one task serves a connection on each side. The task
//! handles all messages that have arrived, and then sends all answers with one system call. The bytes are the same as
//! tarpc's, so the other side can use either implementation.
//!
//! [`client`] makes calls: a [`Caller`](client::Caller) goes into the client that tarpc has generated for the service.
//! [`server`] answers them.
//!
//! A newer build may send a method or a required [option](mod@starling_core::options) that this build does not know. Such a
//! request fails with an explanation, and the connection stays open. See [`not_understood`]. An answer that cannot be decoded
//! also fails only its own call. See [`undecodable_answer`].

pub mod client;
pub mod server;
pub(crate) mod unsent;

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use starling_core::codec::DecodeError;
use tarpc::ChannelError;

use crate::{RpcError, ServerError};

/// After receiving this many messages, a connection's task yields to other tasks.
const MESSAGES_AT_ONCE: usize = 64;
/// With this many unsent bytes, a connection accepts no further calls until the other side has read some.
const MAX_UNSENT: usize = 1 << 20;
/// A larger buffer is freed when it is empty.
const MAX_IDLE_BUFFER: usize = 256 << 10;

/// The prefix of the detail of a [`ServerError`] for a request that the other side cannot decode. The error's kind
/// cannot carry this information, because tarpc does not preserve it on the wire.
const NOT_UNDERSTOOD: &str = "[not understood] ";

/// The explanation, if the call failed because the other side cannot decode it: the method or a required option is
/// unknown, or the request is malformed. Nothing was done then.
pub fn not_understood(error: &RpcError) -> Option<&str> {
    match error {
        RpcError::Server(error) => error.detail.strip_prefix(NOT_UNDERSTOOD),
        _ => None,
    }
}

/// The error that [`not_understood`] recognises. `build` is the version of the node that lacks something.
pub fn refusal(build: &str, reason: impl std::fmt::Display) -> ServerError {
    let words = format!(
        "this node runs {build} and does not understand the request: {reason}; if the request is valid in a newer \
         build, upgrade the node"
    );
    ServerError::new(io::ErrorKind::InvalidInput, format!("{NOT_UNDERSTOOD}{words}"))
}

/// The explanation, if the call failed because this build cannot decode the answer. The request may have been carried out. The
/// connection is still open.
pub fn undecodable_answer(error: &RpcError) -> Option<String> {
    let RpcError::Channel(ChannelError::Read(error)) = error else { return None };
    let reason = error.downcast_ref::<DecodeError>()?.reason();
    Some(format!("cannot decode the answer: {reason}; if the node runs a newer build, upgrade this program"))
}

/// The error that [`undecodable_answer`] recognises. Callers that do not check for it see a broken connection, which
/// also means that the outcome is unknown.
pub(crate) fn undecodable(error: DecodeError) -> RpcError {
    RpcError::Channel(ChannelError::Read(Arc::new(error)))
}

/// Frees an empty buffer that has carried a large message.
fn shrink(buffer: &mut BytesMut) {
    // `capacity` excludes the space of bytes that were already sent; `try_reclaim` includes it.
    if buffer.is_empty() && buffer.try_reclaim(MAX_IDLE_BUFFER + 1) {
        *buffer = BytesMut::new();
    }
}
