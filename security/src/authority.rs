//! The certificates of one authority file, and whether they vouch for a chain.

use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use starling_core::wall::WallTime;

use crate::SecurityError;
use crate::certificate::Certificate;
use crate::configs::PROVIDER;
use crate::pem::PemFile;

/// Every certificate of the file is trusted, whether it is a root or an intermediate.
#[derive(Debug)]
pub(crate) struct Authority {
    certificates: Vec<Certificate>,
    /// One for each certificate, in the same order.
    anchors: Arc<RootCertStore>,
}

/// The side of a connection that shows a certificate.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Usage {
    Server,
    Client,
}

/// What one side shows in a handshake.
#[derive(Clone, Copy)]
pub(crate) struct Chain<'a> {
    pub leaf: &'a CertificateDer<'a>,
    pub intermediates: &'a [CertificateDer<'a>],
}

impl<'a> Chain<'a> {
    pub fn of(certificates: &'a [CertificateDer<'a>]) -> Option<Chain<'a>> {
        certificates.split_first().map(|(leaf, intermediates)| Chain { leaf, intermediates })
    }
}

impl Authority {
    pub fn parse(file: &PemFile) -> Result<Authority, SecurityError> {
        let certificates = file.certificates()?;
        let mut anchors = RootCertStore::empty();
        for certificate in &certificates {
            // The holder of a leaf could otherwise sign certificates. Version 1 cannot say what it is.
            if !certificate.is_authority() && !certificate.is_version_1() {
                let name = certificate.common_name().unwrap_or_default();
                return Err(file.unusable(format!(
                    "has a certificate that is not an authority's (`{name}` lacks CA:TRUE): is it the right file?"
                )));
            }
            let added = anchors.add(certificate.der.clone());
            added.map_err(|error| file.unusable(format!("has a certificate that cannot be used: {error}")))?;
        }
        Ok(Authority { certificates, anchors: Arc::new(anchors) })
    }

    /// Checks signatures, times and usage, but no name.
    pub fn verify(&self, chain: Chain, usage: Usage, now: UnixTime) -> Result<(), Error> {
        verify(&self.anchors, chain, usage, now)?;
        if !self.certificates.iter().any(|certificate| certificate.has_expired(now)) {
            return Ok(());
        }
        // rustls ignores the expiry of a trusted certificate. HTTPS clients do not, and both ports should agree.
        let both = self.certificates.iter().zip(&self.anchors.roots);
        let valid = both.filter(|(certificate, _)| !certificate.has_expired(now)).map(|(_, anchor)| anchor.clone());
        verify(&Arc::new(valid.collect()), chain, usage, now).map_err(|_| CertificateError::Expired.into())
    }

    /// The earliest expiry. Bundles often keep certificates that have expired; those count only if there are no others.
    pub fn expires(&self, now: UnixTime) -> WallTime {
        let first =
            self.certificates.iter().min_by_key(|certificate| (certificate.has_expired(now), certificate.expires));
        first.expect("a file without certificates is refused").expires
    }

    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    /// The links of a chain that lead to this authority, and the certificate here that vouches for them the longest. Other
    /// certificates of the two files may expire without harm.
    pub fn path_of<'a>(&'a self, chain: &'a [Certificate]) -> (&'a [Certificate], Option<&'a Certificate>) {
        for (index, link) in chain.iter().enumerate() {
            let issuers = self.certificates.iter().filter(|issuer| link.is_signed_by(issuer));
            if let Some(issuer) = issuers.max_by_key(|issuer| issuer.expires) {
                return (&chain[..=index], Some(issuer));
            }
        }
        // rustls verifies some algorithms that the parser does not.
        (chain, self.certificates.iter().max_by_key(|certificate| certificate.expires))
    }

    /// Whether the two have a key in common, or one has signed the other.
    pub fn overlaps(&self, other: &Authority) -> bool {
        let related = |a: &Certificate, b: &Certificate| {
            a.public_key() == b.public_key() || a.is_signed_by(b) || b.is_signed_by(a)
        };
        self.certificates.iter().any(|ours| other.certificates.iter().any(|theirs| related(ours, theirs)))
    }

    /// A trusted certificate that has signed another CA, in this file or in `chain`. Whatever else it signs is trusted too.
    pub fn parent_of<'a>(&'a self, chain: &[Certificate]) -> Option<&'a Certificate> {
        let is_parent = |parent: &&Certificate| {
            let mut authorities = chain.iter().chain(&self.certificates).filter(|child| child.is_authority());
            authorities.any(|child| child.public_key() != parent.public_key() && child.is_signed_by(parent))
        };
        self.certificates.iter().find(is_parent)
    }

    pub fn subjects(&self) -> Vec<DistinguishedName> {
        self.anchors.subjects()
    }
}

fn verify(anchors: &Arc<RootCertStore>, chain: Chain, usage: Usage, now: UnixTime) -> Result<(), Error> {
    let verified = match usage {
        Usage::Server => {
            let (leaf, algorithms) =
                (ParsedCertificate::try_from(chain.leaf)?, PROVIDER.signature_verification_algorithms);
            verify_server_cert_signed_by_trust_anchor(&leaf, anchors, chain.intermediates, now, algorithms.all)
        }
        Usage::Client => {
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::clone(anchors), Arc::clone(&PROVIDER)).build();
            // It fails only without anchors.
            let verifier = verifier.map_err(|_| CertificateError::UnknownIssuer)?;
            verifier.verify_client_cert(chain.leaf, chain.intermediates, now).map(drop)
        }
    };
    verified.map_err(|error| match error {
        // Another authority of the same name.
        Error::InvalidCertificate(
            CertificateError::BadSignature | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => CertificateError::UnknownIssuer.into(),
        other => other,
    })
}
