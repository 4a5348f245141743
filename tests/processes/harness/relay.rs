//! A relay between the nodes, with which a test can partition the network, or silently drop (*forget*) open
//! connections.
//!
//! Each node advertises a port of the relay, which forwards TCP and UDP to the node. The relay knows the sender: nodes
//! identify themselves in the handshake, and send gossip from their own port. During a partition, the relay holds back
//! bytes of TCP connections and drops datagrams, as a real network does. Clients do not identify themselves, and are
//! always connected.
//!
//! A forgotten connection stays open at both ends, and nothing arrives any more: a firewall or a NAT device does that when
//! it restarts. New connections work.
//!
//! The relay can also lose most of the requests to a node, as an overloaded network does. TCP would send them again; here
//! they stay lost, so the node looks as if it did not answer.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_proto::hello::{self, MAX_HELLO_BYTES};
use starling_proto::network::{BoxedStream, Network, Tcp};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

const BUFFER_BYTES: usize = 64 << 10;
/// How many ports are tried to find one that is free for both TCP and UDP.
const TRIES: usize = 100;

/// One of every this many requests to a lossy node is delivered.
const ARRIVES: usize = 10;

/// The nodes on one side of the partition; all others are on the other side. Empty if there is no partition.
type Side = BTreeSet<usize>;

/// Which open connections the relay forgets, and in which directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Forgotten {
    pub connections: Connections,
    pub ways: Ways,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connections {
    BetweenNodes,
    OfClients,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ways {
    Both,
    /// Requests still arrive, but their answers do not.
    Answers,
}

pub(crate) struct Relay {
    /// The address that the relay listens on for each node.
    addresses: Vec<SocketAddr>,
    side: watch::Sender<Side>,
    forgotten: watch::Sender<Option<Forgotten>>,
    /// The node that loses most requests from other nodes.
    lossy: watch::Sender<Option<usize>>,
    /// A pair of nodes: the first node's connections to the second are refused.
    refused: watch::Sender<Option<(usize, usize)>>,
    /// The relay's tasks, which stop when it is dropped.
    _tasks: JoinSet<()>,
}

/// One direction of the traffic between two nodes.
#[derive(Clone)]
struct Link {
    /// The sending node, or `None` for a client.
    from: Option<usize>,
    to: usize,
    side: watch::Receiver<Side>,
    forgotten: watch::Receiver<Option<Forgotten>>,
    lossy: watch::Receiver<Option<usize>>,
    refused: watch::Receiver<Option<(usize, usize)>>,
}

impl Relay {
    /// Starts a relay for the nodes at these addresses.
    pub async fn start(nodes: Vec<SocketAddr>) -> Relay {
        let (side, forgotten) = (watch::Sender::new(Side::new()), watch::Sender::new(None));
        let (lossy, refused) = (watch::Sender::new(None), watch::Sender::new(None));
        let (mut tasks, mut addresses, mut sockets, mut listeners) = (JoinSet::new(), vec![], vec![], vec![]);
        for _ in &nodes {
            let (listener, socket) = bind_port().await;
            addresses.push(listener.local_addr().unwrap());
            listeners.push(listener);
            sockets.push(socket);
        }
        let (nodes, sockets): (Arc<[SocketAddr]>, Arc<[UdpSocket]>) = (nodes.into(), sockets.into());
        for (index, listener) in listeners.into_iter().enumerate() {
            let link = Link {
                from: None,
                to: index + 1,
                side: side.subscribe(),
                forgotten: forgotten.subscribe(),
                lossy: lossy.subscribe(),
                refused: refused.subscribe(),
            };
            tasks.spawn(accept(listener, nodes[index], link.clone()));
            tasks.spawn(pass_datagrams(Arc::clone(&nodes), Arc::clone(&sockets), link));
        }
        Relay { addresses, side, forgotten, lossy, refused, _tasks: tasks }
    }

    pub fn address(&self, index: usize) -> SocketAddr {
        self.addresses[index - 1]
    }

    /// The addresses of all nodes, for the flag `--seeds`.
    pub fn seeds(&self) -> String {
        self.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    /// Partitions the network between these nodes and all others.
    pub fn cut(&self, side: &[usize]) {
        self.side.send_replace(side.iter().copied().collect());
    }

    pub fn heal(&self) {
        self.side.send_replace(Side::new());
    }

    /// Forgets the connections that are open now.
    pub fn forget(&self, forgotten: Forgotten) {
        self.forgotten.send_replace(Some(forgotten));
    }

    /// Loses most of the requests that other nodes send to this one from now on. Gossip and clients are not affected.
    pub fn lose_requests_to(&self, node: usize) {
        self.lossy.send_replace(Some(node));
    }

    pub fn refuse_connections(&self, way: Option<(usize, usize)>) {
        self.refused.send_replace(way);
    }

    /// The network of a client that can reach only these nodes.
    pub fn network_of(&self, side: &[usize]) -> Arc<dyn Network> {
        Arc::new(OneSide(side.iter().map(|index| self.address(*index).to_string()).collect()))
    }
}

impl Link {
    fn is_open_in(&self, side: &Side) -> bool {
        self.from.is_none_or(|from| side.contains(&from) == side.contains(&self.to))
    }

    fn is_open(&self) -> bool {
        self.is_open_in(&self.side.borrow())
    }

    /// Whether the request with this number is lost.
    fn loses(&self, number: usize) -> bool {
        self.from.is_some() && *self.lossy.borrow() == Some(self.to) && !number.is_multiple_of(ARRIVES)
    }

    /// Waits until the link is open. Never returns if the relay has ended.
    async fn opened(&mut self) {
        let link = self.clone();
        if self.side.wait_for(|side| link.is_open_in(side)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns when the relay forgets this direction of the connection.
    async fn forgotten(&mut self, is_answer: bool) {
        let from_node = self.from.is_some();
        while self.forgotten.changed().await.is_ok() {
            let Some(Forgotten { connections, ways }) = *self.forgotten.borrow_and_update() else { continue };
            if (connections == Connections::BetweenNodes) == from_node && (ways == Ways::Both || is_answer) {
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}

struct OneSide(BTreeSet<String>);

impl Network for OneSide {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        if self.0.contains(address) {
            return Tcp.connect(address);
        }
        async { Err(io::ErrorKind::HostUnreachable.into()) }.boxed()
    }
}

/// Binds one port for both TCP and UDP.
async fn bind_port() -> (TcpListener, UdpSocket) {
    for _ in 0..TRIES {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(socket) = UdpSocket::bind(listener.local_addr().unwrap()).await {
            return (listener, socket);
        }
    }
    panic!("no port is free for both TCP and UDP");
}

async fn accept(listener: TcpListener, node: SocketAddr, link: Link) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(pass_connection(stream, node, link.clone()).map(drop));
        while connections.try_join_next().is_some() {}
    }
}

async fn pass_connection(mut dialler: TcpStream, node: SocketAddr, mut link: Link) -> io::Result<()> {
    // A new connection is affected only by later calls of `forget`.
    link.forgotten.mark_unchanged();
    let mut copied = Copied { stream: &mut dialler, bytes: Vec::new() };
    let Ok(hello) = hello::accept(&mut copied).await else { return Ok(()) };
    let bytes = copied.bytes;
    link.from = hello.from.map(|from| number(from.name.as_str()));
    if link.from.is_some_and(|from| *link.refused.borrow() == Some((from, link.to))) {
        return Ok(());
    }
    link.opened().await;
    let mut acceptor = TcpStream::connect(node).await?;
    dialler.set_nodelay(true)?;
    acceptor.set_nodelay(true)?;
    acceptor.write_all(&bytes).await?;
    let (from_dialler, to_dialler) = dialler.into_split();
    let (from_acceptor, to_acceptor) = acceptor.into_split();
    // A partition holds back both directions, so both use the same link.
    tokio::select! {
        ended = until_forgotten(pump_requests(from_dialler, to_acceptor, link.clone()), link.clone(), false) => ended,
        ended = until_forgotten(pump(from_acceptor, to_dialler, link.clone()), link, true) => ended,
    }
}

/// A forgotten direction carries nothing any more, not even the end of the connection.
async fn until_forgotten(
    pump: impl Future<Output = io::Result<()>>,
    mut link: Link,
    is_answer: bool,
) -> io::Result<()> {
    // Pin the pump here so that it outlives the `select!`, because dropping it would close the connection.
    let mut pump = pin!(pump);
    tokio::select! {
        biased;
        () = link.forgotten(is_answer) => {}
        ended = &mut pump => return ended,
    }
    std::future::pending().await
}

/// Forwards whole messages, so that some can be lost: a 32-bit big-endian length, then that many bytes.
async fn pump_requests(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut link: Link,
) -> io::Result<()> {
    for number in 0.. {
        let Ok(length) = from.read_u32().await else { break };
        let mut message = length.to_be_bytes().to_vec();
        (&mut from).take(length.into()).read_to_end(&mut message).await?;
        link.opened().await;
        if !link.loses(number) {
            to.write_all(&message).await?;
        }
    }
    link.opened().await;
    to.shutdown().await
}

/// Forwards bytes until one side closes the connection.
async fn pump(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, mut link: Link) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        link.opened().await;
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
    }
}

/// Forwards datagrams to one node, from the relay address of their sender.
async fn pass_datagrams(nodes: Arc<[SocketAddr]>, sockets: Arc<[UdpSocket]>, link: Link) {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let Ok((count, from)) = sockets[link.to - 1].recv_from(&mut buffer).await else { continue };
        let Some(index) = nodes.iter().position(|node| *node == from) else { continue };
        if (Link { from: Some(index + 1), ..link.clone() }).is_open() {
            // Ignore the error, which occurs if the node is down.
            drop(sockets[index].send_to(&buffer[..count], nodes[link.to - 1]).await);
        }
    }
}

/// Returns 3 for `n3`.
fn number(name: &str) -> usize {
    name[1..].parse().unwrap()
}

/// Copies all bytes that are read, so that the handshake can be forwarded.
struct Copied<'a> {
    stream: &'a mut TcpStream,
    bytes: Vec<u8>,
}

impl AsyncRead for Copied<'_> {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = std::pin::Pin::new(&mut *self.stream).poll_read(context, buffer);
        let bytes = buffer.filled()[before..].to_vec();
        self.bytes.extend(bytes);
        assert!(self.bytes.len() <= MAX_HELLO_BYTES * 2, "the handshake is too long");
        polled
    }
}
