//! Spreads users, roles and keys among the nodes.
//!
//! The node that takes a change sends its state to all members. In addition, each node compares checksums with one live
//! peer every second. It also compares with one seed or silent member, because it may lack the key for that node's
//! gossip. Where checksums differ, both sides merge.
//!
//! The state holds the keys, so it travels only over mutual TLS, also under `tls = "prefer"`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::ids::{ClusterId, NodeId};
use starling_proto::access::{AccessError, SecurityOffer, SecurityState};
use starling_proto::call_within;
use starling_proto::control::{ControlChannel, call};
use starling_proto::network::Network;
use starling_security::PlainText;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::runtime::lock;
use crate::runtime::log_throttle::LogThrottle;
use crate::support::security::SecurityParts;
use crate::support::security::catch_up::{CatchUp, Completeness, Voters};
use crate::support::security::store::{SecurityFile, SecurityStore};

const INTERVAL: Duration = Duration::from_secs(1);
/// How often a node records that its process is running. Until it has caught up, it also asks all its peers at this
/// interval.
const TICK: Duration = Duration::from_millis(250);
/// The time limit for one exchange with a peer, including connecting and storing.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bounds the connections of a sync in a large cluster. Further peers wait for their turn.
const PARALLEL_EXCHANGES: usize = 32;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
enum Target {
    Node(NodeId),
    Seed(String),
}

/// What the first call of an exchange carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Opening {
    Checksum,
    /// The whole state. The peer answers once it has stored the state.
    State,
}

pub struct SecuritySync {
    cluster: Arc<Cluster>,
    store: Arc<SecurityStore>,
    /// Never falls back to plain text.
    network: Arc<dyn Network>,
    catch_up: Mutex<CatchUp>,
    log_throttle: LogThrottle,
}

impl SecuritySync {
    pub fn new(cluster: Arc<Cluster>, parts: &SecurityParts, below: Arc<dyn Network>) -> Arc<SecuritySync> {
        Arc::new(SecuritySync {
            cluster,
            store: Arc::clone(&parts.store),
            network: parts.tls.network(below, PlainText::Refused),
            catch_up: Mutex::new(CatchUp::new(parts.store.now())),
            log_throttle: LogThrottle::new(LOG_INTERVAL),
        })
    }

    pub fn is_caught_up(&self) -> bool {
        let (now, catch_up) = (self.store.now(), lock(&self.catch_up));
        // A node without a ring needs the state of only one member. Check the ring here too, because the node may have
        // adopted one since the last tick.
        catch_up.is_caught_up(now) && (catch_up.is_done() || self.cluster.store.ring().is_none())
    }

    /// Waits briefly for [`SecuritySync::is_caught_up`], because an operator's first change often comes right after the
    /// start of the cluster.
    pub async fn wait_until_caught_up(&self) -> bool {
        let caught_up = async {
            while !self.is_caught_up() {
                sleep(TICK).await;
            }
        };
        timeout(EXCHANGE_TIMEOUT, caught_up).await.is_ok()
    }

    pub async fn run(self: Arc<Self>) {
        tokio::join!(
            self.detect_pauses(),
            self.keep_stored(),
            self.catch_up_when_behind(),
            self.sync_round_robin(SecuritySync::live_peers),
            self.sync_round_robin(SecuritySync::seeds_and_silent_members),
        );
    }

    /// Stores the state on this node and on all members. Returns the nodes that have stored it, including this node.
    pub async fn spread(&self) -> BTreeSet<NodeId> {
        let send = async |node| self.exchange(Target::Node(node), Opening::State).await.then_some(node);
        let on_peers = stream::iter(self.other_members()).map(send).buffer_unordered(PARALLEL_EXCHANGES);
        let (is_stored, on_peers) = tokio::join!(self.persist(), on_peers.collect::<Vec<_>>());
        on_peers.into_iter().flatten().chain(is_stored.ok().map(|()| self.cluster.id())).collect()
    }

    /// Handles an exchange that a peer has started.
    pub async fn answer(&self, offer: SecurityOffer) -> Result<SecurityOffer, AccessError> {
        self.learn(&offer)?;
        if offer.state.is_some() {
            self.persist().await?;
        }
        let differs = self.store.current().checksum != offer.checksum;
        Ok(self.offer(if differs { Opening::State } else { Opening::Checksum }))
    }

    async fn detect_pauses(&self) {
        loop {
            self.judge();
            sleep(TICK).await;
        }
    }

    /// Writes merged changes to disk, and retries a write that failed because the disk was full.
    async fn keep_stored(&self) {
        loop {
            if let Err(error) = self.persist().await
                && self.log_throttle.admit(std::time::Instant::now()).is_some()
            {
                tracing::warn!(%error, "users and keys are in effect, but not stored");
            }
            sleep(TICK).await;
        }
    }

    async fn catch_up_when_behind(&self) {
        loop {
            let unheard: Vec<Target> = match self.cluster.store.ring() {
                _ if lock(&self.catch_up).is_done() => Vec::new(),
                Some(_) => {
                    let (members, catch_up) = (self.other_members(), lock(&self.catch_up));
                    members
                        .into_iter()
                        .filter(|node| !catch_up.has_complete_state_of(*node))
                        .map(Target::Node)
                        .collect()
                }
                // Without the gossip key of its seeds, this node sees no peer.
                None if self.live_peers().is_empty() => self.seeds().collect(),
                None => Vec::new(),
            };
            let ask = |target| self.exchange(target, Opening::Checksum).map(drop);
            stream::iter(unheard).for_each_concurrent(PARALLEL_EXCHANGES, ask).await;
            let mut rings = self.cluster.watch_ring();
            tokio::select! {
                Ok(()) = rings.changed() => {}
                () = sleep(TICK) => {}
            }
        }
    }

    async fn sync_round_robin(&self, targets: fn(&SecuritySync) -> Vec<Target>) {
        // A random start keeps nodes that start together from all asking the same peer.
        for turn in usize::from(rand::random::<u16>())..usize::MAX {
            sleep(INTERVAL).await;
            let mut targets = targets(self);
            if !targets.is_empty() {
                self.exchange(targets.swap_remove(turn % targets.len()), Opening::Checksum).await;
            }
        }
    }

    fn live_peers(&self) -> Vec<Target> {
        let view = self.cluster.view();
        view.live().map(|peer| peer.node).filter(|node| *node != self.cluster.id()).map(Target::Node).collect()
    }

    fn seeds_and_silent_members(&self) -> Vec<Target> {
        let view = self.cluster.view();
        let silent = self.other_members().into_iter().filter(|node| !view.peer(*node).is_some_and(|peer| peer.alive));
        silent.map(Target::Node).chain(self.seeds()).collect()
    }

    fn seeds(&self) -> impl Iterator<Item = Target> {
        let config = &self.cluster.config;
        config.seeds.iter().filter(|seed| **seed != config.advertise).cloned().map(Target::Seed)
    }

    fn other_members(&self) -> Vec<NodeId> {
        let Some(ring) = self.cluster.store.ring() else { return Vec::new() };
        ring.members().into_keys().filter(|node| *node != self.cluster.id() && !ring.is_dead(*node)).collect()
    }

    /// Returns whether the exchange has succeeded.
    async fn exchange(&self, target: Target, opening: Opening) -> bool {
        let exchanged = timeout(EXCHANGE_TIMEOUT, self.try_exchange(&target, opening)).await;
        let exchanged = exchanged.context("it does not answer").flatten();
        exchanged.inspect_err(|error| tracing::debug!(?target, %error, "cannot exchange users and keys")).is_ok()
    }

    async fn try_exchange(&self, target: &Target, opening: Opening) -> anyhow::Result<()> {
        let period = lock(&self.catch_up).tick(self.store.now());
        let (control, peer) = self.connect(target).await?;
        // Read the peer's completeness before its state. Otherwise the peer could send a stale state, catch up, and
        // then report that it is complete.
        let is_behind = !lock(&self.catch_up).is_done();
        let their_state = if is_behind { Some(completeness_of(&control).await?) } else { None };
        let theirs =
            control.ask(call_within(EXCHANGE_TIMEOUT), &call::exchange_security(self.offer(opening))).await??;
        self.learn(&theirs)?;
        if let Some(their_state) = their_state.filter(|_| theirs.cluster.is_some() && peer != self.cluster.id()) {
            lock(&self.catch_up).hear(peer, their_state, period);
            self.judge();
        }
        if opening == Opening::Checksum && theirs.checksum != self.store.current().checksum {
            control.ask(call_within(EXCHANGE_TIMEOUT), &call::exchange_security(self.offer(Opening::State))).await??;
        }
        Ok(())
    }

    async fn connect(&self, target: &Target) -> anyhow::Result<(ControlChannel, NodeId)> {
        let (control, hello) = match target {
            Target::Node(node) => {
                self.cluster.control_over(&*self.network, *node).await.context("it cannot be reached")?
            }
            Target::Seed(address) => self.cluster.dial_control(&*self.network, address).await?,
        };
        Ok((control, hello.node.node))
    }

    fn offer(&self, opening: Opening) -> SecurityOffer {
        let current = self.store.current();
        SecurityOffer {
            cluster_name: self.cluster.config.cluster_name.clone(),
            cluster: self.origin(),
            checksum: current.checksum,
            state: (opening == Opening::State).then(|| current.state.clone()),
        }
    }

    /// Merges a peer's state, unless the peer belongs to another cluster. Clusters may share a CA, but not their users
    /// and keys.
    fn learn(&self, theirs: &SecurityOffer) -> Result<(), AccessError> {
        let ours = self.origin();
        let is_other = ours.zip(theirs.cluster).is_some_and(|(ours, theirs)| ours != theirs);
        if is_other || theirs.cluster_name != self.cluster.config.cluster_name {
            return Err(AccessError::Invalid("the two nodes belong to different clusters".to_owned()));
        }
        if let Some(state) = &theirs.state {
            self.store.update(|file| merge(file, ours, state, theirs.cluster));
        }
        Ok(())
    }

    fn judge(&self) {
        let own_state =
            if self.store.current().is_complete { Completeness::Complete } else { Completeness::Incomplete };
        let own = self.cluster.id();
        let voters = self.cluster.store.ring().map(|ring| Voters { all: ring.acceptors(), own, own_state });
        let mut catch_up = lock(&self.catch_up);
        catch_up.tick(self.store.now());
        catch_up.judge(voters.as_ref());
        if catch_up.is_done() && own_state == Completeness::Incomplete {
            self.store.update(|file| file.is_complete = true);
        }
    }

    async fn persist(&self) -> Result<(), AccessError> {
        let stored = timeout(EXCHANGE_TIMEOUT, self.store.persist()).await.map_err(std::io::Error::from).flatten();
        stored.map_err(|error| AccessError::Unavailable(format!("cannot write {}: {error}", SecurityFile::NAME)))
    }

    /// The first id of the cluster, which stays the same after a forced removal.
    fn origin(&self) -> Option<ClusterId> {
        self.cluster.store.ring().map(|ring| ring.origin())
    }
}

async fn completeness_of(peer: &ControlChannel) -> anyhow::Result<Completeness> {
    let security =
        peer.ask(call_within(EXCHANGE_TIMEOUT), &call::status()).await?.security().context("it has no TLS")?;
    Ok(if security.has_incomplete_accounts { Completeness::Incomplete } else { Completeness::Complete })
}

/// A node outside of any cluster adopts the state of a member, and contributes nothing. If a newcomer's keys could win
/// the merge, they would invalidate all signed contexts.
fn merge(file: &mut SecurityFile, own: Option<ClusterId>, state: &SecurityState, from: Option<ClusterId>) {
    let ours = own.or(file.learned_from);
    if ours == from {
        file.state.access.merge(&state.access);
        file.state.gossip_keys.merge(&state.gossip_keys);
        file.state.context_keys.merge(&state.context_keys);
    } else if own.is_none() && from.is_some() {
        (file.state, file.learned_from) = (state.clone(), from);
    }
}

#[cfg(test)]
mod tests {
    use starling_core::wall::WallTime;

    use super::*;

    const CLUSTER: Option<ClusterId> = Some(ClusterId(1));

    #[test]
    fn a_newcomer_takes_the_keys_of_the_cluster_even_if_its_own_are_older() {
        let (mut member, mut newcomer) = (SecurityFile::new(WallTime(9)), SecurityFile::new(WallTime(1)));
        let keys = member.state.clone();
        merge(&mut member, CLUSTER, &newcomer.state, None);
        merge(&mut newcomer, None, &member.state, CLUSTER);
        merge(&mut newcomer, None, &SecurityFile::new(WallTime(0)).state, None);
        assert_eq!((&member.state, &newcomer.state), (&keys, &keys));
    }

    #[test]
    fn nodes_without_a_cluster_agree_on_the_older_keys() {
        let (mut first, mut second) = (SecurityFile::new(WallTime(1)), SecurityFile::new(WallTime(2)));
        let keys = first.state.clone();
        merge(&mut first, None, &second.state, None);
        merge(&mut second, None, &first.state, None);
        assert_eq!((&first.state, &second.state), (&keys, &keys));
    }
}
