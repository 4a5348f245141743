//! Sends the requests of a benchmark over HTTP. Each request goes to the first primary of its key, as in the native
//! client, so only the protocol differs. A request is retried only if its credentials have expired.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::ValueEnum;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::{http1, http2};
use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use starling_admin::probe::STATUS_LIMIT;
use starling_client::{ClientTls, Context, Login};
use starling_core::ids::NodeId;
use starling_core::layout::{Layout, Member};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::Level;
use starling_load::StoreError;
use starling_proto::network::{BoxedStream, Network as _, Tcp};
use tokio::sync::Mutex;

use crate::commands::bench::BenchArgs;
use crate::connect::login;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind};

const VCLOCK: &str = "x-riak-vclock";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Version {
    // Each client has a connection to each node.
    #[value(name = "1.1")]
    Http1,
    // All clients share a connection to each node.
    #[value(name = "2")]
    Http2,
}

/// Shared by all clients.
pub struct HttpCluster {
    version: Version,
    layout: Arc<Layout>,
    nodes: BTreeMap<NodeId, HttpNode>,
    bucket: BucketName,
    /// The part of a URL before the key. The next two fields are the part after the key, for a read and for a write.
    path: String,
    read_query: String,
    write_query: String,
    timeout: Duration,
    /// None for plain text.
    tls: Option<ClientTls>,
    /// The `Authorization` header with which each client starts.
    authorization: Option<HeaderValue>,
}

struct HttpNode {
    address: String,
    /// The shared HTTP/2 connection, with the `renewals` count of the client that opened it.
    shared: Mutex<Option<(u64, http2::SendRequest<Full<Bytes>>)>>,
}

pub struct HttpClient {
    cluster: Arc<HttpCluster>,
    connections: BTreeMap<NodeId, Sender>,
    authorization: Option<HeaderValue>,
    /// How often this client has authenticated again.
    renewals: u64,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Version {
    pub fn name(self) -> &'static str {
        match self {
            Version::Http1 => "1.1",
            Version::Http2 => "2",
        }
    }

    fn alpn(self) -> &'static [u8] {
        match self {
            Version::Http1 => b"http/1.1",
            Version::Http2 => b"h2",
        }
    }
}

impl HttpCluster {
    pub async fn find(version: Version, args: &BenchArgs, session: &Session) -> Result<Arc<HttpCluster>, Failure> {
        let (layout, mut nodes) = (session.layout(), BTreeMap::new());
        for member in layout.members() {
            nodes.insert(
                member.node,
                HttpNode { address: http_address(member, session).await?, shared: Mutex::default() },
            );
        }
        let query = |levels: [(&str, Level); 2]| {
            let given = levels.into_iter().filter(|(_, level)| *level != Level::Default);
            given.fold(
                format!("?timeout={}", args.timeout.as_millis().clamp(1, u32::MAX.into())),
                |query, (name, level)| format!("{query}&{name}={level}"),
            )
        };
        let tls = login::tls();
        Ok(Arc::new(HttpCluster {
            authorization: authorization(tls.as_ref()).await?,
            tls,
            path: format!("/buckets/{}/keys/", utf8_percent_encode(args.bucket.as_str(), NON_ALPHANUMERIC)),
            read_query: query([("r", args.read.r), ("pr", args.read.pr)]),
            write_query: query([("w", args.write.w), ("pw", args.write.pw)]),
            bucket: args.bucket.clone(),
            timeout: args.timeout,
            version,
            layout,
            nodes,
        }))
    }

    async fn connect(
        &self,
        node: &HttpNode,
        renewals: u64,
    ) -> Result<Sender, Box<dyn std::error::Error + Send + Sync>> {
        let stream = async || self.stream(&node.address).await.map(TokioIo::new);
        if self.version == Version::Http1 {
            let (sender, connection) = http1::handshake(stream().await?).await?;
            tokio::spawn(connection);
            return Ok(Sender::Http1(sender));
        }
        let mut shared = node.shared.lock().await;
        if let Some((_, sender)) = shared.as_ref().filter(|(opened, sender)| *opened >= renewals && !sender.is_closed())
        {
            return Ok(Sender::Http2(sender.clone()));
        }
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream().await?).await?;
        tokio::spawn(connection);
        Ok(Sender::Http2(shared.insert((renewals, sender)).1.clone()))
    }

    async fn stream(&self, address: &str) -> Result<BoxedStream, Box<dyn std::error::Error + Send + Sync>> {
        Ok(match &self.tls {
            Some(tls) => tls.https(address, self.version.alpn()).await?,
            None => Tcp.connect(address).await?,
        })
    }
}

impl HttpClient {
    pub fn new(cluster: &Arc<HttpCluster>) -> HttpClient {
        let authorization = cluster.authorization.clone();
        HttpClient { cluster: Arc::clone(cluster), connections: BTreeMap::new(), authorization, renewals: 0 }
    }

    /// The response says whether the key has a value, and has its context.
    pub async fn get(&mut self, key: Bytes) -> Result<Answer, StoreError<Kind>> {
        self.request(Method::GET, key, None, Bytes::new()).await
    }

    pub async fn put(
        &mut self,
        key: Bytes,
        value: Bytes,
        context: Option<Context>,
    ) -> Result<Answer, StoreError<Kind>> {
        self.request(Method::PUT, key, context, value).await
    }

    async fn request(
        &mut self,
        method: Method,
        key: Bytes,
        context: Option<Context>,
        body: Bytes,
    ) -> Result<Answer, StoreError<Kind>> {
        let unanswered = if method == Method::GET { Kind::Unreachable } else { Kind::OutcomeUnknown };
        let timeout = self.cluster.timeout;
        let exchange = async {
            let response = self.exchange(method.clone(), &key, context.as_ref(), body.clone()).await?;
            if response.status() != StatusCode::UNAUTHORIZED {
                return Ok(response);
            }
            Box::pin(self.log_in_again()).await.map_err(|failure| failure.message)?;
            Box::pin(self.exchange(method, &key, context.as_ref(), body)).await
        };
        let exchanged = tokio::time::timeout(timeout, exchange).await;
        let response = exchanged.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let response = response.map_err(|error| StoreError { kind: unanswered, message: error.to_string() })?;
        let kind = match response.headers().get("x-starling-error").map(|kind| kind.as_bytes()) {
            None | Some(b"not_found") => return Ok(Answer(response)),
            Some(b"quorum_not_met") => Kind::QuorumNotMet,
            Some(b"too_few_primaries") => Kind::TooFewPrimaries,
            Some(b"outcome_unknown") => Kind::OutcomeUnknown,
            Some(b"unavailable" | b"overloaded") => Kind::Unreachable,
            Some(b"internal") => Kind::Internal,
            Some(_) if matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Kind::Denied,
            Some(_) => Kind::Refused,
        };
        Err(StoreError {
            kind,
            message: String::from_utf8_lossy(response.body()).lines().next().unwrap_or_default().to_owned(),
        })
    }

    /// A renewed certificate needs new connections.
    async fn log_in_again(&mut self) -> Result<(), Failure> {
        self.connections.clear();
        self.renewals += 1;
        self.authorization = authorization(self.cluster.tls.as_ref()).await?;
        Ok(())
    }

    async fn exchange(
        &mut self,
        method: Method,
        key: &Bytes,
        context: Option<&Context>,
        body: Bytes,
    ) -> Result<Response<Bytes>, Box<dyn std::error::Error + Send + Sync>> {
        let cluster = &*self.cluster;
        let primary = cluster.layout.primaries_of(&ObjectKey::new(cluster.bucket.clone(), key.clone())?)[0];
        let (node, query) =
            (&cluster.nodes[&primary], if method == Method::GET { &cluster.read_query } else { &cluster.write_query });
        // The keys of a benchmark need no percent-encoding.
        let path = [&cluster.path, std::str::from_utf8(key)?, query].concat();
        let scheme = if cluster.tls.is_some() { "https://" } else { "http://" };
        let mut request = match cluster.version {
            Version::Http1 => Request::builder().uri(path).header(HOST, &node.address),
            Version::Http2 => Request::builder().uri([scheme, &node.address, &path].concat()),
        };
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(context) = context {
            request = request.header(VCLOCK, STANDARD.encode(context.as_bytes()));
        }
        let request = request.method(method).body(Full::new(body))?;
        // The connection is reused only after a complete exchange.
        let mut sender = match self.connections.remove(&primary) {
            Some(sender) => sender,
            None => Box::pin(cluster.connect(node, self.renewals)).await?,
        };
        let (head, body) = sender.send(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        self.connections.insert(primary, sender);
        Ok(Response::from_parts(head, body))
    }
}

pub struct Answer(Response<Bytes>);

impl Answer {
    pub fn is_found(&self) -> bool {
        self.0.status() != StatusCode::NOT_FOUND
    }

    pub fn context(&self) -> Option<Context> {
        STANDARD.decode(self.0.headers().get(VCLOCK)?).ok().map(Context::from_bytes)
    }
}

impl Sender {
    async fn send(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<hyper::body::Incoming>> {
        match self {
            Sender::Http1(sender) => {
                sender.ready().await?;
                sender.send_request(request).await
            }
            Sender::Http2(sender) => sender.send_request(request).await,
        }
    }
}

/// The `Authorization` header. Plain text needs none, and a certificate is sent in the TLS handshake.
async fn authorization(tls: Option<&ClientTls>) -> Result<Option<HeaderValue>, Failure> {
    let Some(tls) = tls else { return Ok(None) };
    let text = match tls.renewed_login().await {
        Login::Certificate => return Ok(None),
        Login::Password { user, password } => {
            format!("Basic {}", STANDARD.encode(format!("{user}:{}", password.expose())))
        }
        Login::Token(token) => format!("Bearer {}", token.expose()),
    };
    let mut value = HeaderValue::try_from(text).map_err(|_| Failure::usage("the token has control characters"))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

/// A node that listens on all addresses is reached at the host that it advertises.
async fn http_address(member: &Member, session: &Session) -> Result<String, Failure> {
    let asked = async { session.client().control(&member.address).await?.http_address(STATUS_LIMIT).await };
    let address: Option<SocketAddr> = asked.await.map_err(|error| session.failure(error, Intent::Read))?;
    let no_http = || {
        Failure::failed(format!("{} does not serve HTTP", member.name)).hint("set its http_listen, and start it again")
    };
    let address = address.ok_or_else(no_http)?;
    Ok(match member.address.rsplit_once(':').filter(|_| address.ip().is_unspecified()) {
        Some((host, _)) => format!("{host}:{}", address.port()),
        None => address.to_string(),
    })
}
