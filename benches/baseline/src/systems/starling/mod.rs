//! Nodes of `starling-node`, with default quorums: two of three primaries.

mod bank;
mod contexts;
mod documents;
mod faults;
mod http;
mod stretched;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use starling_client::{Bucket, ControlClient, Many, Put};
use starling_core::name::BucketName;
use starling_core::quorum::{Level, ReplicaCount};
use starling_core::settings::AnySetting;
use starling_core::token::{Partition, PartitionCount};
use starling_load::{Store, StoreError, Values};
use starling_local::{EphemeralCluster, Launch, Ports, Shape};
use starling_proto::control::{Init, NodeStanding, SettingsChange};
use starling_proto::zone_delays::ZoneDelays;
use starling_recorder::retry_until;

pub use self::bank::{StarlingBank, TransferMethod};
use self::contexts::{Contexts, LastWrite};
pub use self::documents::found_in;
use self::faults::ClientNetwork;
pub use self::faults::{Fault, SLOW_SYNC};
pub use self::http::{HttpEndpoint, OverHttp};
pub use self::stretched::StretchedCluster;
use crate::systems::{NODES, Name, System, failed, found, key_name, preload};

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

/// How the cluster is set up. All other node settings keep their defaults.
#[derive(Clone, Copy)]
pub struct Setup<'a> {
    /// The node binary. `None` means the `starling-node` beside this binary.
    pub program: Option<&'a Path>,
    pub nodes: usize,
    /// Further nodes, which have ports but are not started.
    pub spares: usize,
    /// `None` keeps the default of a node.
    pub cache_bytes: Option<usize>,
    pub takes_faults: bool,
    /// Both `expiry_margin` and `reap_after`, in whole seconds. `None` keeps the defaults.
    pub gc_delay: Option<Duration>,
    /// `transaction_name_ttl`, in whole seconds. `None` keeps the default.
    pub name_ttl: Option<Duration>,
    /// The delays between the nodes of different zones. They need `takes_faults`.
    pub round_trips: Option<ZoneDelays>,
}

impl Default for Setup<'_> {
    fn default() -> Self {
        Setup {
            program: None,
            nodes: NODES,
            spares: 0,
            cache_bytes: Some(CACHE_BYTES),
            takes_faults: false,
            gc_delay: None,
            name_ttl: None,
            round_trips: None,
        }
    }
}

pub struct StarlingCluster {
    /// Kills the nodes and removes their data on drop.
    nodes: Mutex<EphemeralCluster>,
    /// The addresses of the nodes, without the spares.
    pub addresses: Vec<String>,
    /// A node that has died keeps its entry, so that its measurement fails.
    pids: Mutex<Vec<u32>>,
    /// The read quorum of the gets of new clients.
    pub r: Level,
    pub bucket: Bucket,
    network: Arc<ClientNetwork>,
    contexts: Arc<Contexts>,
    issued: Arc<AtomicU64>,
    values: Values,
}

pub struct Client {
    r: Level,
    pub bucket: Bucket,
    contexts: Arc<Contexts>,
    issued: Arc<AtomicU64>,
    values: Values,
}

/// The records of one node, and their total size.
pub struct Verified {
    pub records: u64,
    pub bytes: u64,
}

impl StarlingCluster {
    pub async fn start(setup: Setup<'_>, keys: u64, values: Values) -> anyhow::Result<StarlingCluster> {
        let mut args = vec![format!("--chaos={}", setup.takes_faults)];
        args.extend(setup.cache_bytes.map(|bytes| format!("--block-cache={bytes}B")));
        if let Some(delay) = setup.gc_delay {
            args.extend(["expiry-margin", "reap-after"].map(|flag| format!("--{flag}={}s", delay.as_secs())));
        }
        args.extend(setup.name_ttl.map(|ttl| format!("--transaction-name-ttl={}s", ttl.as_secs())));
        args.extend(setup.round_trips.map(|delays| format!("--chaos-round-trip={delays}")));
        let shape = Shape {
            nodes: setup.nodes + setup.spares,
            zones: setup.nodes,
            ports: Ports::Free,
            launch: Launch { binary: setup.program.map(Path::to_owned), args, ..Launch::default() },
        };
        let mut nodes = EphemeralCluster::create(shape)?;
        nodes.share_session();
        let pids = Mutex::new((1..=setup.nodes).map(|node| nodes.start(node)).collect::<Result<_, _>>()?);
        let addresses: Vec<String> = nodes.view().addresses()[..setup.nodes].iter().map(ToString::to_string).collect();
        let formed = form_cluster(&addresses).await;
        formed.with_context(|| format!("the logs of the nodes are kept in {}", nodes.keep().display()))?;
        let network = Arc::new(ClientNetwork::new(addresses[0].clone()));
        let mut client = starling_client::Client::builder(addresses.clone());
        if setup.takes_faults {
            client = client.network(network.clone());
        }
        let bucket = client.connect().await?.bucket(BUCKET)?;
        let (nodes, contexts, issued) = (Mutex::new(nodes), Arc::new(Contexts::new(keys)), Arc::default());
        Ok(StarlingCluster { nodes, addresses, pids, r: Level::Default, bucket, network, contexts, issued, values })
    }

    /// Starts three nodes whose clients use a strict bucket.
    pub async fn start_strict(keys: u64, values: Values) -> anyhow::Result<StarlingCluster> {
        let cluster = StarlingCluster::start(Setup::default(), keys, values).await?;
        let bucket = cluster.connect().await?.strict(BUCKET)?;
        Ok(StarlingCluster { bucket, ..cluster })
    }

    /// A new client, with which other buckets can be opened.
    pub async fn connect(&self) -> anyhow::Result<starling_client::Client> {
        Ok(starling_client::Client::connect(self.addresses.clone()).await?)
    }

    /// The size of the data directories of all nodes, including their WALs.
    pub fn disk_bytes(&self) -> anyhow::Result<u64> {
        Ok(self.nodes().view().status()?.iter().map(|node| node.data_bytes).sum())
    }

    /// The sum of a counter over some nodes, which are numbered from 1.
    pub async fn counter(&self, name: &str, nodes: impl Iterator<Item = usize>) -> anyhow::Result<u64> {
        let mut sum = 0_u64;
        for node in nodes {
            let status = ControlClient::connect(&self.addresses[node - 1]).await?.status(CALL_LIMIT).await?;
            sum += status.counters.get(name).with_context(|| format!("n{node} lacks the counter `{name}`"))?;
        }
        Ok(sum)
    }

    /// The directory that contains the data directories of all nodes.
    pub fn folder(&self) -> PathBuf {
        self.nodes().view().dir().to_owned()
    }

    /// Makes the next put of each key read the key first. Call this after another program has written the keys.
    pub fn forget_contexts(&self) {
        self.contexts.forget_all();
    }

    /// The gets and puts that all clients have passed to the client library.
    pub fn issued_requests(&self) -> u64 {
        self.issued.load(Ordering::Relaxed)
    }

    /// The address of a node or of a spare. Nodes are numbered from 1.
    pub fn address(&self, node: usize) -> String {
        self.nodes().view().addresses()[node - 1].to_string()
    }

    /// Starts the next spare. Returns when all nodes see it.
    pub async fn start_spare(&self, node: usize) -> anyhow::Result<()> {
        let pid = self.nodes().start(node)?;
        self.pids.lock().unwrap_or_else(PoisonError::into_inner).push(pid);
        wait_for_gossip(&(1..=node).map(|node| self.address(node)).collect::<Vec<_>>()).await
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

    /// Kills a node for good.
    pub fn kill(&self, node: usize) -> anyhow::Result<()> {
        self.nodes().kill(node)?;
        self.pids.lock().unwrap_or_else(PoisonError::into_inner).remove(node - 1);
        Ok(())
    }

    pub async fn count_records(&self, node: usize) -> anyhow::Result<u64> {
        Ok(self.verify(node).await?.records)
    }

    /// Reads all records on the disk of one node, as `starling node verify` does. Fails if any record has a flaw.
    pub async fn verify(&self, node: usize) -> anyhow::Result<Verified> {
        let control = ControlClient::connect(&self.address(node)).await?;
        let (mut records, mut bytes, mut next) = (0, 0, Some(Partition(0)));
        while let Some(from) = next {
            let page = control.verify(from, VERIFY_LIMIT).await?;
            ensure!(page.flaws.is_empty(), "the store of n{node} has a flaw: {:?}", page.flaws[0].kind);
            (records, bytes, next) = (records + page.records, bytes + page.bytes, page.next);
        }
        Ok(Verified { records, bytes })
    }

    /// Adds the end of each node's log to an error, because the logs are removed with the cluster.
    pub fn with_logs(&self, error: anyhow::Error) -> anyhow::Error {
        let tail =
            |node| format!("--- n{node}\n{}", self.nodes().log_tail(node, LOG_LINES).unwrap_or_default().join("\n"));
        anyhow!("{error:#}\n{}", (1..=self.pids().len()).map(tail).collect::<Vec<_>>().join("\n"))
    }

    /// Writes the keys in batches, and returns the keys whose puts have failed.
    async fn put_all(&self, keys: u64, put: impl Fn(u64) -> Put + Send) -> Vec<u64> {
        let puts = stream::iter(0..keys).map(put);
        let (mut outcomes, mut missing) = (pin!(stream::iter(0..keys).zip(Many::of(puts).outcomes())), Vec::new());
        while let Some((key, stored)) = outcomes.next().await {
            missing.extend(stored.is_err().then_some(key));
            self.contexts.end_write(key, stored.ok().and_then(|stored| stored.context()));
        }
        missing
    }

    fn nodes(&self) -> MutexGuard<'_, EphemeralCluster> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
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
            issued: Arc::clone(&self.issued),
            values: self.values.clone(),
        };
        Ok((0..count).map(|_| client()).collect())
    }

    async fn preload(&self, keys: u64) -> anyhow::Result<()> {
        let missing = self.put_all(keys, |key| self.bucket.put(key_name(key), self.values.random())).await;
        preload::write_each(self.clients(1).await?.remove(0), missing.into_iter()).await
    }
}

impl Client {
    async fn overwrite(&self, key: u64, name: Bytes, value: Bytes) -> Result<(), StoreError<()>> {
        let context = match self.contexts.begin_write(key) {
            LastWrite::None => None,
            LastWrite::Known(context) => Some(context),
            LastWrite::Unknown => self.issue().get(name.clone()).await.map_err(failed)?.context(),
        };
        let stored = self.issue().put(name, value).context(context).await.map_err(failed)?;
        self.contexts.end_write(key, stored.context());
        Ok(())
    }

    /// Counts a request, and returns the bucket for it.
    fn issue(&self) -> &Bucket {
        self.issued.fetch_add(1, Ordering::Relaxed);
        &self.bucket
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let read = self.issue().get(key_name(key)).r(self.r).await.map_err(failed)?;
        found(key, read.values().next())
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.overwrite(key, key_name(key), self.values.random()).await
    }
}
