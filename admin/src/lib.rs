//! Reports about a cluster, which the command line prints and the HTTP interface serves.
//!
//! A [`Survey`](survey::Survey) finds the nodes through one of them, and asks each ([`probe`]). A report, such as
//! [`status`], combines the answers. It is made without any connection, and serde writes it as the JSON of `docs/reference/json.md`.
//! All connections are opened through [`network`], which has the login of the process.
//!
//! Left out on purpose: tables and colours (`cli`), and changes of a cluster, except the steps of [`key_rotation`].

pub mod access;
pub mod availability;
pub mod blob;
pub mod bucket;
pub mod busiest_keys;
pub mod findings;
pub mod hints;
pub mod identity;
pub mod key_rotation;
pub mod locate;
pub mod names;
pub mod network;
pub mod probe;
pub mod ring;
pub mod security;
pub mod small_zones;
pub mod state;
pub mod status;
pub mod survey;
pub mod tombstones;
pub mod top;
pub mod transfers;
pub mod units;

use serde::Serialize;
use serde_json::Value;

/// A node that did not answer, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SilentNode {
    pub node: String,
    pub reason: String,
}

/// A JSON list with an entry for each item.
pub fn list<T>(items: impl IntoIterator<Item = T>, json: impl Fn(T) -> Value) -> Value {
    items.into_iter().map(json).collect()
}

// The examples name this crate as other crates do.
#[cfg(test)]
extern crate self as starling_admin;
#[cfg(test)]
#[path = "../tests/support/examples.rs"]
mod examples;
