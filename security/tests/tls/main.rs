//! Handshakes on loopback, with certificates of this crate and of the `openssl` command.

// Test helpers report failures by panicking.
#![allow(clippy::unwrap_used)]

mod folder;
mod handshakes;
mod node_files;
mod openssl;
mod other_tools;
mod retired_ca;
mod support;
