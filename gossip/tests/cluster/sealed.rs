//! Nodes that seal their gossip, over UDP on the loopback interface.

use std::sync::Arc;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::keyring::{Keyring, SecretKey};
use starling_core::wall::WallTime;
use starling_gossip::Gossip;
use starling_gossip::seal::{MAX_DATAGRAM_BYTES, Seal, SealMode};
use starling_gossip::transport::{ChitchatEnvelope, ChitchatMessage, ProtocolVersion, Socket, Transport, UdpTransport};
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

use crate::support::{all_alive, announcement, sees, settings};

const LIMIT: Duration = Duration::from_secs(60);

fn keys(byte: u8) -> Keyring {
    Keyring::new(SecretKey([byte; 32]), WallTime(0))
}

/// A seal for the node. The clocks of any two nodes are hours apart.
fn seal(node: u64, mode: SealMode, key: u8) -> Arc<Seal> {
    let started = std::time::Instant::now();
    let clock = Arc::new(move || WallTime(node * 10_000_000).after(started.elapsed()));
    Seal::new(format!("n{node}").parse().expect("a node's name"), "flock", mode, keys(key), clock)
}

async fn start(node: u64, transport: &dyn Transport, seed: Option<&Gossip>) -> Gossip {
    let seeds: Vec<_> = seed.iter().map(|seed| seed.local_address()).collect();
    let own = announcement(&format!("n{node}"));
    Gossip::start_with_transport(settings(node, 1, &seeds), own, transport).await.expect("a free port")
}

async fn open(transport: &dyn Transport) -> Box<dyn Socket> {
    transport.open(([127, 0, 0, 1], 0).into()).await.expect("a free port")
}

async fn has_rejected(seal: &Seal, reason: &str) {
    let counted = async {
        while seal.rejections()[reason] == 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LIMIT, counted).await.unwrap_or_else(|_| panic!("nothing {reason} in {:?}", seal.rejections()));
}

/// An envelope of this size.
fn syn(bytes: usize) -> ChitchatEnvelope {
    let message = ChitchatMessage::Syn { cluster_id: "f".repeat(bytes - 8), digest: Default::default() };
    ChitchatEnvelope { version: ProtocolVersion::V0, message }
}

#[tokio::test]
async fn nodes_whose_clocks_are_hours_apart_find_each_other() {
    let n1 = start(1, &seal(1, SealMode::Require, 7).transport(), None).await;
    let n2 = start(2, &seal(2, SealMode::Require, 7).transport(), Some(&n1)).await;
    let n3 = start(3, &seal(3, SealMode::Require, 7).transport(), Some(&n1)).await;
    for gossip in [&n1, &n2, &n3] {
        sees(gossip, "three live nodes", all_alive(1..=3)).await;
    }
}

#[tokio::test]
async fn a_node_stays_unknown_until_it_has_the_key() {
    let (own, foreign) = (seal(1, SealMode::Require, 7), seal(2, SealMode::Require, 8));
    let n1 = start(1, &own.transport(), None).await;
    let _n2 = start(2, &foreign.transport(), Some(&n1)).await;
    let _n3 = start(3, &UdpTransport, Some(&n1)).await;
    has_rejected(&own, "forged").await;
    has_rejected(&own, "unsealed").await;
    assert_eq!(n1.view().borrow().peers.len(), 1);
    foreign.set_keys(keys(7));
    assert!(sees(&n1, "n2", all_alive([2])).await.peer(NodeId(3)).is_none());
}

#[tokio::test]
async fn a_node_that_prefers_seals_gossips_with_each_kind_of_node() {
    let (other_key, requires) = (seal(2, SealMode::Prefer, 8).transport(), seal(2, SealMode::Require, 7).transport());
    for transport in [&UdpTransport as &dyn Transport, &other_key, &requires] {
        let n1 = start(1, &seal(1, SealMode::Prefer, 7).transport(), None).await;
        let n2 = start(2, transport, Some(&n1)).await;
        sees(&n1, "n2", all_alive([2])).await;
        sees(&n2, "n1", all_alive([1])).await;
    }
}

/// A node without a seal would log a warning for each datagram that it cannot decode.
#[tokio::test]
async fn an_open_node_can_read_every_byte_that_a_preferring_node_sends() {
    let (mut prefers, mut plain) = (open(&seal(1, SealMode::Prefer, 7).transport()).await, open(&UdpTransport).await);
    let sent = prefers.send(plain.local_addr().unwrap(), syn(100)).await.unwrap();
    let received = timeout(LIMIT, plain.recv()).await.unwrap().unwrap();
    assert_eq!((received.envelope, received.num_bytes_received), (syn(100), sent.num_bytes_sent));
}

#[tokio::test]
async fn junk_does_not_stop_a_node_that_accepts_plain_messages() {
    let own = seal(1, SealMode::Prefer, 7);
    let n1 = start(1, &own.transport(), None).await;
    UdpSocket::bind("127.0.0.1:0").await.unwrap().send_to(b"junk", n1.local_address()).await.unwrap();
    has_rejected(&own, "malformed").await;
    let _n2 = start(2, &UdpTransport, Some(&n1)).await;
    sees(&n1, "n2", all_alive([2])).await;
}

#[tokio::test]
async fn the_largest_message_of_chitchat_arrives() {
    let mut sender = open(&seal(1, SealMode::Require, 7).transport()).await;
    let mut receiver = open(&seal(2, SealMode::Require, 7).transport()).await;
    for bytes in [100, MAX_DATAGRAM_BYTES] {
        sender.send(receiver.local_addr().unwrap(), syn(bytes)).await.unwrap();
        let received = tokio::select! {
            received = timeout(LIMIT, receiver.recv()) => received.unwrap().unwrap(),
            // The sender answers the challenge while it waits for messages.
            unexpected = sender.recv() => panic!("{unexpected:?}"),
        };
        assert_eq!((received.num_bytes_received, received.from_addr), (bytes, sender.local_addr().unwrap()));
        assert!(received.envelope == syn(bytes));
    }
}
