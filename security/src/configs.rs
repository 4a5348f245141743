//! How rustls is set up: TLS 1.3 with aws-lc-rs, and no resumption. A resumed session skips the certificate check, so
//! it would keep working after its CA was removed.

use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use crate::certificate::Certificate;
use crate::pem::PemFile;
use crate::verifiers::Trust;
use crate::{Port, SecurityError};

/// The ALPN name of the native protocol. With it, a connection to the wrong port fails in the handshake.
const NATIVE_ALPN: &[u8] = b"starling";
/// A pseudo-protocol that a client offers beside an HTTP version, and that is never selected. It asks the HTTPS port to
/// present the node certificate.
pub(crate) const NODE_CERTIFICATE_ALPN: &[u8] = b"starling-node-certificate";

/// The provider is always passed explicitly, because the process-wide default belongs to the application that links the
/// client.
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider()));

/// A certificate with its intermediates and its key.
pub(crate) struct Identity {
    /// The leaf comes first.
    pub chain: Vec<Certificate>,
    pub signer: Arc<CertifiedKey>,
}

impl Identity {
    pub fn parse(certificate: &PemFile, key: &PemFile) -> Result<Identity, SecurityError> {
        let chain = certificate.certificates()?;
        // By default, the `openssl` commands make version 1 certificates or CA certificates, so explain both mistakes.
        if chain[0].is_version_1() {
            return Err(certificate.unusable(
                "is an X.509 version 1 certificate: issue it with an extension, such as `basicConstraints=CA:FALSE`",
            ));
        }
        if chain[0].is_authority() {
            return Err(certificate.unusable(
                "begins with an authority's certificate: put the holder's own first, issued with `basicConstraints=CA:FALSE`",
            ));
        }
        Identity::with_key(chain, certificate, key)
    }

    /// Checks only that the key belongs to the first certificate of `chain`, which was read from the file
    /// `certificate`.
    pub fn with_key(chain: Vec<Certificate>, certificate: &PemFile, key: &PemFile) -> Result<Identity, SecurityError> {
        let signing_key = PROVIDER.key_provider.load_private_key(key.key()?).map_err(|_| {
            key.unusable(
                "has a key that cannot be used: take ECDSA (P-256, P-384, P-521), Ed25519, or RSA of 2048 to 8192 bits",
            )
        })?;
        let signer = CertifiedKey::new(chain.iter().map(|link| link.der.clone()).collect(), signing_key);
        match signer.keys_match() {
            Ok(()) => Ok(Identity { chain, signer: Arc::new(signer) }),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(key.unusable(format!("is not the key of {}: replace both together", certificate.path.display())))
            }
            Err(error) => Err(certificate.unusable(crate::reasons::of_certificate(&error))),
        }
    }

    fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.signer).into())
    }
}

pub(crate) fn server(trust: &Arc<Trust>, identity: &Identity, port: Port) -> Arc<ServerConfig> {
    let verifier: Arc<dyn ClientCertVerifier> = match port {
        // Without a client CA, do not request a certificate: a browser would prompt its user for one that cannot exist.
        Port::Http if !trust.has_clients() => Arc::new(NoClientAuth),
        Port::Http | Port::Native => trust.clone(),
    };
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])
        .expect("aws-lc-rs supports TLS 1.3")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(identity.resolver());
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = match port {
        Port::Native => vec![NATIVE_ALPN.to_vec()],
        Port::Http => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
    };
    Arc::new(config)
}

pub(crate) fn client(trust: &Arc<Trust>, identity: Option<&Identity>) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])
        .expect("aws-lc-rs supports TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(trust.clone());
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![NATIVE_ALPN.to_vec()];
    Arc::new(config)
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    PROVIDER.secure_random.fill(&mut bytes).expect("aws-lc aborts the process if it has no randomness");
    bytes
}
