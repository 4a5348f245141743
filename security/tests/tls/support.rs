//! Test helpers: a certificate directory, and a server that only performs the TLS handshake, the login and the hello.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::name::NodeName;
use starling_core::wall::WallTime;
use starling_proto::hello::{self, Class, Features, Hello, HelloError, NodeIdentity, ServerHello};
use starling_proto::login::{self, Login};
use starling_proto::network::{BoxedStream, Network};
use starling_security::{
    AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, ClientFiles, ClientTls, Folder, NodeFiles, NodeTls, Port, Subject,
};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// A certificate directory with both CAs, the nodes n1 and n2, and the client alice.
pub struct Certs {
    pub folder: Folder,
    _directory: TempDir,
}

impl Certs {
    pub fn new() -> Certs {
        let directory = tempfile::tempdir().unwrap();
        let folder = Folder::new(directory.path().join("certs"));
        folder.create_authorities(AUTHORITY_LIFETIME).unwrap();
        for node in ["n1", "n2"] {
            folder.create_node(&name(node), &[], CERTIFICATE_LIFETIME).unwrap();
        }
        folder.create_client(&"alice".parse().unwrap(), CERTIFICATE_LIFETIME).unwrap();
        Certs { folder, _directory: directory }
    }

    pub fn files(&self, node: &str) -> NodeFiles {
        self.folder.node_files(&name(node))
    }

    pub fn node(&self, node: &str) -> Arc<NodeTls> {
        NodeTls::load(self.files(node), &name(node)).unwrap()
    }

    pub fn alice(&self) -> ClientTls {
        ClientTls::from_folder(self.folder.path(), "alice").unwrap()
    }

    /// A client that trusts this directory's node CA, and presents the certificate `stem` from the directory `holder`.
    pub fn showing(&self, holder: &Certs, stem: &str) -> ClientTls {
        let file = |end| holder.folder.path().join(format!("{stem}.{end}"));
        let files = ClientFiles { identity: Some((file("crt"), file("key"))), ..self.folder.client_files(None) };
        ClientTls::new(files, Login::Certificate).unwrap()
    }
}

pub struct Acceptor {
    pub address: String,
    outcomes: mpsc::Receiver<Result<Option<Subject>, String>>,
}

impl Acceptor {
    /// Starts a server whose hello claims the node name `claimed`.
    pub async fn start(tls: &Arc<NodeTls>, claimed: &'static str) -> Acceptor {
        Acceptor::start_on(tls, claimed, Port::Native).await
    }

    pub async fn start_on(tls: &Arc<NodeTls>, claimed: &'static str, port: Port) -> Acceptor {
        let (tls, (report, outcomes)) = (Arc::clone(tls), mpsc::channel(16));
        let address = listen(move |stream| {
            let (tls, report) = (Arc::clone(&tls), report.clone());
            async move {
                match tls.accept(stream, port).await {
                    Ok((mut stream, handshake)) => {
                        report.send(Ok(handshake.certified.map(|certified| certified.subject))).await.unwrap();
                        if login::accept(&mut stream).await.is_ok() {
                            login::answer(&mut stream, &Ok(())).await.unwrap();
                            welcome(stream, claimed).await;
                        }
                    }
                    Err(error) => report.send(Err(error.to_string())).await.unwrap(),
                }
            }
        });
        Acceptor { address: address.await, outcomes }
    }

    /// Who the next caller was, or why it was refused.
    pub async fn outcome(&mut self) -> Result<Option<Subject>, String> {
        self.outcomes.recv().await.unwrap()
    }

    /// Connects with `dialer`, and returns the identity that the server saw.
    pub async fn accepts(&mut self, dialer: &dyn Network) -> Option<Subject> {
        open(dialer, &self.address).await.unwrap();
        self.outcome().await.unwrap()
    }

    /// Expects a refusal, and returns the reason seen by the dialer and the reason seen by the server.
    pub async fn refuses(&mut self, dialer: &dyn Network) -> (String, String) {
        let error = open(dialer, &self.address).await.unwrap_err();
        let HelloError::Tls(reason) = error else { panic!("{error:?}") };
        (reason, self.outcome().await.unwrap_err())
    }
}

/// Serves connections on loopback until the test ends, and returns the address.
pub async fn listen<F>(mut serve: impl FnMut(BoxedStream) -> F + Send + 'static) -> String
where
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let stream = listener.accept().await.unwrap().0;
            tokio::spawn(serve(Box::new(stream)));
        }
    });
    address
}

/// Answers a hello, and hangs up on anything else.
pub async fn welcome(mut stream: BoxedStream, claimed: &str) {
    if hello::accept(&mut stream).await.is_ok() {
        let run = Run { directory: DirectoryId(1), counter: 1, nonce: 1 };
        let node = NodeIdentity { node: NodeId(1), name: name(claimed), run };
        let welcome = ServerHello { protocol: 1, cluster: None, node, features: Features::ALL, build: String::new() };
        hello::answer(&mut stream, &Ok(welcome)).await.unwrap();
    }
}

pub async fn open(dialer: &dyn Network, address: &str) -> Result<ServerHello, HelloError> {
    Ok(dialer.open(address, &Hello::of_client(Class::Control, None)).await?.1)
}

pub async fn wait_until_past(end: WallTime) {
    // Validity has a resolution of one second, and includes the last second.
    while now() <= end.after(Duration::from_secs(1)) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub fn now() -> WallTime {
    WallTime(0).after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap())
}

pub fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

pub fn node(text: &str) -> Option<Subject> {
    Some(Subject::Node(name(text)))
}

pub fn user(text: &str) -> Option<Subject> {
    Some(Subject::User(text.parse().unwrap()))
}

#[track_caller]
pub fn assert_says(said: impl ToString, part: &str) {
    let said = said.to_string();
    assert!(said.contains(part), "`{part}` is not in: {said}");
}
