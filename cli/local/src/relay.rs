//! A stand-in for the WAN and the load balancer in front of a region. It delays, cuts and counts the traffic of links.
//!
//! The nodes know only the relay's address. So they need no `--chaos`, and the delay outlasts their restarts.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use starling_proto::zone_delays::until_due;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::error::{LocalError, failed};

const CHUNK_BYTES: usize = 64 << 10;
/// The most bytes and chunks in flight in one direction of a connection. At either limit, the sender waits. With a round
/// trip of 80 ms, they allow 800 MiB/s and 400,000 chunks a second.
const WINDOW_BYTES: usize = 32 << 20;
const WINDOW_CHUNKS: usize = 16 << 10;
/// Further connections are closed at once.
const MAX_CONNECTIONS: usize = 256;
/// The pause after a failed accept, which mostly means that the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Passes each connection on to the next node that accepts it. Dropping the relay closes all its connections.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    wire: Arc<Wire>,
    _accepting: JoinSet<()>,
}

#[derive(Debug)]
struct Wire {
    round_trip: Duration,
    is_cut: watch::Sender<bool>,
    bytes: AtomicU64,
}

impl Relay {
    /// Listens on this port of 127.0.0.1, or on any free port if `port` is 0. `nodes` are `host:port`.
    ///
    /// # Errors
    /// The port is not free.
    pub async fn start(port: u16, nodes: Vec<String>, round_trip: Duration) -> Result<Relay, LocalError> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = listener.map_err(failed(format!("listen on port {port}")))?;
        let address = listener.local_addr().map_err(failed("find the port of a relay"))?;
        let wire = Arc::new(Wire { round_trip, is_cut: watch::Sender::new(false), bytes: AtomicU64::new(0) });
        let mut accepting = JoinSet::new();
        accepting.spawn(accept(listener, nodes, Arc::clone(&wire)));
        Ok(Relay { address, wire, _accepting: accepting })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// During a cut, open connections deliver nothing, not even the bytes in flight. New connections are closed.
    pub fn set_cut(&self, is_cut: bool) {
        self.wire.is_cut.send_replace(is_cut);
    }

    /// The TCP payload that has entered the relay, in both directions.
    pub fn bytes(&self) -> u64 {
        self.wire.bytes.load(Ordering::Relaxed)
    }
}

async fn accept(listener: TcpListener, mut nodes: Vec<String>, wire: Arc<Wire>) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((caller, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < MAX_CONNECTIONS && !nodes.is_empty() {
            connections.spawn(Arc::clone(&wire).connect(caller, nodes.clone()));
            nodes.rotate_left(1);
        }
    }
}

impl Wire {
    async fn connect(self: Arc<Wire>, mut caller: TcpStream, nodes: Vec<String>) -> io::Result<()> {
        // TCP's handshake takes one round trip.
        sleep(self.round_trip).await;
        if *self.is_cut.borrow() {
            return Ok(());
        }
        let mut node = dial_any(&nodes).await?;
        caller.set_nodelay(true)?;
        node.set_nodelay(true)?;
        let ((from_caller, to_caller), (from_node, to_node)) = (caller.split(), node.split());
        tokio::try_join!(self.carry(from_caller, to_node), self.carry(from_node, to_caller)).map(drop)
    }

    /// Copies one direction. Chunks keep their order, and their delays overlap. An empty chunk ends the stream.
    async fn carry(&self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
        let (sender, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(WINDOW_CHUNKS);
        let (window, mut is_cut) = (Semaphore::new(WINDOW_BYTES), self.is_cut.subscribe());
        let send = async {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                // A reset travels like the end of the stream, so that it does not cross a cut.
                let count = from.read(&mut buffer).await.unwrap_or(0);
                self.bytes.fetch_add(count as u64, Ordering::Relaxed);
                window.acquire_many(count as u32).await.expect("the window is never closed").forget();
                let chunk = (Instant::now() + self.round_trip / 2, buffer[..count].to_vec());
                if sender.send(chunk).await.is_err() || count == 0 {
                    return Ok::<(), io::Error>(());
                }
            }
        };
        let deliver = async {
            while let Some((due, chunk)) = in_flight.recv().await {
                until_due(due).await;
                // The wait cannot fail, because `self` keeps the sender alive.
                drop(is_cut.wait_for(|is_cut| !*is_cut).await);
                if chunk.is_empty() {
                    break;
                }
                to.write_all(&chunk).await?;
                window.add_permits(chunk.len());
            }
            to.shutdown().await
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}

async fn dial_any(nodes: &[String]) -> io::Result<TcpStream> {
    for node in nodes {
        if let Ok(stream) = TcpStream::connect(node.as_str()).await {
            return Ok(stream);
        }
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_secs(2);

    fn wire(is_cut: bool) -> Wire {
        Wire { round_trip: ROUND_TRIP, is_cut: watch::Sender::new(is_cut), bytes: AtomicU64::new(0) }
    }

    #[tokio::test(start_paused = true)]
    async fn many_chunks_are_counted_and_take_half_a_round_trip_together() {
        let (wire, began) = (wire(false), Instant::now());
        let (sent, mut received) = (vec![7_u8; 10 * CHUNK_BYTES], Vec::<u8>::new());
        wire.carry(&sent[..], &mut received).await.unwrap();
        assert!(received == sent && (ROUND_TRIP / 2..ROUND_TRIP).contains(&began.elapsed()));
        assert_eq!(wire.bytes.into_inner(), sent.len() as u64);
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_wait_for_the_end_of_a_cut() {
        let (wire, mut received) = (wire(true), Vec::<u8>::new());
        let mut carrying = Box::pin(wire.carry(&b"held"[..], &mut received));
        assert!(tokio::time::timeout(ROUND_TRIP * 10, &mut carrying).await.is_err());
        wire.is_cut.send_replace(false);
        carrying.await.unwrap();
        assert_eq!(received, b"held");
    }
}
