//! Nodes of `starling-node`, with default quorums: two of three replicas.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use starling_client::{Bucket, Context, ControlClient};
use starling_core::name::BucketName;
use starling_core::quorum::{Level, ReplicaCount};
use starling_core::settings::AnySetting;
use starling_core::token::{Partition, PartitionCount};
use starling_load::{Store, StoreError, Values};
use starling_local::{EphemeralCluster, Launch, NodeState, Ports, Shape};
use starling_proto::control::{Init, InjectedFaults, NodeStanding, SettingsChange};
use starling_recorder::retry_until;

use crate::systems::{NODES, Name, System, failed, found, key_name};

/// The bucket of all keys.
pub const BUCKET: &str = "compare";
/// The cache size of a node. It is fixed, so that results do not depend on the machine's memory.
pub const CACHE_BYTES: usize = 512 << 20;

const START_LIMIT: Duration = Duration::from_secs(60);
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// The timeout for checking one page of partitions on the disk.
const VERIFY_LIMIT: Duration = Duration::from_secs(120);
/// The number of lines of each node's log that an error shows.
const LOG_LINES: usize = 10;

/// The sync time of a slow disk: about a hundred times that of an SSD.
pub const SLOW_SYNC: Duration = Duration::from_millis(25);

/// How the cluster is set up. All other node settings keep their defaults.
#[derive(Clone, Copy)]
pub struct Setup<'a> {
    /// The node binary. `None` means the `starling-node` beside this binary.
    pub program: Option<&'a Path>,
    pub nodes: usize,
    /// `None` keeps the default of a node, here and in the next field.
    pub cache_bytes: Option<usize>,
    pub memory_limit: Option<u64>,
    pub takes_faults: bool,
}

impl Default for Setup<'_> {
    fn default() -> Self {
        Setup { program: None, nodes: NODES, cache_bytes: Some(CACHE_BYTES), memory_limit: None, takes_faults: false }
    }
}

/// What happens to the first node.
#[derive(Clone, Copy)]
pub enum Fault {
    Pause,
    /// A slow disk. The fault expires after ten seconds unless it is injected again.
    SlowDisk,
}

pub struct StarlingCluster {
    /// Kills the nodes and removes their data on drop.
    nodes: Mutex<EphemeralCluster>,
    pub addresses: Vec<String>,
    /// A node that has died keeps its entry, so that its measurement fails.
    pids: Mutex<Vec<u32>>,
    /// The read quorum of the gets of new clients.
    pub r: Level,
    pub bucket: Bucket,
    contexts: Arc<Contexts>,
    values: Values,
}

pub struct Client {
    r: Level,
    pub bucket: Bucket,
    contexts: Arc<Contexts>,
    values: Values,
}

/// The context of the last write of each key. All clients share the contexts, because a different client may write the
/// key in the next run.
struct Contexts(Vec<Mutex<LastWrite>>);

#[derive(Default)]
enum LastWrite {
    #[default]
    None,
    Known(Context),
    /// The last write is still running, has failed, has left siblings, or was not made by these clients.
    Unknown,
}

impl StarlingCluster {
    pub async fn start(setup: Setup<'_>, keys: u64, values: Values) -> anyhow::Result<StarlingCluster> {
        let mut args = vec![format!("--chaos={}", setup.takes_faults)];
        args.extend(setup.cache_bytes.map(|bytes| format!("--block-cache={bytes}B")));
        args.extend(setup.memory_limit.map(|bytes| format!("--memory-limit={bytes}B")));
        let shape = Shape {
            nodes: setup.nodes,
            zones: setup.nodes,
            ports: Ports::Free,
            launch: Launch { binary: setup.program.map(Path::to_owned), args, ..Launch::default() },
        };
        let mut nodes = EphemeralCluster::create(shape)?;
        nodes.start_all()?;
        let addresses: Vec<String> = nodes.view().addresses().iter().map(ToString::to_string).collect();
        let formed = form_cluster(&addresses).await;
        formed.with_context(|| format!("the logs of the nodes are kept in {}", nodes.keep().display()))?;
        let pids = Mutex::new(nodes.status()?.into_iter().filter_map(|node| pid_of(node.state)).collect());
        let bucket = starling_client::Client::connect(addresses.clone()).await?.bucket(BUCKET)?;
        let contexts = Arc::new(Contexts((0..keys).map(|_| Mutex::default()).collect()));
        Ok(StarlingCluster { nodes: Mutex::new(nodes), addresses, pids, r: Level::Default, bucket, contexts, values })
    }

    /// Starts three nodes whose clients use a strict bucket.
    pub async fn start_strict(keys: u64, values: Values) -> anyhow::Result<StarlingCluster> {
        let cluster = StarlingCluster::start(Setup::default(), keys, values).await?;
        let bucket = starling_client::Client::connect(cluster.addresses.clone()).await?.strict(BUCKET)?;
        Ok(StarlingCluster { bucket, ..cluster })
    }

    /// The directory that contains the data directories of all nodes.
    pub fn folder(&self) -> PathBuf {
        self.nodes().view().dir().to_owned()
    }

    /// Makes the next put of each key read the key first. Call this after another program has written the keys.
    pub fn forget_contexts(&self) {
        (0..self.contexts.0.len() as u64).for_each(|key| *self.contexts.of(key) = LastWrite::Unknown);
    }

    /// Turns on the feed of the bucket. Returns when all nodes have the setting.
    pub async fn turn_on_feed(&self) -> anyhow::Result<()> {
        let bucket: BucketName = BUCKET.parse()?;
        let changes = BTreeMap::from([(AnySetting::FEED.to_owned(), Some("on".to_owned()))]);
        let change = SettingsChange { bucket: bucket.clone(), changes };
        ControlClient::connect(&self.addresses[0]).await?.change_settings(change, CALL_LIMIT).await?;
        let deadline = Instant::now() + START_LIMIT;
        for address in &self.addresses {
            retry_until(deadline, || check_feed(address, &bucket)).await?;
        }
        Ok(())
    }

    /// Kills a node, and starts it on an empty directory. Returns when it serves. Nodes are numbered from 1.
    pub async fn wipe(&self, node: usize) -> anyhow::Result<()> {
        self.nodes().kill(node)?;
        self.nodes().wipe_node(node)?;
        let pid = self.nodes().start(node)?;
        self.pids.lock().unwrap_or_else(PoisonError::into_inner)[node - 1] = pid;
        // Do not wait for the node's connections, because its rebuild begins as soon as it has the first one.
        retry_until(Instant::now() + START_LIMIT, || check_serving(&self.addresses[node - 1], 0)).await
    }

    /// Reads all records on the disk of one node, as `starling node verify` does. Fails if any record has a flaw.
    pub async fn count_records(&self, node: usize) -> anyhow::Result<u64> {
        let control = ControlClient::connect(&self.addresses[node - 1]).await?;
        let (mut records, mut next) = (0, Some(Partition(0)));
        while let Some(from) = next {
            let page = control.verify(from, VERIFY_LIMIT).await?;
            ensure!(page.flaws.is_empty(), "the store of n{node} has a flaw: {:?}", page.flaws[0].kind);
            (records, next) = (records + page.records, page.next);
        }
        Ok(records)
    }

    /// Adds the end of each node's log to an error, because the logs are removed with the cluster.
    pub fn with_logs(&self, error: anyhow::Error) -> anyhow::Error {
        let tail =
            |node| format!("--- n{node}\n{}", self.nodes().log_tail(node, LOG_LINES).unwrap_or_default().join("\n"));
        anyhow!("{error:#}\n{}", (1..=self.addresses.len()).map(tail).collect::<Vec<_>>().join("\n"))
    }

    pub async fn inject(&self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Pause => Ok(self.nodes().pause(1)?),
            Fault::SlowDisk => self.delay_syncs(SLOW_SYNC).await,
        }
    }

    /// Returns when all nodes are connected again.
    pub async fn heal(&self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Pause => self.nodes().resume(1)?,
            Fault::SlowDisk => self.delay_syncs(Duration::ZERO).await?,
        }
        wait_for_gossip(&self.addresses).await?;
        wait_until_serving(&self.addresses).await
    }

    async fn delay_syncs(&self, slow_disk: Duration) -> anyhow::Result<()> {
        let faults = InjectedFaults { slow_disk, ..InjectedFaults::default() };
        ControlClient::connect(&self.addresses[0]).await?.inject_faults(Some(faults), CALL_LIMIT).await?;
        Ok(())
    }

    fn nodes(&self) -> MutexGuard<'_, EphemeralCluster> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn pid_of(state: NodeState) -> Option<u32> {
    match state {
        NodeState::Running { pid } | NodeState::Paused { pid } => Some(pid),
        NodeState::Stopped | NodeState::Died { .. } => None,
    }
}

/// Initialises the cluster, and waits until all nodes serve and are connected.
async fn form_cluster(addresses: &[String]) -> anyhow::Result<()> {
    wait_for_gossip(addresses).await?;
    let init = Init {
        // An empty list means all nodes that gossip knows.
        members: Vec::new(),
        weights: BTreeMap::new(),
        partitions: PartitionCount::DEFAULT,
        replicas: ReplicaCount::DEFAULT,
        buckets: BTreeMap::new(),
    };
    ControlClient::connect(&addresses[0]).await?.init(init, START_LIMIT).await?;
    wait_until_serving(addresses).await
}

async fn wait_for_gossip(addresses: &[String]) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_LIMIT;
    for address in addresses {
        retry_until(deadline, || check_gossip(address, addresses.len())).await?;
    }
    Ok(())
}

async fn wait_until_serving(addresses: &[String]) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_LIMIT;
    for address in addresses {
        retry_until(deadline, || check_serving(address, addresses.len() - 1)).await?;
    }
    Ok(())
}

async fn check_gossip(address: &str, nodes: usize) -> anyhow::Result<()> {
    let view = ControlClient::connect(address).await?.cluster(CALL_LIMIT).await?;
    let alive = view.peers.iter().filter(|peer| peer.alive).count();
    ensure!(alive == nodes, "{address} sees {alive} of {nodes} nodes");
    Ok(())
}

async fn check_serving(address: &str, others: usize) -> anyhow::Result<()> {
    let status = ControlClient::connect(address).await?.status(CALL_LIMIT).await?;
    ensure!(status.standing == NodeStanding::Serving, "{address} does not serve: {:?}", status.standing);
    let connected = status.connected.len();
    ensure!(connected >= others, "{address} is connected to {connected} of {others} nodes");
    Ok(())
}

async fn check_feed(address: &str, bucket: &BucketName) -> anyhow::Result<()> {
    let settings = ControlClient::connect(address).await?.settings(CALL_LIMIT).await?;
    ensure!(settings.has_feed(bucket), "{address} lacks the new setting `feed` of the bucket {bucket}");
    Ok(())
}

impl System for StarlingCluster {
    const NAME: Name = Name::Starling;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.pids.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let client = || Client {
            r: self.r,
            bucket: self.bucket.clone(),
            contexts: Arc::clone(&self.contexts),
            values: self.values.clone(),
        };
        Ok((0..count).map(|_| client()).collect())
    }
}

impl Contexts {
    fn of(&self, key: u64) -> MutexGuard<'_, LastWrite> {
        self.0[key as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let read = self.bucket.get(key_name(key)).r(self.r).await.map_err(failed)?;
        found(key, read.values().next())
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let last = std::mem::replace(&mut *self.contexts.of(key), LastWrite::Unknown);
        let context = match last {
            LastWrite::None => None,
            LastWrite::Known(context) => Some(context),
            LastWrite::Unknown => self.bucket.get(key_name(key)).await.map_err(failed)?.context(),
        };
        let stored = self.bucket.put(key_name(key), self.values.random()).context(context).await.map_err(failed)?;
        *self.contexts.of(key) = stored.context().map_or(LastWrite::Unknown, LastWrite::Known);
        Ok(())
    }
}
