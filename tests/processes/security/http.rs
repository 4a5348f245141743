//! HTTP on a secure cluster: who is authenticated, and what each permission allows.

mod accounts;
mod connections;
mod disclosure;
mod operations;
mod passwords;
mod transactions;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::{http1, http2};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use starling_client::{ClientTls, Login};
use starling_tests::{Cluster, Reply, eventually};

const ALICE: &str = "/buckets/carts/keys/alice";
const PASSWORD: &str = "correct: horse";

/// One connection to the HTTP port of a node. A request fails if the node has closed it.
pub struct Session {
    sender: Sender,
    address: String,
    authorization: Option<String>,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// Runs all futures of an HTTP/2 connection in one task. If they run in parallel, a GOAWAY can arrive while hyper still hands
/// over the request that has caused it, and hyper then drops the response.
#[derive(Clone)]
struct OneTask(UnboundedSender<BoxFuture<'static, ()>>);

impl OneTask {
    fn start() -> OneTask {
        let (sender, futures) = unbounded();
        tokio::spawn(futures.for_each_concurrent(None, |future| future));
        OneTask(sender)
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for OneTask {
    fn execute(&self, future: F) {
        self.0.unbounded_send(future.boxed()).unwrap();
    }
}

impl Session {
    /// A session with the user's certificate.
    pub async fn of(cluster: &Cluster, user: &str) -> Session {
        Session::open(cluster, 1, &cluster.tls_of(user), "h2").await
    }

    /// A session without a certificate.
    pub async fn anonymous(cluster: &Cluster) -> Session {
        Session::open(cluster, 1, &cluster.tls_with(Login::Certificate), "h2").await
    }

    /// A session of a new user with these grants.
    async fn with_grants(cluster: &Cluster, user: &str, grants: &[&str]) -> Session {
        cluster.add_user(user, grants, None).await;
        Session::of(cluster, user).await
    }

    async fn open(cluster: &Cluster, node: usize, tls: &ClientTls, protocol: &str) -> Session {
        let address = cluster.http(node).0.to_string();
        let stream = TokioIo::new(tls.https(&address, protocol.as_bytes()).await.unwrap());
        let sender = if protocol == "h2" {
            let tasks = OneTask::start();
            let (sender, connection) = http2::handshake(tasks.clone(), stream).await.unwrap();
            tasks.execute(connection.map(drop));
            Sender::Http2(sender)
        } else {
            let (sender, connection) = http1::handshake(stream).await.unwrap();
            tokio::spawn(connection);
            Sender::Http1(sender)
        };
        Session { sender, address, authorization: None }
    }

    /// Sends this header with each further request.
    pub fn authorized_by(self, authorization: String) -> Session {
        Session { authorization: Some(authorization), ..self }
    }

    pub async fn get(&mut self, path: &str) -> Reply {
        self.send("GET", path, &[], "").await
    }

    pub async fn put(&mut self, path: &str, body: &str) -> Reply {
        self.send("PUT", path, &[], body).await
    }

    pub async fn send(&mut self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        let request = match self.sender {
            Sender::Http1(_) => Request::builder().uri(path).header("Host", &self.address),
            Sender::Http2(_) => Request::builder().uri(format!("https://{}{path}", self.address)),
        };
        let login = self.authorization.as_deref().map(|value| ("Authorization", value));
        let request = headers.iter().copied().chain(login).fold(request, |all, (name, value)| all.header(name, value));
        let request = request.method(method).body(Full::new(Bytes::from(body.to_owned()))).unwrap();
        let response = match &mut self.sender {
            Sender::Http1(sender) => {
                sender.ready().await.unwrap();
                sender.send_request(request).await
            }
            Sender::Http2(sender) => sender.send_request(request).await,
        };
        let (head, body) = response.unwrap().into_parts();
        Reply { status: head.status.as_u16(), headers: head.headers, body: body.collect().await.unwrap().to_bytes() }
    }
}

/// Waits until n1 is ready. A new node serves root a moment before it serves other users.
pub async fn wait_until_ready(cluster: &Cluster) {
    eventually("n1 is ready", async || {
        let reply = cluster.http(1).get("/readyz").await;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    })
    .await;
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

pub fn bearer(token: &str) -> String {
    format!("Bearer {token}")
}
