//! Plain HTTP/1.1 requests to the nodes, without retries or failover.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use starling_chaos::http::HttpConnection;
use starling_client::{Context, ControlClient};
use starling_load::{Store, StoreError, Values};
use tokio::time::timeout;

use super::contexts::{Contexts, LastWrite};
use super::{BUCKET, CALL_LIMIT, StarlingCluster};
use crate::systems::{Name, System, failed, key_name};

const CONTEXT: &str = "x-riak-vclock";
/// This is longer than a node's own timeout, so that the node reports why a request has failed.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// The cluster, through all nodes except the first, which takes the faults. Each client stays with one node.
pub struct OverHttp<'a>(pub &'a StarlingCluster);

pub struct Client {
    endpoint: HttpEndpoint,
    contexts: Arc<Contexts>,
    values: Values,
}

/// One node, with one request at a time. An error status is a failure.
pub struct HttpEndpoint {
    address: SocketAddr,
    /// A connection is reused only after a complete exchange.
    idle: Option<HttpConnection>,
}

impl StarlingCluster {
    pub async fn http_addresses(&self) -> anyhow::Result<Vec<SocketAddr>> {
        let mut addresses = Vec::new();
        for node in &self.addresses {
            let address = ControlClient::connect(node).await?.http_address(CALL_LIMIT).await?;
            addresses.push(address.with_context(|| format!("{node} does not serve HTTP"))?);
        }
        Ok(addresses)
    }

    /// The Prometheus metrics of all nodes, one node after another.
    pub async fn metrics(&self) -> anyhow::Result<String> {
        let mut text = String::new();
        for address in self.http_addresses().await? {
            let reply = HttpEndpoint::new(address).call(Request::get("/metrics"), Bytes::new()).await?;
            text += std::str::from_utf8(reply.body())?;
        }
        Ok(text)
    }
}

impl System for OverHttp<'_> {
    const NAME: Name = Name::Starling;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.0.pids()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let client = |address| Client {
            endpoint: HttpEndpoint::new(address),
            contexts: Arc::clone(&self.0.contexts),
            values: self.0.values.clone(),
        };
        Ok(self.0.http_addresses().await?.into_iter().skip(1).cycle().take(count).map(client).collect())
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.read(key).await.map(drop).map_err(failed)
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.write(key).await.map_err(failed)
    }
}

impl Client {
    async fn read(&mut self, key: u64) -> anyhow::Result<Option<Context>> {
        context_of(&self.endpoint.call(Request::get(path_of(key)), Bytes::new()).await?)
    }

    async fn write(&mut self, key: u64) -> anyhow::Result<()> {
        let context = match self.contexts.begin_write(key) {
            LastWrite::None => None,
            LastWrite::Known(context) => Some(context),
            LastWrite::Unknown => self.read(key).await?,
        };
        let mut request = Request::put(path_of(key));
        if let Some(context) = context {
            request = request.header(CONTEXT, STANDARD.encode(context.as_bytes()));
        }
        let reply = self.endpoint.call(request, self.values.random()).await?;
        self.contexts.end_write(key, context_of(&reply)?);
        Ok(())
    }
}

fn path_of(key: u64) -> String {
    format!("/buckets/{BUCKET}/keys/{}", String::from_utf8_lossy(&key_name(key)))
}

fn context_of(reply: &Response<Bytes>) -> anyhow::Result<Option<Context>> {
    reply.headers().get(CONTEXT).map(|header| Ok(Context::from_bytes(STANDARD.decode(header)?))).transpose()
}

impl HttpEndpoint {
    pub fn new(address: SocketAddr) -> HttpEndpoint {
        HttpEndpoint { address, idle: None }
    }

    pub async fn call(&mut self, request: Builder, body: Bytes) -> anyhow::Result<Response<Bytes>> {
        let reply = timeout(REQUEST_LIMIT, self.exchange(request, body)).await??;
        let status = reply.status();
        let has_siblings = status == StatusCode::MULTIPLE_CHOICES;
        ensure!(status.is_success() || has_siblings, "{status}: {}", String::from_utf8_lossy(reply.body()).trim_end());
        Ok(reply)
    }

    async fn exchange(&mut self, request: Builder, body: Bytes) -> anyhow::Result<Response<Bytes>> {
        let mut connection = match self.idle.take() {
            Some(connection) => connection,
            None => HttpConnection::open(self.address).await?,
        };
        let reply = connection.exchange(request, body).await?;
        self.idle = Some(connection);
        Ok(reply)
    }
}
