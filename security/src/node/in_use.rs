//! The certificates on which a running node depends.

use std::path::{Path, PathBuf};

use crate::Validity;
use crate::certificate::Certificate;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInUse {
    pub role: CertificateRole,
    pub file: PathBuf,
    /// Its common name, which tells the certificates of one file apart.
    pub name: Option<String>,
    pub validity: Validity,
}

/// What stops when a certificate expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateRole {
    /// A link of the node's chain, the CA above it, or a link of the HTTPS port's chain. Clients cannot connect without it.
    Node,
    /// A CA of clients. Passwords and tokens work without it.
    ClientsAuthority,
}

impl CertificateInUse {
    pub(super) fn of(role: CertificateRole, file: &Path, certificate: &Certificate) -> CertificateInUse {
        CertificateInUse {
            role,
            file: file.to_owned(),
            name: certificate.common_name(),
            validity: certificate.validity(),
        }
    }
}
