//! The state of a node, and how the node sees the cluster and its peers.

use std::collections::BTreeMap;
use std::iter::Sum;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::ids::{ClusterId, NodeId, Run};
use starling_core::layout::{Layout, LayoutVersion};
use starling_core::name::{NodeName, Zone};

/// The name in [`NodeStatus::counters`] for the number of indexes that the node is building. It is absent if there are none.
pub const INDEX_BUILDS: &str = "index_builds";
/// The name in [`NodeStatus::counters`] for the number of entries in the node's copy of the catalog of tables. It is absent
/// if there are none.
pub const TABLE_ENTRIES: &str = "table_entries";
/// The name in [`NodeStatus::counters`] for the free bytes below which the node refuses new values. It is absent before
/// 0.2.
pub const DISK_RESERVE: &str = "disk_reserve_bytes";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub name: NodeName,
    pub node: NodeId,
    pub run: Run,
    pub zone: Zone,
    pub address: String,
    pub standing: NodeStanding,
    pub cluster: Option<ClusterId>,
    pub layout: Option<LayoutVersion>,
    pub build: String,
    pub uptime: Duration,
    /// Partitions of which this node is a primary.
    pub partitions: usize,
    pub disk_used_bytes: u64,
    pub disk_free_bytes: Option<u64>,
    pub resident_bytes: Option<u64>,
    pub hints: Vec<HintsFor>,
    /// Members to which this node has an open connection.
    pub connected: Vec<NodeId>,
    /// Counters since the start, by name.
    pub counters: BTreeMap<String, u64>,
}

impl NodeStatus {
    /// How many more bytes the node can store before it refuses new values.
    pub fn usable_disk_bytes(&self) -> Option<u64> {
        let reserve = self.counters.get(DISK_RESERVE).copied().unwrap_or(0);
        Some(self.disk_free_bytes?.saturating_sub(reserve))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeStanding {
    /// The node belongs to no cluster yet.
    Uninitialised,
    Serving,
    /// The node serves nothing, because another node has its name in the layout, or it runs on an old copy of its
    /// directory.
    Excluded(String),
    /// A disk sync failed. The node serves nothing until it is restarted.
    Failed(String),
    Stopping,
    /// The node has left the cluster, and delivers the copies that it still holds.
    Left,
}

/// The number of hints that a node holds for another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintsFor {
    pub target: NodeId,
    pub count: u64,
}

/// The cluster as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    /// The node that answers.
    pub seen_by: NodeName,
    pub layout: Option<Layout>,
    pub peers: Vec<PeerView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerView {
    pub name: NodeName,
    pub node: NodeId,
    pub zone: Zone,
    pub address: String,
    pub alive: bool,
    pub standing: String,
    pub cluster: Option<ClusterId>,
    pub layout: Option<LayoutVersion>,
    pub build: String,
    /// The nodes for which this peer holds hints.
    pub hints_for: Vec<NodeId>,
}

/// The result of connecting to a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerProbe {
    pub node: NodeId,
    pub address: String,
    /// The time that connecting took, or the reason of the failure.
    pub outcome: Result<Duration, String>,
}

/// How well a node reaches another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHealth {
    pub gossip: GossipContact,
    /// The requests of the last minute, since the member's last start.
    pub requests: RecentRequests,
}

/// What gossip knows about a member, counted from the start of the reporting node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GossipContact {
    Alive,
    /// Gossip has not found the member yet.
    NeverSeen,
    /// The member was alive, and has fallen silent.
    Lost,
}

/// Counts of the requests from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecentRequests {
    /// Leaves out requests that were cancelled before an answer could be expected.
    pub sent: u64,
    /// Requests that were answered in time, and not refused because of overload.
    pub answered: u64,
}

impl Sum for RecentRequests {
    fn sum<I: Iterator<Item = RecentRequests>>(all: I) -> RecentRequests {
        all.fold(RecentRequests::default(), |sum, each| RecentRequests {
            sent: sum.sent + each.sent,
            answered: sum.answered + each.answered,
        })
    }
}
