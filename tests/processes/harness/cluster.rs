//! A cluster of node processes: starts it, and controls its processes and its network.

mod builder;
mod ring;
mod security;
mod state;

use std::collections::hash_map::RandomState;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use starling_client::{Client, ClientError, ClientOptions, ControlClient};
use starling_core::layout::BucketRules;
use starling_core::name::{BucketName, NodeName};
use starling_local::{EphemeralCluster, Launch, NodeState, Ports, Shape};
use starling_proto::build_id;
use starling_proto::network::Network;
use starling_recorder::DirectClient;
use starling_security::Folder;

pub use self::builder::{Builder, copy_directory};
pub use self::security::password_login;
use crate::cleanup::remove_old_clusters;
use crate::dialer::Dialer;
use crate::relay::{Forgotten, Relay};
use crate::wait::wait_limit;
use crate::{BUILD_FIRST, blocking};

/// Flags for nodes that wait long for slow peers.
pub const PATIENT_NODES: [&str; 4] = ["--replica-timeout", "30s", "--request-timeout", "60s"];
/// Options for a client that never fails over from a slow node, so it always learns the outcome of its request.
const PATIENT_CLIENT: ClientOptions =
    ClientOptions { timeout: Duration::from_secs(60), patience: Duration::from_secs(60) };
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const PARTITIONS: u32 = 64;
const REPLICAS: u8 = 3;

/// A cluster of node processes. Nodes are numbered from 1; node 1 has the name `n1`.
pub struct Cluster {
    processes: EphemeralCluster,
    addresses: Vec<String>,
    /// Members that should be up and serving.
    up: BTreeSet<usize>,
    /// Nodes that have left the ring.
    left: BTreeSet<usize>,
    /// The relay between the nodes, in tests that interrupt the network.
    relay: Option<Relay>,
    dialer: Arc<Dialer>,
    certs: OnceLock<Folder>,
    /// The binary and flags for nodes that start from now on.
    launch: Launch,
    /// Environment variables for the nodes. They are kept when the flags change.
    variables: BTreeMap<String, String>,
    /// The size of the ring that [`Cluster::init`] creates.
    partitions: u32,
    replicas: u8,
}

impl Cluster {
    /// Starts a cluster of `nodes` nodes in three zones, with three replicas of each key.
    pub async fn start(nodes: usize) -> Cluster {
        Cluster::start_with_buckets(nodes, BTreeMap::new()).await
    }

    /// Like [`Cluster::start`], with rules for some buckets.
    pub async fn start_with_buckets(nodes: usize, buckets: BTreeMap<BucketName, BucketRules>) -> Cluster {
        let cluster = Cluster::start_uninitialised(nodes).await;
        cluster.init(buckets).await;
        cluster
    }

    /// Like [`Cluster::start`], without anti-entropy: only handoff and read repair update a replica that missed a write.
    pub async fn start_without_anti_entropy(nodes: usize) -> Cluster {
        Cluster::start_with_flags(nodes, &["--anti-entropy-interval", "1day"]).await
    }

    /// Like [`Cluster::start`], with flags for each node.
    pub async fn start_with_flags(nodes: usize, flags: &[&str]) -> Cluster {
        let cluster = Cluster::start_uninitialised_with(nodes, flags).await;
        cluster.init(BTreeMap::new()).await;
        cluster
    }

    /// Starts nodes that are connected by gossip, but do not belong to a cluster yet.
    pub async fn start_uninitialised(nodes: usize) -> Cluster {
        Cluster::start_uninitialised_with(nodes, &[]).await
    }

    /// Like [`Cluster::start_uninitialised`], with flags for each node.
    pub async fn start_uninitialised_with(nodes: usize, flags: &[&str]) -> Cluster {
        Cluster::builder(nodes).flags(flags).start_uninitialised().await
    }

    /// Starts all nodes of a cluster that was only [created](Builder::create), and waits until gossip connects them.
    pub async fn start_all(&mut self) {
        blocking(|| self.processes.start_all().unwrap());
        self.wait_for_gossip(self.size()).await;
        if self.launch.binary.is_none() {
            self.check_build().await;
        }
    }

    /// Like [`Cluster::start`], with a relay between the nodes, so that the test can partition the network.
    pub async fn start_with_relay(nodes: usize) -> Cluster {
        let mut cluster = Cluster::create(nodes, Launch::default());
        let relay = Relay::start(cluster.processes.view().addresses()).await;
        cluster.addresses = (1..=nodes).map(|index| relay.address(index).to_string()).collect();
        cluster.relay = Some(relay);
        for index in 1..=nodes {
            cluster.launch(index);
        }
        let cluster = cluster.ready().await;
        cluster.init(BTreeMap::new()).await;
        cluster
    }

    /// Like [`Cluster::start`], with nodes of another build.
    pub async fn start_build(nodes: usize, program: PathBuf) -> Cluster {
        Cluster::builder(nodes).program(program).start().await
    }

    /// Starts `nodes` nodes. The first `members` of them form a cluster, and the others can join it.
    pub async fn start_with_spares(members: usize, nodes: usize) -> Cluster {
        Cluster::start_with_spares_and_flags(members, nodes, &[]).await
    }

    /// Like [`Cluster::start_with_spares`], with flags for each node.
    pub async fn start_with_spares_and_flags(members: usize, nodes: usize, flags: &[&str]) -> Cluster {
        Cluster::builder(nodes).members(members).flags(flags).start().await
    }

    /// Prepares the processes without starting them.
    fn create(nodes: usize, launch: Launch) -> Cluster {
        let shape = Shape { nodes, zones: nodes.min(3), ports: Ports::Free, launch: launch.clone() };
        let processes = blocking(|| {
            remove_old_clusters();
            EphemeralCluster::create(shape).unwrap()
        });
        let addresses = processes.view().addresses().iter().map(ToString::to_string).collect();
        Cluster {
            processes,
            addresses,
            up: (1..=nodes).collect(),
            left: BTreeSet::new(),
            relay: None,
            dialer: Arc::default(),
            certs: OnceLock::new(),
            launch,
            variables: BTreeMap::new(),
            partitions: PARTITIONS,
            replicas: REPLICAS,
        }
    }

    /// Waits until gossip connects all nodes, and checks their build.
    async fn ready(self) -> Cluster {
        self.wait_for_gossip(self.size()).await;
        self.check_build().await;
        self
    }

    /// Checks that the nodes run the current build. Cargo does not rebuild `starling-node` for a test, so the binary
    /// may be stale.
    async fn check_build(&self) {
        for index in 1..=self.size() {
            let build = self.status(index).await.unwrap().build;
            assert_eq!(build, build_id(), "n{index} is not of this test's build: {BUILD_FIRST}");
        }
    }

    /// Partitions the network between these nodes and all others, until [`Cluster::heal`].
    pub fn cut(&self, side: &[usize]) {
        self.relay().cut(side);
    }

    pub fn heal(&self) {
        self.relay().heal();
    }

    /// Makes the network silently drop the open connections, as a firewall does when it restarts.
    pub fn forget_connections(&self, forgotten: Forgotten) {
        self.relay().forget(forgotten);
    }

    /// Loses nine of ten requests that other nodes send to this one. Gossip and clients still reach it.
    pub fn lose_requests_to(&self, index: usize) {
        self.relay().lose_requests_to(index);
    }

    /// Closes the new connections that the first node opens to the second. Gossip and the opposite direction still
    /// work.
    pub fn refuse_connections(&self, way: Option<(usize, usize)>) {
        self.relay().refuse_connections(way);
    }

    fn relay(&self) -> &Relay {
        self.relay.as_ref().expect("the cluster was started with a relay")
    }

    pub fn name(index: usize) -> NodeName {
        format!("n{index}").parse().unwrap()
    }

    pub fn address(&self, index: usize) -> &str {
        &self.addresses[index - 1]
    }

    /// Where a node listens, even if others reach it through a relay.
    pub(crate) fn listen_address(&self, index: usize) -> std::net::SocketAddr {
        self.processes.view().addresses()[index - 1]
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub fn size(&self) -> usize {
        self.addresses.len()
    }

    pub fn running(&self) -> Vec<usize> {
        self.up.iter().copied().collect()
    }

    pub(crate) fn down(&self) -> Vec<usize> {
        (1..=self.size()).filter(|index| !self.up.contains(index) && !self.left.contains(index)).collect()
    }

    /// The network of the harness: plain TCP, or TLS as root.
    pub fn network(&self) -> Arc<dyn Network> {
        self.dialer.clone()
    }

    pub async fn control(&self, index: usize) -> Result<ControlClient, ClientError> {
        ControlClient::connect_over(&*self.dialer, self.address(index)).await
    }

    pub async fn client(&self) -> Client {
        Client::connect_over(self.network(), self.addresses.iter().cloned(), ClientOptions::default()).await.unwrap()
    }

    /// Like [`Cluster::client`], for tests in which a slow answer must not cause a retry.
    pub async fn patient_client(&self) -> Client {
        Client::connect_over(self.network(), self.addresses.iter().cloned(), PATIENT_CLIENT).await.unwrap()
    }

    /// A client that can reach only these nodes.
    pub async fn client_reaching(&self, side: &[usize]) -> Client {
        let seeds = side.iter().map(|index| self.relay().address(*index).to_string());
        Client::connect_over(self.relay().network_of(side), seeds, ClientOptions::default()).await.unwrap()
    }

    /// A client that sends its requests to this node only.
    pub async fn direct(&self, index: usize) -> DirectClient {
        self.try_direct(index).await.unwrap()
    }

    /// Like [`Cluster::direct`], for a node that may refuse the connection.
    pub async fn try_direct(&self, index: usize) -> Result<DirectClient, String> {
        DirectClient::dial_over(&*self.dialer, self.address(index)).await.map_err(|error| error.to_string())
    }

    pub fn kill(&mut self, index: usize) {
        self.up.remove(&index);
        blocking(|| self.processes.kill(index).unwrap());
    }

    /// Kills these nodes, and waits until the others consider them dead.
    pub async fn kill_noticed(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|index| self.kill(*index));
        for index in nodes {
            self.wait_noticed_dead(*index).await;
        }
    }

    /// Kills one of these nodes at random, and restarts it.
    pub async fn kill_and_restart_random(&mut self, among: &[usize]) {
        let victim = among[RandomState::new().hash_one(among) as usize % among.len()];
        println!("killing n{victim}");
        self.kill(victim);
        self.restart(victim).await;
    }

    pub fn kill_all(&mut self) {
        self.up.clear();
        blocking(|| self.processes.kill_all().unwrap());
    }

    pub fn stop(&mut self, index: usize) {
        self.up.remove(&index);
        blocking(|| self.processes.stop(index, wait_limit()).unwrap());
    }

    /// Starts a node without waiting for it.
    pub fn launch(&mut self, index: usize) {
        let relayed = self.relay.as_ref().map(|relay| (relay.address(index).to_string(), relay.seeds()));
        if let Some((address, seeds)) = relayed {
            self.set_flags(&["--advertise", &address, "--seeds", &seeds]);
        }
        blocking(|| self.processes.start(index).unwrap());
    }

    /// Sets the flags for nodes that start from now on.
    pub fn set_flags(&mut self, flags: &[&str]) {
        let args = flags.iter().map(|flag| (*flag).to_owned()).collect();
        self.set_launch(Launch { args, ..Launch::default() });
    }

    /// Sets the binary for nodes that start from now on. `None` means the binary of this build.
    pub fn set_build(&mut self, program: Option<PathBuf>) {
        self.set_launch(Launch { binary: program, ..Launch::default() });
    }

    fn set_launch(&mut self, launch: Launch) {
        self.launch = Launch { env: self.variables.clone(), ..launch };
        blocking(|| self.processes.set_launch(self.launch.clone()).unwrap());
    }

    /// Starts a node, and waits until it serves and all other members see it.
    pub async fn restart(&mut self, index: usize) {
        self.launch(index);
        self.up.insert(index);
        self.wait_connected().await;
        for other in self.up.iter().copied().filter(|other| *other != index) {
            self.wait_alive(other, index, true).await;
        }
    }

    /// Starts all nodes, and waits until they serve and see each other.
    pub async fn restart_all(&mut self) {
        for index in 1..=self.size() {
            self.launch(index);
            self.up.insert(index);
        }
        self.wait_connected().await;
        self.wait_for_gossip(self.size()).await;
    }

    pub fn pause(&mut self, index: usize) {
        blocking(|| self.processes.pause(index).unwrap());
    }

    pub fn resume(&mut self, index: usize) {
        blocking(|| self.processes.resume(index).unwrap());
    }

    /// Deletes the data of a node, which has to be down.
    pub fn wipe(&mut self, index: usize) {
        blocking(|| self.processes.wipe_node(index).unwrap());
    }

    /// The process id of a running node.
    pub fn pid(&self, index: usize) -> u32 {
        match self.processes.view().state(index).unwrap() {
            NodeState::Running { pid } | NodeState::Paused { pid } => pid,
            NodeState::Stopped | NodeState::Died { .. } => panic!("n{index} is not running"),
        }
    }

    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.processes.view().data_dir(index).unwrap()
    }

    pub fn log_of(&self, index: usize) -> String {
        std::fs::read_to_string(self.data_dir(index).with_file_name("log")).unwrap()
    }

    /// The directory of the whole cluster.
    pub(crate) fn dir(&self) -> &Path {
        self.processes.view().dir()
    }
}
