//! The certificates of one CA file, and the verification of chains against them.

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
    /// One trust anchor for each certificate, in the same order.
    anchors: Arc<RootCertStore>,
}

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Usage {
    Server,
    Client,
}

/// The certificates that one side presents in a handshake.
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
            // Refuse a leaf certificate as a CA, or its holder could sign certificates. X.509 version 1 has no CA flag,
            // so such certificates are accepted.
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

    /// Checks signatures, validity periods and key usage. Does not check names.
    pub fn verify(&self, chain: Chain, usage: Usage, now: UnixTime) -> Result<(), Error> {
        verify(&self.anchors, chain, usage, now)?;
        if !self.certificates.iter().any(|certificate| certificate.has_expired(now)) {
            return Ok(());
        }
        // rustls ignores the expiry of a trust anchor, but HTTPS clients check it. Verify again without the expired
        // anchors, so that the native port and the HTTPS port agree.
        let both = self.certificates.iter().zip(&self.anchors.roots);
        let valid = both.filter(|(certificate, _)| !certificate.has_expired(now)).map(|(_, anchor)| anchor.clone());
        verify(&Arc::new(valid.collect()), chain, usage, now).map_err(|_| CertificateError::Expired.into())
    }

    /// The earliest expiry of the CA certificates. Bundles often keep expired certificates, so these are ignored unless
    /// all have expired.
    pub fn expires(&self, now: UnixTime) -> WallTime {
        let first =
            self.certificates.iter().min_by_key(|certificate| (certificate.has_expired(now), certificate.expires));
        first.expect("a file without certificates is refused").expires
    }

    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    /// Returns the part of `chain` that leads to this CA, and the issuer in the CA file that expires last. Only the
    /// expiry of these certificates matters; the others in both files are unused.
    pub fn path_of<'a>(&'a self, chain: &'a [Certificate]) -> (&'a [Certificate], Option<&'a Certificate>) {
        for (index, link) in chain.iter().enumerate() {
            let issuers = self.certificates.iter().filter(|issuer| link.is_signed_by(issuer));
            if let Some(issuer) = issuers.max_by_key(|issuer| issuer.expires) {
                return (&chain[..=index], Some(issuer));
            }
        }
        // No issuer was found, which can happen because rustls verifies signature algorithms that the X.509 parser does
        // not support.
        (chain, self.certificates.iter().max_by_key(|certificate| certificate.expires))
    }

    /// Whether the two CAs have a key in common, or one has signed the other.
    pub fn overlaps(&self, other: &Authority) -> bool {
        let related = |a: &Certificate, b: &Certificate| {
            a.public_key() == b.public_key() || a.is_signed_by(b) || b.is_signed_by(a)
        };
        self.certificates.iter().any(|ours| other.certificates.iter().any(|theirs| related(ours, theirs)))
    }

    /// A trusted certificate that has signed another CA, in this file or in `chain`. Such a parent widens the trust,
    /// because everything else that it signs is accepted too.
    pub fn parent_of<'a>(&'a self, chain: &[Certificate]) -> Option<&'a Certificate> {
        let authorities = chain.iter().chain(&self.certificates).filter(|child| child.is_authority());
        let authorities: Vec<(Vec<u8>, &Certificate)> = authorities.map(|child| (child.issuer(), child)).collect();
        // Names are compared first, because a bundle can have hundreds of CAs, and a client checks at each dial.
        let is_parent = |parent: &&Certificate| {
            let name = parent.subject();
            let mut children = authorities.iter().filter(|(issuer, _)| *issuer == name);
            children.any(|(_, child)| child.public_key() != parent.public_key() && child.is_signed_by(parent))
        };
        self.certificates.iter().find(is_parent)
    }

    pub fn ders(&self) -> Vec<&CertificateDer<'static>> {
        self.certificates.iter().map(|certificate| &certificate.der).collect()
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
            // Building the verifier fails only if there are no trust anchors.
            let verifier = verifier.map_err(|_| CertificateError::UnknownIssuer)?;
            verifier.verify_client_cert(chain.leaf, chain.intermediates, now).map(drop)
        }
    };
    verified.map_err(|error| match error {
        // A bad signature means that the issuer is a different CA with the same name.
        Error::InvalidCertificate(
            CertificateError::BadSignature | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => CertificateError::UnknownIssuer.into(),
        other => other,
    })
}
