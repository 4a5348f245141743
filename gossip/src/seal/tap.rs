//! Converts between chitchat's envelopes and bytes.
//!
//! Chitchat's serialisation is private, and only its UDP socket uses it. So this module converts an envelope by sending
//! it between a chitchat socket and a plain socket, both on loopback. Other local processes can send to these sockets
//! too, so each socket accepts only datagrams from the other's address.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context as _;
use chitchat::transport::{Socket as _, UdpSocket as ChitchatSocket};
use chitchat::{ChitchatEnvelope, ChitchatMessage, Serializable as _};
use tokio::net::UdpSocket;
use tokio::time::timeout;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber as _;

use super::MAX_DATAGRAM_BYTES;

/// Loopback loses a datagram only if a socket's buffer is full. After this time the message counts as lost.
const LIMIT: Duration = Duration::from_millis(250);
/// The beginning of a `Syn` in chitchat's version 0, with an empty digest. The cluster's name follows.
const SYN: [u8; 6] = [0x53, 0xb0, 0, 0, 0, 0];
/// The beginning of the cluster name in a marker. A real name has no reason to begin with a NUL.
const MARKER: &str = "\0marker ";

pub(super) struct Tap {
    chitchat: ChitchatSocket,
    chitchat_address: SocketAddr,
    ours: UdpSocket,
    our_address: SocketAddr,
    buffer: Vec<u8>,
    markers_sent: u64,
}

impl Tap {
    pub async fn open() -> anyhow::Result<Tap> {
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let (chitchat, ours) = (ChitchatSocket::open(any_port).await?, UdpSocket::bind(any_port).await?);
        let (chitchat_address, our_address) = (chitchat.local_addr()?, ours.local_addr()?);
        ours.connect(chitchat_address).await?;
        Ok(Tap { chitchat, chitchat_address, ours, our_address, buffer: vec![0; MAX_DATAGRAM_BYTES], markers_sent: 0 })
    }

    pub async fn encode(&mut self, envelope: ChitchatEnvelope) -> anyhow::Result<Vec<u8>> {
        // Discard envelopes that arrived after an earlier timeout, so that they are not mistaken for this envelope.
        while self.ours.try_recv(&mut self.buffer).is_ok() {}
        let sent = self.chitchat.send(self.our_address, envelope).await?.num_bytes_sent;
        let receive = async {
            while self.ours.recv_from(&mut self.buffer).await? != (sent, self.chitchat_address) {}
            Ok(self.buffer[..sent].to_vec())
        };
        timeout(LIMIT, receive).await.context("a gossip message was lost on the loopback interface")?
    }

    /// None if the bytes are not an envelope. Cancel-safe.
    ///
    /// Chitchat's socket skips invalid bytes and waits for the next datagram. So a numbered marker follows each message,
    /// and the envelope is what arrives directly before it.
    pub async fn decode(&mut self, message: &[u8]) -> anyhow::Result<Option<ChitchatEnvelope>> {
        self.markers_sent += 1;
        let marker = format!("{MARKER}{}", self.markers_sent);
        for datagram in [message, &syn(&marker)] {
            if self.ours.send(datagram).await.is_err() {
                return Ok(None);
            }
        }
        // Suppress logging here, because chitchat would warn about each invalid datagram.
        let receive = self.envelope_before(&marker).with_subscriber(Dispatch::none());
        timeout(LIMIT, receive).await.unwrap_or(Ok(None))
    }

    async fn envelope_before(&mut self, marker: &str) -> anyhow::Result<Option<ChitchatEnvelope>> {
        let mut last = None;
        loop {
            let received = self.chitchat.recv().await?;
            if received.from_addr != self.our_address {
                continue;
            }
            match &received.envelope.message {
                ChitchatMessage::Syn { cluster_id, .. } if cluster_id == marker => return Ok(last),
                ChitchatMessage::Syn { cluster_id, .. } if cluster_id.starts_with(MARKER) => last = None,
                _ => last = Some(received.envelope),
            }
        }
    }
}

fn syn(cluster_name: &str) -> Vec<u8> {
    let mut bytes = SYN.to_vec();
    cluster_name.serialize(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use chitchat::ProtocolVersion;

    use super::*;

    fn envelope(cluster_name: &str) -> ChitchatEnvelope {
        let message = ChitchatMessage::Syn { cluster_id: cluster_name.to_owned(), digest: Default::default() };
        ChitchatEnvelope { version: ProtocolVersion::V0, message }
    }

    #[tokio::test]
    async fn envelopes_up_to_the_largest_size_pass_in_both_directions() {
        let mut tap = Tap::open().await.unwrap();
        for name in ["flock".to_owned(), "f".repeat(MAX_DATAGRAM_BYTES - SYN.len() - 2)] {
            let bytes = tap.encode(envelope(&name)).await.unwrap();
            assert_eq!(bytes, syn(&name));
            assert_eq!(tap.decode(&bytes).await.unwrap(), Some(envelope(&name)));
        }
    }

    #[tokio::test]
    async fn invalid_bytes_are_not_taken_for_what_a_cancelled_call_left_behind() {
        let mut tap = Tap::open().await.unwrap();
        for left in [syn("earlier"), syn(&format!("{MARKER}0"))] {
            tap.ours.send(&left).await.unwrap();
        }
        assert_eq!(tap.decode(b"junk").await.unwrap(), None);
        assert_eq!(tap.decode(&syn("flock")).await.unwrap(), Some(envelope("flock")));
    }

    #[tokio::test]
    async fn datagrams_of_another_local_socket_are_ignored() {
        let mut tap = Tap::open().await.unwrap();
        let stranger = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for address in [tap.chitchat_address, tap.our_address] {
            stranger.send_to(&syn("other"), address).await.unwrap();
        }
        assert_eq!(tap.decode(b"junk").await.unwrap(), None);
        assert_eq!(tap.encode(envelope("flock")).await.unwrap(), syn("flock"));
    }
}
