//! A UDP socket of the test that speaks sealed gossip with n1, one datagram at a time.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::keyring::Keyring;
use starling_core::settings::SettingsChecksum;
use starling_core::wall::WallTime;
use starling_gossip::seal::{MAX_DATAGRAM_BYTES, SealMode, Sealer, SessionId};
use starling_gossip::{Announcement, Gossip, HintTargets, Settings, ShortText, Standing, Timing};
use starling_tests::{Cluster, eventually};
use tokio::net::UdpSocket;
use tokio::sync::Mutex;
use tokio::time::timeout;

const CLUSTER_NAME: &str = "starling";
/// Chitchat's first message of an exchange, from a node that knows nobody.
const EMPTY_SYN: &[u8] = b"\x53\xb0\0\0\0\0\x08\0starling";
/// After this time without an answer, a datagram is sent again.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

pub struct Guest {
    socket: UdpSocket,
    sealer: Sealer,
    n1: SocketAddr,
    started: Instant,
    invented_nodes: u64,
}

impl Guest {
    pub async fn of(cluster: &Cluster, keys: Keyring) -> Guest {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let n1 = cluster.address(1).parse().unwrap();
        socket.connect(n1).await.unwrap();
        let session = SessionId(u128::from(socket.local_addr().unwrap().port()).to_be_bytes());
        let sealer = Sealer::new("guest".parse().unwrap(), CLUSTER_NAME, SealMode::Require, keys, session);
        Guest { socket, sealer, n1, started: Instant::now(), invented_nodes: 0 }
    }

    pub fn set_keys(&mut self, keys: Keyring) {
        self.sealer.set_keys(keys);
    }

    /// Makes n1 challenge this guest, and answers. Returns the proof.
    pub async fn introduce(&mut self) -> Vec<u8> {
        // Discard earlier challenges, because a proof for one of them might repeat an earlier message.
        let discard = async { while self.socket.recv(&mut [0]).await.is_ok() {} };
        assert!(timeout(REPEAT_AFTER, discard).await.is_err(), "n1 is not running");
        let guest = &Mutex::new(self);
        eventually("n1 answers the guest", || async move {
            let mut guest = guest.lock().await;
            let answered = timeout(REPEAT_AFTER, guest.exchange()).await;
            answered.map_err(|_| "it is silent".to_owned())
        })
        .await
    }

    /// A plain message that puts a new node with this name into the view of its receiver.
    pub async fn news_of(&mut self, name: &str) -> Vec<u8> {
        self.invented_nodes += 1;
        let own = self.socket.local_addr().unwrap();
        let settings = Settings {
            cluster_name: CLUSTER_NAME.to_owned(),
            node: NodeId(self.invented_nodes),
            generation: 1,
            listen: (own.ip(), 0).into(),
            advertise: own,
            seeds: BTreeSet::new(),
            timing: Timing::default(),
        };
        let invented = Gossip::start(settings, announcement(name, own)).await.unwrap();
        let asker = UdpSocket::bind((own.ip(), 0)).await.unwrap();
        asker.send_to(EMPTY_SYN, invented.local_address()).await.unwrap();
        receive(&asker).await
    }

    pub fn seal(&mut self, message: &[u8]) -> Vec<u8> {
        self.seal_ago(message, Duration::ZERO)
    }

    pub fn seal_ago(&mut self, message: &[u8], age: Duration) -> Vec<u8> {
        self.sealer.seal(self.n1, message, self.now().before(age)).unwrap().remove(0)
    }

    pub async fn send(&self, datagram: &[u8]) {
        self.socket.send(datagram).await.unwrap();
    }

    async fn exchange(&mut self) -> Vec<u8> {
        let syn = self.seal(EMPTY_SYN);
        self.send(&syn).await;
        loop {
            let datagram = receive(&self.socket).await;
            let opened = self.sealer.open(self.n1, &datagram, self.now());
            if let (Some(proof), None) = (opened.reply, opened.rejection) {
                self.send(&proof).await;
                return proof;
            }
        }
    }

    /// The guest's clock, which is decades behind the clocks of the nodes.
    fn now(&self) -> WallTime {
        WallTime(1_000_000).after(self.started.elapsed())
    }
}

async fn receive(socket: &UdpSocket) -> Vec<u8> {
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    let length = socket.recv(&mut buffer).await.unwrap();
    buffer[..length].to_vec()
}

fn announcement(name: &str, address: SocketAddr) -> Announcement {
    Announcement {
        name: name.parse().unwrap(),
        zone: "z1".parse().unwrap(),
        run: Run { directory: DirectoryId(1), counter: 1, nonce: 1 },
        address: address.to_string().parse().unwrap(),
        protocol: 1..=1,
        features: 0,
        build: ShortText::new("test"),
        cluster: None,
        layout: None,
        log: None,
        hints_for: HintTargets::none(),
        is_rebuilding: false,
        catalog: None,
        is_drained: false,
        settings: SettingsChecksum(0),
        standing: Standing::Starting,
    }
}
