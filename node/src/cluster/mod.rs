//! The cluster as this node knows it: the ring, who is alive, and the connections to the other members.
//!
//! [`standing`] says whether this node may serve. `dialler.rs` keeps the connections, `addresses.rs` knows where the other
//! nodes are, `layout_log.rs` adopts new rings, and `watermarks.rs` notices old copies. `settings_catch_up.rs` fetches
//! missed bucket settings.

mod addresses;
mod advertised_address;
mod announcer;
pub mod capacity;
mod circuit_breaker;
mod control_client;
mod dialler;
mod down_since;
mod features;
mod layout_log;
pub mod link;
mod links;
pub(crate) mod own_address;
mod peer_health;
pub mod quorum_upgrade;
mod ranking;
mod recent_calls;
mod settings_catch_up;
pub mod standing;
mod tables;
mod watermarks;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use starling_core::expiry::ExpiryTime;
use starling_core::ids::NodeId;
use starling_core::ring::Ring;
use starling_core::settings::CatchUp;
use starling_core::wall::{ClockSkew, WallTime};
use starling_gossip::{Peer, Standing, View};
use starling_proto::compat::releases;
use starling_proto::hello::{Class, Features, NodeIdentity};
use starling_proto::names::Names;
use starling_proto::network::Network;
use tokio::sync::{Mutex as AsyncMutex, watch};

use crate::cluster::down_since::DownSince;
use crate::cluster::link::wall_at_start;
use crate::cluster::links::Links;
use crate::cluster::quorum_upgrade::UpgradeState;
use crate::cluster::watermarks::LivingWitness;
use crate::config::{Config, TlsMode};
use crate::local_store::LocalStore;
use crate::runtime::jobs::Jobs;
use crate::runtime::lock;
use crate::runtime::stalls::Stalls;
use crate::runtime::tasks::Tasks;

pub struct Cluster {
    pub config: Config,
    pub store: LocalStore,
    pub tasks: Tasks,
    pub jobs: Jobs,
    pub links: Links,
    pub down_since: DownSince,
    started: Instant,
    names: Arc<Names>,
    /// The last addresses of the members. They are newer than the stored addresses while the disk is full or slow.
    last_addresses: ArcSwap<BTreeMap<NodeId, SocketAddr>>,
    /// Looks up the names that nodes advertise.
    network: Arc<dyn Network>,
    gossip: watch::Receiver<Arc<View>>,
    ring: watch::Sender<Option<Arc<Ring>>>,
    /// Peers that may know more of the layout log or of tombstone GC.
    suspects: watch::Sender<BTreeSet<NodeId>>,
    /// Held while this node fetches entries of the layout log.
    catching_up: AsyncMutex<()>,
    /// Whether a seed has said that it belongs to a cluster. Gossip may be blocked, and so may never show that.
    pub seeds_have_cluster: AtomicBool,
    /// Whether an operator has drained this node.
    pub drained: AtomicBool,
    /// Why this node must not serve even though its store is healthy.
    excluded: watch::Sender<Option<String>>,
    /// True once the peers have had the time to check this run.
    introduced: watch::Sender<bool>,
    /// Whether this node can have missed a change of bucket settings.
    settings_catch_up: watch::Sender<CatchUp>,
    witness: LivingWitness,
    upgrade: UpgradeState,
    stalls: Mutex<Stalls>,
    table_deletions: Mutex<tables::Deletions>,
}

impl Cluster {
    pub fn new(
        config: Config,
        store: LocalStore,
        names: Arc<Names>,
        network: Arc<dyn Network>,
        gossip: watch::Receiver<Arc<View>>,
    ) -> Arc<Cluster> {
        Arc::new(Cluster {
            tasks: Tasks::of_node(&config.name),
            jobs: Jobs::default(),
            links: Links::default(),
            down_since: DownSince::default(),
            started: Instant::now(),
            names,
            network,
            last_addresses: ArcSwap::from_pointee(store.last_addresses()),
            gossip,
            ring: watch::Sender::new(store.ring()),
            suspects: watch::Sender::new(BTreeSet::new()),
            catching_up: AsyncMutex::new(()),
            seeds_have_cluster: AtomicBool::new(false),
            drained: AtomicBool::new(false),
            excluded: watch::Sender::new(None),
            introduced: watch::Sender::new(false),
            settings_catch_up: watch::Sender::new(CatchUp::default()),
            witness: LivingWitness::default(),
            upgrade: UpgradeState::new(store.recorded_features(), !store.hints().is_empty()),
            stalls: Mutex::new(Stalls::new(Instant::now())),
            table_deletions: Mutex::default(),
            config,
            store,
        })
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.store.id()
    }

    /// How this node introduces itself in a hello.
    pub fn node_identity(&self) -> NodeIdentity {
        NodeIdentity { node: self.id(), name: self.config.name.clone(), run: self.store.run() }
    }

    /// Whether a peer claims the id of a member with a different name. TLS proves only the name.
    pub fn is_impostor(&self, peer: &NodeIdentity) -> bool {
        self.store.ring().is_some_and(|ring| self.is_impostor_in(&ring, peer))
    }

    fn is_impostor_in(&self, ring: &Ring, peer: &NodeIdentity) -> bool {
        self.config.security.mode != TlsMode::Off && !ring.allows_name(peer.node, &peer.name)
    }

    /// The network over which this node reaches the others.
    pub fn network(&self) -> Arc<dyn Network> {
        Arc::clone(&self.network)
    }

    /// What gossip knows at this moment.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.gossip.borrow())
    }

    pub fn watch_gossip(&self) -> watch::Receiver<Arc<View>> {
        self.gossip.clone()
    }

    /// Subscribes to the rings that this node adopts.
    pub fn watch_ring(&self) -> watch::Receiver<Option<Arc<Ring>>> {
        self.ring.subscribe()
    }

    /// Whether a node can probably be reached. This is true if gossip says so, or if this node is connected to a new
    /// run that gossip has not seen alive yet. Gossip about an earlier run, such as that it was leaving, does not apply
    /// to the new run.
    ///
    /// In the second case, the connection also has to be answering calls. If the run dies before gossip has seen it,
    /// gossip never declares it dead, and TCP keeps the connection for a quarter of an hour.
    pub fn is_available(&self, node: NodeId) -> bool {
        if node == self.id() {
            return true;
        }
        let view = self.view();
        let peer = view.peer(node);
        let is_willing = peer.filter(|peer| !is_too_old(peer)).is_some_and(|peer| {
            peer.alive && matches!(peer.announcement.standing, Standing::Starting | Standing::Serving)
        });
        let known_run = peer.filter(|peer| peer.was_alive).map(|peer| peer.announcement.run.nonce);
        let has_new_run = || self.connected_run(node).is_some_and(|run| Some(run) != known_run);
        let answers = || self.links.get(node, Class::Peer).is_some_and(|link| link.problem().is_none());
        is_willing || (has_new_run() && answers())
    }

    /// Whether gossip and the connection agree that a peer is down.
    pub fn is_known_down(&self, node: NodeId) -> bool {
        !self.is_available(node) && self.links.get(node, Class::Peer).is_none_or(|link| link.problem().is_some())
    }

    /// Whether a node can probably coordinate the requests of background work. A drained node cannot.
    pub fn can_coordinate(&self, node: NodeId) -> bool {
        if node == self.id() {
            return !self.drained.load(Ordering::Relaxed);
        }
        self.is_available(node) && !self.view().peer(node).is_some_and(|peer| peer.announcement.is_drained)
    }

    /// Whether the connected run of a node is so new that gossip has not yet announced the targets of its hints.
    pub fn may_hold_unknown_hints(&self, node: NodeId) -> bool {
        let view = self.view();
        let known_run = view.peer(node).filter(|peer| peer.alive).map(|peer| peer.announcement.run.nonce);
        self.connected_run(node).is_some_and(|run| Some(run) != known_run)
    }

    /// The running members whose release is too old to connect. Before this node has a ring, any node may be a member.
    pub fn too_old_members(&self) -> Vec<NodeId> {
        let view = self.view();
        let is_member =
            |node: &NodeId| self.store.ring().is_none_or(|ring| ring.is_member(*node) && !ring.is_dead(*node));
        view.live().filter(|peer| is_too_old(peer)).map(|peer| peer.node).filter(is_member).collect()
    }

    /// The nodes that hold hints for a node.
    pub fn holders_of_hints_for(&self, node: NodeId) -> Vec<NodeId> {
        let mut holders = self.gossip.borrow().holders_of_hints_for(node);
        if self.store.holds_hints_for(node) && !holders.contains(&self.id()) {
            holders.push(self.id());
        }
        holders
    }

    /// Whether any node holds hints for a node.
    pub fn has_pending_hints(&self, node: NodeId) -> bool {
        !self.holders_of_hints_for(node).is_empty()
    }

    /// The difference between this node's clock and its peers'; `None` until enough clocks were compared.
    pub fn clock_skew(&self) -> Option<ClockSkew> {
        let (peers, offsets) = self.links.clock_offsets(self.own_clock_at_start());
        ClockSkew::of(offsets, peers)
    }

    /// The time by which this node decides what has expired (R12).
    pub fn expiry_time(&self) -> ExpiryTime {
        self.links.known_clocks(self.store.wall(), self.uptime()).into()
    }

    /// The time at which the last stall of this process ended. `None` once the node has had time to read all waiting calls.
    pub(crate) fn end_of_recent_stall(&self) -> Option<WallTime> {
        let now = Instant::now();
        let mut stalls = lock(&self.stalls);
        stalls.tick(now);
        stalls.catching_up_for(now).map(|time| self.store.wall().before(time))
    }

    /// The time since the start of this node, by a clock that nobody can set.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// What this node's clock showed at the start, in milliseconds since the Unix epoch. It changes only when the clock
    /// is set, or the machine was suspended.
    fn own_clock_at_start(&self) -> i64 {
        wall_at_start(self.store.wall(), self.uptime())
    }

    /// The sorted names of these nodes. A node that the ring does not know is shown by its id.
    pub fn names_in<'a>(&self, ring: &Ring, nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<String> {
        let (members, leavers) = (ring.members(), ring.handing_off());
        let known = |node: &NodeId| members.get(node).map(|member| &member.name).or_else(|| leavers.get(node));
        let name = |node| known(node).map_or_else(|| node.to_string(), ToString::to_string);
        let mut names: Vec<String> = nodes.into_iter().map(name).collect();
        names.sort();
        names
    }

    /// The name of a node for people, or its id if neither the ring nor gossip knows it.
    pub fn name_of(&self, node: NodeId) -> String {
        let in_ring = self.store.ring().and_then(|ring| Some(ring.members().get(&node)?.name.clone()));
        let in_gossip = || self.view().peer(node).map(|peer| peer.announcement.name.clone());
        in_ring.or_else(in_gossip).map_or_else(|| node.to_string(), |name| name.to_string())
    }

    /// The nonce of the node's run that this node is connected to.
    fn connected_run(&self, node: NodeId) -> Option<u64> {
        self.links.get(node, Class::Peer)?.connected_run()
    }
}

/// Whether the handshake refuses this peer for its release. The peer still gossips. It stays in the view, so that it is
/// neither removed as dead nor replaced while it runs.
fn is_too_old(peer: &Peer) -> bool {
    releases::is_too_old(Features(peer.announcement.features))
}
