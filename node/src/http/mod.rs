//! The HTTP interface: Riak's contract for objects, data types, lists and properties, and Starling's own resources.
//! `docs/reference/http*.md` describe it, and `openapi.rs` specifies it.
//!
//! A put, in reading order: `listener.rs` accepts the connection → `transport.rs` does the TLS handshake →
//! `connection.rs` serves it → `routes.rs` finds the handler → `guard.rs` checks the credentials (`login.rs`) and the
//! permission → `write.rs` reads the request (`target.rs`, `parameters.rs`, `headers.rs`, `body.rs`) → `call.rs` hands
//! it to the same coordinator as the native protocol. A get begins in `read.rs`, requests for many
//! keys in `bulk/`, counters, sets and maps in `datatypes/`, adds and locks in `operations.rs`, and the change feed in
//! `feed/`. Secondary indexes are in `indexes.rs`, `bulk/query.rs` and `riak_index/`, and transactions in
//! `transactions.rs`. DynamoDB's protocol has its own authentication and errors, in `dynamodb/`.
//!
//! Every failure is an `HttpError`: a status, a kind for programs, and a text for people.

mod accounts;
mod attempt;
mod body;
mod browsers;
mod bulk;
mod call;
mod conditions;
mod connection;
mod datatypes;
mod dynamodb;
mod error;
mod failover;
mod feed;
mod forwarded;
mod guard;
mod headers;
mod health;
mod indexes;
mod integrity;
mod lingering_body;
mod listener;
mod lists;
mod login;
mod metrics;
mod new_key;
mod openapi;
mod operations;
mod overwriting;
mod page;
mod parameters;
mod placement;
mod props;
mod read;
mod reports;
mod representation;
mod riak_index;
mod routes;
mod target;
mod transactions;
mod transport;
mod watched_stream;
mod write;

use std::sync::Arc;

use axum::response::Response;
use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use serde::Serialize;

use self::body::BodyBudget;
pub use self::listener::HttpListener;
use self::metrics::ResponseCounts;
use self::transport::Transport;
use crate::node::Node;
use crate::runtime::connection_limit::ConnectionLimit;

type Answer = Result<Response, error::HttpError>;

/// What all handlers share.
struct Api {
    node: Arc<Node>,
    transport: Arc<Transport>,
    connections: Arc<ConnectionLimit>,
    /// The memory budget for request bodies.
    incoming: BodyBudget,
    /// The memory budget for response bodies that clients have not read yet.
    outgoing: BodyBudget,
    responses: ResponseCounts,
}

/// A response that caches must revalidate before they reuse it.
fn response(content_type: &'static str, body: impl Into<axum::body::Body>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

fn text(body: impl Into<axum::body::Body>) -> Response {
    response("text/plain; charset=utf-8", body)
}

fn json(value: &impl Serialize) -> Response {
    response(JSON, json_line(value))
}

const JSON: &str = "application/json";

fn json_line(value: &impl Serialize) -> Bytes {
    let mut line = serde_json::to_vec(value).expect("our answers are made of strings, numbers, lists and maps");
    line.push(b'\n');
    // Free the spare capacity, which the budget for responses does not count.
    line.into_boxed_slice().into()
}
