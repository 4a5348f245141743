//! TLS for Starling's connections, its certificates, and files that hold secrets.
//!
//! A cluster has two certificate authorities (CAs): one signs node certificates, the other client certificates. The CA
//! that verifies a certificate decides whether its holder is a node or a user, so a client can never pose as a node.
//! Only TLS 1.3 is supported. Sessions are never resumed, so every connection is checked against the current CAs.
//! An open connection ends when its CA is retired (`open_connections.rs`).
//!
//! | to | use |
//! | --- | --- |
//! | accept and dial as a node | [`NodeTls`], after [`sniff`] has told TLS from plain text |
//! | dial as a client | [`ClientTls`], with a [`LoginSource`] if the login is renewed |
//! | dial another region | [`ClientTls::for_region`] |
//! | make and renew certificates | [`Folder`] |
//! | read and write secrets | [`read_secret`], [`write_secret`] |
//! | replace any small file atomically | [`replace_file`] |
//!
//! Read `verifiers.rs` next for who is accepted, and `dialer.rs` for how a connection is opened.
//!
//! Not in this crate: users and their permissions (`core`), and authentication (`node`).

mod authority;
mod certificate;
mod client;
mod configs;
mod dialer;
mod durable_file;
mod error;
mod folder;
mod login_source;
mod node;
mod open_connections;
mod pem;
mod reasons;
mod region;
mod secret_file;
mod sniff;
mod validity;
mod verifiers;

pub use client::{ClientFiles, ClientTls};
pub use dialer::PlainText;
pub use durable_file::{replace_file, write_secret};
pub use error::SecurityError;
pub use folder::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, CertificateInfo, CertificateKind, Folder};
pub use login_source::LoginSource;
pub use node::{CertificateInUse, CertificateRole, Handshake, HttpsFiles, NodeFiles, NodeTls, Port};
pub use secret_file::{forbid_core_dumps, read_secret, read_secret_bytes};
pub use sniff::sniff;
pub use validity::{Urgency, Validity};
pub use verifiers::{Certified, Subject};
