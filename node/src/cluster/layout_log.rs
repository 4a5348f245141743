//! The layout log: learning entries from other members, and adopting them (R15).
//!
//! Gossip says how long each node's log is; the entries are fetched from a member that has them. Requests carry the
//! epoch, so a difference is noticed at once: a replica that is behind fetches the missing entries before it answers,
//! and a coordinator that is refused by a newer replica fetches them and tries again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{OptionFuture, join};
use futures::stream::FuturesUnordered;
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::layout::{Layout, size_factor};
use starling_core::paxos::Exclusion;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Epoch, LogEntry, Ring};
use starling_proto::call_within;
use starling_proto::control::{ControlChannel, call};
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use starling_proto::trace::Trace;
use starling_storage::{AdoptError, Health, Store, StoreError};

use crate::cluster::link::{Link, peer_failure};
use crate::cluster::{Cluster, is_too_old};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// This timeout is longer, because the answer has an entry for each partition.
const GC_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a fetch waits for a running fetch before it starts anyway, because the other peer may be silent. Multiplied
/// by [`size_factor`].
const FETCH_PATIENCE: Duration = Duration::from_millis(250);
/// How often a node looks for longer logs if gossip has no news.
const INTERVAL: Duration = Duration::from_secs(1);
/// Gossip starts no further fetch while this many peers are being asked. After a ring change all peers announce a longer
/// log, and a large log can take longer than [`FETCH_PATIENCE`].
const MAX_GOSSIP_FETCHES: usize = 3;
/// Entries in one message. Even the largest layouts fit. A shorter page ends the log, so all releases
/// must agree on this number.
const LOG_PAGE: usize = 6;

impl Cluster {
    /// Adopts the entries of the layout log that other members have and this node lacks. The peers are asked
    /// concurrently, so that a silent peer delays another fetch only by `FETCH_PATIENCE`. Each peer has at most one
    /// check at a time.
    pub async fn follow_layout_log(self: Arc<Self>) {
        let (mut gossip, mut suspects) = (self.watch_gossip(), self.suspects.subscribe());
        // The last error of each peer, so that it is logged once.
        let mut logged: BTreeMap<NodeId, String> = BTreeMap::new();
        let mut checks = FuturesUnordered::new();
        let mut asked = BTreeSet::new();
        // How often each peer was asked since this node was last up to date. Gossip may reach a peer that TCP cannot.
        let mut attempts: BTreeMap<NodeId, u32> = BTreeMap::new();
        let mut suspected = BTreeSet::new();
        let mut looks_at_gossip = true;
        loop {
            suspected.extend(self.suspects.send_replace(BTreeSet::new()));
            suspects.mark_unchanged();
            let due = suspected.extract_if(.., |peer| asked.insert(*peer));
            checks.extend(due.map(|peer| self.check_peer(peer, None)));
            if looks_at_gossip && asked.len() < MAX_GOSSIP_FETCHES {
                if let Some((epoch, peer)) = self.peer_with_longer_log(&asked, &attempts) {
                    asked.insert(peer);
                    *attempts.entry(peer).or_default() += 1;
                    checks.push(self.check_peer(peer, Some(epoch)));
                } else if asked.is_empty() {
                    attempts.clear();
                }
            }
            let view = self.view();
            logged.retain(|peer, _| view.peer(*peer).is_some());
            looks_at_gossip = tokio::select! {
                Some((peer, adopted)) = checks.next() => {
                    asked.remove(&peer);
                    if let Err(error) = adopted.map_err(|error| error.to_string())
                        && logged.insert(peer, error.clone()).as_ref() != Some(&error)
                    {
                        tracing::warn!(peer = %self.name_of(peer), error, "cannot adopt a peer's layout log");
                    }
                    // A peer that refuses at once would be asked again without a pause.
                    false
                }
                Ok(()) = suspects.changed() => true,
                Ok(()) = gossip.changed() => true,
                () = tokio::time::sleep(INTERVAL) => true,
            };
        }
    }

    /// Fetches the log up to the epoch that the peer has `announced` in gossip. Without an epoch the peer is a
    /// [suspect](Cluster::suspect).
    async fn check_peer(self: &Arc<Self>, peer: NodeId, announced: Option<Epoch>) -> (NodeId, Result<(), AdoptError>) {
        let gc_rounds = OptionFuture::from(announced.is_none().then(|| self.learn_gc_rounds_over(peer)));
        let (_, adopted) = join(gc_rounds, self.catch_up_to(announced.unwrap_or(Epoch(u64::MAX)), peer)).await;
        (peer, adopted)
    }

    /// The [`size_factor`] of the newest layout.
    pub fn size_factor(&self) -> u32 {
        size_factor(self.store.ring().map_or(1, |ring| ring.newest().members().len()))
    }

    pub fn is_large(&self) -> bool {
        self.size_factor() > 1
    }

    pub fn has_ring_after(&self, epoch: Epoch) -> bool {
        self.store.ring().is_some_and(|ring| ring.epoch() > epoch)
    }

    /// Waits for a ring of a later epoch, for at most `limit`.
    pub async fn wait_for_ring_after(&self, epoch: Epoch, limit: Duration) {
        let mut rings = self.watch_ring();
        let is_later = |ring: &Option<Arc<Ring>>| ring.as_ref().is_some_and(|ring| ring.epoch() > epoch);
        drop(tokio::time::timeout(limit, rings.wait_for(is_later)).await);
    }

    /// If a peer refused because of its epoch or its GC rounds, one of the two nodes is behind, so this schedules a
    /// check.
    pub fn note_failure(&self, peer: NodeId, failure: Failure) {
        if matches!(failure, Failure::Refused(Refusal::OtherLayout | Refusal::Reaped)) {
            self.suspect(peer);
        }
    }

    /// Schedules a check whether the peer has a longer layout log, or knows of more finished GC rounds.
    pub fn suspect(&self, peer: NodeId) {
        if peer != self.id() {
            self.suspects.send_modify(|suspects| {
                suspects.insert(peer);
            });
        }
    }

    /// Fetches and adopts the entries that a peer has and this node lacks. Does nothing if the peer cannot be reached.
    ///
    /// # Errors
    /// [`AdoptError`] from the store.
    pub async fn catch_up_with(self: &Arc<Self>, peer: NodeId) -> Result<(), AdoptError> {
        self.catch_up_to(Epoch(u64::MAX), peer).await
    }

    /// Like [`Cluster::catch_up_with`], but asks nobody once this node has reached `epoch`. All requests that arrive in a new
    /// epoch wait here, and one fetch has to serve them all.
    ///
    /// # Errors
    /// [`AdoptError`] from the store.
    pub async fn catch_up_to(self: &Arc<Self>, epoch: Epoch, peer: NodeId) -> Result<(), AdoptError> {
        if *self.store.health().borrow() != Health::Serving {
            return Ok(());
        }
        let ring_if_outdated = || self.store.ring().filter(|ring| ring.epoch() < epoch);
        let link = self.links.get(peer, Class::Peer);
        let _one_per_peer = OptionFuture::from(link.as_ref().map(|link| link.layout_fetch_lock.lock())).await;
        if ring_if_outdated().is_none() {
            return Ok(());
        }
        let _guard_unless_timed_out =
            tokio::time::timeout(FETCH_PATIENCE * self.size_factor(), self.catching_up.lock()).await;
        let Some(ring) = ring_if_outdated() else { return Ok(()) };
        let over_link = OptionFuture::from(link.as_deref().map(|link| fetch_from_distant(link, ring.epoch())));
        let fetched = match over_link.await.flatten() {
            Some(fetched) => Some(fetched),
            None => self.fetch_over_control(peer, &ring).await,
        };
        let Some((directory, log)) = fetched else { return Ok(()) };
        for entry in log {
            self.append(entry, Some((peer, directory))).await?;
        }
        Ok(())
    }

    /// The peer's directory, and its entries after this ring.
    async fn fetch_over_control(&self, peer: NodeId, ring: &Ring) -> Option<(DirectoryId, Vec<LogEntry>)> {
        // The missing entries may have renamed the peer, and every other member too.
        let (control, welcome) = self.control_under_any_name(peer).await?;
        let log = read_log(&control, ring.epoch()).await;
        let log = log.inspect_err(|error| tracing::debug!(%peer, %error, "cannot fetch the layout log")).ok()?;
        let newest = log.iter().try_fold(ring.clone(), |ring, entry| ring.after(entry));
        if self.is_impostor_in(newest.as_ref().unwrap_or(ring), &welcome.node) {
            tracing::debug!(%peer, "another node answers under a peer's id");
            return None;
        }
        Some((welcome.node.run.directory, log))
    }

    /// Adopts the next entry of the log. `source`: the member that it was fetched from, with its directory.
    ///
    /// # Errors
    /// [`AdoptError`] from the store.
    pub async fn append(
        self: &Arc<Self>,
        entry: LogEntry,
        source: Option<(NodeId, DirectoryId)>,
    ) -> Result<(), AdoptError> {
        if let Some(excluded) = entry.decree.excluded() {
            // Drop the links to excluded members. They may continue with another log of the same length, so requests of
            // the new epoch must not reach them.
            self.links.keep_only(|node| !excluded.contains(&node));
        }
        self.adopt_by(move |store| store.append(&entry, source)).await
    }

    /// Adopts the first layout of a cluster.
    ///
    /// # Errors
    /// [`AdoptError`] from the store.
    pub async fn adopt(self: &Arc<Self>, layout: Layout) -> Result<(), AdoptError> {
        self.adopt_by(move |store| store.adopt(layout)).await
    }

    /// Adopts the whole log of a cluster that this node belongs to.
    ///
    /// # Errors
    /// [`AdoptError`] from the store.
    pub async fn adopt_log(self: &Arc<Self>, log: Vec<LogEntry>) -> Result<(), AdoptError> {
        self.adopt_by(move |store| store.adopt_log(&log)).await
    }

    /// Runs in a task of its own, so that cancelling the caller does not stop it: a node that has adopted a ring must
    /// also connect to the ring's members.
    async fn adopt_by(
        self: &Arc<Self>,
        adopt: impl FnOnce(&Store) -> Result<(), AdoptError> + Send + 'static,
    ) -> Result<(), AdoptError> {
        let cluster = Arc::clone(self);
        let adopted = self.tasks.spawn_for_request(async move {
            cluster.store.change(adopt).await?;
            // Requests use the new ring already, and need links to its new members.
            cluster.link_members();
            cluster.store.adopted().await;
            cluster.publish_ring();
            Arc::clone(&cluster).note_name().await;
            Ok::<(), AdoptError>(())
        });
        adopted.await.unwrap_or_else(|panic| Err(AdoptError::Store(StoreError::Damaged(panic.to_string()))))
    }

    /// If the cluster has renamed this node, allows the next start under the new name. If the rename is undone before
    /// that start, withdraws the new name.
    pub async fn note_name(self: Arc<Self>) {
        let own = self.store.identity();
        let given = self.store.ring().and_then(|ring| Some(ring.members().get(&own.node)?.name.clone()));
        let Some(given) = given.filter(|given| *given != own.name || self.store.allows_new_name()) else { return };
        let is_renamed = given != own.name;
        let name = given.clone();
        let allow =
            move |store: &Store| Ok::<_, StoreError>(store.allow_name(&name).map_err(|error| error.to_string()));
        let allowed = self.store.change(allow).await.unwrap_or_else(|error| Err(error.to_string()));
        match allowed {
            Ok(()) if is_renamed => {
                tracing::warn!(name = %given, "this node was renamed: start it again with its new name");
            }
            Ok(()) => tracing::info!(name = %given, "this node keeps its name: its rename was undone"),
            Err(error) => tracing::error!(error, name = %given, "cannot note the new name of this node"),
        }
    }

    fn publish_ring(&self) {
        let ring = self.store.ring();
        let before = self.ring.send_replace(ring.clone());
        if let Some(ring) = ring.filter(|ring| before.is_none_or(|before| before.epoch() < ring.epoch())) {
            let (epoch, phase, version) = (ring.epoch(), ring.phase(), ring.newest().version());
            tracing::info!(%epoch, %phase, %version, cluster = %ring.cluster(), "adopted a layout");
        }
    }

    /// The next entries of this node's own log, as many as fit a message.
    ///
    /// # Errors
    /// The store cannot read the log.
    pub async fn log_page(&self, after: Epoch) -> Result<Vec<LogEntry>, StoreError> {
        self.store.read(move |store| store.entries(after, LOG_PAGE)).await
    }

    /// Fetches all log entries that follow `after` from the node at this address.
    ///
    /// # Errors
    /// If it cannot be reached, or cannot read its log.
    pub async fn fetch_log(&self, address: &str, after: Epoch) -> anyhow::Result<Vec<LogEntry>> {
        read_log(&self.control_at(address).await?, after).await
    }

    /// A peer that announces a longer log in gossip and is not being `asked`, with its epoch. Members with another cluster
    /// id count too: they may have continued this log after a forced removal, and only their log shows that. The peers
    /// with the fewest `attempts` come first.
    fn peer_with_longer_log(
        &self,
        asked: &BTreeSet<NodeId>,
        attempts: &BTreeMap<NodeId, u32>,
    ) -> Option<(Epoch, NodeId)> {
        let ring = self.store.ring()?;
        let view = self.view();
        let is_member = |node: NodeId| ring.is_member(node) && !ring.is_dead(node);
        let peers =
            view.live().filter(|peer| peer.announcement.cluster == Some(ring.cluster()) || is_member(peer.node));
        let epochs =
            peers.filter(|peer| !is_too_old(peer)).filter_map(|peer| Some((peer.announcement.log?.0, peer.node)));
        // In a large cluster, each node prefers another peer, so that no peer has to send the layout to all members.
        let salt = if self.is_large() { self.id().0 } else { 0 };
        let longer = epochs.filter(|(epoch, node)| *epoch > ring.epoch() && !asked.contains(node));
        longer.max_by_key(|(epoch, node)| (Reverse(attempts.get(node)), *epoch, node.0 ^ salt))
    }

    /// Learns from a peer which rounds of tombstone GC have ended (R11).
    async fn learn_gc_rounds_over(&self, peer: NodeId) {
        let (Ok(ring), Some(link)) = (self.serving_ring(), self.links.get(peer, Class::Peer)) else { return };
        let epoch = ring.epoch();
        let call = |client: Arc<PeerClient>, context| async move { client.gc_fences(context, epoch.into()).await };
        match link.call(Trace::random(), GC_CALL_TIMEOUT, call).await.and_then(|reply| reply.map_err(peer_failure)) {
            Ok(over) => drop(self.store.learn_rounds_over(epoch, &over)),
            Err(failure) => tracing::debug!(%peer, %failure, "cannot learn which GC rounds have ended"),
        }
    }
}

/// Saves the dial of a control connection, for which requests would wait several round trips. None unless the peer is
/// distant, knows this call, and has less than a page of further entries.
async fn fetch_from_distant(link: &Link, after: Epoch) -> Option<(DirectoryId, Vec<LogEntry>)> {
    if link.distance_at_most().is_zero() || link.problem().is_some() {
        return None;
    }
    let call = |client: Arc<PeerClient>, context| async move { client.layout_log(context, after.into()).await };
    let (directory, page) = link.call(Trace::random(), 2 * link.slow_after(), call).await.ok()?.ok()?;
    (page.len() < LOG_PAGE).then_some((directory, page))
}

async fn read_log(control: &ControlChannel, after: Epoch) -> anyhow::Result<Vec<LogEntry>> {
    let mut log: Vec<LogEntry> = Vec::new();
    loop {
        let known = log.last().map_or(after, |entry| entry.epoch);
        let page = control.ask(call_within(CALL_TIMEOUT), &call::log(known)).await??;
        let is_last = page.len() < LOG_PAGE;
        log.extend(page);
        if is_last {
            return Ok(log);
        }
    }
}
