//! Connections to the cluster.
//!
//! `session.rs` connects for reads and writes. `admin.rs` and `member.rs` connect for administration. All of them authenticate
//! through `login/`, and `unreachable.rs` explains why a connection has failed. `bucket_walk.rs` reads a whole bucket.

pub mod admin;
pub mod bucket_walk;
mod identity;
pub mod login;
pub mod member;
pub mod session;
pub mod table;
pub mod unreachable;
