//! Compares the encoding of every method, every variant, and an example of every message with `wire.golden`.
//!
//! Nodes of two builds talk to each other during every upgrade, so a line of that file never changes; new methods and
//! variants add lines. The crate's documentation says how to change the protocol. Headings in the file use the names of
//! the first release.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod access;
mod backup;
mod control;
mod control_calls;
mod data;
mod data_2;
mod enums;
mod errors;
mod examples;
mod hello;
mod index;
mod peer;
mod range;
mod region;
mod rollback;
mod strict;
mod table;
mod transaction;

use std::time::Instant;

use futures::SinkExt as _;
use starling_proto::compat::data::DataServiceRequest;
use starling_proto::connection::client_transport;
use starling_proto::hello::Class;
use tarpc::{ClientMessage, Request, Response, ServerError};
use tokio::io::AsyncReadExt as _;

use crate::examples::text;
use crate::table::Table;

#[test]
fn the_wire_format_has_not_changed() {
    let mut table = Table::default();
    data::add_rows(&mut table);
    peer::add_gc_steps(&mut table);
    control::add_rows(&mut table);
    errors::add_rows(&mut table);
    enums::add_rows(&mut table);
    hello::add_rows(&mut table);
    envelope(&mut table);
    access::add_rows(&mut table);
    table.compare("wire.golden");
}

/// Four bytes of length, most significant byte first, then the message.
#[tokio::test]
async fn a_message_starts_with_its_length() {
    let (near, mut far) = tokio::io::duplex(64);
    let mut transport = Box::pin(client_transport::<u8, u8>(near, Class::Data));
    let cancel = ClientMessage::Cancel { trace_context: tarpc::trace::Context::default(), request_id: 7 };
    transport.send(cancel).await.map_err(|_| "the stream is open").unwrap();
    drop(transport);
    let mut sent = Vec::new();
    far.read_to_end(&mut sent).await.unwrap();
    let trace = [0; 16];
    assert_eq!(sent, [&[0, 0, 0, 20, 1][..], &trace, &[0, 1, 7]].concat());
}

/// tarpc's own part of a message. An update of tarpc must not change it.
fn envelope(table: &mut Table) {
    let mut context = tarpc::context::current();
    context.trace_context = tarpc::trace::Context::default();
    // tarpc sends the time left until the deadline: zero.
    context.deadline = Instant::now();
    let trace_context = context.trace_context;
    table.heading("tarpc");
    let message = DataServiceRequest::Buckets {};
    table.row("Request", &ClientMessage::Request(Request { context, id: 7, message }));
    table.row("Cancel", &ClientMessage::<DataServiceRequest>::Cancel { trace_context, request_id: 7 });
    // The number of a method, and its reply.
    let message = Ok((6_u8, 1_u8));
    table.row("Response", &Response { request_id: 7, message });
    // The error kind is lost: tarpc 0.38 writes a signed number and reads an unsigned one, so `WouldBlock` arrives as
    // another kind. No code may depend on it.
    let overloaded = ServerError::new(std::io::ErrorKind::WouldBlock, text());
    table.one_way("Response, error", &Response::<()> { request_id: 7, message: Err(overloaded) });
}
