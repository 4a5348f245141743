//! Reads the state that nodes report, and waits until it is as expected.

use std::time::Duration;

use starling_client::{Client, ClientError, ClientOptions};
use starling_core::ids::NodeId;
use starling_core::token::Partition;
use starling_proto::control::{ClusterView, NodeStanding, NodeStatus, Transfers};

use super::{CALL_TIMEOUT, Cluster};
use crate::eventually;

/// The timeout for verifying one page of partitions.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(20);

impl Cluster {
    pub async fn status(&self, index: usize) -> Result<NodeStatus, String> {
        let control = self.control(index).await.map_err(|error| error.to_string())?;
        control.status(CALL_TIMEOUT).await.map_err(|error| error.to_string())
    }

    /// The cluster as this node sees it.
    pub async fn view(&self, index: usize) -> Result<ClusterView, String> {
        let control = self.control(index).await.map_err(|error| error.to_string())?;
        control.cluster(CALL_TIMEOUT).await.map_err(|error| error.to_string())
    }

    /// The data that a node is moving because of a ring change.
    pub async fn transfers(&self, index: usize) -> Result<Transfers, ClientError> {
        self.control(index).await?.transfers(CALL_TIMEOUT).await
    }

    /// Makes a node check all its records against its hash trees, and returns the size of the records in bytes.
    ///
    /// # Panics
    /// If a record is damaged.
    pub async fn verify(&self, index: usize) -> u64 {
        let control = self.control(index).await.unwrap();
        let (mut bytes, mut from) = (0, Some(Partition(0)));
        while let Some(next) = from {
            let page = control.verify(next, VERIFY_TIMEOUT).await.unwrap();
            assert!(page.flaws.is_empty(), "n{index}: {:?}", page.flaws);
            bytes += page.bytes;
            from = page.next;
        }
        bytes
    }

    /// Waits until the first `nodes` nodes see each other.
    pub(super) async fn wait_for_gossip(&self, nodes: usize) {
        for index in 1..=nodes {
            eventually("every node sees all others", || async move {
                let alive = self.view(index).await?.peers.iter().filter(|peer| peer.alive).count();
                if alive == nodes { Ok(()) } else { Err(format!("n{index} sees {alive} of {nodes}")) }
            })
            .await;
        }
    }

    /// Waits until every member that should be up serves, and is connected to every other.
    pub async fn wait_connected(&self) {
        for index in self.up.iter().copied() {
            self.wait_serving(index).await;
            eventually("the nodes are connected", || async move {
                let (connected, others) = (self.status(index).await?.connected.len(), self.up.len() - 1);
                if connected >= others {
                    return Ok(());
                }
                Err(format!("n{index} is connected to {connected} of {others}"))
            })
            .await;
        }
    }

    pub async fn wait_serving(&self, index: usize) {
        eventually("the node serves data", || async move {
            match self.status(index).await?.standing {
                NodeStanding::Serving => {}
                other => return Err(format!("{other:?}")),
            }
            let client = Client::connect_over(self.network(), [self.address(index)], ClientOptions::default());
            client.await.map(drop).map_err(|error| error.to_string())
        })
        .await;
    }

    /// Waits until the node reports that it is excluded from the cluster, and returns the reason.
    pub async fn wait_excluded(&self, index: usize) -> String {
        eventually("the node reports that it is excluded", || async move {
            match self.status(index).await?.standing {
                NodeStanding::Excluded(reason) => Ok(reason),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    }

    /// Like [`Cluster::wait_excluded`], but waits until the reason contains `why`.
    pub async fn wait_excluded_because(&self, index: usize, why: &str) -> String {
        eventually("the node reports this reason", || async move {
            let reason = self.wait_excluded(index).await;
            if reason.contains(why) { Ok(reason) } else { Err(reason) }
        })
        .await
    }

    /// Waits until a node that lost its disk serves again and has rebuilt its data.
    pub async fn wait_rebuilt(&mut self, index: usize) {
        self.up.insert(index);
        self.wait_connected().await;
        let cluster = &*self;
        eventually("the node has rebuilt its data", || async move {
            let left = cluster.status(index).await?.counters["filling_partitions"];
            if left == 0 { Ok(()) } else { Err(format!("n{index} is rebuilding {left} partitions")) }
        })
        .await;
    }

    /// Whether `seen_by` considers `index` alive.
    pub async fn sees_alive(&self, seen_by: usize, index: usize) -> Result<bool, String> {
        let view = self.view(seen_by).await?;
        // After a lost disk, the view also has the dead id under which the node first came back.
        Ok(view.peers.iter().any(|peer| peer.alive && peer.address == self.address(index)))
    }

    /// Waits until `seen_by` considers `index` alive, or dead.
    pub(super) async fn wait_alive(&self, seen_by: usize, index: usize, alive: bool) {
        eventually("gossip detects the change", || async move {
            let seen = self.sees_alive(seen_by, index).await?;
            if seen == alive { Ok(()) } else { Err(format!("n{seen_by} sees n{index} alive: {seen}")) }
        })
        .await;
    }

    /// Waits until all members that should be up consider `index` dead.
    pub async fn wait_noticed_dead(&self, index: usize) {
        for other in self.up.iter().copied() {
            self.wait_alive(other, index, false).await;
        }
    }

    /// Waits until all other nodes consider `index` alive.
    pub async fn wait_noticed_alive(&self, index: usize) {
        for other in (1..=self.size()).filter(|other| *other != index) {
            self.wait_alive(other, index, true).await;
        }
    }

    /// Waits until no member that should be up holds hints, and gossip says so too. A listing is refused if a node is
    /// killed while gossip still names it as a holder of hints.
    pub async fn wait_hints_drained(&self) {
        for index in self.up.iter().copied() {
            eventually("all hints are delivered", || async move {
                let hints: u64 = self.status(index).await?.hints.iter().map(|hints| hints.count).sum();
                if hints == 0 { Ok(()) } else { Err(format!("n{index} holds {hints} hints")) }
            })
            .await;
        }
        for index in self.up.iter().copied() {
            eventually("gossip names no holder of hints", || async move {
                let peers = self.view(index).await?.peers;
                let holder = peers.iter().find(|peer| peer.alive && !peer.hints_for.is_empty());
                holder.map_or(Ok(()), |holder| Err(format!("n{index} sees hints on {}", holder.name)))
            })
            .await;
        }
    }

    /// The number of hints that a node holds for another one.
    pub async fn hints_at(&self, index: usize, target: NodeId) -> u64 {
        let hints = self.status(index).await.unwrap().hints;
        hints.iter().filter(|hints| hints.target == target).map(|hints| hints.count).sum()
    }

    /// The number of hints that all running members hold for a node.
    pub async fn hints_for(&self, target: NodeId) -> u64 {
        let mut sum = 0;
        for index in self.up.iter().copied() {
            sum += self.hints_at(index, target).await;
        }
        sum
    }
}
