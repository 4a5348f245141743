//! Binds the gossip socket before chitchat starts, because the announced address contains the bound port.
//!
//! The wrapper also gives a failed bind its own error, and logs an unreachable address only once, where chitchat would
//! warn in every round.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use chitchat::ChitchatEnvelope;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket, Transport};

use crate::error::GossipError;

/// A transport that returns one socket, which is already bound.
pub(crate) struct BoundSocket {
    socket: Mutex<Option<Box<dyn Socket>>>,
    local: SocketAddr,
}

impl BoundSocket {
    pub(crate) async fn bind(transport: &dyn Transport, listen: SocketAddr) -> Result<BoundSocket, GossipError> {
        let failed = |source: anyhow::Error| GossipError::Bind { listen, source: source.into() };
        let socket = transport.open(listen).await.map_err(failed)?;
        let local = socket.local_addr().map_err(failed)?;
        let socket: Box<dyn Socket> = Box::new(QuietSocket { socket, failing: BTreeSet::new() });
        Ok(BoundSocket { socket: Mutex::new(Some(socket)), local })
    }

    pub(crate) fn local(&self) -> SocketAddr {
        self.local
    }
}

#[async_trait::async_trait]
impl Transport for BoundSocket {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let taken = self.socket.lock().unwrap_or_else(PoisonError::into_inner).take();
        taken.ok_or_else(|| anyhow::anyhow!("the gossip socket is already in use"))
    }
}

/// Maximum number of unreachable addresses that are remembered. Failures to reach further addresses are not logged.
const MAX_REPORTED: usize = 1000;

/// A socket that reports only the first of several failures to send to an address. The datagrams count as lost, which
/// gossip survives.
struct QuietSocket {
    socket: Box<dyn Socket>,
    failing: BTreeSet<SocketAddr>,
}

#[async_trait::async_trait]
impl Socket for QuietSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.socket.local_addr()
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        match self.socket.send(to, envelope).await {
            Ok(sent) => {
                self.failing.remove(&to);
                Ok(sent)
            }
            Err(error) => {
                if self.failing.len() < MAX_REPORTED && self.failing.insert(to) {
                    tracing::warn!(%to, error = format!("{error:#}"), "cannot send gossip to this address");
                }
                Ok(SendOutcome { num_bytes_sent: 0 })
            }
        }
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.socket.recv().await
    }
}

#[cfg(test)]
mod tests {
    use chitchat::{ChitchatMessage, ProtocolVersion};

    use super::*;

    /// A socket that cannot send to IPv6 addresses.
    struct Ipv4Socket;

    #[async_trait::async_trait]
    impl Socket for Ipv4Socket {
        fn local_addr(&self) -> anyhow::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 1).into())
        }

        async fn send(&mut self, to: SocketAddr, _: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
            anyhow::ensure!(to.is_ipv4(), "address family not supported");
            Ok(SendOutcome { num_bytes_sent: 1 })
        }

        async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
            std::future::pending().await
        }
    }

    #[tokio::test]
    async fn datagrams_to_an_unreachable_address_are_lost_and_cause_one_warning() {
        let mut socket = QuietSocket { socket: Box::new(Ipv4Socket), failing: BTreeSet::new() };
        let (far, near): (SocketAddr, SocketAddr) = (([0; 16], 1).into(), ([127, 0, 0, 1], 2).into());
        for (to, sent) in [(far, 0), (near, 1), (far, 0)] {
            let envelope = ChitchatEnvelope { version: ProtocolVersion::V1, message: ChitchatMessage::BadCluster };
            assert_eq!(socket.send(to, envelope).await.unwrap().num_bytes_sent, sent);
            assert_eq!(socket.failing, BTreeSet::from([far]), "it was reported, and is not reported again");
        }
    }
}
