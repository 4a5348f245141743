//! Faults of the first node. They are never healed, because each trial has a new cluster.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use clap::ValueEnum;
use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use starling_client::ControlClient;
use starling_proto::control::InjectedFaults;
use starling_proto::network::{BoxedStream, Network, Tcp};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{CALL_LIMIT, StarlingCluster};

/// The sync time of a slow disk: about a hundred times that of an SSD.
pub const SLOW_SYNC: Duration = Duration::from_millis(25);
/// The sync time of a hanging disk, which is longer than any trial.
const HANGING_SYNC: Duration = Duration::from_secs(600);
/// A node ends an injected fault after ten seconds, unless the fault is renewed.
const RENEWAL: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Fault {
    None,
    Frozen,
    CutOff,
    HangingDisk,
    SlowDisk,
}

/// The network of the Rust client. After a cut, all traffic to and from one address is lost, without a reset.
pub struct ClientNetwork {
    faulty_address: String,
    is_cut: Arc<AtomicBool>,
}

struct CuttableStream {
    stream: BoxedStream,
    is_cut: Arc<AtomicBool>,
}

impl Fault {
    pub fn text(self) -> &'static str {
        match self {
            Fault::None => "healthy",
            Fault::Frozen => "frozen",
            Fault::CutOff => "cut off",
            Fault::HangingDisk => "hanging disk",
            Fault::SlowDisk => "slow disk",
        }
    }
}

impl StarlingCluster {
    /// Injects a fault. Renews a fault that would expire, until the future is dropped.
    pub async fn keep_faulty(&self, fault: Fault) -> anyhow::Result<()> {
        let disk = |slow_disk| vec![InjectedFaults { slow_disk, ..InjectedFaults::default() }];
        let by_node = match fault {
            Fault::None => return Ok(()),
            Fault::Frozen => return Ok(self.nodes().pause(1)?),
            Fault::CutOff => {
                self.network.is_cut.store(true, Ordering::Relaxed);
                self.cut_first_from(&self.addresses[1..])
            }
            Fault::HangingDisk => disk(HANGING_SYNC),
            Fault::SlowDisk => disk(SLOW_SYNC),
        };
        self.keep_injecting(by_node).await
    }

    /// The faults of each node. Both ends of a link need the fault, because each node dials the other.
    pub(super) fn cut_first_from(&self, next: &[String]) -> Vec<InjectedFaults> {
        let cut = |from: &[String]| InjectedFaults { cut_from: from.iter().cloned().collect(), ..Default::default() };
        [cut(next)].into_iter().chain(next.iter().map(|_| cut(&self.addresses[..1]))).collect()
    }

    pub(super) async fn keep_injecting(&self, by_node: Vec<InjectedFaults>) -> anyhow::Result<()> {
        loop {
            try_join_all(self.addresses.iter().zip(&by_node).map(|(address, faults)| inject(address, faults))).await?;
            tokio::time::sleep(RENEWAL).await;
        }
    }
}

async fn inject(address: &str, faults: &InjectedFaults) -> anyhow::Result<()> {
    ControlClient::connect(address).await?.inject_faults(Some(faults.clone()), CALL_LIMIT).await?;
    Ok(())
}

impl ClientNetwork {
    pub fn new(faulty_address: String) -> ClientNetwork {
        ClientNetwork { faulty_address, is_cut: Arc::default() }
    }
}

impl Network for ClientNetwork {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move {
            let stream = Tcp.connect(address).await?;
            if address != self.faulty_address {
                return Ok(stream);
            }
            Ok(Box::new(CuttableStream { stream, is_cut: Arc::clone(&self.is_cut) }) as BoxedStream)
        }
        .boxed()
    }
}

impl AsyncRead for CuttableStream {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.is_cut.load(Ordering::Relaxed) {
            // No waker is needed, because the cut never ends.
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(task, buffer)
    }
}

impl AsyncWrite for CuttableStream {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.is_cut.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.stream).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(task)
    }
}
