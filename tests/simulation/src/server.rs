//! One server of the simulated cluster: a disk, a clock, and, while it is up, a process that runs the node.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::RngExt as _;
use starling_core::keyring::{Keyring, SecretKey};
use starling_core::replica::DiskRoom;
use starling_core::wall::WallTime;
use starling_gossip::Gossip;
use starling_gossip::seal::{Seal, SealMode};
use starling_node::config::{Config, Settings};
use starling_node::lifecycle::{Ended, Parts, Running as RunningNode, gossip_parts};
use starling_node::node::Node;
use starling_node::runtime::environment::{Blocking, Environment, Unfinished, WallClock, Work};
use starling_node::services::disk_recovery::RestartAs;
use starling_storage::{Identity, MemoryDisk, MemoryEngine, Space, Store, Writer, inspect};
use tokio_util::sync::CancellationToken;

use crate::kernel::host::Process;
use crate::kernel::network::{GossipTransport, HostId, Network, NetworkHandle};
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::{self, SimTime};
use crate::name_service::NameService;
use crate::scenario::Scenario;
use crate::transcript::Transcript;
use crate::workload::{self, NAME_TTL};

/// The limit for all siblings of a key together.
pub const MAX_OBJECT_BYTES: usize = 64 << 10;
/// The age at which a tombstone is due for GC.
pub const REAP_AFTER: Duration = Duration::from_secs(1);
/// GC removes a value no sooner than this long after its expiry.
pub const EXPIRY_MARGIN: Duration = Duration::from_secs(2);
/// Free space of a disk that is not full.
const FREE_BYTES: u64 = 1 << 40;
/// Free space of a full disk that still accepts deletes.
const BYTES_FOR_DELETES: u64 = 1 << 20;
pub const ZONES: usize = 3;
/// A fixed gossip key. Real nodes exchange their key over TLS, which simulated nodes do not use.
const GOSSIP_KEY: SecretKey = SecretKey([0x5e; 32]);

/// Clones share the same disk.
#[derive(Clone)]
pub struct Disk {
    pub memory: MemoryDisk,
    latency: Arc<DiskLatency>,
}

struct DiskLatency {
    slowdown: AtomicU32,
    is_stalled: AtomicBool,
    rng: Mutex<SimRng>,
}

impl DiskLatency {
    fn draw(&self, micros: std::ops::Range<u64>) -> Duration {
        let mut rng = self.rng.lock().unwrap_or_else(PoisonError::into_inner);
        Duration::from_micros(rng.random_range(micros)) * self.slowdown.load(Ordering::Relaxed)
    }
}

impl Disk {
    fn new(rng: SimRng) -> Disk {
        let memory = MemoryDisk::default();
        memory.set_free_bytes(FREE_BYTES);
        let latency = DiskLatency { slowdown: AtomicU32::new(1), is_stalled: false.into(), rng: Mutex::new(rng) };
        Disk { memory, latency: Arc::new(latency) }
    }

    /// Multiplies the latency of all operations. 1 is normal.
    pub fn set_slowdown(&self, factor: u32) {
        self.latency.slowdown.store(factor, Ordering::Relaxed);
    }

    pub fn set_stalled(&self, is_stalled: bool) {
        self.latency.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    pub fn set_room(&self, room: DiskRoom) {
        self.memory.set_free_bytes(match room {
            DiskRoom::Enough => FREE_BYTES,
            DiskRoom::ForDeletes => BYTES_FOR_DELETES,
            DiskRoom::None => 0,
        });
    }

    /// Makes one record unreadable; `position` is from 0 (the first record) to 1. False if the disk has no records.
    pub fn damage_record(&self, position: f64) -> bool {
        let engine = MemoryEngine::open(self.memory.clone());
        let places: Vec<_> = inspect::records(&engine).filter_map(Result::ok).map(|record| record.place).collect();
        let damaged = places.get((places.len() as f64 * position) as usize);
        if let Some(place) = damaged {
            self.memory.rot(Space::Objects, inspect::key_of(place));
        }
        damaged.is_some()
    }

    /// A slow disk refuses one batch in three, like RocksDB in a write stall.
    fn refuses_batch(&self) -> bool {
        if self.latency.is_stalled.load(Ordering::Relaxed) {
            return true;
        }
        let is_slow = self.latency.slowdown.load(Ordering::Relaxed) > 1;
        is_slow && self.latency.rng.lock().unwrap_or_else(PoisonError::into_inner).random_ratio(1, 3)
    }

    fn sync_latency(&self) -> Duration {
        self.latency.draw(300..4_000)
    }

    fn read_latency(&self) -> Duration {
        self.latency.draw(20..400)
    }
}

/// Blocking work first waits for the disk's latency, and then runs in zero simulated time.
impl Blocking for Disk {
    fn run(&self, work: Work) -> BoxFuture<'_, Result<(), Unfinished>> {
        let latency = self.read_latency();
        async move {
            tokio::time::sleep(latency).await;
            work();
            Ok(())
        }
        .boxed()
    }
}

/// A wall clock with an error. Clones share the same clock.
#[derive(Clone, Default)]
pub struct SkewedClock(Arc<ClockError>);

/// The error of a clock. All fields are in milliseconds, except `drift_since`.
#[derive(Default)]
struct ClockError {
    jumps: AtomicI64,
    /// The drift that had accumulated by `drift_since`, which is a [`SimTime`].
    earlier_drift: AtomicI64,
    drift_since: AtomicU64,
    drift_per_second: AtomicI64,
}

impl SkewedClock {
    pub fn jump(&self, millis: i64) {
        self.0.jumps.fetch_add(millis, Ordering::Relaxed);
    }

    /// Sets how much the clock gains each second. Zero also corrects what it has gained so far.
    pub fn drift(&self, millis_per_second: i64) {
        let earlier_drift = if millis_per_second == 0 { 0 } else { self.total_drift() };
        self.0.earlier_drift.store(earlier_drift, Ordering::Relaxed);
        self.0.drift_since.store(time::now().0, Ordering::Relaxed);
        self.0.drift_per_second.store(millis_per_second, Ordering::Relaxed);
    }

    fn total_drift(&self) -> i64 {
        let since = SimTime(self.0.drift_since.load(Ordering::Relaxed));
        let seconds = time::now().0.saturating_sub(since.0) as f64 / 1e9;
        let drift = (seconds * self.0.drift_per_second.load(Ordering::Relaxed) as f64) as i64;
        self.0.earlier_drift.load(Ordering::Relaxed) + drift
    }
}

impl WallClock for SkewedClock {
    fn now(&self) -> WallTime {
        let error = self.0.jumps.load(Ordering::Relaxed) + self.total_drift();
        WallTime(time::wall().0.saturating_add_signed(error))
    }
}

/// What the simulator can see of a node's process.
#[derive(Clone, Default)]
struct SharedStatus(Arc<Mutex<Status>>);

#[derive(Default)]
struct Status {
    /// Set once the node has started.
    node: Option<Arc<Node>>,
    store: Weak<Store>,
    /// Set once the process has ended by itself.
    exit_reason: Option<String>,
    restart_as: Option<RestartAs>,
}

impl SharedStatus {
    fn lock(&self) -> std::sync::MutexGuard<'_, Status> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub struct Server {
    pub host: HostId,
    pub identity: Identity,
    pub disk: Disk,
    pub clock: SkewedClock,
    name_service: NameService,
    options: NodeOptions,
    /// How many disks the server has had, including the current disk.
    disks: usize,
    running: Option<Running>,
}

/// What the scenario says about the configuration of all nodes.
#[derive(Clone, Copy)]
struct NodeOptions {
    nodes: usize,
    max_siblings: usize,
    handoff_rate: &'static str,
    has_names: bool,
    has_short_logs: bool,
    allows_downgrade: bool,
}

struct Running {
    process: Process,
    status: SharedStatus,
    stop: CancellationToken,
}

impl Server {
    pub fn new(host: HostId, identity: Identity, scenario: &Scenario, name_service: &NameService) -> Server {
        let disk = Disk::new(rng_for(scenario.seed, &format!("disk {}", host.0)));
        let options = NodeOptions {
            nodes: scenario.nodes,
            max_siblings: scenario.max_siblings,
            // A low rate keeps a ring change running long enough for faults to hit it, although there are only a few
            // small keys. Strict keys are larger, because of their receipts.
            handoff_rate: match (scenario.changes_ring() && !scenario.is_large(), scenario.strict) {
                (true, _) if workload::has_tables() => "64KiB",
                (true, None) => "1KiB",
                (true, Some(_)) if workload::has_transactions() => "16KiB",
                (true, Some(_)) => "4KiB",
                (false, _) => "32MiB",
            },
            has_names: scenario.has_names,
            has_short_logs: scenario.has_short_logs(),
            allows_downgrade: scenario.allows_downgrade(),
        };
        let (clock, name_service) = (SkewedClock::default(), name_service.clone());
        Server { host, identity, disk, clock, name_service, options, disks: 1, running: None }
    }

    pub fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the process still runs after [`Server::terminate`].
    pub fn is_stopping(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.stop.is_cancelled())
    }

    /// None until the node has started.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.running.as_ref()?.status.lock().node.clone()
    }

    pub fn store(&self) -> Option<Arc<Store>> {
        self.running.as_ref()?.status.lock().store.upgrade()
    }

    /// Why the process has ended by itself; none if it has not.
    pub fn exit_reason(&self) -> Option<String> {
        self.running.as_ref()?.status.lock().exit_reason.clone()
    }

    /// The identity and directory with which the node wants to be restarted, if it has ended for this reason.
    pub fn restart_as(&self) -> Option<RestartAs> {
        self.running.as_ref()?.status.lock().restart_as.clone()
    }

    pub fn start(&mut self, network: &Network, transcript: &Transcript) {
        let network = network.attach_process(self.host);
        let name = format!("n{}", self.host.0 + 1);
        let (process, status, stop) =
            (Process::start(transcript.tagged(&name)), SharedStatus::default(), CancellationToken::new());
        let node = NodeProcess {
            name,
            identity: self.identity.clone(),
            disk: self.disk.clone(),
            clock: self.clock.clone(),
            name_service: self.name_service.clone(),
            options: self.options,
            network,
            status: status.clone(),
            stop: stop.clone(),
            transcript: transcript.clone(),
        };
        process.spawn(node.run());
        self.running = Some(Running { process, status, stop });
    }

    /// Like SIGTERM.
    pub fn terminate(&self) {
        if let Some(running) = &self.running {
            running.stop.cancel();
        }
    }

    /// Ends the process at once: like kill -9 if the host `keeps_power`, and like a power cut otherwise. `kept` is the
    /// share of the unsynced WAL that survives.
    pub fn kill(&mut self, network: &Network, keeps_power: bool, kept: f64) {
        if keeps_power {
            network.end_process(self.host)
        } else {
            network.power_off(self.host)
        }
        let unsynced = self.disk.memory.unsynced();
        self.disk.memory.crash((unsynced as f64 * kept).round() as usize);
        self.running = None;
    }

    pub fn pause(&mut self, paused: bool) {
        if let Some(running) = &mut self.running {
            if paused { running.process.pause() } else { running.process.resume() }
        }
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(&mut self, identity: Identity, seed: u64) {
        self.disks += 1;
        self.disk = Disk::new(rng_for(seed, &format!("disk {} of {}", self.disks, self.host.0)));
        self.identity = identity;
    }

    pub fn run_until(&mut self, begin: SimTime, end: SimTime, is_idle: bool) {
        if let Some(running) = &mut self.running {
            running.process.run_until(begin, end, is_idle);
        }
    }
}

struct NodeProcess {
    name: String,
    identity: Identity,
    disk: Disk,
    clock: SkewedClock,
    name_service: NameService,
    options: NodeOptions,
    network: NetworkHandle,
    status: SharedStatus,
    stop: CancellationToken,
    transcript: Transcript,
}

impl NodeProcess {
    async fn run(self) {
        let reason = match self.serve().await {
            Ok(Ended::Stopped) => "stopped".to_owned(),
            Ok(Ended::MustRestart(restart)) => {
                self.status.lock().restart_as = Some(restart);
                "has to restart".to_owned()
            }
            Err(error) => format!("{error:#}"),
        };
        self.transcript.note(&self.name, format!("has ended: {reason}"));
        self.status.lock().exit_reason = Some(reason);
    }

    async fn serve(&self) -> anyhow::Result<Ended> {
        let config = self.config();
        let environment = Environment {
            network: Arc::new(self.network.clone()),
            wall: Arc::new(self.clock.clone()),
            blocking: Arc::new(self.disk.clone()),
            resolver: Arc::new(self.name_service.resolver_of(self.network.host())),
            chaos: None,
        };
        let engine = Arc::new(MemoryEngine::open(self.disk.memory.clone()));
        let (store, writers) = Store::open_driven(engine, self.identity.clone(), config.store)?;
        for writer in writers {
            tokio::spawn(run_writer(writer, self.disk.clone()));
        }
        let store = Arc::new(store);
        self.status.lock().store = Arc::downgrade(&store);
        let (settings, announcement) = gossip_parts(&config, &store, &environment).await?;
        let (keys, clock) = (Keyring::new(GOSSIP_KEY, WallTime(0)), self.clock.clone());
        let clock = Arc::new(move || clock.now());
        let seal = Seal::new(announcement.name.clone(), &settings.cluster_name, SealMode::Require, keys, clock);
        let transport = GossipTransport { network: self.network.clone(), seal };
        let gossip = Gossip::start_with_transport(settings, announcement, &transport).await?;
        let listener = Box::new(self.network.listen());
        let running = RunningNode::start(Parts { config, environment, store, gossip, listener });
        self.status.lock().node = Some(Arc::clone(running.node()));
        running.run_until(self.stop.cancelled()).await
    }

    fn config(&self) -> Config {
        let NodeOptions { nodes, max_siblings, handoff_rate, has_names, has_short_logs, allows_downgrade } =
            self.options;
        let address = |host: HostId| if has_names { host.named_address() } else { host.address().to_string() };
        let seeds: Vec<String> = (0..nodes.min(3)).map(|node| address(HostId(node))).collect();
        let flags = [
            ("name", self.name.clone()),
            ("listen", self.network.address().to_string()),
            ("advertise", address(self.network.host())),
            ("seeds", seeds.join(",")),
            ("tls", "off".to_owned()),
            ("zone", self.network.host().zone().to_owned()),
            ("handoff_rate", handoff_rate.to_owned()),
            // Fix the memory limit, because a seed must give the same run on every machine.
            ("memory_limit", "16GiB".to_owned()),
            ("anti_entropy_interval", "2s".to_owned()),
            ("replace_disk_after", "0s".to_owned()),
            // All attempts of a call to a table must end within the retry window, even after a long pause.
            ("reap_after", format!("{}s", if workload::has_tables() { 600 } else { REAP_AFTER.as_secs() })),
            ("expiry_margin", format!("{}s", EXPIRY_MARGIN.as_secs())),
            ("feed_retention", if has_short_logs { "4s" } else { "1day" }.to_owned()),
            ("allow_downgrade", if allows_downgrade { "on" } else { "off" }.to_owned()),
            ("max_siblings", max_siblings.to_string()),
            ("max_object_size", MAX_OBJECT_BYTES.to_string()),
        ];
        let name_ttl =
            workload::has_transactions().then(|| ("transaction_name_ttl", format!("{}s", NAME_TTL.as_secs())));
        let flags = flags.into_iter().chain(name_ttl).map(|(key, value)| (key.to_owned(), value));
        Config::from_settings(&Settings::collect(None, std::iter::empty(), flags)).expect("the settings are valid")
    }
}

/// Does the work of a writer thread. Each sync takes simulated time, during which its batch is in the WAL but can still
/// be lost.
async fn run_writer(mut writer: Writer, disk: Disk) {
    while let Some(jobs) = writer.next().await {
        let prepared = writer.prepare(jobs);
        let is_refused = disk.refuses_batch();
        if let Some(batch) = prepared.batch() {
            if !is_refused {
                disk.memory.append(batch.clone());
            }
            tokio::time::sleep(disk.sync_latency()).await;
        }
        disk.memory.stall(is_refused);
        writer.commit(prepared);
        disk.memory.stall(false);
    }
}
