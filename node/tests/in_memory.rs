//! Whole nodes in memory, without threads, sockets or files.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod data_protocols;
mod paused_clock;
mod return_values;
mod ring_changes;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use starling_client::{Bucket, Client, ClientOptions, ControlClient};
use starling_core::coordinate::Mutation;
use starling_core::fault::{self, Fault};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::{CausalContext, Value};
use starling_core::quorum::ReplicaCount;
use starling_core::report::Role;
use starling_core::token::PartitionCount;
use starling_core::tombstone_gc::{GcFence, Round, RoundId};
use starling_core::wall::WallTime;
use starling_gossip::transport::ChannelTransport;
use starling_gossip::{Gossip, Timing};
use starling_node::config::{Config, Settings};
use starling_node::lifecycle::{Ended, Parts, Running, gossip_parts};
use starling_node::node::Node;
use starling_node::runtime::chaos::Chaos;
use starling_node::runtime::environment::{Blocking, Environment, Unfinished, WallClock, Work};
use starling_proto::control::{Init, InjectedFaults, LostTraffic, SettingsChange, SilencedConnections};
use starling_proto::names::Resolver;
use starling_proto::network::{BoxedStream, Listener, Network};
use starling_proto::peer::GcStep;
use starling_storage::{Identity, MemoryDisk, MemoryEngine, Space, Store, StoreLimits, Writer, inspect};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

/// A timeout that is far longer than any step of these tests needs.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time on all clocks.
const NOON: WallTime = WallTime(1_000_000);

/// The listener at each address.
#[derive(Clone, Default)]
struct MemoryNetwork(Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<BoxedStream>>>>);

struct MemoryListener(mpsc::UnboundedReceiver<BoxedStream>);

impl MemoryNetwork {
    fn listen(&self, address: &str) -> Box<dyn Listener> {
        let (calls, port) = mpsc::unbounded_channel();
        self.0.lock().unwrap().insert(address.to_owned(), calls);
        Box::new(MemoryListener(port))
    }
}

impl Network for MemoryNetwork {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        let calls = self.0.lock().unwrap().get(address).cloned();
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let answered = calls.is_some_and(|calls| calls.send(Box::new(theirs)).is_ok());
        async move {
            if answered { Ok(Box::new(ours) as BoxedStream) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
        }
        .boxed()
    }
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedStream>> {
        async { self.0.recv().await.ok_or_else(|| io::ErrorKind::NotConnected.into()) }.boxed()
    }
}

struct FixedClock;

impl WallClock for FixedClock {
    fn now(&self) -> WallTime {
        NOON
    }
}

/// Nodes expect the clocks of their peers to advance. With a fixed clock, they would refuse the dates of later requests.
struct RunningClock(tokio::time::Instant);

impl WallClock for RunningClock {
    fn now(&self) -> WallTime {
        NOON.after(self.0.elapsed())
    }
}

/// Runs blocking work on the calling task, and counts it.
#[derive(Default)]
struct InlineBlocking(AtomicUsize);

impl Blocking for InlineBlocking {
    fn run(&self, work: Work) -> BoxFuture<'_, Result<(), Unfinished>> {
        async {
            self.0.fetch_add(1, Ordering::Relaxed);
            work();
            Ok(())
        }
        .boxed()
    }
}

/// How the name server treats each lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum NameServer {
    #[default]
    Answers,
    Fails,
    /// Lookups wait until the name server changes to another mode.
    IsSilent,
}

/// A resolver that knows the nodes as `n1:1`, `n2:2` and so on. The first address that it returns for each name is
/// unreachable.
#[derive(Clone, Default)]
struct TestNames(watch::Sender<NameServer>);

impl Resolver for TestNames {
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        async move {
            let mut server = self.0.subscribe();
            let answers = *server.wait_for(|now| *now != NameServer::IsSilent).await.unwrap() == NameServer::Answers;
            let (_, port) = name.split_once(':').unwrap();
            let hosts = [format!("[2001:db8::1]:{port}"), format!("127.0.0.1:{port}")];
            if answers {
                Ok(hosts.map(|host| host.parse().unwrap()).into())
            } else {
                Err(io::ErrorKind::NotFound.into())
            }
        }
        .boxed()
    }
}

/// What the nodes share.
#[derive(Default)]
struct TestCluster {
    /// Whether the nodes know each other by names.
    is_named: bool,
    /// Further settings of all nodes.
    flags: Vec<(&'static str, &'static str)>,
    names: TestNames,
    network: MemoryNetwork,
    gossip: ChannelTransport,
    blocking: Arc<InlineBlocking>,
    /// Disturbs the connections of nodes and clients.
    chaos: Option<Arc<Chaos>>,
    /// Spreads the nodes over three zones, with these round trips between the zones.
    round_trips: Option<&'static str>,
    /// How long each sync of a writer takes.
    sync_time: Option<Duration>,
    /// Replaces [`FixedClock`].
    wall: Option<Arc<dyn WallClock>>,
}

struct Started {
    node: Arc<Node>,
    stop: oneshot::Sender<()>,
    ended: JoinHandle<anyhow::Result<Ended>>,
}

fn address(number: u16) -> String {
    format!("127.0.0.1:{number}")
}

impl TestCluster {
    async fn start(&self, number: u16, disk: &MemoryDisk) -> Started {
        self.start_at(number, number, disk).await
    }

    /// Starts a node at a port that may differ from its number.
    async fn start_at(&self, port: u16, number: u16, disk: &MemoryDisk) -> Started {
        let own = address(port);
        let advertised = |number| if self.is_named { format!("n{number}:{number}") } else { address(number) };
        let flags = [
            ("name", format!("n{number}")),
            ("listen", own.clone()),
            ("advertise", advertised(port)),
            ("seeds", advertised(1)),
        ];
        let further = self.flags.iter().map(|&(key, value)| (key, value.to_owned()));
        let stretched = self.round_trips.into_iter().flat_map(|delays| {
            [
                ("zone", format!("z{}", (number - 1) % 3 + 1)),
                ("chaos", "true".to_owned()),
                ("chaos_round_trip", delays.to_owned()),
            ]
        });
        let flags = flags.into_iter().chain(further).chain(stretched).map(|(key, value)| (key.to_owned(), value));
        let config = Config::from_settings(&Settings::collect(None, std::iter::empty(), flags)).unwrap();
        let environment = Environment {
            network: Arc::new(self.network.clone()),
            wall: self.wall.clone().unwrap_or_else(|| Arc::new(FixedClock)),
            blocking: Arc::clone(&self.blocking) as Arc<dyn Blocking>,
            resolver: Arc::new(self.names.clone()),
            chaos: None,
        };
        let environment = match self.round_trips.map(|_| Arc::default()).or_else(|| self.chaos.clone()) {
            Some(chaos) => chaos.environment(environment),
            None => environment,
        };
        let id = u64::from(number);
        let identity = Identity { name: config.name.clone(), node: NodeId(id), directory: DirectoryId(100 + id) };
        let engine = Arc::new(MemoryEngine::open(disk.clone()));
        let (store, writers) = Store::open_driven(engine, identity, StoreLimits::default()).unwrap();
        writers.into_iter().for_each(|writer| drop(tokio::spawn(drive(writer, disk.clone(), self.sync_time))));
        let (settings, announcement) = gossip_parts(&config, &store, &environment).await.unwrap();
        assert_eq!(settings.generation, NOON.0);
        let gossip = Gossip::start_with_transport(settings, announcement, &self.gossip).await.unwrap();
        let listener = self.network.listen(&own);
        let running = Running::start(Parts { config, environment, store: Arc::new(store), gossip, listener });
        let (stop, stopped) = oneshot::channel();
        let node = Arc::clone(running.node());
        let ended = tokio::spawn(running.run_until(async { stopped.await.unwrap() }));
        Started { node, stop, ended }
    }

    /// Starts one node for each disk. The nodes know each other by name.
    async fn start_named(&self, disks: &[MemoryDisk]) -> Vec<Started> {
        assert!(self.is_named);
        join_all((1..).zip(disks).map(|(number, disk)| self.start(number, disk))).await
    }

    /// Initialises a cluster with the first `count` nodes, once all nodes see each other.
    async fn init(&self, count: u16, members: &[Started]) {
        see_each_other(members).await;
        let control = ControlClient::connect_over(&self.network, &address(1)).await.unwrap();
        let init = Init {
            members: (1..=count).map(|number| format!("n{number}").parse().unwrap()).collect(),
            weights: BTreeMap::new(),
            partitions: PartitionCount::try_from(8).unwrap(),
            replicas: ReplicaCount::DEFAULT.at_most(usize::from(count)),
            buckets: BTreeMap::new(),
        };
        control.init(init, TIMEOUT).await.unwrap();
    }

    async fn client(&self) -> Client {
        Client::connect_over(Arc::new(self.network.clone()), [address(1)], ClientOptions::default()).await.unwrap()
    }
}

/// Waits until each of these nodes sees all of them alive.
async fn see_each_other(nodes: &[Started]) {
    for Started { node, .. } in nodes {
        let mut view = node.cluster.watch_gossip();
        view.wait_for(|view| view.live().count() == nodes.len()).await.unwrap();
    }
}

async fn stop(Started { stop, ended, .. }: Started) {
    stop.send(()).unwrap();
    assert_eq!(ended.await.unwrap().unwrap(), Ended::Stopped);
}

/// Runs a writer. Other tasks can run between the append of a batch and its sync.
async fn drive(mut writer: Writer, disk: MemoryDisk, sync_time: Option<Duration>) {
    while let Some(jobs) = writer.next().await {
        let prepared = writer.prepare(jobs);
        if let Some(batch) = prepared.batch() {
            disk.append(batch.clone());
        }
        match sync_time.filter(|_| prepared.batch().is_some()) {
            Some(time) => tokio::time::sleep(time).await,
            None => tokio::task::yield_now().await,
        }
        writer.commit(prepared);
    }
}

#[tokio::test]
async fn a_cluster_of_nodes_in_memory_serves_and_stops_cleanly() {
    let (cluster, disks) = (TestCluster::default(), [(); 3].map(|()| MemoryDisk::default()));
    let mut members = Vec::new();
    for (number, disk) in (1..).zip(&disks) {
        members.push(cluster.start(number, disk).await);
    }
    tokio::time::timeout(TIMEOUT, cluster.init(3, &members)).await.unwrap();
    let carts = cluster.client().await.bucket("carts").unwrap();
    carts.put("alice", "3 apples").await.unwrap();
    let cart = carts.get("alice").await.unwrap();
    assert_eq!(cart.values().map(|value| value.to_vec()).collect::<Vec<_>>(), [b"3 apples"]);
    carts.put("alice", "4 apples").context(cart.context()).await.unwrap();
    assert!(cluster.blocking.0.load(Ordering::Relaxed) > 0);
    let written: u64 = members.iter().map(|member| member.node.counters.snapshot()["writes_coordinated"]).sum();
    assert_eq!(written, 2);

    for (Started { stop, ended, node }, disk) in members.into_iter().zip(&disks) {
        let last: Arc<Mutex<Vec<u8>>> = Arc::default();
        let seen = Arc::clone(&last);
        disk.observe(Arc::new(move |batch| {
            let change = batch.changes().iter().rfind(|change| !change.key.starts_with(b"commits/")).unwrap();
            *seen.lock().unwrap() = if change.space == Space::Meta { change.key.clone() } else { Vec::new() };
        }));
        stop.send(()).unwrap();
        assert_eq!(ended.await.unwrap().unwrap(), Ended::Stopped);
        drop(node);
        assert_eq!(*last.lock().unwrap(), b"run", "the clean stop is the last thing on the disk");
        let engine = MemoryEngine::open(disk.clone());
        assert_eq!(inspect::records(&engine).map(Result::unwrap).count(), 1);
    }
}

/// Writes and reads until many requests in a row have succeeded promptly. Returns how long that took.
async fn full_rate_after(bucket: &Bucket, what: &str) -> Duration {
    let began = Instant::now();
    let work = |worker: usize| async move {
        let (mut in_a_row, mut number) = (0, 0);
        while in_a_row < 50 {
            assert!(began.elapsed() < TIMEOUT, "{what}: requests still fail");
            number += 1;
            let (key, request) = (format!("{what} {worker} {number}"), Instant::now());
            let succeeded = bucket.put(key.clone(), "3 apples").await.is_ok() && bucket.get(key).await.is_ok();
            in_a_row = if succeeded && request.elapsed() < Duration::from_millis(500) { in_a_row + 1 } else { 0 };
        }
    };
    futures::future::join_all((0..8).map(work)).await;
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn requests_go_on_within_seconds_after_all_connections_have_died_without_a_reset() {
    let _clock = paused_clock::PausedClock::install();
    let chaos = Arc::new(Chaos::default());
    let cluster = TestCluster { chaos: Some(Arc::clone(&chaos)), ..TestCluster::default() };
    let disks = [(); 3].map(|()| MemoryDisk::default());
    let mut members = Vec::new();
    for (number, disk) in (1..).zip(&disks) {
        members.push(cluster.start(number, disk).await);
    }
    tokio::time::timeout(TIMEOUT, cluster.init(3, &members)).await.unwrap();
    let network = chaos.network(Arc::new(cluster.network.clone()));
    let client = Client::connect_over(network, [address(1)], ClientOptions::default()).await.unwrap();
    let carts = client.bucket("carts").unwrap();
    full_rate_after(&carts, "before").await;
    for lost in [LostTraffic::All, LostTraffic::Answers] {
        chaos.silence(SilencedConnections { to: (1..=3).map(address).collect(), lost });
        let took = full_rate_after(&carts, &format!("{lost:?}")).await;
        println!("{lost:?}: full rate after {took:?}");
        // Without Starling's own detection, TCP would take 15 minutes to give up the connections.
        assert!(took < Duration::from_secs(3), "{lost:?}: {took:?}");
    }
}

#[tokio::test]
async fn a_node_with_a_failed_disk_stops_and_reports_the_reason() {
    let (cluster, disk) = (TestCluster::default(), MemoryDisk::default());
    let members = [cluster.start(1, &disk).await];
    tokio::time::timeout(TIMEOUT, cluster.init(1, &members)).await.unwrap();
    let carts = cluster.client().await.bucket("carts").unwrap();
    disk.fail_syncs(1);
    tokio::spawn(async move { carts.put("alice", "3 apples").await });
    let [Started { ended, stop: _stop, .. }] = members;
    let reason = ended.await.unwrap().unwrap_err().to_string();
    assert!(reason.starts_with("the store has failed"), "{reason}");
}

#[tokio::test]
async fn members_find_each_other_after_a_restart_although_no_name_resolves() {
    let disks = [(); 3].map(|()| MemoryDisk::default());
    let cluster = TestCluster { is_named: true, ..TestCluster::default() };
    let mut members = cluster.start_named(&disks).await;
    tokio::time::timeout(TIMEOUT, cluster.init(3, &members)).await.unwrap();
    for name_server in [NameServer::Fails, NameServer::IsSilent] {
        for Started { node, .. } in &members {
            while node.cluster.store.last_addresses().len() < disks.len() {
                tokio::task::yield_now().await;
            }
        }
        join_all(members.into_iter().map(stop)).await;
        cluster.names.0.send_replace(name_server);
        members = cluster.start_named(&disks).await;
        tokio::time::timeout(TIMEOUT, see_each_other(&members)).await.unwrap();
        for Started { node, .. } in &members {
            while node.cluster.links.connected().len() < disks.len() - 1 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        // This client knows one node by its IP address, and cannot resolve the names of the others either.
        let carts = cluster.client().await.bucket("carts").unwrap();
        let began = Instant::now();
        while let Err(error) = carts.put("alice", format!("{name_server:?}")).await {
            assert!(began.elapsed() < TIMEOUT, "{name_server:?}: {error}");
        }
    }
}

#[tokio::test]
async fn a_node_waits_until_its_own_name_resolves() {
    for name_server in [NameServer::Fails, NameServer::IsSilent] {
        let cluster = TestCluster { is_named: true, ..TestCluster::default() };
        cluster.names.0.send_replace(name_server);
        let disk = MemoryDisk::default();
        let mut starting = pin!(cluster.start(1, &disk));
        assert!(futures::poll!(&mut starting).is_pending());
        cluster.names.0.send_replace(NameServer::Answers);
        let node = tokio::time::timeout(TIMEOUT, starting).await.unwrap();
        assert_eq!(node.node.cluster.view().live().next().unwrap().run.gossip, address(1).parse().unwrap());
    }
}

#[tokio::test]
async fn nodes_whose_names_have_unreachable_addresses_too_stay_together_without_their_seed() {
    let disks = [(); 5].map(|()| MemoryDisk::default());
    let cluster = TestCluster { is_named: true, ..TestCluster::default() };
    let mut members = cluster.start_named(&disks).await;
    tokio::time::timeout(TIMEOUT, cluster.init(5, &members)).await.unwrap();
    stop(members.remove(0)).await;
    tokio::time::timeout(TIMEOUT, see_each_other(&members)).await.unwrap();
    // Wait beyond the failure detector's timeout. The nodes then see each other only if they gossip without the seed.
    tokio::time::sleep(2 * Timing::default().patience).await;
    tokio::time::timeout(TIMEOUT, see_each_other(&members)).await.unwrap();
}

/// Waits until a node has stored the address of a member.
async fn has_stored(Started { node, .. }: &Started, member: u64, port: u16) {
    let expected: SocketAddr = address(port).parse().unwrap();
    wait_until(|| node.cluster.store.last_addresses().get(&NodeId(member)) == Some(&expected)).await;
}

async fn wait_until(is_so: impl Fn() -> bool) {
    while !is_so() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn after_a_restart_a_node_looks_for_a_member_at_the_ip_address_to_which_it_had_moved() {
    let (cluster, disks) = (TestCluster::default(), [(); 2].map(|()| MemoryDisk::default()));
    let members = [cluster.start(1, &disks[0]).await, cluster.start(2, &disks[1]).await];
    tokio::time::timeout(TIMEOUT, cluster.init(2, &members)).await.unwrap();
    let [first, second] = members;
    stop(second).await;
    let second = cluster.start_at(12, 2, &disks[1]).await;
    tokio::time::timeout(TIMEOUT, has_stored(&first, 2, 12)).await.unwrap();
    stop(second).await;
    stop(first).await;
    let first = cluster.start(1, &disks[0]).await;
    assert!(first.node.cluster.gossip_seeds().contains(&address(12).parse().unwrap()));
    stop(first).await;
}

#[tokio::test]
async fn the_address_of_a_member_that_moved_while_the_disk_was_full_is_stored_once_there_is_room() {
    let (cluster, disks) = (TestCluster::default(), [(); 2].map(|()| MemoryDisk::default()));
    let members = [cluster.start(1, &disks[0]).await, cluster.start(2, &disks[1]).await];
    tokio::time::timeout(TIMEOUT, cluster.init(2, &members)).await.unwrap();
    let [first, second] = members;
    disks[0].set_free_bytes(0);
    stop(second).await;
    let second = cluster.start_at(12, 2, &disks[1]).await;
    let is_known = || first.node.cluster.view().peer(NodeId(2)).is_some_and(|peer| peer.run.gossip.port() == 12);
    tokio::time::timeout(TIMEOUT, wait_until(is_known)).await.unwrap();
    stop(second).await;
    tokio::time::timeout(TIMEOUT, wait_until(|| !first.node.cluster.view().is_alive(NodeId(2)))).await.unwrap();
    disks[0].set_free_bytes(u64::MAX);
    tokio::time::timeout(TIMEOUT, has_stored(&first, 2, 12)).await.unwrap();
    stop(first).await;
}

#[tokio::test]
async fn a_node_with_a_new_port_announces_it_although_its_name_does_not_resolve() {
    let (cluster, disk) = (TestCluster { is_named: true, ..TestCluster::default() }, MemoryDisk::default());
    let members = [cluster.start(1, &disk).await];
    tokio::time::timeout(TIMEOUT, cluster.init(1, &members)).await.unwrap();
    let [node] = members;
    tokio::time::timeout(TIMEOUT, has_stored(&node, 1, 1)).await.unwrap();
    stop(node).await;
    cluster.names.0.send_replace(NameServer::Fails);
    let node = tokio::time::timeout(TIMEOUT, cluster.start_at(11, 1, &disk)).await.unwrap();
    let own = node.node.cluster.view().peer(NodeId(1)).unwrap().run.gossip;
    assert_eq!(own, address(11).parse().unwrap());
    stop(node).await;
}

#[tokio::test]
async fn faults_concern_the_connections_to_the_name_that_a_node_advertises() {
    let chaos = Arc::new(Chaos::default());
    let cluster = TestCluster { is_named: true, chaos: Some(Arc::clone(&chaos)), ..TestCluster::default() };
    let disks = [(); 2].map(|()| MemoryDisk::default());
    let nodes = cluster.start_named(&disks).await;
    let reaches_second = async || nodes[0].node.cluster.control_at("n2:2").await.is_ok();
    assert!(reaches_second().await);
    chaos.set(InjectedFaults { cut_from: ["n2:2".to_owned()].into(), ..InjectedFaults::default() });
    assert!(!reaches_second().await);
}

#[tokio::test]
async fn a_node_with_a_full_disk_reads_from_a_peer_whose_restart_it_cannot_record() {
    let (cluster, disks) = (TestCluster::default(), [(); 2].map(|()| MemoryDisk::default()));
    let members = [cluster.start(1, &disks[0]).await, cluster.start(2, &disks[1]).await];
    tokio::time::timeout(TIMEOUT, cluster.init(2, &members)).await.unwrap();
    cluster.client().await.bucket("carts").unwrap().put("alice", "3 apples").await.unwrap();
    join_all(members.map(stop)).await;
    disks[0].refuse_writes(true);
    let members = [cluster.start(1, &disks[0]).await, cluster.start(2, &disks[1]).await];
    let all_serve = || members.iter().all(|member| member.node.cluster.serving_ring().is_ok());
    let is_ready = || all_serve() && members[0].node.cluster.links.connected() == [NodeId(2)];
    tokio::time::timeout(TIMEOUT, wait_until(is_ready)).await.unwrap();
    let cart = cluster.client().await.bucket("carts").unwrap().get("alice").await.unwrap();
    assert_eq!(cart.values().count(), 1);
}

/// If the member continued its counters, an old copy of its directory could issue the same dots again, and no peer
/// would notice (R3).
#[tokio::test]
async fn a_member_continues_no_counters_while_its_only_peer_cannot_record_its_restart() {
    assert_eq!(histories_after_an_unrecorded_restart().await, 2);
    // No other test has a peer that cannot record a restart, so the fault may stay on.
    fault::switch_on(Fault::CountUnrecordedRun);
    assert_eq!(histories_after_an_unrecorded_restart().await, 1, "this test notices the fault");
}

fn write(number: u64) -> Mutation {
    Mutation {
        value: Value::live("apples".into()),
        seen: CausalContext::default(),
        request: RequestId(number.into()),
        condition: None,
        kind: ValueKind::Siblings,
        wall: Hlc::from_millis(number),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(number),
    }
}

/// Writes a key before and after a restart that the peer cannot record, and returns the number of histories in its
/// clock.
async fn histories_after_an_unrecorded_restart() -> usize {
    let (cluster, disks) = (TestCluster::default(), [(); 2].map(|()| MemoryDisk::default()));
    let members = [cluster.start(1, &disks[0]).await, cluster.start(2, &disks[1]).await];
    tokio::time::timeout(TIMEOUT, cluster.init(2, &members)).await.unwrap();
    let key = ObjectKey::new("carts".parse().unwrap(), "alice").unwrap();
    let histories_after_write = async |member: &Started, number: u64| {
        let store: &Store = &member.node.cluster.store;
        let minted = store.coordinate(store.ring().unwrap().epoch(), key.clone(), write(number), None).await.unwrap();
        minted.object.clock().entries().count()
    };
    let is_connected = |member: &Started| member.node.cluster.links.connected().len() == 1;
    let [peer, member] = members;
    assert_eq!(histories_after_write(&member, 1).await, 1);
    stop(peer).await;
    disks[0].refuse_writes(true);
    // The peer's new process meets the member's run, so only the full disk keeps the peer from confirming the next run.
    let peer = cluster.start(1, &disks[0]).await;
    tokio::time::timeout(TIMEOUT, wait_until(|| is_connected(&peer))).await.unwrap();
    stop(member).await;
    let member = cluster.start(2, &disks[1]).await;
    tokio::time::timeout(TIMEOUT, wait_until(|| is_connected(&member))).await.unwrap();
    histories_after_write(&member, 2).await
}

#[tokio::test(start_paused = true)]
async fn a_new_node_without_gossip_remembers_that_its_seed_belongs_to_a_cluster() {
    let _clock = paused_clock::PausedClock::install();
    let (cluster, disks) = (TestCluster::default(), [(); 2].map(|()| MemoryDisk::default()));
    let seed = [cluster.start(1, &disks[0]).await];
    tokio::time::timeout(TIMEOUT, cluster.init(1, &seed)).await.unwrap();
    let without_gossip = TestCluster { network: cluster.network.clone(), ..TestCluster::default() };
    let new = without_gossip.start(2, &disks[1]).await;
    tokio::time::timeout(TIMEOUT, wait_until(|| new.node.cluster.sees_cluster())).await.unwrap();
    join_all(seed.map(stop)).await;
    assert!(tokio::time::timeout(TIMEOUT, wait_until(|| !new.node.cluster.sees_cluster())).await.is_err());
}

/// The longest pause between two checks of a node's GC promises.
const GC_INTERVAL: Duration = Duration::from_secs(30);

/// Starts three nodes, and returns them with a GC round that no node knows yet. The round's leader comes first.
async fn members_and_round(cluster: &TestCluster) -> (Vec<Started>, Round) {
    let disks = [(); 3].map(|()| MemoryDisk::default());
    let mut members = join_all((1..).zip(&disks).map(|(number, disk)| cluster.start(number, disk))).await;
    tokio::time::timeout(TIMEOUT, cluster.init(3, &members)).await.unwrap();
    let is_serving = |member: &Started| member.node.cluster.serving_ring().is_ok();
    tokio::time::timeout(TIMEOUT, wait_until(|| members.iter().all(is_serving))).await.unwrap();
    let ring = members[0].node.cluster.store.ring().unwrap();
    let key = ObjectKey::new("carts".parse().unwrap(), "alice").unwrap();
    members.sort_by_key(|member| member.node.cluster.id() != ring.read().primaries_of(&key)[0]);
    let store: &Store = &members[1].node.cluster.store;
    let delete = Mutation { value: Value::Tombstone, ..write(1) };
    let tombstone = store.coordinate(ring.epoch(), key.clone(), delete, None).await.unwrap().object;
    let id = RoundId { epoch: ring.epoch(), partition: ring.read().partition_of(&key), number: 1000 };
    (members, Round { id, tombstones: [(key, tombstone)].into() })
}

async fn take_part(Started { node, .. }: &Started, step: GcStep) -> BTreeSet<ObjectKey> {
    node.tombstone_gc.take_part(&node.cluster.store.ring().unwrap(), step).await.unwrap()
}

/// Lets the second member mark its tombstone, and returns the marked keys.
async fn mark(members: &[Started], round: &Round) -> BTreeSet<ObjectKey> {
    let keys = take_part(&members[1], GcStep::Ask(round.clone())).await;
    let marked = take_part(&members[1], GcStep::Mark { id: round.id, keys }).await;
    assert_eq!(marked.len(), 1);
    marked
}

/// Waits until the second member has released its promise, and anti-entropy has copied its tombstone.
async fn assert_released(members: &[Started], Round { id, tombstones }: &Round) {
    let key = tombstones.keys().next().unwrap();
    let holds_tombstone = |member: &Started| member.node.cluster.store.get(key).unwrap().is_some();
    assert_eq!(members.iter().map(holds_tombstone).collect::<Vec<_>>(), [false, true, false]);
    let store = &members[1].node.cluster.store;
    tokio::time::timeout(3 * GC_INTERVAL, wait_until(|| store.gc_promises().is_empty())).await.unwrap();
    assert_eq!(store.rounds_over(id.epoch, id.partition), id.over());
    tokio::time::timeout(10 * GC_INTERVAL, wait_until(|| members.iter().all(holds_tombstone))).await.unwrap();
}

/// The second member is in the state of a snapshot that was taken just before the round ended.
#[tokio::test(start_paused = true)]
async fn a_member_that_has_missed_the_end_of_a_gc_round_unmarks_its_tombstone() {
    let (_clock, cluster) = (paused_clock::PausedClock::install(), TestCluster::default());
    let (members, round) = members_and_round(&cluster).await;
    let keys = mark(&members, &round).await;
    for member in [&members[2], &members[0]] {
        take_part(member, GcStep::End { id: round.id, keys: keys.clone() }).await;
    }
    assert_released(&members, &round).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_unmarks_its_tombstone_if_the_leader_has_forgotten_the_gc_round() {
    let (_clock, cluster) = (paused_clock::PausedClock::install(), TestCluster::default());
    let (members, round) = members_and_round(&cluster).await;
    mark(&members, &round).await;
    assert_released(&members, &round).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_keeps_its_promise_while_the_gc_round_waits_for_another_member() {
    let (_clock, cluster) = (paused_clock::PausedClock::install(), TestCluster::default());
    let (mut members, round) = members_and_round(&cluster).await;
    stop(members.remove(2)).await;
    let store = &members[0].node.cluster.store;
    for (key, tombstone) in round.tombstones.clone() {
        store.merge(round.id.epoch, GcFence(0), key, tombstone, Role::Primary).await.unwrap();
    }
    for member in &members {
        take_part(member, GcStep::Ask(round.clone())).await;
    }

    // No event marks a kept promise. The clock is paused, so the member always asks the leader within this time.
    tokio::time::sleep(4 * GC_INTERVAL).await;
    for Started { node, .. } in &members {
        assert_eq!(node.cluster.store.gc_promises().len(), 1);
        assert_eq!(node.cluster.store.rounds_over(round.id.epoch, round.id.partition), GcFence(0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_learns_the_settings_that_it_has_missed_before_it_serves() {
    let _clock = paused_clock::PausedClock::install();
    let (cluster, disks) = (TestCluster::default(), [(); 2].map(|()| MemoryDisk::default()));
    let members = [cluster.start(1, &disks[0]).await, cluster.start(2, &disks[1]).await];
    cluster.init(2, &members).await;
    let [first, second] = members;
    stop(second).await;
    let changes = [("ttl".to_owned(), Some("3600".to_owned()))].into();
    first.node.settings.set(SettingsChange { bucket: "carts".parse().unwrap(), changes }).await.unwrap();

    let without_gossip = TestCluster { network: cluster.network.clone(), ..TestCluster::default() };
    let second = without_gossip.start(2, &disks[1]).await;
    while second.node.cluster.serving_ring().is_err() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(second.node.cluster.store.settings(), first.node.cluster.store.settings());
}
