//! The client side of TLS.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

use arc_swap::ArcSwap;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustls::ClientConfig;
use starling_core::name::UserName;
use starling_core::wall::WallTime;
use starling_proto::hello::{Hello, HelloError, ServerHello};
use starling_proto::login::{Denied, Login};
use starling_proto::network::{BoxedStream, Network, Tcp};

use crate::authority::Authority;
use crate::configs::{self, Identity};
use crate::dialer::{Dialer, EXTRA_TIME};
use crate::open_connections::OpenConnections;
use crate::pem::PemFile;
use crate::validity::Validity;
use crate::verifiers::Trust;
use crate::{Folder, LoginSource, PlainText, SecurityError};

/// The PEM files of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientFiles {
    /// The CAs that sign node certificates.
    pub authority: PathBuf,
    /// The client's certificate and its key. A client with a password or a token needs neither.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// Connects over TCP with TLS, and logs in. It never sends a login in plain text.
///
/// Before each new connection, the files are read again and the [`LoginSource`] is asked again. If that fails, the
/// previous certificates or credentials stay in use. If a CA has been removed from the file, the connections to nodes
/// whose certificates it has signed are closed.
#[derive(Clone)]
pub struct ClientTls {
    shared: Arc<Shared>,
    connections: Arc<OpenConnections>,
    allows_root_ca: bool,
}

struct Shared {
    inner: Arc<dyn Network>,
    files: ClientFiles,
    source: LoginSource,
    /// The most recent credentials from the source.
    login: ArcSwap<Login>,
    loaded: ArcSwap<Loaded>,
    has_warned: AtomicBool,
}

struct Loaded {
    contents: Contents,
    trust: Arc<Trust>,
    config: Arc<ClientConfig>,
    /// The validity periods of the certificate and its intermediates.
    validities: Vec<Validity>,
}

/// The certificate and the login that one connection presents to a node.
struct Credentials {
    loaded: Arc<Loaded>,
    login: Arc<Login>,
    /// Why the renewal failed, if it did. The other fields then hold the previous credentials.
    failure: Option<String>,
}

#[derive(PartialEq)]
struct Contents {
    authority: PemFile,
    identity: Option<(PemFile, PemFile)>,
}

impl ClientTls {
    /// # Errors
    /// A file cannot be read or used, or the key is open to other users.
    pub fn new(files: ClientFiles, login: Login) -> Result<ClientTls, SecurityError> {
        ClientTls::with_source(files, login.into())
    }

    /// Like [`ClientTls::new`], with a password or a token that is renewed.
    ///
    /// # Errors
    /// As [`ClientTls::new`].
    pub fn with_source(files: ClientFiles, source: LoginSource) -> Result<ClientTls, SecurityError> {
        ClientTls::over(Arc::new(Tcp), files, source)
    }

    pub(crate) fn over(
        inner: Arc<dyn Network>,
        files: ClientFiles,
        source: LoginSource,
    ) -> Result<ClientTls, SecurityError> {
        let loaded = ArcSwap::from_pointee(Contents::read(&files)?.load()?);
        let login = ArcSwap::from_pointee(source.first().clone());
        let connections = Arc::new(OpenConnections::new(&loaded.load().trust, Duration::ZERO));
        let shared = Arc::new(Shared { inner, files, source, login, loaded, has_warned: AtomicBool::new(false) });
        Ok(ClientTls { shared, connections, allows_root_ca: false })
    }

    /// Logs in with the user's certificate from a directory that `starling certs` has made.
    ///
    /// # Errors
    /// As [`ClientTls::new`], or `user` is not a valid name.
    pub fn from_folder(path: impl AsRef<Path>, user: &str) -> Result<ClientTls, SecurityError> {
        let user = user.parse::<UserName>().map_err(|error| SecurityError::Invalid(error.to_string()))?;
        let files = Folder::new(path.as_ref()).client_files(Some(&user));
        if let Some((certificate, _)) = &files.identity
            && files.authority.exists()
            && !certificate.exists()
        {
            let advice = format!("`starling certs client {user}` makes it");
            return Err(SecurityError::Missing { path: certificate.clone(), advice });
        }
        ClientTls::new(files, Login::Certificate)
    }

    /// Accepts a CA file with a root that has signed another CA. By default, such a file fails each connection before
    /// the login is sent: host names are not verified, so any server under the root could pose as a node. Allow a root
    /// only if it signs for this cluster alone.
    #[must_use]
    pub fn allow_root_ca(self, is_allowed: bool) -> ClientTls {
        ClientTls { allows_root_ca: is_allowed, ..self }
    }

    /// Takes over the open connections of `previous`, and ends those to nodes whose CA is no longer trusted.
    #[must_use]
    pub fn replacing(self, previous: &ClientTls) -> ClientTls {
        previous.connections.set_trust(&self.shared.loaded.load().trust);
        ClientTls { connections: Arc::clone(&previous.connections), ..self }
    }

    /// The initial login. [`ClientTls::renewed_login`] returns the current one.
    pub fn login(&self) -> &Login {
        self.shared.source.first()
    }

    /// The login that a new connection would send now.
    pub async fn renewed_login(&self) -> Login {
        Login::clone(&self.renew().await.login)
    }

    /// The earliest expiry of the client's certificate and its intermediates. None without a certificate.
    pub fn expires(&self) -> Option<WallTime> {
        self.shared.loaded.load().validities.iter().map(|validity| validity.expires).min()
    }

    /// Whether the client's certificate or an intermediate is in the last quarter of its lifetime, and in its last 30 days.
    pub fn is_renewal_due(&self, now: WallTime) -> bool {
        self.shared.loaded.load().validities.iter().any(|validity| validity.is_renewal_due(now))
    }

    /// Connects to a node's HTTP port, and offers the protocol `alpn`. Unless `alpn` is empty, the node presents its
    /// node certificate, even if it has a separate HTTPS certificate. No login is sent, and a refusal of the client's
    /// certificate appears as an error of the first read. The caller sets the timeout.
    ///
    /// # Errors
    /// The node cannot be reached, does not speak TLS, or has no certificate from the trusted CA.
    pub async fn https(&self, address: &str, alpn: &[u8]) -> Result<BoxedStream, HelloError> {
        let credentials = self.renew().await;
        let mut dialer = self.dialer(&credentials, address);
        let offered =
            if alpn.is_empty() { vec![] } else { vec![alpn.to_vec(), configs::NODE_CERTIFICATE_ALPN.to_vec()] };
        Arc::make_mut(&mut dialer.config).alpn_protocols = offered;
        dialer.https().await.map_err(|error| credentials.explain(error))
    }

    async fn renew(&self) -> Credentials {
        let tls = self.clone();
        // The task fails only when the runtime shuts down.
        let reloaded = tokio::task::spawn_blocking(move || tls.shared.reload(&tls.connections)).await.unwrap_or(Ok(()));
        let renewed = self.shared.source.renew().await.map(|login| self.shared.login.store(Arc::new(login)));
        let failure = renewed.and(reloaded.map_err(|error| error.to_string())).err();
        let has_warned = self.shared.has_warned.swap(failure.is_some(), Ordering::Relaxed);
        if let (Some(error), false) = (&failure, has_warned) {
            tracing::warn!(error, "the earlier credentials stay in use");
        }
        Credentials { loaded: self.shared.loaded.load_full(), login: self.shared.login.load_full(), failure }
    }

    fn dialer<'a>(&'a self, credentials: &'a Credentials, address: &'a str) -> Dialer<'a> {
        Dialer {
            network: &*self.shared.inner,
            config: Arc::clone(&credentials.loaded.config),
            trust: Arc::clone(&credentials.loaded.trust),
            allows_root_ca: self.allows_root_ca,
            connections: &self.connections,
            login: &credentials.login,
            plain: PlainText::Refused,
            address,
        }
    }
}

impl Network for ClientTls {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move { self.dialer(&self.renew().await, address).connect().await }.boxed()
    }

    fn extra_time(&self) -> Duration {
        EXTRA_TIME
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        async move {
            let credentials = self.renew().await;
            self.dialer(&credentials, address).open(hello).await.map_err(|error| credentials.explain(error))
        }
        .boxed()
    }

    fn for_new_login(&self) -> Option<Arc<dyn Network>> {
        self.shared.source.is_renewable().then(|| Arc::new(self.clone()) as _)
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("files", &self.shared.files).finish_non_exhaustive()
    }
}

impl Credentials {
    /// If the renewal of the credentials failed, adds that to a refusal, because stale credentials may have caused the
    /// refusal.
    fn explain(&self, error: HelloError) -> HelloError {
        let Some(failure) = &self.failure else { return error };
        let explained = |refusal| format!("{refusal}; the credentials could not be renewed: {failure}");
        match error {
            HelloError::Denied(Denied { kind, message }) => HelloError::Denied(Denied::new(kind, explained(message))),
            HelloError::Tls(message) => HelloError::Tls(explained(message)),
            other => other,
        }
    }
}

impl Shared {
    fn reload(&self, connections: &OpenConnections) -> Result<(), SecurityError> {
        let identity = self.files.identity.iter().flat_map(|(certificate, key)| [certificate, key]);
        if identity.chain([&self.files.authority]).any(|path| PemFile::is_pipe(path)) {
            return Ok(());
        }
        let contents = Contents::read(&self.files)?;
        if contents != self.loaded.load().contents {
            let loaded = Arc::new(contents.load()?);
            self.loaded.store(Arc::clone(&loaded));
            connections.set_trust(&loaded.trust);
        }
        Ok(())
    }
}

impl Contents {
    fn read(files: &ClientFiles) -> Result<Contents, SecurityError> {
        let authority = PemFile::read(&files.authority)?;
        let identity = match &files.identity {
            Some((certificate, key)) => Some((PemFile::read(certificate)?, PemFile::read_secret(key)?)),
            None => None,
        };
        Ok(Contents { authority, identity })
    }

    fn load(self) -> Result<Loaded, SecurityError> {
        let trust = Trust::new(Authority::parse(&self.authority)?, None);
        let identity =
            self.identity.as_ref().map(|(certificate, key)| Identity::parse(certificate, key)).transpose()?;
        let validities = identity.iter().flat_map(|identity| &identity.chain).map(|link| link.validity()).collect();
        Ok(Loaded { config: configs::client(&trust, identity.as_ref()), trust, validities, contents: self })
    }
}
