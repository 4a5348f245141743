//! A socket for chitchat that seals what it sends and opens what it receives.

use std::net::SocketAddr;
use std::sync::Arc;

use chitchat::ChitchatEnvelope;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket};

use super::{Rejection, Seal};

/// What sealed gossip runs on: a network for datagrams, and a codec for chitchat's envelopes.
///
/// `receive` and `decode` must be cancel-safe. An error of either ends gossip.
#[async_trait::async_trait]
pub trait Wire: Send + Sync + 'static {
    fn local_address(&self) -> anyhow::Result<SocketAddr>;

    async fn send(&mut self, to: SocketAddr, datagram: &[u8]) -> anyhow::Result<()>;

    /// The next datagram, and the address that it came from.
    async fn receive(&mut self) -> anyhow::Result<(SocketAddr, Vec<u8>)>;

    async fn encode(&mut self, envelope: ChitchatEnvelope) -> anyhow::Result<Vec<u8>>;

    /// None if the bytes are not an envelope.
    async fn decode(&mut self, message: &[u8]) -> anyhow::Result<Option<ChitchatEnvelope>>;
}

pub(super) struct SealedSocket<W> {
    seal: Arc<Seal>,
    wire: W,
    /// The message that is being decoded. It is kept here so that it is not lost when chitchat cancels `recv`, as it
    /// does in each round.
    opened: Option<(SocketAddr, Vec<u8>)>,
}

impl<W: Wire> SealedSocket<W> {
    pub fn new(seal: Arc<Seal>, wire: W) -> SealedSocket<W> {
        SealedSocket { seal, wire, opened: None }
    }

    async fn open_next(&mut self) -> anyhow::Result<()> {
        let (from, datagram) = self.wire.receive().await?;
        let opened = self.seal.sealer().open(from, &datagram, self.seal.now());
        self.opened = opened.message.map(|message| (from, message));
        if let Some(reply) = opened.reply {
            // A reply that cannot be sent counts as lost. The next datagram of the peer triggers a new reply.
            drop(self.wire.send(from, &reply).await);
        }
        Ok(())
    }
}

#[async_trait::async_trait]
impl<W: Wire> Socket for SealedSocket<W> {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.wire.local_address()
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        let message = self.wire.encode(envelope).await?;
        let datagrams = self.seal.sealer().seal(to, &message, self.seal.now())?;
        for datagram in &datagrams {
            self.wire.send(to, datagram).await?;
        }
        Ok(SendOutcome { num_bytes_sent: datagrams.iter().map(Vec::len).sum() })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            let Some((from, message)) = &self.opened else {
                self.open_next().await?;
                continue;
            };
            let (from_addr, num_bytes_received) = (*from, message.len());
            let decoded = self.wire.decode(message).await;
            self.opened = None;
            match decoded? {
                Some(envelope) => return Ok(RecvOutcome { from_addr, envelope, num_bytes_received }),
                None => self.seal.sealer().count(Rejection::Malformed),
            }
        }
    }
}
