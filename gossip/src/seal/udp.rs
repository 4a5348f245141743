//! Sealed gossip over UDP.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use chitchat::ChitchatEnvelope;
use chitchat::transport::{Socket, Transport};
use tokio::net::UdpSocket;

use super::tap::Tap;
use super::{MAX_DATAGRAM_BYTES, Seal, Wire};

pub(super) struct SealedUdp(pub Arc<Seal>);

#[async_trait::async_trait]
impl Transport for SealedUdp {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = UdpSocket::bind(listen).await?;
        let tap = Tap::open().await.context("sealed gossip needs two UDP ports on 127.0.0.1")?;
        Ok(self.0.socket(UdpWire { socket, buffer: vec![0; MAX_DATAGRAM_BYTES], tap }))
    }
}

struct UdpWire {
    socket: UdpSocket,
    buffer: Vec<u8>,
    tap: Tap,
}

#[async_trait::async_trait]
impl Wire for UdpWire {
    fn local_address(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.socket.local_addr()?)
    }

    async fn send(&mut self, to: SocketAddr, datagram: &[u8]) -> anyhow::Result<()> {
        self.socket.send_to(datagram, to).await?;
        Ok(())
    }

    async fn receive(&mut self) -> anyhow::Result<(SocketAddr, Vec<u8>)> {
        loop {
            match self.socket.recv_from(&mut self.buffer).await {
                Ok((length, from)) => return Ok((from, self.buffer[..length].to_vec())),
                Err(error) if is_transient(error.kind()) => {}
                Err(error) => return Err(error).context("cannot receive gossip"),
            }
        }
    }

    async fn encode(&mut self, envelope: ChitchatEnvelope) -> anyhow::Result<Vec<u8>> {
        self.tap.encode(envelope).await
    }

    async fn decode(&mut self, message: &[u8]) -> anyhow::Result<Option<ChitchatEnvelope>> {
        self.tap.decode(message).await
    }
}

/// Whether the error is one that chitchat's own socket ignores too.
fn is_transient(error: ErrorKind) -> bool {
    matches!(error, ErrorKind::OutOfMemory | ErrorKind::ConnectionReset | ErrorKind::ConnectionRefused)
}
