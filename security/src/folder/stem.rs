//! The names of the files in a certificate directory.

use std::fmt;
use std::str::FromStr;

use starling_core::name::{NodeName, UserName};

use crate::SecurityError;

/// What a certificate in the directory is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateKind {
    NodesAuthority,
    ClientsAuthority,
    Node,
    /// One certificate for all nodes.
    NodesShared,
    Client,
}

impl CertificateKind {
    pub fn as_str(self) -> &'static str {
        match self {
            CertificateKind::NodesAuthority => "nodes-authority",
            CertificateKind::ClientsAuthority => "clients-authority",
            CertificateKind::Node => "node",
            CertificateKind::NodesShared => "nodes-shared",
            CertificateKind::Client => "client",
        }
    }
}

/// The name of a file without `.crt` or `.key`. A stem never contains a slash, so it cannot point outside the
/// directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stem {
    NodesAuthority,
    ClientsAuthority,
    NodesShared,
    Node(NodeName),
    Client(UserName),
}

impl Stem {
    pub const AUTHORITIES: [Stem; 2] = [Stem::NodesAuthority, Stem::ClientsAuthority];

    pub fn kind(&self) -> CertificateKind {
        match self {
            Stem::NodesAuthority => CertificateKind::NodesAuthority,
            Stem::ClientsAuthority => CertificateKind::ClientsAuthority,
            Stem::NodesShared => CertificateKind::NodesShared,
            Stem::Node(_) => CertificateKind::Node,
            Stem::Client(_) => CertificateKind::Client,
        }
    }

    /// The CA that signs this certificate. `None` for a CA.
    pub fn authority(&self) -> Option<Stem> {
        match self {
            Stem::NodesAuthority | Stem::ClientsAuthority => None,
            Stem::NodesShared | Stem::Node(_) => Some(Stem::NodesAuthority),
            Stem::Client(_) => Some(Stem::ClientsAuthority),
        }
    }

    /// What the user should do if the file is missing.
    pub fn advice(&self) -> String {
        match self {
            Stem::NodesAuthority | Stem::ClientsAuthority => {
                "check the directory; for a new cluster, `starling certs authority` makes it".to_owned()
            }
            Stem::NodesShared => "`starling certs node --shared` makes it".to_owned(),
            Stem::Node(name) => format!("`starling certs node {name}` makes it"),
            Stem::Client(name) => format!("`starling certs client {name}` makes it"),
        }
    }
}

impl fmt::Display for Stem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stem::NodesAuthority | Stem::ClientsAuthority | Stem::NodesShared => f.write_str(self.kind().as_str()),
            Stem::Node(name) => write!(f, "node-{name}"),
            Stem::Client(name) => write!(f, "client-{name}"),
        }
    }
}

impl FromStr for Stem {
    type Err = SecurityError;

    fn from_str(text: &str) -> Result<Stem, SecurityError> {
        let stem = match text.split_once('-') {
            Some(("nodes", "authority")) => Some(Stem::NodesAuthority),
            Some(("clients", "authority")) => Some(Stem::ClientsAuthority),
            Some(("nodes", "shared")) => Some(Stem::NodesShared),
            Some(("node", name)) => name.parse().ok().map(Stem::Node),
            Some(("client", name)) => name.parse().ok().map(Stem::Client),
            _ => None,
        };
        stem.ok_or_else(|| {
            SecurityError::Invalid(format!(
                "`{text}` names no certificate: use node-NAME, nodes-shared, client-NAME, nodes-authority or clients-authority"
            ))
        })
    }
}
