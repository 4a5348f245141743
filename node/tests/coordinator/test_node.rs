//! The node under test: n1 of five members, without a server, gossip or background services.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use starling_core::change::Change;
use starling_core::coordinate::{self, ObjectLimits};
use starling_core::datatype::{DataType, TypedWrite};
use starling_core::dot_generator::{DotGenerator, OwnCounter, TrustedCounters};
use starling_core::expiry::ExpiryTime;
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, RequestId, Run};
use starling_core::kind::ValueKind;
use starling_core::layout::{BucketRules, FirstLayout, Layout, Member};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::{CausalContext, Object, SiblingMode, Value};
use starling_core::quorum::Level;
use starling_core::quorum::ReplicaCount;
use starling_core::report::Role;
use starling_core::ring::{LogDecree, Ring};
use starling_core::token::PartitionCount;
use starling_core::tombstone_gc::GcFence;
use starling_core::wall::WallTime;
use starling_gossip::{Announcement, GossipRun, Peer, View};
use starling_node::cluster::link::Link;
use starling_node::config::{Config, Settings};
use starling_node::lifecycle::gossip_parts;
use starling_node::node::Node;
use starling_node::runtime::environment::{Blocking, Environment, Unfinished, WallClock, Work};
use starling_node::services::coordinator::{Coordinator, Request};
use starling_proto::bulk::Results;
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::data::{GetReply, GetRequest, PutReply, PutRequest, RequestError};
use starling_proto::deadline_in;
use starling_proto::hello::Class;
use starling_proto::network::{BoxedStream, Network};
use starling_proto::peer::PeerClient;
use starling_proto::trace::Trace;
use starling_storage::{Identity, MemoryDisk, MemoryEngine, Store, Writer};
use tokio::sync::watch;

use crate::clock::ms;
use crate::mock_peer::{Call, MockPeer, SILENT};
use crate::paused_clock::PausedClock;

pub const OWN: NodeId = NodeId(1);
/// The nonce of every peer's run.
pub const RUN: u64 = 7;
/// The time of day at the start.
pub const NOON: WallTime = WallTime(1_000_000_000);
/// The bucket in which the last write wins. All others keep siblings.
pub const SESSIONS: &str = "sessions";

pub struct TestNode {
    pub node: Arc<Node>,
    pub disk: MemoryDisk,
    pub peers: Vec<MockPeer>,
    machine: Arc<Machine>,
    gossip: watch::Sender<Arc<View>>,
    _clock: PausedClock,
}

/// A key, and the peers on its preference list, in order.
pub struct Placed {
    pub key: ObjectKey,
    pub primaries: Vec<MockPeer>,
    pub fallbacks: Vec<MockPeer>,
}

impl TestNode {
    pub async fn start() -> TestNode {
        TestNode::with(&[]).await
    }

    pub async fn with(settings: &[(&str, &str)]) -> TestNode {
        TestNode::open(settings, 5, member(1).directory).await
    }

    /// Each member is a primary of all keys.
    pub async fn of_three() -> TestNode {
        TestNode::open(&[], 3, member(1).directory).await
    }

    /// The node has replaced its disk, and has not copied anything yet.
    pub async fn rebuilding() -> TestNode {
        TestNode::open(&[], 5, DirectoryId(999)).await
    }

    async fn open(settings: &[(&str, &str)], members: u64, directory: DirectoryId) -> TestNode {
        let clock = PausedClock::install();
        let flags = [("name", "n1")].iter().chain(settings).map(|(key, value)| (key.to_string(), value.to_string()));
        let config = Config::from_settings(&Settings::collect(None, std::iter::empty(), flags)).unwrap();
        let machine =
            Arc::new(Machine { started: Instant::now(), disk_delay: Mutex::default(), blocking_calls: 0.into() });
        let (network, wall, blocking) = (machine.clone(), machine.clone(), machine.clone());
        let environment = Environment { network, wall, blocking, ..Environment::production() };
        let disk = MemoryDisk::default();
        let store = open_store(&config, &disk, members, directory, &machine);
        let (_, announcement) = gossip_parts(&config, &store, &environment).await.unwrap();
        let gossip = watch::Sender::new(Arc::new(all_alive(&announcement)));
        let node = Node::new(config, environment, Arc::new(store), gossip.subscribe(), None);
        node.cluster.clone().introduce().await;
        tokio::spawn(node.cluster.clone().follow_layout_log());
        let peers: Vec<MockPeer> = (2..=members).map(NodeId).map(MockPeer::new).collect();
        for peer in &peers {
            for class in [Class::Bulk, Class::Peer] {
                peer.connect(&node.cluster.links.add(&member(peer.id.0), class).unwrap());
            }
        }
        TestNode { node, disk, peers, machine, gossip, _clock: clock }
    }

    pub fn coordinator(&self) -> Arc<Coordinator> {
        Arc::clone(&self.node.coordinator)
    }

    pub fn ring(&self) -> Arc<Ring> {
        self.node.cluster.store.ring().unwrap()
    }

    pub fn request(&self) -> Request {
        self.request_within(Duration::from_secs(60))
    }

    pub fn request_within(&self, timeout: Duration) -> Request {
        self.node.coordinator.request(Trace::random(), deadline_in(timeout)).unwrap()
    }

    pub async fn read(&self, get: GetRequest) -> Result<GetReply, RequestError> {
        self.read_up_to(get, MAX_LARGE_BYTES).await
    }

    /// Reads for a client that accepts messages of up to `max_bytes`.
    pub async fn read_up_to(&self, get: GetRequest, max_bytes: usize) -> Result<GetReply, RequestError> {
        let found = self.coordinator().get(self.request(), get.clone()).await?;
        found.into_reply(&get.key, &self.node.cluster.expiry_time(), max_bytes)
    }

    pub async fn values(&self, key: &ObjectKey) -> Vec<String> {
        let siblings = self.read(get(key)).await.unwrap().siblings;
        siblings.iter().map(|sibling| String::from_utf8(sibling.value.to_vec()).unwrap()).collect()
    }

    pub async fn write(&self, put: PutRequest) -> Result<PutReply, RequestError> {
        self.coordinator().put(self.request(), put, None).await
    }

    pub async fn write_many(&self, puts: Vec<PutRequest>) -> Result<Results<PutReply>, RequestError> {
        self.coordinator().put_many(self.request(), puts).await
    }

    /// Keys of which this node is a primary, or of which it is none.
    pub fn keys(&self, count: usize, is_primary: bool) -> Vec<ObjectKey> {
        let (ring, keys) = (self.ring(), (0..).map(|number| key("carts", &format!("k{number}"))));
        keys.filter(|key| ring.read().is_primary_of(key, OWN) == is_primary).take(count).collect()
    }

    /// A key whose first primary is this node, and whose other primaries this node asks in the ring's order.
    pub fn own_key(&self) -> Placed {
        self.key_where("carts", |primaries| {
            let mut ranked = primaries.to_vec();
            self.node.cluster.rank_replicas(&mut ranked, |_| ());
            primaries[0] == OWN && ranked == primaries
        })
    }

    /// A key for which this node is not a primary.
    pub fn foreign_key(&self) -> Placed {
        self.key_at("carts", None)
    }

    /// A key for which this node has the position `place` among the primaries. The key ends in an even byte, which
    /// makes reading it go to the disk.
    pub fn key_at(&self, bucket: &str, place: Option<usize>) -> Placed {
        self.key_where(bucket, |primaries| primaries.iter().position(|node| *node == OWN) == place)
    }

    fn key_where(&self, bucket: &str, accepts_primaries: impl Fn(&[NodeId]) -> bool) -> Placed {
        let ring = self.ring();
        let is_placed = |key: &ObjectKey| accepts_primaries(&ring.read().primaries_of(key));
        self.placed((0..1000).map(|number| key(bucket, &format!("k{number}0"))).find(is_placed).unwrap())
    }

    pub fn placed(&self, key: ObjectKey) -> Placed {
        let list = self.ring().read().preference_list(&key);
        let peer = |id: &NodeId| self.peers.iter().find(|peer| peer.id == *id).cloned();
        let peers = |ids: &[NodeId]| ids.iter().filter_map(peer).collect();
        Placed { key, primaries: peers(list.primaries()), fallbacks: peers(list.fallbacks()) }
    }

    pub async fn make_sloppy(&self, bucket: &BucketName) {
        let bucket = bucket.clone();
        let sloppy = [("pw".to_owned(), Some("0".to_owned()))].into();
        self.node.cluster.store.change(move |store| store.set(&bucket, &sloppy, NOON)).await.unwrap();
    }

    /// Gives this node a copy, as a primary.
    pub async fn hold(&self, key: &ObjectKey, object: &Object) {
        let (store, epoch) = (&self.node.cluster.store, self.ring().epoch());
        store.merge(epoch, GcFence(0), key.clone(), object.clone(), Role::Primary).await.unwrap();
    }

    /// Gives all primaries a copy.
    pub async fn replicate(&self, key: &ObjectKey, object: &Object) {
        self.placed(key.clone()).primaries.iter().for_each(|peer| peer.hold(key, object));
        if self.ring().read().primaries_of(key).contains(&OWN) {
            self.hold(key, object).await;
        }
    }

    pub fn own_copy(&self, key: &ObjectKey) -> Option<Object> {
        self.node.cluster.store.get(key).unwrap()
    }

    pub fn counter(&self, name: &str) -> u64 {
        self.node.counters.snapshot()[name]
    }

    /// Calls of one kind to all peers together.
    pub fn calls(&self, call: Call) -> usize {
        self.peers.iter().map(|peer| peer.count(call)).sum()
    }

    pub fn link(&self, peer: &MockPeer) -> Arc<Link> {
        self.node.cluster.links.get(peer.id, Class::Peer).unwrap()
    }

    /// Makes each read and each sync take this long.
    pub fn slow_down_disk(&self, delay: Duration) {
        *self.machine.disk_delay.lock().unwrap() = delay;
    }

    /// How often the node has asked for a thread that may block.
    pub fn blocking_calls(&self) -> usize {
        self.machine.blocking_calls.load(Ordering::Relaxed)
    }

    pub fn gossip(&self, about: &MockPeer, change: impl FnOnce(&mut Peer)) {
        self.gossip.send_modify(|view| change(Arc::make_mut(view).peers.get_mut(&about.id).unwrap()));
    }

    pub fn announce_hints(&self, holder: &MockPeer, targets: impl IntoIterator<Item = NodeId>) {
        self.gossip(holder, |peer| Arc::make_mut(&mut peer.announcement).hints_for = targets.into_iter().collect());
    }

    /// Makes the peer stop answering, until its circuit breaker is open.
    pub async fn open_breaker(&self, peer: &MockPeer) {
        peer.script().delay = SILENT;
        let link = self.link(peer);
        let ping = |client: Arc<PeerClient>, context| async move { client.clock(context, ().into()).await };
        join_all((0..20).map(|_| link.call(Trace::random(), ms(500), ping))).await;
        assert!(link.is_silent());
    }

    /// Sets the clocks of all peers back, and lets this node notice.
    pub async fn be_ahead(&self, by: Duration) {
        for peer in &self.peers {
            peer.script().clock = self.machine.now().before(by).0;
            self.node.cluster.links.read_clock(&self.link(peer), || self.machine.started.elapsed(), ms(500)).await;
        }
    }

    /// Adopts the next epoch, in which n5 begins to leave.
    pub async fn begin_ring_change(&self) {
        self.adopt(self.ring().decree_of(&[Change::Leave(member(5).name)], &BTreeMap::new()).unwrap()).await;
    }

    /// Adopts all phases of a change in which this node leaves.
    pub async fn leave(&self) {
        self.adopt(self.ring().decree_of(&[Change::Leave(member(1).name)], &BTreeMap::new()).unwrap()).await;
        let version = self.ring().newest().version();
        self.adopt(LogDecree::Switch(version)).await;
        self.adopt(LogDecree::End(version)).await;
    }

    pub async fn adopt(&self, decree: LogDecree) {
        self.node.cluster.append(self.ring().entry(decree), None).await.unwrap();
    }
}

pub fn partitions() -> PartitionCount {
    PartitionCount::try_from(32).unwrap()
}

pub fn key(bucket: &str, key: &str) -> ObjectKey {
    ObjectKey::new(bucket.parse().unwrap(), key.to_owned()).unwrap()
}

pub fn get(key: &ObjectKey) -> GetRequest {
    GetRequest::new(key.clone())
}

pub fn put(key: &ObjectKey, value: &str) -> PutRequest {
    PutRequest { value: live(value), ..delete(key) }
}

pub fn sloppy(put: PutRequest) -> PutRequest {
    PutRequest { pw: Level::SLOPPY, ..put }
}

pub fn delete(key: &ObjectKey) -> PutRequest {
    PutRequest::new(key.clone(), Value::Tombstone, RequestId(rand::random()))
}

/// The kind of a [`RequestError::Other`].
#[track_caller]
pub fn kind_of(written: Result<PutReply, RequestError>) -> String {
    match written {
        Err(RequestError::Other(other)) => other.kind,
        other => panic!("{other:?}"),
    }
}

pub fn live(value: &str) -> Value {
    Value::live(value.to_owned().into())
}

pub fn object(value: &str) -> Object {
    overwritten(&Object::default(), live(value))
}

/// The object after a write that another node has coordinated.
pub fn overwritten(before: &Object, value: Value) -> Object {
    written(before, before.seen(), value, &mut None)
}

/// The object after another node has written each value without a context, all in one history.
pub fn siblings_of(values: impl IntoIterator<Item = Value>) -> Object {
    let mut counter = None;
    values
        .into_iter()
        .fold(Object::default(), |before, value| written(&before, CausalContext::default(), value, &mut counter))
}

/// A counter that another node has set to one.
pub fn counter_at_one(time: ExpiryTime) -> Object {
    let typed = Some(Box::new(TypedWrite::new(DataType::Counter, &live("1"), None, time).unwrap()));
    let kind = ValueKind::Typed(DataType::Counter);
    let write = coordinate::Mutation { kind, typed, ..mutation(CausalContext::default(), live("1")) };
    applied(&Object::default(), write, &mut None)
}

fn written(before: &Object, seen: CausalContext, value: Value, counter: &mut Option<OwnCounter>) -> Object {
    applied(before, mutation(seen, value), counter)
}

fn mutation(seen: CausalContext, value: Value) -> coordinate::Mutation {
    coordinate::Mutation {
        value,
        seen,
        request: RequestId(rand::random()),
        condition: None,
        kind: ValueKind::Siblings,
        wall: Hlc::from_millis(NOON.0 - 1000),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(rand::random()),
    }
}

fn applied(before: &Object, write: coordinate::Mutation, counter: &mut Option<OwnCounter>) -> Object {
    let minter = DotGenerator { directory: DirectoryId(102), run: 1, trusted: TrustedCounters::OfThisRun };
    let (mut after, limits) = (before.clone(), ObjectLimits { siblings: 2, bytes: 1 << 20 });
    coordinate::coordinate(&mut after, counter, write, &minter, &limits).unwrap();
    after
}

fn member(number: u64) -> Member {
    let (name, zone) = (format!("n{number}").parse().unwrap(), "default".parse().unwrap());
    let (node, directory) = (NodeId(number), DirectoryId(100 + number));
    Member { node, directory, name, zone, weight: 1, address: format!("127.0.0.1:{number}") }
}

fn open_store(
    config: &Config,
    disk: &MemoryDisk,
    members: u64,
    directory: DirectoryId,
    machine: &Arc<Machine>,
) -> Store {
    let identity = Identity { name: config.name.clone(), node: OWN, directory };
    let (store, writers) =
        Store::open_driven(Arc::new(MemoryEngine::open(disk.clone())), identity, config.store).unwrap();
    writers.into_iter().for_each(|writer| drop(tokio::spawn(Arc::clone(machine).drive(writer))));
    let sessions = BucketRules { mode: SiblingMode::LastWriteWins, ..BucketRules::default() };
    let layout = Layout::first(FirstLayout {
        cluster: ClusterId(1),
        partitions: partitions(),
        replicas: ReplicaCount::DEFAULT,
        members: (1..=members).map(member).collect(),
        buckets: [(SESSIONS.parse().unwrap(), sessions)].into(),
    });
    let mut log = vec![Ring::first_entry(layout.unwrap())];
    if directory != member(1).directory {
        log.push(Ring::of_log(&log).unwrap().entry(LogDecree::Register { node: OWN, directory }));
    }
    store.adopt_log(&log).unwrap();
    store
}

fn all_alive(own: &Announcement) -> View {
    let peer = |Member { node, name, directory, address, .. }| {
        let announcement = Announcement { name, run: Run { directory, counter: 1, nonce: RUN }, ..own.clone() };
        let (run, since) = (GossipRun { generation: 1, gossip: address.parse().unwrap() }, Instant::now().into());
        (node, Peer { node, run, announcement: Arc::new(announcement), alive: true, was_alive: true, since })
    };
    View { peers: (1..=5).map(member).map(peer).collect(), ..View::default() }
}

/// The node's environment: a clock and a disk, but no network.
struct Machine {
    started: Instant,
    disk_delay: Mutex<Duration>,
    blocking_calls: AtomicUsize,
}

impl Machine {
    fn disk(&self) -> tokio::time::Sleep {
        tokio::time::sleep(*self.disk_delay.lock().unwrap())
    }

    async fn drive(self: Arc<Self>, mut writer: Writer) {
        while let Some(jobs) = writer.next().await {
            let prepared = writer.prepare(jobs);
            self.disk().await;
            writer.commit(prepared);
        }
    }
}

impl WallClock for Machine {
    fn now(&self) -> WallTime {
        NOON.after(self.started.elapsed())
    }
}

impl Blocking for Machine {
    fn run(&self, work: Work) -> BoxFuture<'_, Result<(), Unfinished>> {
        self.blocking_calls.fetch_add(1, Ordering::Relaxed);
        self.disk().map(|()| work()).map(Ok).boxed()
    }
}

impl Network for Machine {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed()
    }
}
