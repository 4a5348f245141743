//! The HTTP port of a node, from before its store is open until it stops.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use starling_proto::network::{BoxedStream, Tcp};
use starling_security::NodeTls;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::config::{Http, TlsMode};
use crate::http::body::BodyBudget;
use crate::http::transport::{Transport, Unopened};
use crate::http::watched_stream::{HTTP2_START, IDLE_TIMEOUT};
use crate::http::{Api, connection, health, routes};
use crate::node::Node;
use crate::runtime::connection_limit::ConnectionLimit;

/// Maximum number of connections that are served while the store opens. Further connections wait in the kernel's
/// backlog.
const MAX_PROBES: usize = 16;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The HTTP listener. It does nothing if the node has no HTTP port.
pub struct HttpListener(Option<Bound>);

struct Bound {
    listener: TcpListener,
    address: SocketAddr,
    max_connections: usize,
    transport: Arc<Transport>,
}

impl HttpListener {
    /// # Errors
    /// The configured address cannot be bound.
    pub fn bind(config: Option<&Http>, tls: Option<Arc<NodeTls>>, mode: TlsMode) -> anyhow::Result<HttpListener> {
        let Some(&Http { listen, is_default, max_connections, .. }) = config else { return Ok(HttpListener(None)) };
        let listener = match Tcp::listen(listen) {
            Err(error) if is_default && error.kind() == ErrorKind::AddrInUse => {
                tracing::warn!(%listen, "running without HTTP, because its default port is taken: set http_listen to another address, or to `off`");
                return Ok(HttpListener(None));
            }
            listener => listener.with_context(|| format!("cannot listen on {listen} (http_listen)"))?,
        };
        let transport = Arc::new(Transport::new(tls, mode));
        Ok(HttpListener(Some(Bound { address: listener.local_addr()?, listener, max_connections, transport })))
    }

    /// Answers probes while the node starts. Recovery after a crash can take long, and a supervisor must not mistake it
    /// for a hang.
    pub async fn answer_probes(&mut self) -> ! {
        let Some(Bound { listener, transport, .. }) = &mut self.0 else { std::future::pending().await };
        let mut probes = JoinSet::new();
        loop {
            if probes.len() >= MAX_PROBES {
                probes.join_next().await;
            }
            let (stream, _from) = accept(listener).await;
            probes.spawn(tokio::time::timeout(PROBE_TIMEOUT, answer_probe(Arc::clone(transport), stream)));
        }
    }

    /// Serves HTTP until the node stops.
    pub fn serve(self, node: &Arc<Node>) {
        let Some(Bound { listener, address, max_connections, transport }) = self.0 else { return };
        node.http_address.get_or_init(|| address);
        let api = Arc::new(Api {
            node: Arc::clone(node),
            transport,
            connections: ConnectionLimit::of_clients(max_connections, node.cluster.config.request_timeout),
            incoming: BodyBudget::new(node.cluster.config.memory.http_bodies),
            outgoing: BodyBudget::new(node.cluster.config.memory.http_bodies),
            responses: Default::default(),
        });
        node.cluster.tasks.spawn_until_stopped(async move {
            log_start(address, api.transport.mode());
            let router = routes::router(Arc::clone(&api));
            loop {
                let (stream, from) = accept(&listener).await;
                api.node.cluster.tasks.spawn(connection::serve(Arc::clone(&api), router.clone(), stream, from));
            }
        });
    }
}

async fn answer_probe(transport: Arc<Transport>, stream: BoxedStream) {
    let (mut stream, is_terse) = match transport.open(stream).await {
        // Authentication is not possible yet, so callers over TLS get only the status, without a reason.
        Ok((stream, channel)) => (BufReader::new(stream), channel.is_tls()),
        Err(Unopened::PlainText(stream)) => return connection::refuse_plain_text(stream).await,
        Err(Unopened::Gone | Unopened::Handshake(_)) => return,
    };
    let service = service_fn(move |request: Request<Incoming>| {
        std::future::ready(Ok::<_, !>(health::while_starting(&request, is_terse)))
    });
    let served = if stream.fill_buf().await.is_ok_and(|start| start.starts_with(HTTP2_START)) {
        http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
    } else {
        http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await
    };
    if let Err(error) = served {
        tracing::debug!(%error, "the connection of a probe has failed");
    }
}

async fn accept(listener: &TcpListener) -> (BoxedStream, Option<SocketAddr>) {
    loop {
        // The kernel's timeout also hits a reader that pauses, so it must not be shorter than our own. A client that
        // has vanished keeps its connection for just as long.
        match Tcp::accept(listener, IDLE_TIMEOUT).await {
            Ok((stream, from)) => return (stream, Some(from)),
            Err(error) => {
                // The process is probably out of file descriptors. Pause, so that other connections can close.
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

fn log_start(address: SocketAddr, mode: TlsMode) {
    if mode == TlsMode::Off && !address.ip().is_loopback() {
        tracing::warn!(%address, "HTTP is neither encrypted nor authenticated: set certs_dir, or use trusted networks only");
    }
    tracing::info!(%address, "serving HTTP");
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use starling_core::secret::Secret;
    use starling_proto::login::Login;
    use starling_security::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, ClientTls, Folder};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    fn config(listen: SocketAddr, is_default: bool) -> Http {
        Http { listen, is_default, hosts: Vec::new(), max_connections: 1, trusted_proxies: Vec::new() }
    }

    #[tokio::test]
    async fn only_the_default_port_may_be_taken() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let bind =
            |is_default| HttpListener::bind(Some(&config(taken.local_addr().unwrap(), is_default)), None, TlsMode::Off);
        assert!(bind(true).unwrap().0.is_none() && bind(false).is_err());
    }

    #[tokio::test]
    async fn a_node_that_opens_its_store_is_live_and_not_ready() {
        let mut http =
            HttpListener::bind(Some(&config(([127, 0, 0, 1], 0).into(), false)), None, TlsMode::Off).unwrap();
        let address = http.0.as_ref().unwrap().address;
        tokio::spawn(async move { http.answer_probes().await });
        for (path, status) in [("/livez", 200), ("/readyz", 503), ("/buckets/b/keys/k", 503)].repeat(MAX_PROBES) {
            let (mut stream, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
            stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            stream.read_to_string(&mut answer).await.unwrap();
            assert!(
                answer.starts_with(&format!("HTTP/1.1 {status} "))
                    && (status == 200 || answer.contains("being opened")),
                "{answer}"
            );
        }
    }

    #[test]
    fn a_node_that_opens_its_store_tells_an_event_source_to_retry() {
        let request = Request::get("/v1/feed?bucket=b").header("Accept", "text/event-stream").body(()).unwrap();
        let response = health::while_starting(&request, false);
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["Content-Type"], "text/event-stream");
    }

    #[tokio::test]
    async fn a_secure_node_that_opens_its_store_answers_probes_only_over_tls_and_gives_no_reason() {
        let directory = tempfile::tempdir().unwrap();
        let (folder, name) = (Folder::new(directory.path().join("certs")), "n1".parse().unwrap());
        folder.create_authorities(AUTHORITY_LIFETIME).unwrap();
        folder.create_node(&name, &[], CERTIFICATE_LIFETIME).unwrap();
        let tls = NodeTls::load(folder.node_files(&name), &name).unwrap();
        let config = config(([127, 0, 0, 1], 0).into(), false);
        let mut http = HttpListener::bind(Some(&config), Some(tls), TlsMode::Require).unwrap();
        let address = http.0.as_ref().unwrap().address.to_string();
        tokio::spawn(async move { http.answer_probes().await });

        let client = ClientTls::new(folder.client_files(None), Login::Token(Secret::new("unused"))).unwrap();
        let stream = TokioIo::new(client.https(&address, b"h2").await.unwrap());
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        let request = Request::get(format!("https://{address}/readyz?verbose")).body(String::new()).unwrap();
        let response = sender.send_request(request).await.unwrap();
        assert_eq!(response.status(), 503);
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "not ready\n");

        let (mut plain, mut answer) = (TcpStream::connect(&address).await.unwrap(), String::new());
        plain.write_all(b"GET /livez HTTP/1.1\r\n\r\n").await.unwrap();
        plain.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 400 ") && answer.contains("https://"), "{answer}");
    }
}
