//! The node side of TLS. A node accepts and dials connections with one certificate, and reloads its files while it
//! runs.

mod files;
mod https;
mod in_use;
mod root_ca;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

use arc_swap::ArcSwap;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustls::pki_types::UnixTime;
use starling_core::name::NodeName;
use starling_core::wall::WallTime;
use starling_proto::hello::{Hello, HelloError, ServerHello};
use starling_proto::login::Login;
use starling_proto::network::{BoxedStream, Network};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsAcceptor;

use crate::authority::{Chain, Usage};
use crate::dialer::{Dialer, EXTRA_TIME};
use crate::node::files::{Contents, Loaded};
use crate::node::https::HttpsCertificate;
pub use crate::node::https::HttpsFiles;
pub use crate::node::in_use::{CertificateInUse, CertificateRole};
use crate::open_connections::{OpenConnections, VerifiedChain};
use crate::pem::PemFile;
use crate::{Certified, PlainText, SecurityError, reasons};

/// After a refusal, the node keeps reading for this long or up to `LINGER_BYTES`, unless the caller closes first.
/// Closing a socket with unread data resets it, and the reset can overtake the alert that tells the caller why.
const LINGER: Duration = Duration::from_millis(100);
const LINGER_BYTES: u64 = 64 << 10;

/// The PEM files of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFiles {
    /// The CAs that sign node certificates.
    pub authority: PathBuf,
    /// The node's certificate, followed by any intermediates.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The CAs that sign client certificates. Without this file, clients cannot authenticate by certificate.
    pub client_authority: Option<PathBuf>,
    /// A certificate that the HTTPS port presents instead of the node certificate.
    pub https: Option<HttpsFiles>,
    /// Whether a CA file may have a root that has signed other CAs. Every certificate under that root is then accepted.
    pub allows_root_ca: bool,
}

/// The port on which a connection arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    Native,
    /// Offers `h2` and `http/1.1`, and asks for a certificate only if there is a client CA.
    Http,
}

/// What a handshake has shown about the caller.
#[derive(Debug, Clone)]
pub struct Handshake {
    /// `None` if the caller presented no certificate.
    pub certified: Option<Certified>,
}

/// A node's certificate and the CAs that it trusts.
pub struct NodeTls {
    files: NodeFiles,
    name: NodeName,
    loaded: ArcSwap<Loaded>,
    connections: OpenConnections,
    https: Option<HttpsCertificate>,
    prefers_http1: AtomicBool,
}

impl NodeTls {
    /// How long a connection that this node has dialled stays open after the peer's CA is retired. The node uses this
    /// time to dial again.
    pub const HANDOVER: Duration = Duration::from_secs(5);

    /// # Errors
    /// A file cannot be read, or peers would refuse this node because its certificate has another name, does not match
    /// the key, has expired, or is from another CA. It is also an error if nodes and clients have the same CA, or
    /// if a CA file has a root above another CA without [`NodeFiles::allows_root_ca`].
    pub fn load(files: NodeFiles, name: &NodeName) -> Result<Arc<NodeTls>, SecurityError> {
        let loaded = Contents::read(&files)?.load(name, files.allows_root_ca)?;
        let https = files.https.clone().map(HttpsCertificate::load).transpose()?;
        Ok(Arc::new(NodeTls {
            files,
            name: name.clone(),
            connections: OpenConnections::new(&loaded.trust, NodeTls::HANDOVER),
            loaded: ArcSwap::from_pointee(loaded),
            https,
            prefers_http1: AtomicBool::new(false),
        }))
    }

    /// From now on, a client that offers both versions of HTTP gets HTTP/1.1.
    pub fn prefer_http1(&self) {
        self.prefers_http1.store(true, Ordering::Relaxed);
    }

    pub fn prefers_http1(&self) -> bool {
        self.prefers_http1.load(Ordering::Relaxed)
    }

    /// Reads the files again, and says whether they had changed. It blocks. An open connection ends only if the CA of
    /// the other side's certificate is no longer trusted.
    ///
    /// # Errors
    /// As [`NodeTls::load`]. The earlier files stay in use, so a certificate and its key may be replaced one after the other.
    pub fn reload(&self) -> Result<bool, SecurityError> {
        // Reload both certificates even if one fails. They have different issuers, and a mistake in one must not block
        // the renewal of the other.
        let (own, https) = (self.reload_own(), self.https.as_ref().map_or(Ok(false), HttpsCertificate::reload));
        Ok(own? | https?)
    }

    fn reload_own(&self) -> Result<bool, SecurityError> {
        let NodeFiles { authority, certificate, key, client_authority, https: _, allows_root_ca } = &self.files;
        if [authority, certificate, key].into_iter().chain(client_authority).any(|path| PemFile::is_pipe(path)) {
            return Ok(false);
        }
        let contents = Contents::read(&self.files)?;
        let has_changed = contents != self.loaded.load().contents;
        if has_changed {
            let loaded = Arc::new(contents.load(&self.name, *allows_root_ca)?);
            self.loaded.store(Arc::clone(&loaded));
            self.connections.set_trust(&loaded.trust);
        }
        Ok(has_changed)
    }

    /// The earliest expiry of the certificates, their intermediates and the CAs.
    pub fn expires(&self) -> WallTime {
        let of_https = self.https.iter().flat_map(HttpsCertificate::in_use).map(|used| used.validity.expires);
        of_https.fold(self.loaded.load().expires, WallTime::min)
    }

    /// The certificates on which the node depends. Bundles often keep CAs that have expired or are not valid yet, so
    /// invalid client CAs are listed only if no client CA is valid.
    pub fn certificates(&self, now: WallTime) -> Vec<CertificateInUse> {
        let is_of_clients = |used: &CertificateInUse| used.role == CertificateRole::ClientsAuthority;
        let is_valid = |used: &CertificateInUse| (used.validity.starts..=used.validity.expires).contains(&now);
        let mut in_use = self.loaded.load().in_use.clone();
        if in_use.iter().any(|used| is_of_clients(used) && is_valid(used)) {
            in_use.retain(|used| !is_of_clients(used) || is_valid(used));
        }
        in_use.extend(self.https.iter().flat_map(HttpsCertificate::in_use));
        in_use
    }

    /// Performs the acceptor's side of the handshake. A caller need not present a certificate. There is no timeout
    /// here.
    ///
    /// # Errors
    /// [`SecurityError::Handshake`] if either side refuses, [`SecurityError::Broken`] if the caller goes away.
    pub async fn accept(&self, stream: BoxedStream, port: Port) -> Result<(BoxedStream, Handshake), SecurityError> {
        let loaded = self.loaded.load_full();
        let mut config = match (port, &self.https) {
            (Port::Native, _) => Arc::clone(&loaded.native),
            (Port::Http, None) => Arc::clone(&loaded.http),
            (Port::Http, Some(https)) => https.added_to(&loaded.http),
        };
        if port == Port::Http && self.prefers_http1() {
            Arc::make_mut(&mut config).alpn_protocols.reverse();
        }
        let stream = match TlsAcceptor::from(config).accept(stream).into_fallible().await {
            Ok(stream) => stream,
            Err((error, stream)) => {
                let Some(refusal) = reasons::tls_error(&error).map(refused) else {
                    return Err(SecurityError::Broken(error));
                };
                let _ = tokio::time::timeout(LINGER, linger(stream)).await;
                return Err(refusal);
            }
        };
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let Some(chain) = Chain::of(&certificates) else {
            return Ok((Box::new(stream), Handshake { certified: None }));
        };
        // Verify the chain a second time to identify the caller, because rustls does not return the result of its
        // verifier.
        let time = UnixTime::now();
        let certified = loaded.trust.identify(chain, Usage::Client, time).map_err(|error| refused(&error))?;
        let chain = VerifiedChain { certificates, usage: Usage::Client, subject: certified.subject.clone(), time };
        Ok((self.connections.add(stream, chain, &loaded.trust), Handshake { certified: Some(certified) }))
    }

    /// See [`NodeFiles::allows_root_ca`].
    pub fn allows_root_ca(&self) -> bool {
        self.files.allows_root_ca
    }

    /// Dials other nodes over `inner`, and logs in by certificate. A node whose hello has another name than its certificate
    /// is refused, unless the certificate is shared.
    pub fn network(self: &Arc<Self>, inner: Arc<dyn Network>, plain: PlainText) -> Arc<dyn Network> {
        Arc::new(NodeNetwork { tls: Arc::clone(self), inner, plain, login: Login::Certificate })
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("files", &self.files).field("name", &self.name).finish_non_exhaustive()
    }
}

fn refused(error: &rustls::Error) -> SecurityError {
    SecurityError::Handshake(reasons::of_handshake(error, "the caller"))
}

async fn linger(mut stream: BoxedStream) -> io::Result<u64> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(LINGER_BYTES), &mut tokio::io::sink()).await
}

struct NodeNetwork {
    tls: Arc<NodeTls>,
    inner: Arc<dyn Network>,
    plain: PlainText,
    login: Login,
}

impl NodeNetwork {
    fn dialer<'a>(&'a self, address: &'a str) -> Dialer<'a> {
        let loaded = self.tls.loaded.load();
        Dialer {
            network: &*self.inner,
            config: Arc::clone(&loaded.dialing),
            trust: Arc::clone(&loaded.trust),
            // The node has checked its CA files when it loaded them.
            allows_root_ca: true,
            connections: &self.tls.connections,
            login: &self.login,
            plain: self.plain,
            address,
        }
    }
}

impl Network for NodeNetwork {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        self.dialer(address).connect().boxed()
    }

    fn extra_time(&self) -> Duration {
        EXTRA_TIME
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        self.dialer(address).open(hello).boxed()
    }
}
