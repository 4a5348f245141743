//! Opens and accepts connections.
//!
//! Code that dials takes a [`Network`], and code that accepts takes a [`Listener`]; everything above them sees only
//! byte streams. In production both are TCP. The simulator has its own implementations, and `starling-security` wraps a
//! network in TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

use crate::hello::{self, Hello, HelloError, ServerHello};

/// Connections that may wait to be accepted. The kernel caps this at `net.core.somaxconn`, 4,096 by default.
const BACKLOG: u32 = 4096;
/// The kernel closes a connection after this time without an acknowledgement from the other side. This frees the
/// resources that a server holds for a dead connection. The calling side notices sooner (`liveness.rs`).
const DEAD_AFTER: Duration = Duration::from_secs(20);
/// The most unsent bytes that the kernel buffers for a socket. With the default of several megabytes, a caller would
/// not see the progress of an upload (`transfer_clock.rs`).
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 128 << 10;
/// An idle connection gets TCP keepalive probes after this time, and then at this interval.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The next address of a host is tried if the previous address has not answered for this long.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// A byte stream that can carry a connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for S {}

pub type BoxedStream = Box<dyn ByteStream>;

/// Opens connections.
pub trait Network: Send + Sync + 'static {
    /// Connects to an address (`host:port`). There is no timeout here: the caller sets one.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>>;

    /// Connects and performs the handshake. A network with TLS also logs in, and checks the hello reply against the
    /// other side's certificate. A wrapper around another network must therefore delegate this method.
    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        async move {
            let mut stream = self.connect(address).await.map_err(HelloError::Unreachable)?;
            let answer = hello::dial(&mut stream, hello).await?;
            Ok((stream, answer))
        }
        .boxed()
    }

    /// The time that [`Network::open`] may need beyond a plain handshake. [`dial`] adds it to its limit.
    fn extra_time(&self) -> Duration {
        Duration::ZERO
    }

    /// A handle to this network, used to reconnect after the login of a connection has ended. None if the network has
    /// no login that can be renewed.
    fn for_new_login(&self) -> Option<Arc<dyn Network>> {
        None
    }
}

/// Accepts connections.
pub trait Listener: Send + 'static {
    /// Waits for the next connection. Dropping the future loses no connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedStream>>;

    /// Like [`Listener::accept`], with the address of the other side if it is known.
    fn accept_from(&mut self) -> BoxFuture<'_, io::Result<(BoxedStream, Option<SocketAddr>)>> {
        self.accept().map_ok(|stream| (stream, None)).boxed()
    }
}

/// TCP, as the operating system provides it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tcp;

impl Network for Tcp {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move {
            let hosts: Vec<SocketAddr> = lookup_host(address).await.map_err(unknown_host)?.collect();
            let stream = connect_to_first(&hosts, TcpStream::connect).await?;
            #[cfg(target_os = "linux")]
            SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES)?;
            with_options(stream, DEAD_AFTER)
        }
        .boxed()
    }
}

impl Tcp {
    /// Listens with a long backlog, for many clients that connect at once. The standard library's backlog is 128. When
    /// it is full, Linux answers with SYN cookies and forgets the connection, and a client that waits for the server to
    /// speak first waits forever.
    ///
    /// # Errors
    /// The address is in use, or does not belong to this machine.
    pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // A restarted node can bind its port although connections of its last run are still in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    }

    /// Waits for the next connection. Linux closes it after `dead_after` without an acknowledgement. That also ends the
    /// connection of a live client whose receive buffer stays full for so long (tcp(7), `TCP_USER_TIMEOUT`).
    ///
    /// # Errors
    /// The process is out of file descriptors or memory.
    pub async fn accept(listener: &TcpListener, dead_after: Duration) -> io::Result<(BoxedStream, SocketAddr)> {
        loop {
            let (stream, from) = TcpListener::accept(listener).await?;
            // If this fails, the connection is already closed.
            if let Ok(stream) = with_options(stream, dead_after) {
                return Ok((stream, from));
            }
        }
    }
}

impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedStream>> {
        self.accept_from().map_ok(|(stream, _from)| stream).boxed()
    }

    fn accept_from(&mut self) -> BoxFuture<'_, io::Result<(BoxedStream, Option<SocketAddr>)>> {
        Tcp::accept(self, DEAD_AFTER).map_ok(|(stream, from)| (stream, Some(from))).boxed()
    }
}

/// Connects to whichever address of a host answers first. The next address is tried when an attempt fails or is slow,
/// because a name may have IPv6 addresses that this machine cannot reach (RFC 8305).
///
/// # Errors
/// The error of the last attempt, or an error that the host has no address.
pub async fn connect_to_first<S, F>(hosts: &[SocketAddr], connect: impl Fn(SocketAddr) -> F) -> io::Result<S>
where
    F: Future<Output = io::Result<S>>,
{
    let (mut waiting, mut attempts) = (hosts.iter(), FuturesUnordered::new());
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "its name has no address");
    loop {
        match waiting.next() {
            Some(host) => attempts.push(connect(*host)),
            None if attempts.is_empty() => return Err(failure),
            None => {}
        }
        let patience = if waiting.len() > 0 { NEXT_ADDRESS_AFTER } else { Duration::MAX };
        match tokio::time::timeout(patience, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) | Err(_) => {}
        }
    }
}

/// Explains a failed name lookup. Container networks remove the name of a stopped container.
fn unknown_host(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::InvalidInput {
        return error;
    }
    io::Error::new(error.kind(), format!("its name cannot be resolved; a stopped container has none ({error})"))
}

/// Turns off Nagle's algorithm, because somebody waits for each message. Also sets the timeouts by which the kernel
/// notices a dead connection. Without them, that takes 15 minutes if data was sent, and never happens otherwise.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
fn with_options(stream: TcpStream, dead_after: Duration) -> io::Result<BoxedStream> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(&stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(dead_after))?;
    Ok(Box::new(stream))
}

/// Opens a connection and performs the handshake.
///
/// # Errors
/// [`HelloError`] if the node cannot be reached, refuses, or takes longer than `within`.
pub async fn dial(
    network: &dyn Network,
    address: &str,
    hello: &Hello,
    within: Duration,
) -> Result<(BoxedStream, ServerHello), HelloError> {
    let within = within.saturating_add(network.extra_time());
    tokio::time::timeout(within, network.open(address, hello)).await.unwrap_or(Err(HelloError::TimedOut))
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn addresses_that_fail_or_are_silent_hold_up_no_connection() {
        let hosts: Vec<SocketAddr> = ["[2001:db8::1]:1", "[2001:db8::2]:1", "10.0.0.1:1", "10.0.0.2:1"]
            .map(|host| host.parse().unwrap())
            .to_vec();
        let connect = |host: SocketAddr| async move {
            match host.to_string().as_str() {
                "[2001:db8::1]:1" => std::future::pending().await,
                "[2001:db8::2]:1" => Err(io::ErrorKind::NetworkUnreachable.into()),
                _ => Ok(host),
            }
        };
        let begun = tokio::time::Instant::now();
        assert_eq!(connect_to_first(&hosts, connect).await.unwrap(), hosts[2]);
        assert!(begun.elapsed() < 2 * NEXT_ADDRESS_AFTER, "{:?}", begun.elapsed());
        let refused = connect_to_first(&hosts[1..2], connect).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::NetworkUnreachable);
        assert!(connect_to_first(&[], connect).await.is_err());
    }

    #[tokio::test]
    async fn five_hundred_silent_clients_that_connect_at_once_are_all_accepted() {
        let mut listener = Tcp::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let silent = join_all((0..500).map(|_| TcpStream::connect(address))).await;
        assert!(silent.iter().all(Result::is_ok));
        for accepted in 0..silent.len() {
            let next = tokio::time::timeout(Duration::from_secs(20), Listener::accept(&mut listener)).await;
            assert!(next.is_ok(), "{accepted} of {} were accepted", silent.len());
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_kernel_probes_an_idle_connection_and_closes_a_dead_one() {
        let listener = Tcp::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = SockRef::from(&stream).try_clone().unwrap();
        let _stream = with_options(stream, DEAD_AFTER).unwrap();
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), PROBE_INTERVAL);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(DEAD_AFTER));
    }
}
