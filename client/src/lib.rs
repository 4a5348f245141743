//! The Rust client of Starling.
//!
//! ```no_run
//! # async fn example() -> Result<(), starling_client::ClientError> {
//! let client = starling_client::Client::connect(["127.0.0.1:7401"]).await?;
//! let carts = client.bucket("carts")?;
//!
//! // Read, modify, write. If clients wrote concurrently, the read returns several values: merge them. The context says
//! // which values the write replaces.
//! let cart = carts.get("alice").await?;
//! let merged: Vec<u8> = cart.values().flat_map(|value| value.iter().copied()).collect();
//! carts.put("alice", merged).context(cart.context()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The client gets the layout of the cluster from any node and sends each request to a primary of its key. If a node is
//! down, refuses or does not answer, it tries the next one. All of this happens under one deadline per request, and a
//! budget limits retries. Each write has a request id, so a retried write applies once, or its outcome is unknown.
//! [`Client::builder`] sets the time limits, and the [regions to fail over to](ClientBuilder::failover).
//!
//! By default, a request needs a majority of its key's primaries, and a read returns every acknowledged write. A
//! [sloppy quorum](Put::sloppy) gives that up to stay available.
//!
//! The counters, sets and maps of [`datatype`] need no merge in the application. [`Client::strict`] offers linearizable
//! keys, a [`transaction`] writes several of them at once, and [`Client::locks`] offers locks.
//! [`tuple`](mod@tuple) makes keys from several parts.
//!
//! `examples/shop.rs` is a complete program: a shopping cart that merges concurrent changes, and a stock in a
//! strict bucket.
//!
//! # Errors
//!
//! Awaiting a request returns a [`ClientError`], which says what to do next. That enum never changes. The `send` method of a
//! request returns an [`Error`] instead, which also tells apart the kinds of failure that later releases add. Awaiting a
//! read or an update of a [`datatype`] returns an [`Error`] too.
//!
//! # Stability
//!
//! Programs keep compiling with later releases of this crate. Of the re-exports `core` and `proto`, this promise
//! covers only:
//!
//! - the types that the signatures of this crate name,
//! - the types of their public fields and variants, and so on,
//! - the constructors and accessors of all these types.
//!
//! The promise does not cover server-side types that appear only in the methods of these types, such as `Object` and
//! `Value`. Nor does it cover the calls in `proto::control::call`; the named methods of [`ControlClient`] are their
//! stable forms.
//!
//! # Secure clusters
//!
//! A secure cluster requires TLS 1.3 and a login: a client certificate, a password or a token. [`ClientTls`] holds the
//! login, and the CA that signs the certificates of the nodes.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use starling_client::{Client, ClientFiles, ClientTls, Login, LoginSource, Secret};
//! # async fn ask_issuer() -> std::io::Result<String> { Ok(String::new()) }
//!
//! // With the certificate that `starling certs client alice` has made.
//! let tls = ClientTls::from_folder("certs", "alice")?;
//! let client = Client::connect_tls(["db1.example.com:7401"], tls).await?;
//!
//! // With a password in a file. `LoginSource::token_file` takes a token of `starling token create`, or a JWT.
//! let files = ClientFiles { authority: "certs/nodes-authority.crt".into(), identity: None };
//! let login = LoginSource::password_file("alice".parse()?, "password")?;
//! let client = Client::connect_tls(["db1.example.com:7401"], ClientTls::with_source(files.clone(), login)?).await?;
//!
//! // With tokens that the application gets itself.
//! let login = LoginSource::callback(|| async { ask_issuer().await.map(|jwt| Login::Token(Secret::new(jwt))) }).await?;
//! let client = Client::connect_tls(["db1.example.com:7401"], ClientTls::with_source(files, login)?).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A refused login, a failed handshake and a request without the permission are errors with [`ClientError::is_denied`].
//!
//! Before each new connection, the client reads its certificate files again and asks its [`LoginSource`]. If the login
//! of an open connection ends, the client connects once more and repeats the request. So a renewed certificate, token
//! or password needs no restart.
//!
//! Reading and writing need only the permission for the bucket. With the permission `metrics`, the client also learns the new
//! address of a node that has moved; without it, the client uses the addresses in the layout.
//!
//! # The code
//!
//! Where to read next: [`Client`], then `router.rs` for how a node is chosen, and `retry.rs` for when
//! another one is tried. `many.rs` and `router/bulk/` send many requests in one call. `failover.rs` chooses the region.
//!
//! Not in this crate: a cache, and merging siblings, which only the application can do.

mod attempt;
mod bucket;
mod builder;
mod client;
mod cluster_map;
mod compat;
mod connection;
mod context;
mod control;
pub mod datatype;
mod denial;
mod dynamodb;
mod error;
mod failover;
mod first_answer;
mod get;
pub mod index;
mod json;
mod keys;
mod listing;
mod locks;
mod many;
mod overwriting;
mod put;
pub mod range;
mod retry;
pub mod ring_change;
mod router;
pub mod scan;
mod strict;
pub mod transaction;
pub mod tuple;
mod update;
pub mod watch;

pub use bucket::Bucket;
pub use builder::ClientBuilder;
pub use client::Client;
pub use compat::ClientOptions;
#[doc(hidden)]
pub use compat::{MANY_AT_ONCE, OfKey};
pub use context::{Context, InvalidContextText};
pub use control::ControlClient;
pub use error::{Attempt, ClientError, Error, ErrorKind};
pub use get::{Fetched, Get};
pub use keys::Keys;
pub use listing::{BucketListing, Listing};
pub use locks::{Acquire, LockGuard, LockState, Locks};
pub use many::{DEFAULT_BULK_CONCURRENCY, DEFAULT_CONCURRENCY, KeyedRequest, Many, Outcomes};
pub use put::{Delete, MAX_PAYLOAD_BYTES, Put, Stored, new_request_id};
pub use router::bulk::Batcher;
/// Only the types named under [Stability](crate#stability) are stable. The rest of `core` can change in any release.
pub use starling_core as core;
pub use starling_core::metadata::Metadata;
pub use starling_core::name::BucketType;
pub use starling_core::secret::Secret;
/// Only the types named under [Stability](crate#stability) are stable. The rest of `proto` can change in any release.
pub use starling_proto as proto;
pub use starling_proto::login::Login;
pub use starling_proto::trace::Trace;
pub use starling_security::{ClientFiles, ClientTls, LoginSource, SecurityError, read_secret};
pub use strict::{Add, Added};
pub use transaction::{Action, Committed, FailedAction, FailureReason, Snapshot, Transaction};

/// Compiles the examples of the guide.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guide/rust-client.md")]
struct Guide;
