//! The simulated UDP transport for sealed gossip.
//!
//! Only chitchat's own sockets can serialise an envelope. So the envelope stays in the network's [`Envelopes`], and
//! a ticket for it is sealed and sent instead. A node gets the envelope only if the seal lets the ticket through.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use chitchat::ChitchatEnvelope;
use chitchat::transport::{ChannelTransport, Socket, Transport};
use starling_gossip::seal::{Seal, Wire};
use xxhash_rust::xxh3::xxh3_64;

use super::{HostId, NetworkHandle};

/// Maximum number of waiting envelopes. A limit is needed because envelopes of lost datagrams are never claimed. At the
/// limit the oldest envelope is dropped, and its ticket then counts as malformed.
const MAX_ENVELOPES: usize = 4096;

pub struct GossipTransport {
    pub network: NetworkHandle,
    pub seal: Arc<Seal>,
}

#[async_trait]
impl Transport for GossipTransport {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let Some(mut state) = self.network.lock() else { anyhow::bail!("the process has ended") };
        state.host(self.network.host).has_datagram_socket = true;
        Ok(self.seal.socket(DatagramSocket(self.network.clone())))
    }
}

/// The envelopes that were sent and have not been received.
#[derive(Default)]
pub struct Envelopes {
    deposited: u64,
    waiting: BTreeMap<u64, ChitchatEnvelope>,
}

impl Envelopes {
    /// Stores an envelope and returns its ticket. The ticket includes a hash of the envelope, so that the run's
    /// fingerprint covers the content of gossip.
    fn deposit(&mut self, envelope: ChitchatEnvelope, hash: u64) -> Vec<u8> {
        self.deposited += 1;
        self.waiting.insert(self.deposited, envelope);
        if self.waiting.len() > MAX_ENVELOPES {
            self.waiting.pop_first();
        }
        [self.deposited.to_le_bytes(), hash.to_le_bytes()].concat()
    }

    fn claim(&mut self, ticket: &[u8]) -> Option<ChitchatEnvelope> {
        self.waiting.remove(&u64::from_le_bytes(*ticket.first_chunk()?))
    }
}

struct DatagramSocket(NetworkHandle);

impl DatagramSocket {
    /// Reports and returns the size of an envelope. Chitchat's in-memory socket tells the size of what it carries.
    async fn measure(&self, envelope: ChitchatEnvelope) -> anyhow::Result<(u64, ChitchatEnvelope)> {
        let mut socket = ChannelTransport::default().open(self.0.address()).await?;
        let bytes = socket.send(self.0.address(), envelope).await?.num_bytes_sent;
        if let Some(mut state) = self.0.lock() {
            state.observer.gossip_sent(self.0.host, bytes);
        }
        Ok((bytes as u64, socket.recv().await?.envelope))
    }

    fn poll_receive(&self, context: &Context<'_>) -> Poll<(SocketAddr, Vec<u8>)> {
        let Some(mut state) = self.0.lock() else { return Poll::Pending };
        let host = state.host(self.0.host);
        match host.datagrams.pop_front() {
            Some(datagram) => Poll::Ready(datagram),
            None => {
                host.datagram_reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[async_trait]
impl Wire for DatagramSocket {
    fn local_address(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.0.address())
    }

    async fn send(&mut self, to: SocketAddr, datagram: &[u8]) -> anyhow::Result<()> {
        if let (Some(mut state), Some(to)) = (self.0.lock(), HostId::from_address(&to.to_string()))
            && state.has_host(to)
        {
            state.send_datagram(self.0.host, self.0.network.locate(to), datagram);
        }
        Ok(())
    }

    async fn receive(&mut self) -> anyhow::Result<(SocketAddr, Vec<u8>)> {
        Ok(poll_fn(|context| self.poll_receive(context)).await)
    }

    async fn encode(&mut self, envelope: ChitchatEnvelope) -> anyhow::Result<Vec<u8>> {
        let is_measured = self.0.lock().is_some_and(|state| state.observer.measures_gossip());
        // Formatting the envelopes of a large cluster is slow, so their size serves as their hash.
        let (hash, envelope) = if is_measured {
            self.measure(envelope).await?
        } else {
            (xxh3_64(format!("{envelope:?}").as_bytes()), envelope)
        };
        Ok(self.0.lock().map(|mut state| state.envelopes.deposit(envelope, hash)).unwrap_or_default())
    }

    async fn decode(&mut self, ticket: &[u8]) -> anyhow::Result<Option<ChitchatEnvelope>> {
        Ok(self.0.lock().and_then(|mut state| state.envelopes.claim(ticket)))
    }
}

impl Drop for DatagramSocket {
    fn drop(&mut self) {
        if let Some(mut state) = self.0.lock() {
            state.host(self.0.host).has_datagram_socket = false;
        }
    }
}
