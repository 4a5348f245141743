//! Opens a connection: the TLS handshake, the login, the hello.
//!
//! A refusal becomes [`HelloError::Tls`], which is not retried. A connection that merely breaks stays an I/O error.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, ClientConfig};
use starling_core::name::NodeName;
use starling_proto::hello::{self, Class, Hello, HelloError, HelloRefused, ServerHello};
use starling_proto::login::{self, Login};
use starling_proto::network::{BoxedStream, Network};
use tokio::io::AsyncReadExt as _;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::Subject;
use crate::authority::Usage;
use crate::certificate::Certificate;
use crate::open_connections::{OpenConnections, VerifiedChain};
use crate::reasons::{self, NO_TLS, is_not_tls, tls_error};
use crate::verifiers::Trust;

/// Added to the connect timeout: TLS and the login take two more round trips, and the node may have to hash a password.
pub(crate) const EXTRA_TIME: Duration = Duration::from_secs(3);

/// What a node does if a peer does not speak TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlainText {
    Refused,
    /// Falls back to plain text, but never after a certificate was refused.
    Allowed,
}

pub(crate) struct Dialer<'a> {
    pub network: &'a dyn Network,
    pub config: Arc<ClientConfig>,
    /// The CAs with which `config` verifies the node.
    pub trust: Arc<Trust>,
    pub allows_root_ca: bool,
    pub connections: &'a OpenConnections,
    pub login: &'a Login,
    pub plain: PlainText,
    pub address: &'a str,
}

/// The outcome of one TLS handshake, unless it was refused.
enum Attempt {
    Established(Box<TlsStream<BoxedStream>>),
    NotTls,
    Broken(io::Error),
}

impl Dialer<'_> {
    pub async fn open(self, hello: &Hello) -> Result<(BoxedStream, ServerHello), HelloError> {
        let (mut stream, certified) = self.log_in().await?;
        let answer = hello::dial(&mut stream, hello).await?;
        match certified {
            Some(certified) if certified != answer.node.name => Err(HelloError::Tls(format!(
                "the node says that it is {}, but its certificate is that of {certified}",
                answer.node.name
            ))),
            Some(_) | None => Ok((stream, answer)),
        }
    }

    /// A stream that is ready for the hello.
    pub async fn connect(self) -> io::Result<BoxedStream> {
        match self.log_in().await {
            Ok((stream, _)) => Ok(stream),
            Err(HelloError::Unreachable(error) | HelloError::Io(error)) => Err(error),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Performs only the TLS handshake, without a login or a hello.
    pub async fn https(self) -> Result<BoxedStream, HelloError> {
        match self.attempt().await {
            Ok(Attempt::Established(stream)) => Ok(stream),
            Ok(Attempt::NotTls) => Err(no_tls()),
            Ok(Attempt::Broken(error)) => {
                let reason = format!("{NO_TLS} on this port, or has just stopped ({error})");
                Err(io::Error::new(error.kind(), reason).into())
            }
            Err(HelloError::NotStarling) => Err(HelloError::Tls("this is not the port for HTTP".to_owned())),
            Err(error) => Err(error),
        }
    }

    /// Connects and logs in. Returns the stream and the node name in the certificate. There is no name if the stream is
    /// plain text or the certificate is shared.
    async fn log_in(&self) -> Result<(BoxedStream, Option<NodeName>), HelloError> {
        let Some(mut stream) = self.handshake().await? else {
            return match self.plain {
                PlainText::Refused => Err(no_tls()),
                PlainText::Allowed => Ok((self.connect_plain().await?, None)),
            };
        };
        let certified = certified_name(&stream)?;
        // In TLS 1.3 the dialer finishes first. The dialer learns that its certificate was refused only when it reads.
        match login::dial(&mut stream, self.login).await {
            Ok(()) => Ok((self.register(*stream, certified.clone()), certified)),
            Err(HelloError::Io(error)) => {
                // If the write failed, the TLS alert with the reason is still waiting to be read.
                let unread = || refusal(&stream.read_u8().now_or_never()?.err()?);
                Err(refusal(&error).or_else(unread).unwrap_or(HelloError::Io(error)))
            }
            Err(error) => Err(error),
        }
    }

    fn register(&self, stream: TlsStream<BoxedStream>, certified: Option<NodeName>) -> BoxedStream {
        let chain = VerifiedChain {
            certificates: chain_of(&stream).to_vec(),
            usage: Usage::Server,
            subject: certified.map_or(Subject::AnyNode, Subject::Node),
            time: UnixTime::now(),
        };
        self.connections.add(stream, chain, &self.trust)
    }

    /// Performs the TLS handshake. Returns `None` if the node does not speak TLS.
    ///
    /// A closed connection is ambiguous: the node may lack TLS, or it may have crashed. It lacks TLS if it answers a
    /// plain-text hello and then closes a second TLS attempt too.
    async fn handshake(&self) -> Result<Option<Box<TlsStream<BoxedStream>>>, HelloError> {
        let attempt = match self.attempt().await? {
            Attempt::Broken(error) if !self.answers_plain_text().await => return Err(error.into()),
            Attempt::Broken(_) => self.attempt().await?,
            attempt => attempt,
        };
        match attempt {
            Attempt::Established(stream) => Ok(Some(stream)),
            Attempt::NotTls => Ok(None),
            // The node may have crashed since it answered in plain text, so check again.
            Attempt::Broken(error) if !self.answers_plain_text().await => Err(error.into()),
            Attempt::Broken(_) => Ok(None),
        }
    }

    async fn attempt(&self) -> Result<Attempt, HelloError> {
        let stream = self.connect_plain().await?;
        match TlsConnector::from(Arc::clone(&self.config)).connect(server_name(self.address), stream).await {
            Ok(stream) => self.check_for_root_ca(&stream).map(|()| Attempt::Established(Box::new(stream))),
            Err(error) if tls_error(&error).is_some_and(is_not_tls) => Ok(Attempt::NotTls),
            Err(error) => refusal(&error).map_or(Ok(Attempt::Broken(error)), Err),
        }
    }

    /// Host names are not verified, so any server under a trusted root could pose as a node, and get the credentials.
    fn check_for_root_ca(&self, stream: &TlsStream<BoxedStream>) -> Result<(), HelloError> {
        if self.allows_root_ca {
            return Ok(());
        }
        let intermediates: Vec<Certificate> =
            chain_of(stream).iter().skip(1).cloned().filter_map(Certificate::parse).collect();
        let Some(root) = self.trust.nodes().parent_of(&intermediates) else { return Ok(()) };
        Err(HelloError::Tls(format!(
            "the CA file has the root `{}`, so any server under that root could pose as a node: keep only the \
             intermediate CA that signs nodes in the file. If the root signs only for this cluster, use \
             --tls-allow-root-ca, `ClientTls::allow_root_ca` in Rust, or `tls_allow_root_ca = \"on\"` for a node's links",
            root.common_name().unwrap_or_default()
        )))
    }

    /// Whether the node answers a plain-text hello. The hello is anonymous, so no credentials are exposed.
    async fn answers_plain_text(&self) -> bool {
        let Ok(mut stream) = self.connect_plain().await else { return false };
        match hello::dial(&mut stream, &Hello::of_client(Class::Control, None)).await {
            Ok(_) => true,
            Err(HelloError::NotWelcome(refused)) => matches!(refused, HelloRefused::Protocol(_)),
            Err(_) => false,
        }
    }

    async fn connect_plain(&self) -> Result<BoxedStream, HelloError> {
        self.network.connect(self.address).await.map_err(HelloError::Unreachable)
    }
}

fn no_tls() -> HelloError {
    HelloError::Tls(format!("{NO_TLS}: give the node certificates, or connect without them"))
}

fn refusal(error: &io::Error) -> Option<HelloError> {
    Some(match tls_error(error)? {
        rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol) => HelloError::NotStarling,
        error => HelloError::Tls(reasons::of_handshake(error, "the node")),
    })
}

/// The node name in the peer's certificate. `None` for a shared certificate, which any node may use.
fn certified_name(stream: &TlsStream<BoxedStream>) -> Result<Option<NodeName>, HelloError> {
    let nameless = || HelloError::Tls("the node has no name".to_owned());
    let leaf = chain_of(stream).first().cloned().and_then(Certificate::parse).ok_or_else(nameless)?;
    if leaf.is_shared() { Ok(None) } else { leaf.node_name().map(Some).ok_or_else(nameless) }
}

fn chain_of(stream: &TlsStream<BoxedStream>) -> &[CertificateDer<'static>] {
    stream.get_ref().1.peer_certificates().unwrap_or_default()
}

/// The server name (SNI) for an address, for proxies that route by SNI. rustls sends no SNI for an IP address.
fn server_name(address: &str) -> ServerName<'static> {
    let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
    ServerName::try_from(host.to_owned()).unwrap_or(ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into()))
}
