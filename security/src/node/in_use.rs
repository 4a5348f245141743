//! The certificates on which a running node depends.

use std::path::{Path, PathBuf};

use crate::Validity;
use crate::certificate::Certificate;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInUse {
    pub role: CertificateRole,
    pub file: PathBuf,
    /// The common name, which tells the certificates of one file apart.
    pub name: Option<String>,
    pub validity: Validity,
}

/// What a certificate is used for, and so what stops working when it expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateRole {
    /// A certificate in the node's chain or the HTTPS chain, or the node CA. Clients cannot connect once it has
    /// expired.
    Node,
    /// A client CA. Passwords and tokens keep working after it has expired.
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
