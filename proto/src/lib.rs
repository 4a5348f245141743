//! The wire protocol of Starling.
//!
//! A connection starts with a handshake, the [`hello`], whose format never changes. It tells each side who the other
//! one is, and agrees on a protocol version. After that the connection carries one tarpc service, chosen by its class:
//!
//! | class | service | purpose |
//! | --- | --- | --- |
//! | data | [`data`] | reads and writes of clients |
//! | peer | [`peer`] | reads and writes between nodes |
//! | bulk | [`peer`] | handoff and copying; a second connection, so that a large transfer never delays a read |
//! | control | [`control`] | administration |
//!
//! [`network`] opens and accepts byte streams. [`calls`] carries a service over a stream, and [`connection`] limits the size
//! of messages and the number of concurrent calls. [`liveness`] notices a connection that has died without a reset.
//! [`trace`] ties together the calls of one request.
//!
//! Inside TLS, a [`login`] comes before the hello. [`access`] has the messages about users, roles and keys.
//!
//! # Changing the protocol
//!
//! Nodes of two versions talk to each other during every upgrade. bincode writes no field names, so a released struct
//! can never get another field. A message therefore ends with its [options](mod@starling_core::options), and a new
//! field is a new option. tarpc identifies a method by its position in the service, and bincode identifies an enum
//! variant by its position in the enum, so new methods and variants go to the end. A control call has an explicit
//! number instead: see [`control::call`]. [`compat`] has protocol 1 for clients, and `tests/golden` pins the bytes of
//! both protocols.
//!
//! Not in this crate: what the calls do (node), retries (client), and TLS itself (`starling-security`, as another
//! [`network::Network`]).

pub mod access;
mod build_id;
pub mod bulk;
pub mod calls;
pub mod compat;
pub mod conditions;
pub mod connection;
pub mod control;
pub mod cut;
pub mod data;
pub mod feed;
mod frames;
pub mod hello;
pub mod index;
pub mod lead_timer;
pub mod liveness;
pub mod login;
pub mod names;
pub mod network;
pub mod peer;
pub mod problems;
pub mod range;
pub mod region;
pub mod repairs;
pub mod rollback;
pub mod scan;
pub mod silence;
pub mod strict;
pub mod table;
pub mod trace;
pub mod transaction;
mod transfer_clock;
pub mod zone_delays;

use std::sync::LazyLock;
use std::time::{Duration, Instant};

pub use build_id::{BUILD, build_id, is_debug_build, set_commit};
pub use tarpc::ServerError;
pub use tarpc::client::RpcError;
pub use tarpc::context::Context as CallContext;
pub use tarpc::trace::TraceId;

/// Longest time for a request. tarpc panics on deadlines beyond two years.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The moment `within` from now, but never later than [`MAX_TIMEOUT`] from now.
pub fn deadline_in(within: Duration) -> Instant {
    Instant::now() + within.min(MAX_TIMEOUT)
}

/// The context of a call that ends `within` from now and starts a new trace. The deadline is sent as a duration, so
/// clocks need not agree.
pub fn call_within(within: Duration) -> CallContext {
    call_for(TraceId::random(&mut rand::rng()), within)
}

/// The context of a call that ends `within` from now and belongs to a trace. All nodes that take part in a request log
/// it under the same trace id.
pub fn call_for(trace: TraceId, within: Duration) -> CallContext {
    // Create the context only once. tarpc looks up the current OpenTelemetry span for each new context, which costs
    // more than the rest of the call.
    static NO_SPAN: LazyLock<CallContext> = LazyLock::new(tarpc::context::current);
    let mut context = *NO_SPAN;
    context.deadline = deadline_in(within);
    context.trace_context.trace_id = trace;
    context
}
