//! Starts and stops nodes: processes started for the experiment, those of `starling local`, or containers.
//!
//! Existing nodes are left as they were found. Stopped nodes are started and paused nodes resumed, even if the
//! experiment is aborted.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use starling_core::name::NodeName;
use starling_local::{EphemeralCluster, LocalCluster, NodeRef, Shape};

use crate::ChaosError;
use crate::address_book::AddressBook;
use crate::containers::Containers;
use crate::plan::NodeNumber;

pub struct Backend {
    /// `None` after nodes that were started for the experiment have been removed.
    nodes: Option<Nodes>,
    /// Set once the nodes are released. From then on, no node may be stopped.
    is_released: bool,
    /// Nodes that we killed, or tried to.
    killed: BTreeSet<NodeNumber>,
    /// Nodes that we paused, or tried to.
    paused: BTreeSet<NodeNumber>,
}

enum Nodes {
    /// Started for the experiment.
    Own(EphemeralCluster),
    /// With the names of its members. Other nodes have left, or are spares.
    Local(LocalCluster, Vec<NodeName>),
    Containers(Containers),
}

impl Backend {
    /// Creates nodes that are removed when this value is dropped.
    pub fn create(shape: Shape) -> Result<Backend, ChaosError> {
        Ok(Backend::new(Nodes::Own(EphemeralCluster::create(shape)?)))
    }

    /// Opens a cluster of `starling local`.
    pub fn local(dir: &PathBuf, members: Vec<NodeName>) -> Result<Backend, ChaosError> {
        Ok(Backend::new(Nodes::Local(LocalCluster::open(dir)?, members)))
    }

    /// Uses existing containers.
    pub fn containers(names: Vec<String>) -> Result<Backend, ChaosError> {
        Ok(Backend::new(Nodes::Containers(Containers::new(names)?)))
    }

    fn new(nodes: Nodes) -> Backend {
        Backend { nodes: Some(nodes), is_released: false, killed: BTreeSet::new(), paused: BTreeSet::new() }
    }

    /// Whether the nodes were started for the experiment, so that they hold no other data.
    pub fn is_own(&self) -> bool {
        matches!(self.nodes, Some(Nodes::Own(_)))
    }

    fn nodes(&self) -> Result<&Nodes, ChaosError> {
        self.nodes.as_ref().ok_or(ChaosError::Interrupted)
    }

    fn nodes_mut(&mut self) -> Result<&mut Nodes, ChaosError> {
        self.nodes.as_mut().ok_or(ChaosError::Interrupted)
    }

    /// Where this machine reaches each node, in order.
    pub fn addresses(&self) -> Result<Vec<String>, ChaosError> {
        match self.nodes()? {
            Nodes::Own(cluster) => Ok(addresses(cluster)),
            Nodes::Local(cluster, members) => {
                let all = cluster.view().names().into_iter().zip(addresses(cluster));
                Ok(all.filter(|(name, _)| members.contains(name)).map(|(_, address)| address).collect())
            }
            Nodes::Containers(containers) => {
                (1..=containers.names().len()).map(|number| containers.address(NodeNumber(number))).collect()
            }
        }
    }

    /// Where this machine reaches a running node. The address of a container may change with each start.
    pub fn address(&self, node: NodeNumber) -> Result<String, ChaosError> {
        match self.nodes()? {
            Nodes::Own(_) | Nodes::Local(..) => Ok(self.addresses()?.swap_remove(node.0 - 1)),
            Nodes::Containers(containers) => containers.address(node),
        }
    }

    /// Removes nodes that were started for the experiment. Starts or resumes existing nodes that were stopped. After this, no
    /// node can be stopped any more.
    pub fn release(&mut self) {
        self.is_released = true;
        if matches!(self.nodes, Some(Nodes::Own(_)) | None) {
            self.nodes = None;
            return;
        }
        for node in std::mem::take(&mut self.paused) {
            report_failure(node, self.resume(node));
        }
        for node in std::mem::take(&mut self.killed) {
            report_failure(node, self.start(node));
        }
    }

    fn check_not_released(&self) -> Result<(), ChaosError> {
        if self.is_released { Err(ChaosError::Interrupted) } else { Ok(()) }
    }

    /// Connects to nodes by the addresses that they advertise.
    pub fn network(&self) -> Arc<AddressBook> {
        match &self.nodes {
            Some(Nodes::Containers(containers)) => Arc::clone(&containers.addresses),
            Some(Nodes::Own(_)) => Arc::new(AddressBook::of_open_nodes()),
            Some(Nodes::Local(..)) | None => Arc::default(),
        }
    }

    pub fn start(&mut self, node: NodeNumber) -> Result<(), ChaosError> {
        match self.nodes_mut()? {
            Nodes::Own(cluster) => drop(cluster.start(node)?),
            Nodes::Local(cluster, members) => drop(cluster.start(&members[node.0 - 1])?),
            Nodes::Containers(containers) => containers.start(node)?,
        }
        self.killed.remove(&node);
        Ok(())
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self, node: NodeNumber) -> Result<(), ChaosError> {
        self.check_can_be_stopped(node)?;
        // Record the kill first, because the node may be dead even if the command reports an error.
        self.paused.remove(&node);
        self.killed.insert(node);
        match self.nodes_mut()? {
            Nodes::Own(cluster) => drop(cluster.kill(node)?),
            Nodes::Local(cluster, members) => drop(cluster.kill(&members[node.0 - 1])?),
            Nodes::Containers(containers) => containers.kill(node)?,
        }
        Ok(())
    }

    pub fn pause(&mut self, node: NodeNumber) -> Result<(), ChaosError> {
        self.check_can_be_stopped(node)?;
        self.paused.insert(node);
        match self.nodes_mut()? {
            Nodes::Own(cluster) => cluster.pause(node)?,
            Nodes::Local(cluster, members) => cluster.pause(&members[node.0 - 1])?,
            Nodes::Containers(containers) => containers.pause(node)?,
        }
        Ok(())
    }

    /// # Errors
    /// [`ChaosError::NodeExited`] if the node is down although we did not kill it.
    fn check_can_be_stopped(&self, node: NodeNumber) -> Result<(), ChaosError> {
        self.check_not_released()?;
        match self.is_alive(node)? {
            true => Ok(()),
            false if self.killed.contains(&node) => Err(ChaosError::AlreadyDown(node)),
            false => Err(ChaosError::NodeExited(node)),
        }
    }

    pub fn resume(&mut self, node: NodeNumber) -> Result<(), ChaosError> {
        match self.nodes_mut()? {
            Nodes::Own(cluster) => cluster.resume(node)?,
            Nodes::Local(cluster, members) => cluster.resume(&members[node.0 - 1])?,
            Nodes::Containers(containers) => containers.resume(node)?,
        }
        self.paused.remove(&node);
        Ok(())
    }

    /// Removes the data of a node that is down.
    pub fn wipe(&mut self, node: NodeNumber) -> Result<(), ChaosError> {
        self.check_not_released()?;
        match self.nodes_mut()? {
            Nodes::Own(cluster) => Ok(cluster.wipe_node(node)?),
            Nodes::Local(cluster, members) => Ok(cluster.wipe_node(&members[node.0 - 1])?),
            Nodes::Containers(_) => Err(ChaosError::CannotWipeContainer),
        }
    }

    /// Whether the node's process runs or is paused.
    pub fn is_alive(&self, node: NodeNumber) -> Result<bool, ChaosError> {
        match self.nodes()? {
            Nodes::Own(cluster) => Ok(cluster.view().state(node)?.is_alive()),
            Nodes::Local(cluster, members) => Ok(cluster.view().state(&members[node.0 - 1])?.is_alive()),
            Nodes::Containers(containers) => containers.is_alive(node),
        }
    }

    /// Keeps data and logs after this value is dropped. Returns where they are.
    pub fn keep_data(&mut self) -> String {
        match &mut self.nodes {
            Some(Nodes::Own(cluster)) => cluster.keep().display().to_string(),
            Some(Nodes::Local(cluster, _)) => cluster.view().dir().display().to_string(),
            Some(Nodes::Containers(containers)) => format!("the containers {}", containers.names().join(", ")),
            None => "no folder, because the nodes were removed".to_owned(),
        }
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.release();
    }
}

fn report_failure(node: NodeNumber, result: Result<(), ChaosError>) {
    if let Err(error) = result {
        eprintln!("could not start or resume {node} again: {error}");
    }
}

impl From<NodeNumber> for NodeRef {
    fn from(number: NodeNumber) -> NodeRef {
        NodeRef::Number(number.0)
    }
}

fn addresses(cluster: &LocalCluster) -> Vec<String> {
    cluster.view().addresses().iter().map(ToString::to_string).collect()
}
