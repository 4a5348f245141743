//! HTTP requests to one node. Paths are sent exactly as given, and nothing is retried.

use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{HeaderMap, Request};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use starling_client::{ClientTls, Login, Secret};
use starling_local::HTTP_PORT_OFFSET;
use starling_proto::network::{BoxedStream, Network as _, Tcp};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::Cluster;

/// The HTTP port of a node. Each request gets a connection of its own.
#[derive(Clone, Copy)]
pub struct Http(pub SocketAddr, Option<&'static ClientTls>);

/// A connection that is kept alive.
pub struct HttpConnection(SendRequest<Full<Bytes>>, SocketAddr);

#[derive(Debug, Clone)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Cluster {
    /// The HTTP port of a node. If the harness uses TLS, requests use HTTPS as root.
    pub fn http(&self, index: usize) -> Http {
        let node = self.listen_address(index);
        let http = Http::at(SocketAddr::new(node.ip(), node.port() + HTTP_PORT_OFFSET));
        self.own_tls().map_or(http, |tls| http.over(tls.clone()))
    }

    /// HTTPS without a client certificate, for requests that use the `Authorization` header or no credentials.
    pub fn https_without_certificate(&self, index: usize) -> Http {
        // The token is a placeholder: only the native protocol would send it.
        self.http(index).over(self.tls_with(Login::Token(Secret::new("unused"))))
    }
}

impl Http {
    /// The HTTP port at this address, without TLS.
    pub fn at(address: SocketAddr) -> Http {
        Http(address, None)
    }

    /// The same port, without TLS.
    pub fn plain(self) -> Http {
        Http::at(self.0)
    }

    /// The same port with TLS, and with the certificate of this client if it has one.
    pub fn over(self, tls: ClientTls) -> Http {
        // Leak the TLS settings so that `Http` stays `Copy`. That is harmless, because each test runs in its own
        // process.
        Http(self.0, Some(Box::leak(Box::new(tls))))
    }

    pub async fn get(self, path: &str) -> Reply {
        self.send("GET", path, &[], "").await
    }

    pub async fn put(self, path: &str, body: impl Into<Bytes>) -> Reply {
        self.send("PUT", path, &[], body).await
    }

    pub async fn delete(self, path: &str) -> Reply {
        self.send("DELETE", path, &[], "").await
    }

    pub async fn send(self, method: &str, path: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Reply {
        self.connect().await.unwrap().send(method, path, headers, body).await.unwrap()
    }

    pub async fn connect(self) -> Result<HttpConnection, String> {
        let stream = self.stream().await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        tokio::spawn(connection);
        Ok(HttpConnection(sender, self.0))
    }

    /// Sends these bytes, and returns all that comes back until the node closes the connection.
    pub async fn raw(self, bytes: &[u8]) -> String {
        let mut stream = self.stream().await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream.flush().await.unwrap();
        read_all(stream).await
    }

    /// Like [`Http::raw`], but closes the sending side after the bytes.
    pub async fn raw_and_close(self, bytes: &[u8]) -> String {
        let mut stream = self.stream().await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream.shutdown().await.unwrap();
        read_all(stream).await
    }

    async fn stream(self) -> Result<BoxedStream, String> {
        let address = self.0.to_string();
        match self.1 {
            Some(tls) => tls.https(&address, b"http/1.1").await.map_err(|error| error.to_string()),
            None => Tcp.connect(&address).await.map_err(|error| error.to_string()),
        }
    }

    /// The sum of the series whose lines begin with this text.
    pub async fn metric(self, start: &str) -> f64 {
        let text = self.get("/metrics").await.expect(200).text();
        let values = text.lines().filter(|line| line.starts_with(start)).filter_map(|line| line.rsplit(' ').next());
        values.map(|value| value.parse::<f64>().unwrap()).sum()
    }
}

impl HttpConnection {
    pub async fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Reply, String> {
        let mut request = Request::builder().method(method).uri(path);
        if headers.iter().all(|(name, _)| *name != "Host") {
            request = request.header("Host", self.1.to_string());
        }
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
        let exchange = async {
            self.0.ready().await?;
            let (head, body) = self.0.send_request(request.body(Full::new(body.into())).unwrap()).await?.into_parts();
            Ok(Reply { status: head.status.as_u16(), headers: head.headers, body: body.collect().await?.to_bytes() })
        };
        exchange.await.map_err(|error: hyper::Error| error.to_string())
    }
}

impl Reply {
    #[track_caller]
    pub fn expect(self, status: u16) -> Reply {
        assert_eq!(self.status, status, "{self:?}");
        self
    }

    /// Checks the status, and that the body contains `part`.
    #[track_caller]
    pub fn expect_saying(self, status: u16, part: &str) -> Reply {
        assert!(self.text().contains(part), "no `{part}` in {self:?}");
        self.expect(status)
    }

    #[track_caller]
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).unwrap_or_else(|| panic!("no {name} in {self:?}"));
        std::str::from_utf8(value.as_bytes()).unwrap()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(self.header("Content-Type"), "application/json", "{self:?}");
        serde_json::from_slice(&self.body).unwrap()
    }
}

async fn read_all(mut stream: BoxedStream) -> String {
    let mut answer = Vec::new();
    let read = tokio::time::timeout(crate::wait::wait_limit(), stream.read_to_end(&mut answer)).await;
    read.expect("the node closes the connection").unwrap();
    String::from_utf8_lossy(&answer).into_owned()
}
