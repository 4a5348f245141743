//! The HTTP port of a node, from before its store is open until it stops.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use starling_proto::network::{BoxedStream, Listener, Tcp};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::config::Http;
use crate::connection_limit::ConnectionLimit;
use crate::http::body::BodyBudget;
use crate::http::{Api, connection, health, routes};
use crate::node::Node;

/// Connections that are answered at once while the store is opened. Further ones wait in the kernel's backlog.
const MAX_PROBES: usize = 16;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Without a port, it does nothing.
pub struct HttpListener(Option<Bound>);

struct Bound {
    listener: TcpListener,
    address: SocketAddr,
    max_connections: usize,
}

impl HttpListener {
    /// # Errors
    /// The operator has chosen an address that cannot be used.
    pub fn bind(config: Option<&Http>) -> anyhow::Result<HttpListener> {
        let Some(&Http { listen, is_default, max_connections, .. }) = config else { return Ok(HttpListener(None)) };
        let listener = match Tcp::listen(listen) {
            Err(error) if is_default && error.kind() == ErrorKind::AddrInUse => {
                tracing::warn!(%listen, "running without HTTP, because its default port is taken: set http_listen to another address, or to `off`");
                return Ok(HttpListener(None));
            }
            listener => listener.with_context(|| format!("cannot listen on {listen} (http_listen)"))?,
        };
        Ok(HttpListener(Some(Bound { address: listener.local_addr()?, listener, max_connections })))
    }

    /// Answers probes while the node starts. Recovery after a crash can take long, and a supervisor must not take that for a
    /// hang.
    pub async fn answer_probes(&mut self) -> Infallible {
        let Some(Bound { listener, .. }) = &mut self.0 else { return std::future::pending().await };
        let mut probes = JoinSet::new();
        loop {
            if probes.len() >= MAX_PROBES {
                probes.join_next().await;
            }
            let service = service_fn(async |request| Ok::<_, Infallible>(health::while_starting(request.uri().path())));
            let connection =
                http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(accept(listener).await), service);
            probes.spawn(tokio::time::timeout(PROBE_TIMEOUT, connection));
        }
    }

    /// Serves HTTP until the node stops.
    pub fn serve(self, node: &Arc<Node>) {
        let Some(Bound { mut listener, address, max_connections }) = self.0 else { return };
        node.http_address.get_or_init(|| address);
        let api = Arc::new(Api {
            node: Arc::clone(node),
            connections: ConnectionLimit::of_clients(max_connections, node.cluster.config.request_timeout),
            incoming: BodyBudget::default(),
            outgoing: BodyBudget::default(),
            responses: Default::default(),
            surveys: Default::default(),
        });
        node.cluster.tasks.spawn_until_stopped(async move {
            log_start(address);
            let router = routes::router(Arc::clone(&api));
            loop {
                let stream = accept(&mut listener).await;
                api.node.cluster.tasks.spawn(connection::serve(Arc::clone(&api), router.clone(), stream));
            }
        });
    }
}

async fn accept(listener: &mut TcpListener) -> BoxedStream {
    loop {
        match Listener::accept(listener).await {
            Ok(stream) => return stream,
            Err(error) => {
                // Probably out of file descriptors. Other connections may end soon.
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

fn log_start(address: SocketAddr) {
    if !address.ip().is_loopback() {
        tracing::warn!(%address, "HTTP is neither encrypted nor authenticated: use trusted networks only");
    }
    tracing::info!(%address, "serving HTTP");
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    fn config(listen: SocketAddr, is_default: bool) -> Http {
        Http { listen, is_default, hosts: Vec::new(), max_connections: 1 }
    }

    #[tokio::test]
    async fn only_the_default_port_may_be_taken() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let bind = |is_default| HttpListener::bind(Some(&config(taken.local_addr().unwrap(), is_default)));
        assert!(bind(true).unwrap().0.is_none() && bind(false).is_err());
    }

    #[tokio::test]
    async fn a_node_that_opens_its_store_is_live_and_not_ready() {
        let mut http = HttpListener::bind(Some(&config(([127, 0, 0, 1], 0).into(), false))).unwrap();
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
}
