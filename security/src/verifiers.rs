//! Verifies the other side's certificate, and decides which node or user it identifies.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use starling_core::name::{NodeName, UserName};
use starling_core::wall::WallTime;

use crate::authority::{Authority, Chain, Usage};
use crate::certificate::{Certificate, SHARED_URI};
use crate::configs::PROVIDER;

/// A node names up to this many client CAs in the handshake, so that a browser offers the right certificate. A node
/// with more CAs names none.
const MAX_CLIENT_ISSUERS: usize = 16;

/// What a verified certificate proves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certified {
    pub subject: Subject,
    pub expires: WallTime,
}

/// The holder of a certificate. The CA that verifies the certificate decides whether the holder is a node or a user;
/// the certificate's content does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    Node(NodeName),
    /// Any node: the certificate has the URI `starling:node:*`.
    AnyNode,
    User(UserName),
}

/// Why a certificate with good signatures is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("is verified by the authorities of both nodes and clients: give each an authority of its own")]
    BothAuthorities,
    #[error("is a client's, not a node's")]
    NotANode,
    #[error(
        "names no node: its one common name, or without any its first DNS name, must begin with the node's name; a \
         certificate for all nodes needs the URI `{SHARED_URI}`"
    )]
    NoNodeName,
    #[error("names no user: its one common name must be the user's name")]
    NoUserName,
}

impl From<IdentityError> for Error {
    fn from(unfit: IdentityError) -> Error {
        CertificateError::Other(OtherError(Arc::new(unfit))).into()
    }
}

/// The CAs that one side trusts. Clients know only the node CA.
#[derive(Debug)]
pub(crate) struct Trust {
    nodes: Authority,
    clients: Option<Authority>,
    client_issuers: Vec<DistinguishedName>,
}

impl Trust {
    pub fn new(nodes: Authority, clients: Option<Authority>) -> Arc<Trust> {
        let client_issuers =
            clients.as_ref().map(Authority::subjects).filter(|issuers| issuers.len() <= MAX_CLIENT_ISSUERS);
        Arc::new(Trust { nodes, clients, client_issuers: client_issuers.unwrap_or_default() })
    }

    pub fn has_clients(&self) -> bool {
        self.clients.is_some()
    }

    pub fn has_same_cas(&self, other: &Trust) -> bool {
        self.nodes.ders() == other.nodes.ders()
            && self.clients.as_ref().map(Authority::ders) == other.clients.as_ref().map(Authority::ders)
    }

    pub fn nodes(&self) -> &Authority {
        &self.nodes
    }

    pub fn identify(&self, chain: Chain, usage: Usage, now: UnixTime) -> Result<Certified, Error> {
        let leaf = Certificate::parse(chain.leaf.clone().into_owned()).ok_or(CertificateError::BadEncoding)?;
        let as_client = self.clients.as_ref().map(|clients| clients.verify(chain, usage, now));
        let subject = match (self.nodes.verify(chain, usage, now), as_client) {
            (Ok(()), Some(Ok(()))) => return Err(IdentityError::BothAuthorities.into()),
            (Ok(()), _) if leaf.is_shared() => Subject::AnyNode,
            (Ok(()), _) => Subject::Node(leaf.node_name().ok_or(IdentityError::NoNodeName)?),
            (Err(_), Some(Ok(()))) => Subject::User(leaf.user_name().ok_or(IdentityError::NoUserName)?),
            // Both CAs refused. Report the error of the CA that recognised the issuer, because it is more specific.
            (Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)), Some(Err(error))) | (Err(error), _) => {
                return Err(error);
            }
        };
        Ok(Certified { subject, expires: leaf.expires })
    }
}

/// The methods that both verifiers leave to rustls.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signed, &PROVIDER.signature_verification_algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signed, &PROVIDER.signature_verification_algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Trust {
    /// Ignores the host name, because nodes are dialled at whatever address gossip reports. The dialer compares the
    /// certificate with the name in the node's hello instead.
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.identify(Chain { leaf, intermediates }, Usage::Server, now)?.subject {
            Subject::Node(_) | Subject::AnyNode => Ok(ServerCertVerified::assertion()),
            Subject::User(_) => Err(IdentityError::NotANode.into()),
        }
    }

    signature_checks!();
}

impl ClientCertVerifier for Trust {
    /// A client without a certificate logs in with a password or a token.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.client_issuers
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.identify(Chain { leaf, intermediates }, Usage::Client, now).map(|_| ClientCertVerified::assertion())
    }

    signature_checks!();
}
