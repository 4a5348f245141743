//! Handshakes on loopback, with certificates of this crate and of the `openssl` command.

// A panic is how the helpers of these tests fail.
#![allow(clippy::unwrap_used)]

mod folder;
mod handshakes;
mod node_files;
mod openssl;
mod other_tools;
mod support;
