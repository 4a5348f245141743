//! A separate certificate for the HTTPS port, for example from a public CA. It does not authenticate the node to its
//! peers, so it needs no node name, no `clientAuth`, and no CA that this node trusts.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::certificate::Certificate;
use crate::configs::{Identity, NODE_CERTIFICATE_ALPN};
use crate::node::{CertificateInUse, CertificateRole};
use crate::pem::PemFile;
use crate::{SecurityError, reasons};

/// The PEM files of the HTTPS port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpsFiles {
    /// The certificate, followed by any intermediates.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

pub(super) struct HttpsCertificate {
    files: HttpsFiles,
    loaded: ArcSwap<Loaded>,
}

struct Loaded {
    contents: Contents,
    signer: Arc<CertifiedKey>,
    in_use: Vec<CertificateInUse>,
}

#[derive(PartialEq)]
struct Contents {
    certificate: PemFile,
    key: PemFile,
}

impl HttpsCertificate {
    pub fn load(files: HttpsFiles) -> Result<HttpsCertificate, SecurityError> {
        let loaded = ArcSwap::from_pointee(Contents::read(&files)?.load()?);
        Ok(HttpsCertificate { files, loaded })
    }

    /// Reloads the files, and returns whether they had changed. After an error, the previous certificate stays in use.
    pub fn reload(&self) -> Result<bool, SecurityError> {
        if PemFile::is_pipe(&self.files.certificate) || PemFile::is_pipe(&self.files.key) {
            return Ok(false);
        }
        let contents = Contents::read(&self.files)?;
        let has_changed = contents != self.loaded.load().contents;
        if has_changed {
            self.loaded.store(Arc::new(contents.load()?));
        }
        Ok(has_changed)
    }

    /// The certificate, and its issuer if the file contains the issuer.
    pub fn in_use(&self) -> Vec<CertificateInUse> {
        self.loaded.load().in_use.clone()
    }

    /// Adds the HTTPS certificate to a configuration that has only the node certificate.
    pub fn added_to(&self, config: &ServerConfig) -> Arc<ServerConfig> {
        let (https, node) = (Arc::clone(&self.loaded.load().signer), Arc::clone(&config.cert_resolver));
        let mut config = config.clone();
        config.cert_resolver = Arc::new(Resolver { https, node });
        Arc::new(config)
    }
}

impl Contents {
    fn read(files: &HttpsFiles) -> Result<Contents, SecurityError> {
        Ok(Contents { certificate: PemFile::read(&files.certificate)?, key: PemFile::read_secret(&files.key)? })
    }

    fn load(self) -> Result<Loaded, SecurityError> {
        let now = UnixTime::now();
        let Identity { chain, signer } =
            Identity::with_key(self.certificate.certificates()?, &self.certificate, &self.key)?;
        // Check only the certificate and its issuer. Certificates further up the chain are often cross-signatures,
        // which clients skip once they have expired.
        let leaf = &chain[0];
        let issuer = chain[1..].iter().filter(|link| leaf.is_signed_by(link)).max_by_key(|link| link.expires);
        if let Some(problem) = problem_of(leaf, issuer, now) {
            return Err(self.certificate.unusable(problem));
        }
        let links = std::iter::once(leaf).chain(issuer);
        let in_use =
            links.map(|link| CertificateInUse::of(CertificateRole::Node, &self.certificate.path, link)).collect();
        Ok(Loaded { contents: self, signer, in_use })
    }
}

/// Why every HTTPS client would refuse the certificate.
fn problem_of(leaf: &Certificate, issuer: Option<&Certificate>, now: UnixTime) -> Option<String> {
    if let Err(error) = leaf.check_validity(now) {
        return Some(reasons::of_certificate(&error.into()));
    }
    if let Some(Err(error)) = issuer.map(|issuer| issuer.check_validity(now)) {
        return Some(format!("has an intermediate certificate that {}", reasons::of_certificate(&error.into())));
    }
    (!leaf.allows_server_auth()).then(|| "lacks the extended key usage serverAuth, which HTTPS needs".to_owned())
}

/// Presents the HTTPS certificate, except to clients that need the node certificate. Such a client asks for it by ALPN,
/// or names a host that only the node certificate covers.
#[derive(Debug)]
struct Resolver {
    https: Arc<CertifiedKey>,
    node: Arc<dyn ResolvesServerCert>,
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let asks_for_node = hello.alpn().into_iter().flatten().any(|protocol| protocol == NODE_CERTIFICATE_ALPN);
        let host = hello.server_name().and_then(|host| ServerName::try_from(host.to_owned()).ok());
        let node = self.node.resolve(hello)?;
        let names_node = host.is_some_and(|host| is_valid_for(&node, &host) && !is_valid_for(&self.https, &host));
        Some(if asks_for_node || names_node { node } else { Arc::clone(&self.https) })
    }
}

fn is_valid_for(signer: &CertifiedKey, host: &ServerName) -> bool {
    let leaf = signer.end_entity_cert().and_then(ParsedCertificate::try_from);
    leaf.and_then(|leaf| verify_server_name(&leaf, host)).is_ok()
}
