//! The nodes under test: their processes, their faults, and clients that reach them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use starling_client::{Client, ClientError, ClientOptions, ControlClient};
use starling_core::ids::NodeId;
use starling_core::name::NodeName;
use starling_core::ring::Ring;
use starling_local::{Launch, Ports, Shape};
use starling_proto::control::{InjectedFaults, LinkFault, LostTraffic, NodeStatus, SilencedConnections};
use starling_proto::network::Network;
use tokio::task::JoinSet;

use crate::address_book::AddressBook;
use crate::backend::Backend;
use crate::colocated_network::ColocatedNetwork;
use crate::fault_sync::FaultSync;
use crate::forecast::LiveNode;
use crate::plan::{FaultSchedule, NodeNumber};
use crate::{ChaosError, Experiment, preflight};

/// Timeout of one request to one node.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
pub(crate) const ZONES: usize = 3;
/// The bucket that clients use in clusters started for the experiment.
pub const BUCKET: &str = "chaos";

/// The state of a node's process, as far as we control it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    /// Not started yet, or gone for good.
    Absent,
    Running,
    Paused,
    Killed,
}

pub struct TestCluster {
    pub(crate) backend: Arc<Mutex<Backend>>,
    network: Arc<AddressBook>,
    nodes: BTreeMap<NodeNumber, Node>,
    _fault_tasks: JoinSet<()>,
    _release: ReleaseOnDrop,
}

struct Node {
    name: NodeName,
    /// The address that the node advertises.
    address: String,
    process: Mutex<ProcessState>,
    faults: FaultSync,
}

/// Releases the nodes when it is dropped, even if tasks still use the cluster. See [`Backend::release`].
pub struct ReleaseOnDrop(Arc<Mutex<Backend>>);

impl Drop for ReleaseOnDrop {
    fn drop(&mut self) {
        lock(&self.0).release();
    }
}

impl TestCluster {
    /// Starts the nodes of the experiment, or finds the existing ones. Returns when all of them serve requests.
    ///
    /// # Errors
    /// [`ChaosError`] if nodes cannot be started, do not become ready, or do not accept the planned faults.
    pub async fn prepare(experiment: &Experiment, plan: &FaultSchedule) -> Result<TestCluster, ChaosError> {
        let Some(backend) = preflight::find_nodes(&experiment.target).await? else {
            return TestCluster::start_own(experiment, plan).await;
        };
        let nodes = preflight::check_nodes(&backend, experiment, plan).await?;
        let cluster = TestCluster::new(backend, nodes, ProcessState::Running);
        cluster.wait_until_healthy().await?;
        Ok(cluster)
    }

    /// `nodes` holds the name and the advertised address of each node.
    fn new(backend: Backend, nodes: Vec<(NodeName, String)>, process: ProcessState) -> TestCluster {
        let (network, mut fault_tasks) = (backend.network(), JoinSet::new());
        let node = |(index, (name, address)): (usize, (NodeName, String))| {
            let faults = FaultSync::start(&mut fault_tasks, Arc::clone(&network), address.clone());
            (NodeNumber(index + 1), Node { name, address, process: Mutex::new(process), faults })
        };
        let nodes = nodes.into_iter().enumerate().map(node).collect();
        let backend = Arc::new(Mutex::new(backend));
        let release = ReleaseOnDrop(Arc::clone(&backend));
        TestCluster { backend, network, nodes, _fault_tasks: fault_tasks, _release: release }
    }

    /// Starts the initial members of the plan and makes them a cluster.
    async fn start_own(experiment: &Experiment, plan: &FaultSchedule) -> Result<TestCluster, ChaosError> {
        // Injected clock skew reaches an hour. With a shorter `reap_after`, tombstone GC could run during the
        // experiment, and deleted values would seem to come back.
        let mut args = Vec::from(["--chaos", "--reap-after", "1day"].map(str::to_owned));
        args.extend(experiment.round_trip.map(|delays| format!("--chaos-round-trip={delays}")));
        let launch = Launch { args, ..Launch::default() };
        let shape = Shape { nodes: plan.all_nodes, zones: ZONES.min(plan.all_nodes), ports: Ports::Free, launch };
        // Do not use `spawn_blocking` here: if the caller gave up meanwhile, the directory would be left behind.
        let backend = Backend::create(shape)?;
        let name = |index: usize| NodeNumber(index + 1).to_string().parse().expect("a letter and digits are a name");
        let nodes =
            backend.addresses()?.into_iter().enumerate().map(|(index, address)| (name(index), address)).collect();
        let cluster = TestCluster::new(backend, nodes, ProcessState::Absent);
        let members: Vec<NodeNumber> = (1..=plan.nodes).map(NodeNumber).collect();
        for member in &members {
            cluster.start(*member).await?;
        }
        cluster.create_ring(&members, experiment.last_write_wins).await?;
        Ok(cluster)
    }

    /// Keeps data and logs after the experiment. Returns where they are.
    pub fn keep_data(&self) -> String {
        lock(&self.backend).keep_data()
    }

    /// Returns a guard that releases the nodes when it is dropped, even if tasks still hold the cluster.
    pub fn release_on_drop(&self) -> ReleaseOnDrop {
        ReleaseOnDrop(Arc::clone(&self.backend))
    }

    /// Reaches every node at the address that the node advertises.
    pub fn network(&self) -> Arc<dyn Network> {
        Arc::clone(&self.network) as Arc<_>
    }

    /// A client with its own connections that reaches every node.
    pub async fn client(&self) -> Result<Client, ClientError> {
        self.client_over(self.network()).await
    }

    /// A client that is cut off from the same nodes as the node `number`.
    pub async fn colocated_client(&self, number: NodeNumber) -> Result<Client, ClientError> {
        let (network, faults) = (Arc::clone(&self.network), self.nodes[&number].faults.subscribe());
        self.client_over(Arc::new(ColocatedNetwork { network, faults })).await
    }

    async fn client_over(&self, network: Arc<dyn Network>) -> Result<Client, ClientError> {
        let present = self.numbers().filter(|number| self.process(*number) != ProcessState::Absent);
        let seeds: Vec<String> = present.map(|number| self.nodes[&number].address.clone()).collect();
        Client::connect_over(network, seeds, ClientOptions::default()).await
    }

    pub async fn control(&self, number: NodeNumber) -> Result<ControlClient, ClientError> {
        ControlClient::connect_over(&*self.network, &self.nodes[&number].address).await
    }

    pub async fn status(&self, number: NodeNumber) -> Result<NodeStatus, ClientError> {
        self.control(number).await?.status(REQUEST_TIMEOUT).await
    }

    /// None if the node does not answer, or has no HTTP port.
    pub async fn http_address(&self, number: NodeNumber) -> Option<std::net::SocketAddr> {
        self.control(number).await.ok()?.http_address(REQUEST_TIMEOUT).await.ok()?
    }

    pub fn name(&self, number: NodeNumber) -> &NodeName {
        &self.nodes[&number].name
    }

    /// The addresses that the nodes advertise.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.values().map(|node| node.address.clone()).collect()
    }

    pub fn numbers(&self) -> impl Iterator<Item = NodeNumber> {
        self.nodes.keys().copied()
    }

    pub fn running(&self) -> impl Iterator<Item = NodeNumber> {
        self.numbers().filter(|number| self.process(*number) == ProcessState::Running)
    }

    pub fn process(&self, number: NodeNumber) -> ProcessState {
        *self.nodes[&number].process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_process(&self, number: NodeNumber, state: ProcessState) {
        *self.nodes[&number].process.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }
}

/// Control of the node processes.
impl TestCluster {
    pub async fn start(&self, number: NodeNumber) -> Result<(), ChaosError> {
        self.control_process(number, ProcessState::Running, Backend::start).await?;
        let backend = Arc::clone(&self.backend);
        let address = run_blocking(move || lock(&backend).address(number)).await??;
        self.network.update(&self.nodes[&number].address, &address);
        Ok(())
    }

    pub async fn kill(&self, number: NodeNumber) -> Result<(), ChaosError> {
        self.control_process(number, ProcessState::Killed, Backend::kill).await
    }

    pub async fn pause(&self, number: NodeNumber) -> Result<(), ChaosError> {
        self.control_process(number, ProcessState::Paused, Backend::pause).await
    }

    pub async fn resume(&self, number: NodeNumber) -> Result<(), ChaosError> {
        self.control_process(number, ProcessState::Running, Backend::resume).await
    }

    /// Removes the data of a node that is down.
    pub async fn wipe(&self, number: NodeNumber) -> Result<(), ChaosError> {
        self.control_process(number, ProcessState::Killed, Backend::wipe).await
    }

    /// Marks a killed node as gone for good, so that [`TestCluster::heal`] does not start it.
    pub fn set_absent(&self, number: NodeNumber) {
        self.set_process(number, ProcessState::Absent);
    }

    async fn control_process(
        &self,
        number: NodeNumber,
        next: ProcessState,
        action: fn(&mut Backend, NodeNumber) -> Result<(), ChaosError>,
    ) -> Result<(), ChaosError> {
        let backend = Arc::clone(&self.backend);
        let result = run_blocking(move || action(&mut lock(&backend), number)).await?;
        // A node may be killed or paused although the command reported an error.
        let may_have_changed = match &result {
            Ok(()) => true,
            Err(ChaosError::NodeExited(_) | ChaosError::Interrupted) => false,
            Err(_) => matches!(next, ProcessState::Killed | ProcessState::Paused),
        };
        if may_have_changed {
            self.set_process(number, next);
        }
        result
    }

    /// Nodes whose process has ended although we did not kill it.
    pub async fn exited_nodes(&self) -> Result<Vec<NodeNumber>, ChaosError> {
        let mut exited = Vec::new();
        let is_expected = |state| matches!(state, ProcessState::Running | ProcessState::Paused);
        for number in self.numbers().filter(|number| is_expected(self.process(*number))) {
            let backend = Arc::clone(&self.backend);
            if !run_blocking(move || lock(&backend).is_alive(number)).await?? {
                exited.push(number);
            }
        }
        Ok(exited)
    }
}

/// Faults of network, disk and clock.
impl TestCluster {
    pub fn update_faults(&self, number: NodeNumber, change: impl FnOnce(&mut InjectedFaults)) {
        self.nodes[&number].faults.update(change);
    }

    /// The faults that the node has confirmed.
    pub fn applied_faults(&self, number: NodeNumber) -> InjectedFaults {
        self.nodes[&number].faults.applied()
    }

    /// Waits until at least one of these nodes runs, and all that run have applied their faults.
    pub async fn wait_until_applied(&self, numbers: &[NodeNumber]) {
        let are_applied = || {
            let mut running =
                numbers.iter().filter(|number| self.process(**number) == ProcessState::Running).peekable();
            running.peek().is_some() && running.all(|number| self.nodes[number].faults.is_up_to_date())
        };
        while !are_applied() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Cuts or restores the link between two nodes.
    pub fn cut_link(&self, one: NodeNumber, other: NodeNumber, is_cut: bool) {
        for (from, to) in [(one, other), (other, one)] {
            let addresses = self.network.all_addresses(&self.nodes[&to].address);
            self.update_faults(from, |faults| {
                if is_cut {
                    faults.cut_from.extend(addresses);
                } else {
                    faults.cut_from.retain(|address| !addresses.contains(address));
                }
            });
        }
    }

    /// Delays or drops messages between a node and all others. `None` ends this.
    pub fn degrade_links(&self, one: NodeNumber, way: Option<LinkFault>) {
        for other in self.numbers().filter(|other| *other != one) {
            for (from, to) in [(one, other), (other, one)] {
                for address in self.network.all_addresses(&self.nodes[&to].address) {
                    self.update_faults(from, |faults| match way {
                        Some(way) => drop(faults.ways.insert(address, way)),
                        None => drop(faults.ways.remove(&address)),
                    });
                }
            }
        }
    }

    /// Makes the open connections between a node and all others die without a reset.
    ///
    /// # Errors
    /// [`ChaosError::NotInjected`] if the node does not run; [`ChaosError::Client`] if a node does not answer or
    /// refuses.
    pub async fn silence_connections(&self, one: NodeNumber, lost: LostTraffic) -> Result<(), ChaosError> {
        if self.process(one) != ProcessState::Running {
            return Err(ChaosError::NotInjected);
        }
        for from in self.running() {
            let targets = self.numbers().filter(|to| *to != from && (*to == one || from == one));
            let to = targets.flat_map(|to| self.network.all_addresses(&self.nodes[&to].address)).collect();
            let connections = SilencedConnections { to, lost };
            self.control(from).await?.silence_connections(connections, REQUEST_TIMEOUT).await?;
        }
        Ok(())
    }

    /// The nodes from which this one is cut off.
    pub fn cut_off_from(&self, number: NodeNumber) -> BTreeSet<NodeNumber> {
        let faults = self.applied_faults(number);
        self.find_by_address(|address| faults.cut_from.contains(address))
    }

    /// The nodes that a client placed at this node cannot reach. The answer is valid even while the node itself is
    /// down.
    pub fn colocated_client_cut_off_from(&self, number: NodeNumber) -> BTreeSet<NodeNumber> {
        let faults = self.nodes[&number].faults.wanted();
        self.find_by_address(|address| faults.cut_from.contains(address))
    }

    /// The nodes to which this one has a slow or lossy link.
    pub fn degraded_links(&self, number: NodeNumber) -> BTreeSet<NodeNumber> {
        let faults = self.applied_faults(number);
        self.find_by_address(|address| faults.ways.contains_key(address))
    }

    fn find_by_address(&self, matches: impl Fn(&String) -> bool) -> BTreeSet<NodeNumber> {
        let has_match =
            |number: &NodeNumber| self.network.all_addresses(&self.nodes[number].address).iter().any(&matches);
        self.numbers().filter(has_match).collect()
    }

    /// The members that answer, each with the nodes from which it is cut off. `observe` returns `None` for a node that
    /// does not answer.
    pub fn live_nodes(
        &self,
        ring: &Ring,
        observe: impl Fn(NodeNumber) -> Option<LiveNode>,
    ) -> BTreeMap<NodeId, LiveNode> {
        let members = ring.members();
        let id = |number: NodeNumber| members.values().find(|of| of.name == *self.name(number)).map(|of| of.node);
        let ids: BTreeMap<&str, NodeId> =
            self.nodes.iter().filter_map(|(number, node)| Some((node.address.as_str(), id(*number)?))).collect();
        let cut_from = |number: NodeNumber| -> BTreeSet<NodeId> {
            let faults = self.applied_faults(number);
            faults.cut_from.iter().filter_map(|address| ids.get(address.as_str()).copied()).collect()
        };
        let live =
            |number: NodeNumber| Some((id(number)?, LiveNode { cut_from: cut_from(number), ..observe(number)? }));
        self.numbers().filter_map(live).collect()
    }
}

pub(crate) fn lock(backend: &Mutex<Backend>) -> MutexGuard<'_, Backend> {
    backend.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) async fn run_blocking<T: Send + 'static>(
    action: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ChaosError> {
    Ok(tokio::task::spawn_blocking(action).await?)
}
