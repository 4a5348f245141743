//! Dials the other members and keeps the connections open. A connection that dies without a reset is replaced
//! ([`starling_proto::liveness`]).

use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, OptionFuture, join_all, select};
use starling_core::backoff::Backoff;
use starling_core::expiry::CLOCK_PRECISION;
use starling_core::ids::{ClusterId, DirectoryId, NodeId, Run, RunVerdict};
use starling_core::report::Refusal;
use starling_core::ring::Ring;
use starling_proto::data::WithOptions;
use starling_proto::hello::{Class, Hello, HelloError, HelloRefused, ServerHello};
use starling_proto::liveness::{Liveness, SILENCE, Watched, WhenIdle};
use starling_proto::network::{ByteStream, dial};
use starling_proto::peer::{PeerClient, spawn_client};
use starling_proto::{RpcError, call_within};
use starling_storage::StoreError;

use crate::cluster::Cluster;
use crate::cluster::link::Link;

const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// How often the peer's clock is read on an established connection.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);
/// How often this node checks whether its own clock was set.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A starting node serves after this long even if some peer has not yet checked its run.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_millis(1000);

/// An open connection to a peer.
struct Connection {
    client: PeerClient,
    /// Carries the calls. Ends with the connection.
    calls: BoxFuture<'static, ()>,
    liveness: Arc<Liveness>,
    /// The peer's run.
    run: Run,
    /// The cluster that both sides belonged to.
    cluster: Option<ClusterId>,
}

impl Connection {
    fn new(stream: impl ByteStream, class: Class, peer: &ServerHello, cluster: Option<ClusterId>) -> Connection {
        let liveness = Liveness::new(WhenIdle::Ping);
        let (client, calls) = spawn_client(Watched::new(stream, &liveness), class);
        Connection { client, calls: calls.boxed(), liveness, run: peer.node.run, cluster }
    }
}

impl Cluster {
    /// Dials every other member, and drops the links to former members.
    pub fn link_members(self: &Arc<Self>) {
        let Some(ring) = self.store.ring() else { return };
        let members = ring.members();
        self.links.keep_only(|node| members.contains_key(&node) && ring.departure_of(node).is_none());
        let others = members.into_values().filter(|member| member.node != self.id() && !ring.is_dead(member.node));
        for member in others {
            for class in [Class::Bulk, Class::Peer] {
                if let Some(link) = self.links.add(member, class) {
                    link.is_new_member.store(*self.introduced.borrow(), Ordering::Relaxed);
                    let cluster = Arc::clone(self);
                    self.tasks.spawn(async move { cluster.keep_connected(&link).await });
                }
            }
        }
    }

    /// Waits until every reachable peer has checked this node's run. If a peer remembers a later state of this
    /// directory, the directory is retired before the node serves (R3).
    pub async fn introduce(self: Arc<Self>) {
        let links = self.links.all(Class::Peer);
        if !links.is_empty() {
            self.review_settings();
        }
        let introductions = join_all(links.iter().map(|link| self.introduce_to(link)));
        drop(tokio::time::timeout(INTRODUCTION_TIMEOUT, introductions).await);
        self.allow_serving();
    }

    /// Waits for the first connection attempt, then for the bucket settings of the connected peers.
    async fn introduce_to(&self, link: &Link) {
        // The sender lives as long as the link.
        drop(link.tried.subscribe().wait_for(|tried| *tried).await);
        self.wait_for_settings(|catch_up| !catch_up.is_fetching()).await;
    }

    /// Returns once the cluster has another id. Connections made under the old id are then closed.
    pub async fn cluster_id_changed(&self, from: ClusterId) {
        let mut rings = self.watch_ring();
        let is_another = |ring: &Option<Arc<Ring>>| ring.as_ref().is_some_and(|ring| ring.cluster() != from);
        if rings.wait_for(is_another).await.is_err() {
            // This cannot happen, because `self` holds the sender.
            std::future::pending::<()>().await;
        }
    }

    async fn keep_connected(self: Arc<Self>, link: &Link) {
        let mut backoff = BACKOFF;
        let mut is_mismatch_logged = false;
        while !self.tasks.stopping.is_cancelled() && !link.dropped.is_cancelled() {
            match self.dial(link).await {
                Ok(Some(connection)) => {
                    self.use_connection(link, connection).await;
                    (backoff, is_mismatch_logged) = (BACKOFF, false);
                }
                Ok(None) => {}
                Err(HelloError::NotWelcome(reason @ HelloRefused::Protocol(_))) if !is_mismatch_logged => {
                    tracing::warn!(peer = %link.name, class = ?link.class, %reason, "cannot connect to a peer");
                    is_mismatch_logged = true;
                }
                Err(error) => tracing::debug!(peer = %link.node, class = ?link.class, %error, "cannot connect"),
            }
            link.tried.send_replace(true);
            let pause = backoff.advance().mul_f64(rand::random_range(0.5..1.5));
            tokio::select! {
                () = self.tasks.stopping.cancelled() => break,
                () = link.dropped.cancelled() => break,
                () = link.redial.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Tries all known addresses of the peer once. None if no expected node answers there, or this node stops.
    async fn dial(self: &Arc<Self>, link: &Link) -> Result<Option<Connection>, HelloError> {
        let mut outcome = Ok(None);
        for address in self.addresses_of(link.node) {
            outcome = self.dial_at(&address, link).await;
            if matches!(outcome, Ok(Some(_))) {
                break;
            }
        }
        outcome
    }

    async fn dial_at(self: &Arc<Self>, address: &str, link: &Link) -> Result<Option<Connection>, HelloError> {
        let cluster = self.store.cluster();
        let hello = Hello::of_node(link.class, cluster, self.node_identity());
        let dialled = tokio::select! {
            dialled = dial(&*self.network, address, &hello, DIAL_TIMEOUT) => dialled,
            () = self.tasks.stopping.cancelled() => return Ok(None),
        };
        if let Err(HelloError::NotWelcome(refusal)) = &dialled {
            self.handle_refusal(refusal, link.node).await;
        }
        let (stream, welcome) = dialled?;
        if !self.is_expected_peer(link, &welcome).await {
            return Ok(None);
        }
        let mut connection = Connection::new(stream, link.class, &welcome, cluster);
        let is_usable = tokio::select! {
            is_usable = self.greet(&connection.client, &welcome) => is_usable,
            () = &mut connection.calls => false,
            () = self.tasks.stopping.cancelled() => false,
        };
        tracing::debug!(peer = %link.node, class = ?link.class, build = welcome.build, is_usable, "connected");
        Ok(is_usable.then_some(connection))
    }

    async fn handle_refusal(self: &Arc<Self>, refusal: &HelloRefused, peer: NodeId) {
        match refusal {
            HelloRefused::OldCopy { .. } => {
                self.store.retire(&format!("peer {} says that {refusal}", self.name_of(peer)))
            }
            // One of the two nodes is behind in the layout log. This node fetches the log before it serves, because it may
            // have been removed from the cluster.
            HelloRefused::NotAMember => {
                self.suspect(peer);
                if let Err(error) = self.catch_up_with(peer).await {
                    tracing::debug!(%peer, %error, "cannot adopt a peer's layout log");
                }
            }
            HelloRefused::Protocol(_)
            | HelloRefused::OtherCluster(_)
            | HelloRefused::Retired
            | HelloRefused::Busy
            | HelloRefused::NeedsTls
            | HelloRefused::WrongName { .. }
            | HelloRefused::Stopping => {}
        }
    }

    /// Whether the node that answered is the expected one, and its run is not older than the last known one.
    async fn is_expected_peer(&self, link: &Link, welcome: &ServerHello) -> bool {
        let registered = self.store.ring().and_then(|ring| ring.directory_of(link.node));
        let is_other = welcome.node.node != link.node || registered != Some(welcome.node.run.directory);
        if is_other || self.is_impostor(&welcome.node) {
            // Logged once, until the right node answers.
            if !link.reached_other_node.swap(true, Ordering::Relaxed) {
                let (peer, found) = (self.name_of(link.node), &welcome.node.name);
                tracing::warn!(%peer, %found, "another node has a peer's address");
            }
            return false;
        }
        link.reached_other_node.store(false, Ordering::Relaxed);
        let run = welcome.node.run;
        match self.store.read(move |store| store.judge_run(&run)).await {
            Ok(RunVerdict::Newer | RunVerdict::Known) => true,
            Ok(RunVerdict::OldCopy) => {
                let peer = self.name_of(link.node);
                tracing::warn!(%peer, "a peer runs on an old copy of its directory; it is not used");
                false
            }
            // Reads have to continue on a full disk. This is safe, because a peer counts its run as recorded only on
            // connections that the peer has dialled (R3).
            Err(StoreError::Refused(Refusal::DiskFull)) => self.store.last_run_of(run.directory) == Some(run),
            Err(error) => {
                tracing::warn!(peer = %self.name_of(link.node), %error, "cannot record a peer's run");
                false
            }
        }
    }

    /// Offers the connection for calls until it ends. A new connection replaces it after silence or for a renewal.
    async fn use_connection(self: &Arc<Self>, link: &Link, mut connection: Connection) {
        loop {
            let Connection { client, calls, liveness, run, cluster } = &mut connection;
            link.connect(client.clone(), liveness, run.nonce);
            self.note_change_of(link);
            let ping = || client.clock(call_within(SILENCE), ().into());
            let dial = || self.dial(link).map(|dialled| dialled.ok().flatten());
            let is_witness = link.class == Class::Peer;
            let replacement = tokio::select! {
                () = calls => None,
                () = self.connection_outdated(link, *run, *cluster) => None,
                () = self.peer_gone(link.node, run.nonce, liveness, ping) => None,
                () = self.compare_clocks(link) => None,
                () = link.measure_distance(), if link.class == Class::Peer => None,
                () = self.report_commits(client, (link.node, run.directory)), if is_witness => None,
                replacement = self.replacement(link, liveness.replacement(ping, dial)) => Some(replacement),
            };
            let Some(replacement) = replacement else { break };
            self.note_change_of(link);
            let Connection { calls, liveness, .. } = mem::replace(&mut connection, replacement);
            self.tasks.spawn_until_stopped(async move { liveness.finish(calls).await });
        }
        link.disconnect();
        self.note_change_of(link);
        tracing::debug!(peer = %link.node, class = ?link.class, "disconnected");
    }

    /// Returns a new connection once the open connection has fallen silent or a renewal is requested. If the dial for a
    /// renewal fails, the open connection stays in use.
    async fn replacement(self: &Arc<Self>, link: &Link, after_silence: impl Future<Output = Connection>) -> Connection {
        let renewed = async {
            loop {
                link.renew.notified().await;
                if let Ok(Some(connection)) = Box::pin(self.dial(link)).await {
                    return connection;
                }
            }
        };
        match select(pin!(after_silence), pin!(renewed)).await {
            Either::Left((connection, _)) => {
                let peer = self.name_of(link.node);
                tracing::warn!(%peer, class = ?link.class, "a connection did not answer; a new one does");
                connection
            }
            Either::Right((connection, _)) => connection,
        }
    }

    /// Reviews the settings at once, because the periodic review could miss a short disconnection, and would begin a
    /// fetch late.
    fn note_change_of(self: &Arc<Self>, link: &Link) {
        if link.class == Class::Peer {
            self.review_settings();
        }
    }

    /// Reads the peer's clock from time to time. Never returns.
    async fn compare_clocks(&self, link: &Link) {
        loop {
            self.links.read_clock(link, || self.uptime(), DIAL_TIMEOUT).await;
            // The link counts as tried only now, because a node needs its peers' clocks before it serves (R12).
            link.tried.send_replace(true);
            self.wait_before_reading_clocks().await;
        }
    }

    /// Returns when the connection must not be used any more, although it may still work.
    async fn connection_outdated(&self, link: &Link, run: Run, cluster: Option<ClusterId>) {
        tokio::select! {
            () = self.directory_replaced(link.node, run.directory) => {}
            Some(()) = OptionFuture::from(cluster.map(|cluster| self.cluster_id_changed(cluster))) => {}
            () = link.dropped.cancelled() => {}
            () = self.tasks.stopping.cancelled() => {}
        }
    }

    /// Returns when gossip says that the peer has died or restarted, and the connection does not answer either. Gossip
    /// alone may be wrong: a few datagrams were lost, or somebody has forged them.
    async fn peer_gone<P>(&self, peer: NodeId, nonce: u64, liveness: &Liveness, ping: impl Fn() -> P)
    where
        P: Future<Output = Result<WithOptions<u64>, RpcError>>,
    {
        loop {
            tokio::select! {
                () = self.peer_restarted(peer, nonce) => {}
                () = self.peer_died(peer) => {}
            }
            let answers = || async { matches!(ping().await, Ok(_) | Err(RpcError::Server(_))) };
            if liveness.is_silent() || !answers().await {
                return;
            }
        }
    }

    /// Returns after [`CLOCK_INTERVAL`], or earlier if this node's clock was set. Resuming a suspended machine counts
    /// as setting the clock, because the clocks of peers kept running.
    async fn wait_before_reading_clocks(&self) {
        let (began, own) = (self.uptime(), self.own_clock_at_start());
        while self.uptime().saturating_sub(began) < CLOCK_INTERVAL {
            tokio::time::sleep(CLOCK_CHECK_INTERVAL).await;
            if Duration::from_millis(self.own_clock_at_start().abs_diff(own)) > CLOCK_PRECISION {
                return;
            }
        }
    }

    /// Returns when gossip shows the peer in another run. The run that gossip shows at the start may be out of date, so
    /// only a change counts.
    async fn peer_restarted(&self, peer: NodeId, nonce: u64) {
        let mut gossip = self.watch_gossip();
        let at_first = gossip.borrow().peer(peer).map(|peer| peer.announcement.run.nonce);
        let other_run = |view: &Arc<starling_gossip::View>| {
            let now = view.peer(peer).filter(|peer| peer.alive).map(|peer| peer.announcement.run.nonce);
            now.is_some_and(|now| now != nonce && Some(now) != at_first)
        };
        if gossip.wait_for(other_run).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns when gossip declares a live peer dead. Dropping a silent connection then keeps each call from waiting
    /// for its timeout. The dialler keeps trying to reconnect.
    async fn peer_died(&self, peer: NodeId) {
        let mut gossip = self.watch_gossip();
        let alive = gossip.wait_for(|view| view.is_alive(peer)).await.is_ok();
        if !alive || gossip.wait_for(|view| !view.is_alive(peer)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns when another directory is registered for the peer: the connection leads to a node that has been
    /// replaced.
    async fn directory_replaced(&self, peer: NodeId, directory: DirectoryId) {
        let mut rings = self.watch_ring();
        let is_replaced = |ring: &Option<Arc<Ring>>| {
            let registered = ring.as_ref().and_then(|ring| ring.directory_of(peer));
            registered.is_some_and(|registered| registered != directory)
        };
        if rings.wait_for(is_replaced).await.is_err() {
            // This cannot happen, because `self` holds the sender.
            std::future::pending::<()>().await;
        }
    }
}
