//! A server on loopback for the requests that a node makes. It plays a collector, an OpenID issuer or a proxy.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response};
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use starling_proto::network::BoxedStream;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// A host name of the server that a node reaches through its proxy. A node bypasses the proxy for `127.0.0.1` and
/// `localhost`.
pub const PROXIED_HOST: &str = "server.localhost";

/// A web server, which stops when it is dropped.
pub struct WebServer {
    pub address: SocketAddr,
    state: Arc<State>,
    _task: JoinSet<()>,
}

#[derive(Debug, Clone)]
pub struct Received {
    /// The number of the connection, counted from 0.
    pub connection: usize,
    pub at: Instant,
    pub method: Method,
    pub uri: String,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// A private CA.
pub struct WebAuthority(CertifiedIssuer<'static, KeyPair>);

/// Answers a request. The second argument is the number of earlier requests.
type Handler = dyn Fn(&Received, usize) -> Response<String> + Send + Sync;

struct State {
    handler: Box<Handler>,
    /// The address to which `CONNECT` is tunnelled, whatever host the request names.
    tunnel: Option<SocketAddr>,
    received: Mutex<Vec<Received>>,
}

impl WebServer {
    pub async fn start(
        tls: Option<TlsAcceptor>,
        handler: impl Fn(&Received, usize) -> Response<String> + Send + Sync + 'static,
    ) -> WebServer {
        WebServer::serve(tls, State { handler: Box::new(handler), tunnel: None, received: Mutex::default() }).await
    }

    /// A proxy for HTTPS that leads to this server only.
    pub async fn proxy_to(server: &WebServer) -> WebServer {
        let handler = Box::new(|_: &Received, _| response(200, &[], ""));
        WebServer::serve(None, State { handler, tunnel: Some(server.address), received: Mutex::default() }).await
    }

    /// The variables with which a node uses this proxy and no other.
    pub fn proxy_variables(&self) -> [(&'static str, String); 3] {
        let url = format!("http://{}", self.address);
        [("HTTPS_PROXY", url.clone()), ("HTTP_PROXY", url), ("NO_PROXY", "none.localhost".to_owned())]
    }

    pub fn received(&self) -> Vec<Received> {
        self.state.received.lock().unwrap().clone()
    }

    async fn serve(tls: Option<TlsAcceptor>, state: State) -> WebServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, state, mut task) = (listener.local_addr().unwrap(), Arc::new(state), JoinSet::new());
        let shared = Arc::clone(&state);
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let number = connections.len();
                connections.spawn(Arc::clone(&shared).serve_connection(number, stream, tls.clone()));
            }
        });
        WebServer { address, state, _task: task }
    }
}

impl State {
    async fn serve_connection(
        self: Arc<Self>,
        number: usize,
        stream: TcpStream,
        tls: Option<TlsAcceptor>,
    ) -> Option<()> {
        let stream: BoxedStream = match tls {
            Some(tls) => Box::new(tls.accept(stream).await.ok()?),
            None => Box::new(stream),
        };
        let service = service_fn(move |request| Arc::clone(&self).answer(number, request));
        http1::Builder::new().serve_connection(TokioIo::new(stream), service).with_upgrades().await.ok()
    }

    async fn answer(self: Arc<Self>, connection: usize, mut request: Request<Incoming>) -> Result<Response<String>, !> {
        if let Some(target) = self.tunnel.filter(|_| request.method() == Method::CONNECT) {
            let upgraded = hyper::upgrade::on(&mut request);
            tokio::spawn(async move {
                let (mut from, mut to) = (TokioIo::new(upgraded.await.ok()?), TcpStream::connect(target).await.ok()?);
                tokio::io::copy_bidirectional(&mut from, &mut to).await.ok()
            });
        }
        let (head, body) = request.into_parts();
        let (at, body) = (Instant::now(), body.collect().await.unwrap_or_default().to_bytes());
        let request =
            Received { connection, at, method: head.method, uri: head.uri.to_string(), headers: head.headers, body };
        let mut received = self.received.lock().unwrap();
        let response = (self.handler)(&request, received.len());
        received.push(request);
        Ok(response)
    }
}

impl Received {
    /// The value of a header, or an empty string if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

impl WebAuthority {
    pub fn generate() -> WebAuthority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, format!("CA {}", starling_proto::trace::Trace::random()));
        WebAuthority(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for `127.0.0.1` and [`PROXIED_HOST`], and its key.
    pub fn issue(&self) -> (rcgen::Certificate, KeyPair) {
        let (key, names) = (KeyPair::generate().unwrap(), ["127.0.0.1", PROXIED_HOST].map(str::to_owned));
        (CertificateParams::new(names).unwrap().signed_by(&key, &self.0).unwrap(), key)
    }

    /// Speaks only TLS 1.2, as many load balancers do. With `clients`, it requires a certificate of that CA.
    pub fn acceptor(&self, clients: Option<&WebAuthority>) -> TlsAcceptor {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = clients.map_or_else(WebPkiClientVerifier::no_client_auth, |clients| {
            let mut roots = RootCertStore::empty();
            roots.add(clients.0.der().clone()).unwrap();
            WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider)).build().unwrap()
        });
        let (certificate, key) = self.issue();
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS12])
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![certificate.der().clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into());
        Arc::new(config.unwrap()).into()
    }
}

pub fn response(status: u16, headers: &[(&str, &str)], body: impl ToString) -> Response<String> {
    let head =
        headers.iter().fold(Response::builder().status(status), |head, (name, value)| head.header(*name, *value));
    head.body(body.to_string()).unwrap()
}
