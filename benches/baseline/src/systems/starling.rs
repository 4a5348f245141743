//! Nodes of `starling-node`, with default quorums: two of three replicas.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use starling_client::{Bucket, Context, ControlClient};
use starling_core::quorum::ReplicaCount;
use starling_core::token::PartitionCount;
use starling_load::{Store, StoreError, Values};
use starling_local::{EphemeralCluster, Launch, NodeState, Ports, Shape};
use starling_proto::control::{Init, InjectedFaults, NodeStanding};
use starling_recorder::retry_until;

use crate::local_store::CACHE_BYTES;
use crate::systems::{NODES, Name, System, failed, found, key_name};

const START_LIMIT: Duration = Duration::from_secs(30);
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// The sync time of a slow disk: about a hundred times that of an SSD.
const SLOW_SYNC: Duration = Duration::from_millis(25);

/// How the cluster is set up. All other node settings keep their defaults.
#[derive(Clone, Copy)]
pub struct Setup<'a> {
    /// The node binary. `None` means the `starling-node` beside this binary.
    pub program: Option<&'a Path>,
    pub nodes: usize,
    pub cache_bytes: usize,
    pub takes_faults: bool,
}

impl Default for Setup<'_> {
    fn default() -> Self {
        Setup { program: None, nodes: NODES, cache_bytes: CACHE_BYTES, takes_faults: false }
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
    addresses: Vec<String>,
    pids: Vec<u32>,
    /// Version and git hash of the nodes.
    pub build: String,
    bucket: Bucket,
    contexts: Arc<Contexts>,
    values: Values,
}

pub struct Client {
    bucket: Bucket,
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
    /// The last write is still running, has failed, or has left siblings.
    Unknown,
}

impl StarlingCluster {
    pub async fn start(setup: Setup<'_>, keys: u64, values: Values) -> anyhow::Result<StarlingCluster> {
        let args = vec![format!("--block-cache={}B", setup.cache_bytes), format!("--chaos={}", setup.takes_faults)];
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
        let build = formed.with_context(|| format!("the logs of the nodes are kept in {}", nodes.keep().display()))?;
        let pids = nodes.status()?.into_iter().filter_map(|node| pid_of(node.state)).collect();
        let bucket = starling_client::Client::connect(addresses.clone()).await?.bucket("compare")?;
        let contexts = Arc::new(Contexts((0..keys).map(|_| Mutex::default()).collect()));
        Ok(StarlingCluster { nodes: Mutex::new(nodes), addresses, pids, build, bucket, contexts, values })
    }

    /// The directory that contains the data directories of all nodes.
    pub fn folder(&self) -> PathBuf {
        self.nodes().view().dir().to_owned()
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
        wait_until_serving(&self.addresses).await.map(drop)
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

/// Initialises the cluster, and waits until all nodes serve and are connected. Returns their build.
async fn form_cluster(addresses: &[String]) -> anyhow::Result<String> {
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

async fn wait_until_serving(addresses: &[String]) -> anyhow::Result<String> {
    let (deadline, mut build) = (Instant::now() + START_LIMIT, String::new());
    for address in addresses {
        build = retry_until(deadline, || check_serving(address, addresses.len())).await?;
    }
    Ok(build)
}

async fn check_gossip(address: &str, nodes: usize) -> anyhow::Result<()> {
    let view = ControlClient::connect(address).await?.cluster(CALL_LIMIT).await?;
    let alive = view.peers.iter().filter(|peer| peer.alive).count();
    ensure!(alive == nodes, "{address} sees {alive} of {nodes} nodes");
    Ok(())
}

async fn check_serving(address: &str, nodes: usize) -> anyhow::Result<String> {
    let status = ControlClient::connect(address).await?.status(CALL_LIMIT).await?;
    ensure!(status.standing == NodeStanding::Serving, "{address} does not serve: {:?}", status.standing);
    let (connected, others) = (status.connected.len(), nodes - 1);
    ensure!(connected >= others, "{address} is connected to {connected} of {others} nodes");
    Ok(status.build)
}

impl System for StarlingCluster {
    const NAME: Name = Name::Starling;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.pids.clone()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let client = || Client {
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
        let read = self.bucket.get(key_name(key)).await.map_err(failed)?;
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
