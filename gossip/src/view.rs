//! The cluster as this node sees it at one moment.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use starling_core::ids::NodeId;
use starling_core::name::NodeName;
use tokio::time::Instant;

use crate::announcement::Announcement;
use crate::encoding::Unreadable;

/// The cluster as this node sees it at one moment. It is a hint, not a proof.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct View {
    /// All nodes with a readable announcement, including this one, until they are forgotten.
    pub peers: BTreeMap<NodeId, Peer>,
    /// Live nodes without a readable announcement: it has not arrived yet, or it is malformed.
    pub unreadable: BTreeMap<NodeId, Unreadable>,
    /// Live runs that are retired and have been replaced: a process with another data directory runs under the same
    /// node id at another address.
    pub displaced: Vec<Peer>,
    /// Contradictions that a healthy cluster does not have.
    pub conflicts: Vec<Conflict>,
}

/// A node, in its current run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub run: GossipRun,
    pub announcement: Arc<Announcement>,
    pub alive: bool,
    /// Whether this run has ever been considered alive. Gossip learns of a new run a few rounds before it marks the run
    /// alive.
    pub was_alive: bool,
    /// When `alive` last changed, by the clock of this process. If the peer was already dead when this node first heard
    /// of it, this is the time of that first news.
    pub since: Instant,
}

/// A run of a node, as gossip identifies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GossipRun {
    pub generation: u64,
    /// The gossip address, which differs from the address of the RPC services.
    pub gossip: SocketAddr,
}

/// Two processes with the same identity. Gossip only reports them; the handshake between nodes decides what happens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Conflict {
    /// Several live runs of one node, because its data directory was copied. They have the same generation, or stay
    /// alive longer than a restart takes.
    Runs { node: NodeId, runs: Vec<GossipRun> },
    /// Several live nodes with one name.
    Name { name: NodeName, nodes: Vec<NodeId> },
}

impl View {
    pub fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(&node)
    }

    /// False for an unknown node.
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.peer(node).is_some_and(|peer| peer.alive)
    }

    pub fn live(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| peer.alive)
    }

    /// The live nodes that may hold hints for `node`, ascending. This node can be one of them. A node with too many
    /// targets to list counts as holding hints for every other node.
    pub fn holders_of_hints_for(&self, node: NodeId) -> Vec<NodeId> {
        let holders = self.live().filter(|peer| peer.node != node && peer.announcement.hints_for.may_include(node));
        holders.map(|peer| peer.node).collect()
    }

    /// The node with this name. If there are several, a live one is preferred, then the one whose state changed last.
    pub fn by_name(&self, name: &NodeName) -> Option<&Peer> {
        let namesakes = self.peers.values().filter(|peer| peer.announcement.name == *name);
        namesakes.max_by_key(|peer| (peer.alive, peer.since))
    }

    /// A conflict in words, with the names and addresses of the nodes.
    pub fn describe(&self, conflict: &Conflict) -> String {
        let (what, addresses): (String, Vec<String>) = match conflict {
            Conflict::Runs { node, runs } => {
                let name = self.peer(*node).map_or_else(|| node.to_string(), |peer| peer.announcement.name.to_string());
                (format!("{name} runs more than once"), runs.iter().map(|run| run.gossip.to_string()).collect())
            }
            Conflict::Name { name, nodes } => {
                let peers = nodes.iter().filter_map(|node| self.peer(*node));
                let addresses = peers.map(|peer| peer.announcement.address.as_str().to_owned());
                (format!("several nodes are named {name}"), addresses.collect())
            }
        };
        format!("{what}: at {}", addresses.join(", "))
    }
}
