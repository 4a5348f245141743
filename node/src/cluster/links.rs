//! The connections to all peers, one for each class of connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use starling_core::expiry::{KnownClocks, middle_clocks};
use starling_core::ids::NodeId;
use starling_core::layout::Member;
use starling_core::wall::WallTime;
use starling_proto::control::RecentRequests;
use starling_proto::hello::Class;

use crate::cluster::link::{Link, wall_at_start};
use crate::runtime::lock;

type ByPeer = BTreeMap<(NodeId, Class), Arc<Link>>;

#[derive(Default)]
pub struct Links {
    by_peer: RwLock<ByPeer>,
    /// The [`middle_clocks`] among [`Link::clock_at_start`] of all peers; none without peers.
    middle_clocks: Mutex<Option<Vec<i64>>>,
}

impl Links {
    pub fn get(&self, node: NodeId, class: Class) -> Option<Arc<Link>> {
        self.read().get(&(node, class)).cloned()
    }

    pub fn all(&self, class: Class) -> Vec<Arc<Link>> {
        self.read().values().filter(|link| link.class == class).cloned().collect()
    }

    /// The number of peers, and the offsets of their clocks from this node's clock in milliseconds, where known. A
    /// positive offset means that the peer is ahead.
    pub fn clock_offsets(&self, own_at_start: i64) -> (usize, Vec<i64>) {
        let links = self.read();
        let peers = links.values().filter(|link| link.class == Class::Peer);
        let known = peers.clone().filter_map(|link| link.clock_at_start());
        (peers.count(), known.map(|theirs| theirs.saturating_sub(own_at_start)).collect())
    }

    /// The clocks that decide what has expired.
    pub fn known_clocks(&self, own: WallTime, uptime: Duration) -> KnownClocks {
        let (own_at_start, middle) = (wall_at_start(own, uptime), lock(&self.middle_clocks));
        let offsets = middle.iter().flatten().map(|theirs| theirs.saturating_sub(own_at_start)).collect();
        KnownClocks { own, offsets, has_peers: middle.is_some(), uptime }
    }

    /// Reads a peer's clock. `uptime` is the time since the start of this node, by a clock that nobody can set.
    pub async fn read_clock(&self, link: &Link, uptime: impl Fn() -> Duration, timeout: Duration) {
        link.read_clock(uptime, timeout).await;
        self.update_middle_clocks(&self.read());
    }

    /// Nodes whose connections of both classes are established and answer.
    pub fn connected(&self) -> Vec<NodeId> {
        let links = self.read();
        let nodes: BTreeSet<NodeId> = links.values().map(|link| link.node).collect();
        nodes.into_iter().filter(|node| problem_with(&links, *node).is_none()).collect()
    }

    /// Why requests to a node would fail now. `None` if there is no such problem, or no link to the node.
    pub fn problem_with(&self, node: NodeId) -> Option<&'static str> {
        problem_with(&self.read(), node)
    }

    /// The requests to a node in the last minute, over connections of all classes.
    pub fn recent_requests(&self, node: NodeId) -> RecentRequests {
        let links = self.read();
        links.values().filter(|link| link.node == node).map(|link| link.recent_requests()).sum()
    }

    /// Dials disconnected peers at once, without the rest of their back-off.
    pub fn redial(&self) {
        self.redial_only(|_| true);
    }

    pub fn redial_only(&self, is_wanted: impl Fn(NodeId) -> bool) {
        for link in self.read().values().filter(|link| !link.is_connected() && is_wanted(link.node)) {
            link.redial.notify_one();
        }
    }

    /// Asks the dialler to replace each connection. Calls in flight can finish on the old connection.
    pub fn renew(&self) {
        self.read().values().for_each(|link| link.renew.notify_one());
    }

    pub fn keep_only(&self, is_wanted: impl Fn(NodeId) -> bool) {
        let mut links = self.by_peer.write().unwrap_or_else(PoisonError::into_inner);
        for (_, link) in links.extract_if(.., |(node, _), _| !is_wanted(*node)) {
            link.dropped.cancel();
        }
        self.update_middle_clocks(&links);
    }

    /// Adds a link. Returns `None` if it exists already. The bulk link of a node has to be added first.
    pub fn add(&self, member: &Member, class: Class) -> Option<Arc<Link>> {
        let node = member.node;
        let mut links = self.by_peer.write().unwrap_or_else(PoisonError::into_inner);
        if links.contains_key(&(node, class)) {
            return None;
        }
        let bulk = links.get(&(node, Class::Bulk)).filter(|_| class == Class::Peer).cloned();
        let link = Arc::new(Link::new(node, member.name.clone(), class, bulk));
        links.insert((node, class), Arc::clone(&link));
        self.update_middle_clocks(&links);
        Some(link)
    }

    fn update_middle_clocks(&self, links: &ByPeer) {
        // Lock before reading the clocks, so that a concurrent update cannot overwrite them with older ones.
        let mut middle = lock(&self.middle_clocks);
        let mut peers = links.values().filter(|link| link.class == Class::Peer).peekable();
        *middle =
            peers.peek().is_some().then(|| middle_clocks(peers.filter_map(|link| link.clock_at_start()).collect()));
    }

    fn read(&self) -> RwLockReadGuard<'_, ByPeer> {
        self.by_peer.read().unwrap_or_else(PoisonError::into_inner)
    }
}

fn problem_with(links: &ByPeer, node: NodeId) -> Option<&'static str> {
    [Class::Peer, Class::Bulk].into_iter().find_map(|class| links.get(&(node, class))?.problem())
}
