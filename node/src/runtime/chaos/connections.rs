//! Connections that are slow, cut or silenced.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_proto::control::{LostTraffic, SilencedConnections};
use starling_proto::network::{BoxedStream, ByteStream, Network};
use starling_proto::zone_delays::until_due;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadBuf};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::Chaos;

/// The largest chunk that a connection carries, and how many chunks may be delayed at once in each direction. Together
/// they allow 10,000 chunks a second at a delay of 100 ms.
const BUFFER_BYTES: usize = 64 << 10;
const MAX_DELAYED: usize = 1000;

pub(super) struct FaultyNetwork {
    pub network: Arc<dyn Network>,
    pub chaos: Arc<Chaos>,
}

impl Network for FaultyNetwork {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move {
            tokio::time::sleep(self.chaos.delay(address)).await;
            self.chaos.wait_until_connected(address).await;
            let far = self.network.connect(address).await?;
            let (near, passing) = tokio::io::duplex(BUFFER_BYTES);
            let pumping =
                pump(far, passing, Arc::clone(&self.chaos), address.to_owned(), self.chaos.silenced.subscribe());
            Ok(Box::new(FaultyStream { near, _pump: AbortOnDropHandle::new(tokio::spawn(pumping)) }) as BoxedStream)
        }
        .boxed()
    }
}

/// This node's end of a faulty connection. Dropping it loses the chunks that are still delayed, as when a process dies.
struct FaultyStream {
    near: DuplexStream,
    _pump: AbortOnDropHandle<()>,
}

/// Copies in both directions until either side ends.
async fn pump(far: impl ByteStream, near: DuplexStream, chaos: Arc<Chaos>, address: String, silenced: Silenced) {
    let (mut from_far, mut to_far) = tokio::io::split(far);
    let (mut from_near, mut to_near) = tokio::io::split(near);
    let answers = carry_until(
        is_silenced(silenced.clone(), &address, true),
        carry(&mut from_far, &mut to_near, &chaos, &address),
    );
    let requests =
        carry_until(is_silenced(silenced, &address, false), carry(&mut from_near, &mut to_far, &chaos, &address));
    // After an error the connection is closed, so both ends notice.
    tokio::select! {
        _ = answers => {}
        _ = requests => {}
    }
}

/// Runs `carry` until the direction is silenced. After that, the connection stays open but carries nothing.
async fn carry_until<T>(silenced: impl Future<Output = ()>, carry: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        () = silenced => std::future::pending().await,
        ended = carry => ended,
    }
}

type Silenced = watch::Receiver<Option<SilencedConnections>>;

/// Returns when this direction of a connection to that address is silenced.
async fn is_silenced(mut silenced: Silenced, address: &str, is_answer: bool) {
    while silenced.changed().await.is_ok() {
        let concerns = |connections: &SilencedConnections| {
            connections.to.contains(address) && (connections.lost == LostTraffic::All || is_answer)
        };
        if silenced.borrow_and_update().as_ref().is_some_and(concerns) {
            return;
        }
    }
    std::future::pending().await
}

/// Copies one direction. Chunks keep their order, and their delays overlap.
async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    chaos: &Chaos,
    address: &str,
) -> io::Result<()> {
    let one_way = chaos.round_trips.get().map_or(Duration::ZERO, |round_trip_to| round_trip_to(address) / 2);
    let (sender, mut delayed) = mpsc::channel::<(Instant, Bytes)>(MAX_DELAYED);
    let send = async move {
        let mut buffer = BytesMut::new();
        loop {
            // Small chunks share a buffer. Allocate a new buffer only when this one is nearly full.
            if buffer.capacity() < BUFFER_BYTES / 16 {
                buffer.reserve(BUFFER_BYTES);
            }
            let count = from.read_buf(&mut buffer).await?;
            let due = Instant::now() + one_way + chaos.delay(address);
            if sender.send((due, buffer.split().freeze())).await.is_err() || count == 0 {
                return Ok(());
            }
        }
    };
    let receive = async {
        while let Some((due, sent)) = delayed.recv().await {
            until_due(due).await;
            chaos.wait_until_connected(address).await;
            if sent.is_empty() {
                return to.shutdown().await;
            }
            to.write_all(&sent).await?;
        }
        Ok(())
    };
    tokio::try_join!(send, receive).map(drop)
}

impl AsyncRead for FaultyStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.near).poll_read(context, buffer)
    }
}

impl AsyncWrite for FaultyStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.near).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.near).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.near).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use starling_proto::control::{InjectedFaults, LinkFault};
    use starling_proto::network::Tcp;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_silenced_connection_stays_open_and_new_ones_work() {
        let (chaos, listener) = (Arc::new(Chaos::default()), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_addr().unwrap().to_string();
        let network = chaos.network(Arc::new(Tcp));
        for lost in [LostTraffic::All, LostTraffic::Answers] {
            let mut old = network.connect(&address).await.unwrap();
            let (mut far, _) = listener.accept().await.unwrap();
            chaos.silence(SilencedConnections { to: BTreeSet::from([address.clone()]), lost });
            old.write_all(b"request").await.unwrap();
            far.write_all(b"answer").await.unwrap();
            let mut received = [0; 6];
            let limit = Duration::from_millis(100);
            assert!(tokio::time::timeout(limit, old.read_exact(&mut received)).await.is_err());
            let has_arrived = tokio::time::timeout(limit, far.read_exact(&mut received)).await.is_ok();
            assert_eq!(has_arrived, lost == LostTraffic::Answers);

            let mut new = network.connect(&address).await.unwrap();
            listener.accept().await.unwrap().0.write_all(b"answer").await.unwrap();
            new.read_exact(&mut received).await.unwrap();
            assert_eq!(&received, b"answer");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_delays_of_many_pieces_overlap() {
        let chaos = Chaos::default();
        let delay = Duration::from_secs(1);
        chaos.set(InjectedFaults {
            ways: [("n2:7401".to_owned(), LinkFault { delay, loss: 0 })].into(),
            ..InjectedFaults::default()
        });
        let (sent, mut received) = (vec![7; 10 * BUFFER_BYTES], Vec::new());
        let began = Instant::now();
        carry(&sent[..], &mut received, &chaos, "n2:7401").await.unwrap();
        assert!(received == sent && began.elapsed() < delay * 2, "{:?}", began.elapsed());
    }
}
