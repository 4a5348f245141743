//! The client falls back to its seeds while the names of the members lead to old addresses.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use starling_client::{Client, ClientError};
use starling_proto::data::RequestError;
use starling_proto::hello::{self, Hello, HelloError, HelloRefused, ServerHello};
use starling_proto::network::{BoxedStream, Network, Tcp};

use crate::bulk::{Answer, Call};
use crate::node::{MockNode, layout, listener, member, view};

const SEED: &str = "service.test:1";
/// Too short to wait for each member in turn.
const TIMEOUT: Duration = Duration::from_secs(20);
const MEMBERS: u64 = 40;

/// Where a name leads.
#[derive(Debug, Clone, Copy)]
enum Destination {
    Node,
    ClosedPort,
    BlackHole,
    OtherCluster,
}

/// Leads all names to one mock node, without asking DNS.
struct Names {
    node: String,
    seed: Destination,
    members: Mutex<Destination>,
}

impl Network for Names {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        unreachable!("the client calls `open`")
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        let destination = if address == SEED { self.seed } else { *self.members.lock().unwrap() };
        async move {
            match destination {
                Destination::ClosedPort => Err(HelloError::Unreachable(io::ErrorKind::ConnectionRefused.into())),
                Destination::BlackHole => std::future::pending().await,
                Destination::OtherCluster if hello.cluster.is_some() => {
                    Err(HelloError::NotWelcome(HelloRefused::OtherCluster(None)))
                }
                Destination::Node | Destination::OtherCluster => Tcp.open(&self.node, hello).await,
            }
        }
        .boxed()
    }
}

/// The script also gets the number of connections so far.
async fn connect(seed: Destination, members: Destination, script: fn(usize, Call) -> Answer) -> (Client, Arc<Names>) {
    let layout = layout((1..=MEMBERS).map(|number| member(number, format!("n{number}.test:1"))).collect());
    let ((listener, node), connections) = (listener().await, Arc::new(AtomicUsize::new(0)));
    let mock = MockNode { connections: Arc::clone(&connections), ..MockNode::new(view(layout)) };
    let script = move |call: Call| script(connections.load(Ordering::Relaxed), call);
    tokio::spawn(MockNode { script: Some(Arc::new(script)), ..mock }.serve(listener));
    let names = Arc::new(Names { node, seed, members: Mutex::new(members) });
    (Client::builder([SEED]).network(names.clone()).timeout(TIMEOUT).connect().await.unwrap(), names)
}

fn succeed(_: usize, call: Call) -> Answer {
    Some(Ok(vec![Ok(()); call.keys.len()]))
}

#[tokio::test]
async fn single_bulk_and_lock_requests_reach_the_seed() {
    for stale in [Destination::ClosedPort, Destination::BlackHole, Destination::OtherCluster] {
        let client = || connect(Destination::Node, stale, succeed).map(|(client, _)| client);
        let (single, bulk) = (client().await.bucket("b").unwrap(), client().await.bucket("b").unwrap());
        let locks = client().await.locks("b").unwrap();
        let (single, bulk, lock) = tokio::join!(
            // The retry budget would not pay for so many requests.
            try_join_all((0..50).map(|_| single.put("k", "v").send())),
            bulk.put_many((0..50).map(|key| (format!("k{key}"), "v"))).into_future(),
            locks.try_acquire("k", "me", TIMEOUT),
        );
        lock.unwrap();
        for stored in single.unwrap().into_iter().chain(bulk.into_iter().map(Result::unwrap)) {
            assert_eq!(stored.via(), SEED, "{stale:?}");
        }
    }
}

#[tokio::test]
async fn requests_return_to_the_members_once_their_names_are_current() {
    let (client, names) = connect(Destination::Node, Destination::ClosedPort, succeed).await;
    let bucket = client.bucket("b").unwrap();
    for _ in 0..=MEMBERS {
        assert_eq!(bucket.get("k").await.unwrap().via(), SEED);
    }
    *names.members.lock().unwrap() = Destination::Node;
    let returned = async {
        while bucket.get("k").await.unwrap().via() == SEED {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, returned).await.unwrap();
}

#[tokio::test]
async fn a_seed_is_dialled_again_if_its_node_does_not_serve() {
    // The first connection fetches the layout, and the second connection leads to a drained node.
    let script = |connections: usize, call: Call| match connections {
        ..=2 => Some(Err(RequestError::NotServing("it is being drained".to_owned()))),
        _ => succeed(connections, call),
    };
    let (client, _) = connect(Destination::Node, Destination::ClosedPort, script).await;
    assert_eq!(client.bucket("b").unwrap().get("k").await.unwrap().via(), SEED);
}

#[tokio::test]
async fn a_seed_of_another_cluster_gets_no_write() {
    let (client, _) = connect(Destination::OtherCluster, Destination::ClosedPort, succeed).await;
    let error = client.bucket("b").unwrap().put("k", "v").await.unwrap_err();
    assert!(matches!(error, ClientError::RetriesSpent { .. }), "{error}");
}

#[tokio::test]
async fn a_new_client_dials_its_only_seed_again_if_that_node_is_stopping() {
    let (listener, seed) = listener().await;
    let node = MockNode::new(view(layout(vec![member(1, seed.clone())])));
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        hello::accept(&mut stream).await.unwrap();
        hello::answer(&mut stream, &Err(HelloRefused::Stopping)).await.unwrap();
        node.serve(listener).await;
    });
    Client::builder([seed]).timeout(TIMEOUT).connect().await.unwrap();
}
