//! Fault injection for experiments: a network that is cut, slow or loses data, a disk that is full or slow, a wrong
//! clock.
//!
//! Fault injection is active only in a node that was started with `--chaos`. The network, the clock, gossip and the
//! storage engine are then wrapped, and follow the latest [`InjectedFaults`]. Faults are not stored. They expire after
//! [`LASTING`] unless they are renewed, because the experiment may have died.
//!
//! Network faults affect both directions of the connections that this node dials. Each node dials the other, so a fault
//! between two nodes has to be set on both. Client connections are never affected, because the experiment observes the
//! cluster through them. The setting `chaos_round_trip` adds a delay that never expires.

mod connections;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use starling_core::range::Span;
use starling_core::wall::WallTime;
use starling_gossip::transport::{ChitchatEnvelope, RecvOutcome, SendOutcome, Socket, Transport};
use starling_proto::control::{InjectedFaults, LinkFault, SilencedConnections};
use starling_proto::network::Network;
use starling_storage::engine::{Batch, Engine, EngineError, EngineStats, Entry, InMemory, Space, Visitor};
use tokio::sync::{Notify, watch};

use crate::runtime::chaos::connections::FaultyNetwork;
use crate::runtime::environment::{Environment, WallClock};

/// TCP retransmits a lost packet after this time, and doubles the time at each further loss (RFC 6298, with Linux's
/// minimum).
const FIRST_RETRANSMISSION: Duration = Duration::from_millis(200);
const MAX_RETRANSMISSIONS: u32 = 6;
/// Faults expire after this time, unless they are renewed.
pub const LASTING: Duration = Duration::from_secs(10);

/// The current faults. Also creates the wrappers that apply them.
#[derive(Default)]
pub struct Chaos {
    faults: watch::Sender<InjectedFaults>,
    /// The most recent order to silence connections. Each connection sees only orders given after it was opened.
    silenced: watch::Sender<Option<SilencedConnections>>,
    confirmed: Notify,
    round_trips: OnceLock<RoundTripTo>,
}

/// The lasting round trip to an address.
type RoundTripTo = Box<dyn Fn(&str) -> Duration + Send + Sync>;

impl Chaos {
    pub fn faults(&self) -> InjectedFaults {
        self.faults.borrow().clone()
    }

    /// Replaces the current faults, and restarts their expiry timer.
    pub fn set(&self, faults: InjectedFaults) {
        self.confirmed.notify_one();
        self.change_to(faults);
    }

    /// Adds a lasting round trip to each new connection. Only the first call has an effect.
    pub fn set_round_trips(&self, round_trip_to: RoundTripTo) {
        drop(self.round_trips.set(round_trip_to));
    }

    /// Makes open connections die without a reset. They stay dead, and new connections work.
    pub fn silence(&self, connections: SilencedConnections) {
        tracing::warn!(?connections, "connections are silenced");
        self.silenced.send_replace(Some(connections));
    }

    /// Clears the faults whenever they are not renewed in time. Never returns.
    pub async fn end_forgotten(&self) {
        loop {
            if tokio::time::timeout(LASTING, self.confirmed.notified()).await.is_err() {
                self.change_to(InjectedFaults::default());
            }
        }
    }

    fn change_to(&self, faults: InjectedFaults) {
        self.faults.send_if_modified(|present| {
            let changes = *present != faults;
            if changes {
                tracing::warn!(?faults, "injected faults have changed");
                *present = faults;
            }
            changes
        });
    }

    /// An environment whose clock can be wrong. The node wraps its network itself ([`Chaos::network`]).
    pub fn environment(self: &Arc<Chaos>, environment: Environment) -> Environment {
        let wall = Arc::new(FaultyClock { wall: environment.wall, chaos: Arc::clone(self) });
        Environment { wall, chaos: Some(Arc::clone(self)), ..environment }
    }

    /// Wraps a network. It must be called with the addresses that nodes advertise, because faults name nodes by these.
    pub fn network(self: &Arc<Chaos>, network: Arc<dyn Network>) -> Arc<dyn Network> {
        Arc::new(FaultyNetwork { network, chaos: Arc::clone(self) })
    }

    pub fn transport(self: &Arc<Chaos>, transport: impl Transport) -> impl Transport {
        FaultyTransport { transport, chaos: Arc::clone(self) }
    }

    pub fn engine(self: &Arc<Chaos>, engine: Arc<dyn Engine>) -> Arc<dyn Engine> {
        Arc::new(FaultyEngine { engine, chaos: Arc::clone(self) })
    }

    /// The delay of a chunk to or from `address`, including simulated retransmissions.
    fn delay(&self, address: &str) -> Duration {
        let LinkFault { delay, loss } = self.faults.borrow().ways.get(address).copied().unwrap_or_default();
        let lost = (0..MAX_RETRANSMISSIONS).take_while(|_| is_lost(loss));
        delay + lost.map(|again| FIRST_RETRANSMISSION * (1 << again)).sum::<Duration>()
    }

    /// Returns when the network to that address is not cut.
    async fn wait_until_connected(&self, address: &str) {
        let mut faults = self.faults.subscribe();
        // The wait cannot fail, because `self` keeps the sender alive.
        drop(faults.wait_for(|faults| !faults.cut_from.contains(address)).await);
    }

    /// Whether a gossip datagram to or from `address` gets through. Gossip can be lost, but is never delayed.
    fn passes(&self, address: SocketAddr) -> bool {
        let (faults, address) = (self.faults.borrow(), address.to_string());
        !faults.cut_from.contains(&address) && !faults.ways.get(&address).is_some_and(|way| is_lost(way.loss))
    }
}

/// Decides at random whether a packet is lost. `loss` is in thousandths.
fn is_lost(loss: u16) -> bool {
    loss > 0 && rand::random_range(0..1000) < loss
}

struct FaultyClock {
    wall: Arc<dyn WallClock>,
    chaos: Arc<Chaos>,
}

impl WallClock for FaultyClock {
    fn now(&self) -> WallTime {
        WallTime(self.wall.now().0.saturating_add_signed(self.chaos.faults.borrow().clock_ms))
    }
}

struct FaultyTransport<T> {
    transport: T,
    chaos: Arc<Chaos>,
}

#[async_trait::async_trait]
impl<T: Transport> Transport for FaultyTransport<T> {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.transport.open(listen).await?;
        Ok(Box::new(FaultySocket { socket, chaos: Arc::clone(&self.chaos) }))
    }
}

struct FaultySocket {
    socket: Box<dyn Socket>,
    chaos: Arc<Chaos>,
}

#[async_trait::async_trait]
impl Socket for FaultySocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.socket.local_addr()
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        if self.chaos.passes(to) { self.socket.send(to, envelope).await } else { Ok(SendOutcome { num_bytes_sent: 0 }) }
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            let received = self.socket.recv().await?;
            if self.chaos.passes(received.from_addr) {
                return Ok(received);
            }
        }
    }
}

struct FaultyEngine {
    engine: Arc<dyn Engine>,
    chaos: Arc<Chaos>,
}

impl Engine for FaultyEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(space, key)
    }

    fn get_cached(&self, space: Space, key: &[u8]) -> Option<Bytes> {
        self.engine.get_cached(space, key)
    }

    fn caches_all_records(&self) -> bool {
        self.engine.caches_all_records()
    }

    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        self.engine.get_in_memory(space, key)
    }

    fn get_many(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.engine.get_many(space, keys)
    }

    fn scan(&self, space: Space, from: &[u8], until: Option<&[u8]>, limit: usize) -> Result<Vec<Entry>, EngineError> {
        self.engine.scan(space, from, until, limit)
    }

    fn visit(&self, space: Space, span: &Span, expected: usize, visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.engine.visit(space, span, expected, visitor)
    }

    /// Runs on a writer thread of the store, so sleeping here is allowed.
    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        let slow = self.chaos.faults.borrow().slow_disk;
        if !slow.is_zero() {
            std::thread::sleep(slow);
        }
        self.engine.commit(batch)
    }

    fn lost(&self) -> Option<String> {
        self.engine.lost()
    }

    fn free_bytes(&self) -> Option<u64> {
        if self.chaos.faults.borrow().disk_full { Some(0) } else { self.engine.free_bytes() }
    }

    fn can_write(&self) -> bool {
        !self.chaos.faults.borrow().disk_full && self.engine.can_write()
    }

    fn used_bytes(&self) -> u64 {
        self.engine.used_bytes()
    }

    fn working_space(&self, free: u64) -> u64 {
        self.engine.working_space(free)
    }

    fn stats(&self) -> EngineStats {
        self.engine.stats()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use starling_proto::network::Tcp;
    use starling_storage::{MemoryDisk, MemoryEngine};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_util::task::AbortOnDropHandle;

    use super::*;

    async fn echo() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let (mut read, mut write) = stream.split();
            tokio::io::copy(&mut read, &mut write).await.unwrap();
        });
        address
    }

    #[tokio::test]
    async fn data_waits_for_the_end_of_a_network_cut_and_none_is_lost() {
        let (chaos, address) = (Arc::new(Chaos::default()), echo().await);
        let mut stream = chaos.network(Arc::new(Tcp)).connect(&address).await.unwrap();
        let mut answer = [0; 5];
        stream.write_all(b"first").await.unwrap();
        stream.read_exact(&mut answer).await.unwrap();
        chaos.set(InjectedFaults { cut_from: BTreeSet::from([address.clone()]), ..InjectedFaults::default() });
        stream.write_all(b"later").await.unwrap();
        let passed = tokio::time::timeout(Duration::from_millis(100), stream.read_exact(&mut answer)).await;
        assert!(passed.is_err() && &answer == b"first");
        assert!(!chaos.passes(address.parse().unwrap()));
        chaos.set(InjectedFaults::default());
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"later");
    }

    #[test]
    fn a_lost_packet_arrives_after_its_retransmissions() {
        let chaos = Chaos::default();
        let took = |way| {
            chaos.set(InjectedFaults { ways: [("n2:7401".to_owned(), way)].into(), ..InjectedFaults::default() });
            chaos.delay("n2:7401")
        };
        assert_eq!(took(LinkFault::default()), Duration::ZERO);
        let delay = Duration::from_millis(30);
        assert_eq!(took(LinkFault { delay, loss: 0 }), delay);
        let all = FIRST_RETRANSMISSION * ((1 << MAX_RETRANSMISSIONS) - 1);
        assert_eq!(took(LinkFault { delay: Duration::ZERO, loss: 1000 }), all);
    }

    #[tokio::test(start_paused = true)]
    async fn faults_last_while_they_are_confirmed() {
        let chaos = Arc::new(Chaos::default());
        let ending = Arc::clone(&chaos);
        let _ending = AbortOnDropHandle::new(tokio::spawn(async move { ending.end_forgotten().await }));
        let full = InjectedFaults { disk_full: true, ..InjectedFaults::default() };
        for _ in 0..5 {
            chaos.set(full.clone());
            tokio::time::sleep(LASTING / 2).await;
            assert_eq!(chaos.faults(), full);
        }
        tokio::time::sleep(LASTING).await;
        assert_eq!(chaos.faults(), InjectedFaults::default());
    }

    #[test]
    fn the_disk_is_full_and_the_clock_wrong_until_the_faults_end() {
        let chaos = Arc::new(Chaos::default());
        let engine = chaos.engine(Arc::new(MemoryEngine::open(MemoryDisk::default())));
        let wall = chaos.environment(Environment::production()).wall;
        let (free, now) = (engine.free_bytes(), wall.now());
        chaos.set(InjectedFaults { disk_full: true, clock_ms: 3_600_000, ..InjectedFaults::default() });
        assert_eq!(engine.free_bytes(), Some(0));
        assert!(wall.now().0 >= now.0 + 3_600_000);
        chaos.set(InjectedFaults::default());
        assert_eq!(engine.free_bytes(), free);
        assert!(wall.now().0 < now.0 + 3_600_000);
    }
}
