//! An HTTP/1.1 connection to a node, for experiments and benchmarks.

use std::io;
use std::net::SocketAddr;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

const MAX_REPLY_BYTES: usize = 64 << 20;
/// A cluster without authentication accepts any key and any signature.
const MADE_UP_SIGNATURE: &str = "AWS4-HMAC-SHA256 Credential=starling/20250101/us-east-1/dynamodb/aws4_request, \
    SignedHeaders=content-type;host;x-amz-date;x-amz-target, \
    Signature=0000000000000000000000000000000000000000000000000000000000000000";

/// The caller sets the timeouts, and drops the connection after an incomplete exchange.
pub struct HttpConnection {
    host: String,
    sender: SendRequest<Full<Bytes>>,
}

impl HttpConnection {
    pub async fn open(address: SocketAddr) -> io::Result<HttpConnection> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // The task ends when the sender is dropped.
        tokio::spawn(connection);
        Ok(HttpConnection { host: address.to_string(), sender })
    }

    pub async fn exchange(&mut self, request: Builder, body: Bytes) -> io::Result<Response<Bytes>> {
        let request = request.header(HOST, self.host.as_str()).body(Full::new(body)).map_err(io::Error::other)?;
        self.sender.ready().await.map_err(io::Error::other)?;
        let (head, body) = self.sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, MAX_REPLY_BYTES).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

/// The headers that an AWS SDK sends. All attempts of a call share one `invocation`. `attempt` counts from 1.
pub fn dynamodb_request(operation: &str, invocation: u128, attempt: usize) -> Builder {
    Request::post("/")
        .header(CONTENT_TYPE, "application/x-amz-json-1.0")
        .header(AUTHORIZATION, MADE_UP_SIGNATURE)
        .header("x-amz-date", "20250101T000000Z")
        .header("x-amz-target", format!("DynamoDB_20120810.{operation}"))
        .header("amz-sdk-invocation-id", format!("{invocation:032x}"))
        .header("amz-sdk-request", format!("attempt={attempt}"))
}
