//! Builds a [`View`] from chitchat's state.
//!
//! Chitchat keeps a state for each *run* of a node (a restart begins another run) and knows which runs it considers
//! alive. A view has one peer per node, chosen by these rules:
//!
//! - A live run wins over a dead run. Next, a run that may serve wins over a retired run. Next, the highest generation
//!   wins. For this node itself, the current run always wins.
//! - A run whose announcement cannot be read does not become a peer. While it is alive, the view lists it as
//!   unreadable.
//! - After this process was paused, chitchat marks nodes dead only because it received nothing during the pause. These
//!   nodes stay alive in the view for one more `patience`, so that their heartbeats can arrive.
//!
//! The current time is an argument.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use chitchat::{ChitchatId, NodeState};
use starling_core::ids::NodeId;
use tokio::time::Instant;

use crate::announcement::{Announcement, Standing};
use crate::encoding::{self, Unreadable};
use crate::view::{Conflict, GossipRun, Peer, View};

/// Two runs of one node are a conflict once both have been alive for this multiple of `patience`. After a normal
/// restart, chitchat marks the old run dead sooner than that.
const RESTART: u32 = 5;

/// The current state of a run in chitchat.
pub(crate) struct ChitchatNode<'a> {
    pub(crate) id: &'a ChitchatId,
    pub(crate) state: &'a NodeState,
    pub(crate) alive: bool,
}

pub(crate) struct ViewBuilder {
    own: ChitchatId,
    patience: Duration,
    runs: BTreeMap<ChitchatId, KnownRun>,
    last_update: Instant,
    /// End of the grace period after a pause of this process. Until then, nodes that chitchat marks dead get more time.
    lenient_until: Instant,
}

/// What earlier updates have shown of a run.
struct KnownRun {
    /// None if the id does not belong to a Starling node.
    node: Option<NodeId>,
    version: (u64, u64),
    announcement: Result<Arc<Announcement>, Unreadable>,
    alive: bool,
    was_alive: bool,
    /// When `alive` last changed.
    since: Instant,
    /// When chitchat began to consider the run dead.
    called_dead: Option<Instant>,
}

impl ViewBuilder {
    pub(crate) fn new(own: ChitchatId, patience: Duration, now: Instant) -> ViewBuilder {
        ViewBuilder { own, patience, runs: BTreeMap::new(), last_update: now, lenient_until: now }
    }

    /// Builds a view from all runs that chitchat knows now, and forgets the others.
    pub(crate) fn update<'a>(&mut self, now: Instant, nodes: impl Iterator<Item = ChitchatNode<'a>>) -> View {
        let grace = self.grace(now);
        let mut before = std::mem::take(&mut self.runs);
        for node in nodes {
            let run = match before.remove(node.id) {
                None => KnownRun::new(&node, now),
                Some(run) => run.updated(&node, grace, now),
            };
            self.runs.insert(node.id.clone(), run);
        }
        self.view(now)
    }

    /// How long a run that chitchat calls dead still counts as alive: zero, unless this process has just been paused.
    fn grace(&mut self, now: Instant) -> Duration {
        if now.saturating_duration_since(self.last_update) > self.patience / 2 {
            self.lenient_until = now + self.patience;
        }
        self.last_update = now;
        if now < self.lenient_until { self.patience } else { Duration::ZERO }
    }

    fn view(&self, now: Instant) -> View {
        let peers = self.peers();
        let mut conflicts = self.conflicting_runs(now);
        conflicts.extend(conflicting_names(&peers));
        View { displaced: self.displaced(&peers), peers, unreadable: self.unreadable(), conflicts }
    }

    fn readable_runs(&self) -> impl Iterator<Item = Peer> {
        self.runs.iter().filter_map(|(id, run)| {
            let announcement = Arc::clone(run.announcement.as_ref().ok()?);
            let KnownRun { alive, was_alive, since, .. } = *run;
            Some(Peer { node: run.node?, run: gossip_run(id), announcement, alive, was_alive, since })
        })
    }

    fn displaced(&self, peers: &BTreeMap<NodeId, Peer>) -> Vec<Peer> {
        let is_displaced = |run: &Peer| {
            let chosen = &peers[&run.node];
            let is_other = chosen.run.gossip != run.run.gossip
                && chosen.announcement.run.directory != run.announcement.run.directory;
            is_other && run.alive && matches!(run.announcement.standing, Standing::Retired { .. })
        };
        self.readable_runs().filter(is_displaced).collect()
    }

    fn peers(&self) -> BTreeMap<NodeId, Peer> {
        let mut peers = BTreeMap::new();
        for peer in self.readable_runs() {
            match peers.entry(peer.node) {
                Entry::Vacant(entry) => {
                    entry.insert(peer);
                }
                Entry::Occupied(mut entry) if self.rank(&peer) > self.rank(entry.get()) => {
                    entry.insert(peer);
                }
                Entry::Occupied(_) => {}
            }
        }
        peers
    }

    /// Of two runs of one node, the one with the higher rank becomes the peer.
    fn rank(&self, peer: &Peer) -> (bool, bool, bool, u64, Instant) {
        let is_own = peer.run == gossip_run(&self.own);
        let may_serve = !matches!(peer.announcement.standing, Standing::Retired { .. });
        (is_own, peer.alive, may_serve, peer.run.generation, peer.since)
    }

    fn unreadable(&self) -> BTreeMap<NodeId, Unreadable> {
        let live = self.runs.values().filter(|run| run.alive);
        live.filter_map(|run| Some((run.node?, run.announcement.as_ref().err()?.clone()))).collect()
    }

    fn conflicting_runs(&self, now: Instant) -> Vec<Conflict> {
        let mut live: BTreeMap<NodeId, Vec<(GossipRun, Instant)>> = BTreeMap::new();
        for (id, run) in self.runs.iter().filter(|(_, run)| run.alive) {
            if let Some(node) = run.node {
                live.entry(node).or_default().push((gossip_run(id), run.since));
            }
        }
        live.retain(|_, runs| self.is_conflict(runs, now));
        let conflict = |(node, runs): (_, Vec<(GossipRun, _)>)| Conflict::Runs {
            node,
            runs: runs.into_iter().map(|(run, _)| run).collect(),
        };
        live.into_iter().map(conflict).collect()
    }

    /// Whether several live runs of one node, ascending by generation, cannot be explained by a restart.
    fn is_conflict(&self, runs: &[(GossipRun, Instant)], now: Instant) -> bool {
        let same_generation = runs.windows(2).any(|pair| pair[0].0.generation == pair[1].0.generation);
        let newest = runs.iter().map(|(_, since)| *since).max();
        let outlasts_a_restart =
            newest.is_some_and(|since| now.saturating_duration_since(since) >= self.patience * RESTART);
        runs.len() > 1 && (same_generation || outlasts_a_restart)
    }
}

impl KnownRun {
    fn new(current: &ChitchatNode<'_>, now: Instant) -> KnownRun {
        let node = node_of(current.id);
        if node.is_none() {
            tracing::warn!(id = ?current.id, "gossip comes from a node that is not a Starling node");
        }
        let (version, alive) = (current.state.monotonic_property(), current.alive);
        KnownRun { node, version, announcement: read(current), alive, was_alive: alive, since: now, called_dead: None }
    }

    fn updated(mut self, current: &ChitchatNode<'_>, grace: Duration, now: Instant) -> KnownRun {
        let version = current.state.monotonic_property();
        if self.version != version {
            self.version = version;
            self.announcement = read(current);
        }
        let alive = self.is_still_alive(current.alive, grace, now);
        if self.alive != alive {
            tracing::info!(id = ?current.id, name = self.name(), "node is {}", if alive { "alive" } else { "dead" });
            self.alive = alive;
            self.was_alive |= alive;
            self.since = now;
        }
        self
    }

    fn is_still_alive(&mut self, alive_in_chitchat: bool, grace: Duration, now: Instant) -> bool {
        if alive_in_chitchat {
            self.called_dead = None;
            return true;
        }
        let called_dead = *self.called_dead.get_or_insert(now);
        self.alive && now < called_dead + grace
    }

    fn name(&self) -> Option<&str> {
        self.announcement.as_ref().ok().map(|announcement| announcement.name.as_str())
    }
}

/// Decodes the announcement. Called once for each version, so that a malformed one is logged once.
fn read(node: &ChitchatNode<'_>) -> Result<Arc<Announcement>, Unreadable> {
    let announcement = encoding::decode(|key| node.state.get(key)).map(Arc::new);
    if let Err(problem @ Unreadable::Malformed { .. }) = &announcement {
        tracing::warn!(id = ?node.id, %problem, "cannot read the announcement of a node");
    }
    announcement
}

/// Accepts only the canonical form of a node id, so that `1` and `01` are not two names of one node.
fn node_of(id: &ChitchatId) -> Option<NodeId> {
    let node: NodeId = id.node_id.parse().ok()?;
    (node.to_string() == *id.node_id).then_some(node)
}

fn gossip_run(id: &ChitchatId) -> GossipRun {
    GossipRun { generation: id.generation_id, gossip: id.gossip_advertise_addr }
}

fn conflicting_names(peers: &BTreeMap<NodeId, Peer>) -> impl Iterator<Item = Conflict> {
    let mut nodes_by_name: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for peer in peers.values().filter(|peer| peer.alive) {
        nodes_by_name.entry(peer.announcement.name.clone()).or_default().push(peer.node);
    }
    nodes_by_name.into_iter().filter(|(_, nodes)| nodes.len() > 1).map(|(name, nodes)| Conflict::Name { name, nodes })
}

#[cfg(test)]
mod tests;
