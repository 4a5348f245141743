//! Everything in the protocol that exists only for the releases 227e1fb and 5c3b54d: the data and control services
//! of protocol 1, and the translation between those services and today's. Their bytes never change.

pub(crate) mod access;
pub mod control;
pub mod data;
pub mod releases;

/// The protocol version of both releases.
pub const PROTOCOL: u16 = 1;
