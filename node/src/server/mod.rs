//! Accepts connections: TLS and the login (`login.rs`), the hello, the decision whether the other side may connect, and the
//! service that the connection is for. `rights.rs` says who may make which call.

mod compat;
mod control_service;
mod data_service;
mod login;
mod peer_service;
mod rights;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::access::Need;
use starling_core::ids::{ClusterId, NodeId, RunVerdict};
use starling_core::layout::MAX_MEMBERS;
use starling_core::report::Refusal;
use starling_core::ring::{Epoch, Membership};
use starling_proto::build_id;
use starling_proto::compat::{PROTOCOL, releases};
use starling_proto::connection::{ReceiveBudget, channel, drive};
use starling_proto::control::NodeStanding;
use starling_proto::hello::{
    self, Class, Features, Hello, HelloError, HelloRefused, NodeIdentity, PEER_PROTOCOLS, PROTOCOLS, ServerHello,
};
use starling_proto::network::{BoxedStream, ByteStream, Listener};
use starling_storage::StoreError;
use tarpc::server::Channel;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::cluster::Cluster;
use crate::cluster::capacity::Capacity;
use crate::config::Config;
use crate::node::Node;
use crate::runtime::connection_limit::{ConnectionLimit, ConnectionSlot, TrackedStream};
use crate::runtime::log_throttle::LogThrottle;
use crate::server::compat::bucket_types::KnownTypes;
use crate::server::control_service::Control;
use crate::server::data_service::Data;
use crate::server::peer_service::Peer;
use crate::support::security::Caller;

/// A connection is closed unless its TLS handshake, its login and the exchange of hellos end within this time.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Connections that have not sent a hello yet. At the limit, the oldest one is closed.
pub const MAX_HANDSHAKES: usize = 256;
/// With TLS, a handshake is evicted only after this time. Otherwise clients that connect at once would evict each other.
const HANDSHAKE_PATIENCE: Duration = Duration::from_millis(500);
/// Each other member opens up to three connections: peer, bulk and control. This limit is separate, so clients cannot
/// lock out a peer.
const MAX_PEER_CONNECTIONS: usize = 3 * MAX_MEMBERS;
/// Operators have a separate limit too. A user without the permission `operate` counts as a client.
pub const MAX_CONTROL_CONNECTIONS: usize = 64;
/// Refused connections are logged at most once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

struct Server {
    node: Arc<Node>,
    client_budget: ReceiveBudget,
    peer_budget: ReceiveBudget,
    handshakes: Arc<ConnectionLimit>,
    clients: Arc<ConnectionLimit>,
    peers: Arc<Semaphore>,
    control: Arc<Semaphore>,
    log_throttle: LogThrottle,
}

/// The share of a connection limit that an established connection holds.
enum Slot {
    Client(ConnectionSlot),
    Other { _permit: OwnedSemaphorePermit },
}

/// A connection after the handshake.
struct Accepted {
    stream: BoxedStream,
    caller: Caller,
    class: Class,
    protocol: u16,
    types: KnownTypes,
    slot: Slot,
    /// The node at the other end, unless it is a client.
    node: Option<NodeId>,
    /// The cluster that the other side belongs to, if it knows one.
    cluster: Option<ClusterId>,
}

/// Accepts connections until the node stops.
pub(crate) async fn accept_connections(node: Arc<Node>, mut listener: Box<dyn Listener>) {
    let tasks = node.cluster.tasks.clone();
    let server = Arc::new(Server::new(node));
    loop {
        let (stream, from) = match listener.accept_from().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Probably out of file descriptors. Other connections may end soon.
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        // Meanwhile further connections wait in the kernel's backlog.
        let handshake = server.handshakes.acquire_in_turn().await;
        let server = Arc::clone(&server);
        tasks.spawn_until_stopped(async move { server.serve(stream, from, handshake).await });
    }
}

impl Server {
    fn new(node: Arc<Node>) -> Server {
        let Config { accepted_connections, request_timeout, memory, .. } = node.cluster.config;
        let patience = if node.security.tls().is_some() { HANDSHAKE_PATIENCE } else { Duration::ZERO };
        Server {
            node,
            client_budget: ReceiveBudget::new(memory.client_messages),
            peer_budget: ReceiveBudget::new(memory.peer_messages),
            handshakes: ConnectionLimit::new(MAX_HANDSHAKES, patience),
            clients: ConnectionLimit::of_clients(accepted_connections, request_timeout),
            peers: Arc::new(Semaphore::new(MAX_PEER_CONNECTIONS)),
            control: Arc::new(Semaphore::new(MAX_CONTROL_CONNECTIONS)),
            log_throttle: LogThrottle::new(LOG_INTERVAL),
        }
    }

    /// Serves one connection until it ends.
    async fn serve(&self, stream: BoxedStream, from: Option<SocketAddr>, handshake: ConnectionSlot) {
        let evicted = handshake.evicted.clone();
        let accepted = tokio::select! {
            accepted = tokio::time::timeout(HELLO_TIMEOUT, self.shake_hands(stream, from, handshake)) => accepted,
            () = evicted.cancelled() => return self.log_refused(&"it sent no hello while others were waiting"),
        };
        match accepted {
            Ok(Ok(Some(accepted))) => self.serve_accepted(accepted).await,
            Ok(Ok(None)) => {}
            // Health checks close the connection without a hello.
            Ok(Err(HelloError::Io(error))) if error.kind() == std::io::ErrorKind::UnexpectedEof => {}
            Ok(Err(error)) => self.log_refused(&error),
            Err(_elapsed) => self.log_refused(&HelloError::TimedOut),
        }
    }

    async fn serve_accepted(&self, accepted: Accepted) {
        let is_operator = accepted.class == Class::Control && matches!(accepted.slot, Slot::Other { .. });
        let (caller, need) = (accepted.caller.clone(), if is_operator { Need::Operate } else { Need::Login });
        tokio::select! {
            biased;
            () = self.serve_calls(accepted) => {}
            () = self.node.security.wait_until_revoked(&caller, &need) => {}
        }
    }

    async fn serve_calls(&self, accepted: Accepted) {
        let Accepted { stream, caller, class, protocol, types, slot, node, cluster } = accepted;
        match (class, slot) {
            (Class::Data, Slot::Client(slot)) => {
                let evicted = slot.evicted.clone();
                let (stream, service) =
                    (TrackedStream { stream, slot }, Data::new(&self.node, caller, self.client_budget.unsent()));
                tokio::select! {
                    () = service.serve_connection(stream, protocol, &self.client_budget) => {}
                    () = evicted.cancelled() => tracing::debug!("a new client replaces an idle connection"),
                }
            }
            (Class::Peer | Class::Bulk, _slot) => {
                let (Some(node), Some(cluster)) = (node, cluster) else { return };
                let service = Peer::new(&self.node, node, cluster, Capacity::of(class), self.peer_budget.unsent());
                tokio::select! {
                    () = service.serve_connection(stream, class, &self.peer_budget) => {}
                    () = self.node.cluster.cluster_id_changed(cluster) => {}
                }
            }
            (Class::Control, Slot::Client(slot)) => {
                let evicted = slot.evicted.clone();
                let stream = TrackedStream { stream, slot };
                evicted.run_until_cancelled(self.serve_control(stream, caller, protocol, types)).await;
            }
            (Class::Control, _slot) => self.serve_control(stream, caller, protocol, types).await,
            (Class::Data, Slot::Other { .. }) => {}
        }
    }

    async fn serve_control(&self, stream: impl ByteStream, caller: Caller, protocol: u16, types: KnownTypes) {
        let service = Control::new(&self.node, caller, types);
        if protocol == PROTOCOL {
            let answer = tarpc::server::serve(move |_, request| compat::control::answer(service, request));
            drive(channel(stream, Class::Control, &self.client_budget).execute(answer)).await;
        } else {
            let answer = tarpc::server::serve(move |_, request| service.answer(request));
            drive(channel(stream, Class::Control, &self.client_budget).execute(answer)).await;
        }
    }

    /// The acceptor's side of TLS, the login and the hello. None if the connection was refused.
    async fn shake_hands(
        &self,
        stream: BoxedStream,
        from: Option<SocketAddr>,
        handshake: ConnectionSlot,
    ) -> Result<Option<Accepted>, HelloError> {
        let Some((mut stream, caller)) = login::log_in(&self.node.security, stream, from).await? else {
            return Ok(None);
        };
        let hello = hello::accept(&mut stream).await?;
        // Further delays are caused by this node, so the handshake can no longer be evicted.
        drop(handshake);
        let is_too_old = releases::is_too_old(hello.features) || self.node.cluster.is_too_old_to_join(hello.features);
        if let Some(peer) = hello.from.as_ref().filter(|_| is_too_old) {
            self.log_refused(&format!("{}: {}", peer.name, releases::TOO_OLD));
            return hello::answer(&mut stream, &Err(HelloRefused::Protocol(PEER_PROTOCOLS))).await.map(|()| None);
        }
        // The dialer's claimed identity is checked first, because `refusal` records the run of a peer.
        let refused = match login::refusal_of_claim(&self.node, &caller, &hello) {
            None => {
                Box::pin(catch_up_with_dialer(&self.node, &hello)).await;
                refusal(&self.node.cluster, &hello).await
            }
            refused => refused,
        };
        let slot = match refused {
            Some(refusal) => Err(refusal),
            // The slot is taken last, so that a refused connection does not evict another connection.
            None => self.slot_for(&hello, &caller).ok_or(HelloRefused::Busy),
        };
        let slot = match slot {
            Ok(slot) => slot,
            Err(refusal) => {
                match refusal {
                    HelloRefused::Protocol(_) | HelloRefused::OtherCluster(Some(_)) => self.log_refused(&refusal),
                    _ => tracing::debug!(%refusal, class = ?hello.class, "refused a connection"),
                }
                hello::answer(&mut stream, &Err(refusal)).await?;
                return Ok(None);
            }
        };
        let store = &self.node.cluster.store;
        let is_unrecorded = hello.from.as_ref().is_some_and(|from| store.has_unrecorded_run(from.run.directory));
        let protocol = PROTOCOLS.common(hello.protocols).unwrap_or(PROTOCOLS.newest);
        let welcome = ServerHello {
            protocol,
            cluster: store.cluster(),
            node: self.node.cluster.node_identity(),
            features: Features::ALL,
            build: build_id().to_owned(),
        };
        let welcome = if is_unrecorded { welcome.with_unrecorded_run() } else { welcome };
        hello::answer(&mut stream, &Ok(welcome)).await?;
        let types = KnownTypes::of(&hello);
        let Hello { class, cluster, from, .. } = hello;
        Ok(Some(Accepted { stream, caller, class, protocol, types, slot, node: from.map(|from| from.node), cluster }))
    }

    fn slot_for(&self, hello: &Hello, caller: &Caller) -> Option<Slot> {
        let other = |limit: &Arc<Semaphore>| Some(Slot::Other { _permit: Arc::clone(limit).try_acquire_owned().ok()? });
        // Without TLS, the nodes of other regions would count as operators, and could lock the real operators out.
        let is_other_region = hello.cluster.is_some_and(|theirs| Some(theirs) != self.node.cluster.store.cluster());
        match hello.class {
            Class::Data => self.clients.acquire().map(Slot::Client),
            Class::Control if is_other_region && hello.from.is_none() => self.clients.acquire().map(Slot::Client),
            Class::Peer | Class::Bulk => other(&self.peers),
            Class::Control if caller.is_node() => other(&self.peers),
            Class::Control if self.node.security.rights(caller).allows(&Need::Operate) => other(&self.control),
            Class::Control => self.clients.acquire().map(Slot::Client),
        }
    }

    fn log_refused(&self, reason: &impl std::fmt::Display) {
        if let Some(left_out) = self.log_throttle.admit(Instant::now()) {
            tracing::info!(%reason, left_out, "refused a connection");
        }
    }
}

/// A peer may know of a join before this node does: either this node joins, or the peer does. A refusal would fail the peer's
/// requests until its next dial, so this node first fetches the peer's layout log.
async fn catch_up_with_dialer(node: &Node, hello: &Hello) {
    let (Class::Peer | Class::Bulk, Some(cluster), Some(from)) = (hello.class, hello.cluster, &hello.from) else {
        return;
    };
    let Some(ring) = node.cluster.store.ring() else { return node.joining.follow_hello(cluster, from.node).await };
    if ring.cluster() == cluster
        && ring.membership_of(from.node, from.run.directory) == Membership::Stranger
        && let Err(error) = node.cluster.catch_up_to(Epoch(ring.epoch().0 + 1), from.node).await
    {
        tracing::debug!(peer = %from.node, %error, "cannot adopt a peer's layout log");
    }
}

/// Why the other side may not connect.
async fn refusal(cluster: &Cluster, hello: &Hello) -> Option<HelloRefused> {
    if PROTOCOLS.common(hello.protocols).is_none() {
        return Some(HelloRefused::Protocol(PROTOCOLS));
    }
    let (ring, ours) = (cluster.store.ring(), cluster.store.cluster());
    let has_had_id = |id| ring.as_ref().is_some_and(|ring| ring.is_or_was_cluster(id));
    match hello.class {
        // Operators may always connect. A call that the node cannot serve returns its own error.
        Class::Control => None,
        Class::Data | Class::Peer | Class::Bulk if cluster.tasks.draining.is_cancelled() => {
            Some(HelloRefused::Stopping)
        }
        Class::Data => {
            let is_ours = hello.cluster.is_none_or(|theirs| ours.is_none() || has_had_id(theirs));
            (!is_ours).then_some(HelloRefused::OtherCluster(ours))
        }
        // The peer does not know this cluster's new id yet.
        Class::Peer | Class::Bulk if hello.cluster != ours && hello.cluster.is_some_and(has_had_id) => {
            Some(HelloRefused::NotAMember)
        }
        Class::Peer | Class::Bulk if ours.is_none() || hello.cluster != ours => {
            // This node may be the one that does not know the cluster's new id yet.
            if let (Some(ring), Some(from)) = (&ring, &hello.from)
                && ring.is_member(from.node)
            {
                cluster.suspect(from.node);
            }
            Some(HelloRefused::OtherCluster(ours))
        }
        Class::Peer | Class::Bulk => match &hello.from {
            Some(from) => peer_refusal(cluster, from).await,
            None => Some(HelloRefused::NotAMember),
        },
    }
}

/// A peer has to be a member with its registered directory, in a run that is not older than the last known one. The run
/// is recorded durably before the peer is accepted (R3). If a full disk prevents that, the welcome says so.
async fn peer_refusal(cluster: &Cluster, from: &NodeIdentity) -> Option<HelloRefused> {
    if matches!(cluster.standing(), NodeStanding::Excluded(_) | NodeStanding::Failed(_)) {
        return Some(HelloRefused::Retired);
    }
    match cluster.store.ring()?.membership_of(from.node, from.run.directory) {
        // A node that has left still delivers its hints.
        Membership::Member | Membership::Left => {}
        Membership::Removed | Membership::OtherDirectory(_) | Membership::Stranger => {
            return Some(HelloRefused::NotAMember);
        }
    }
    let run = from.run;
    match cluster.store.read(move |store| store.judge_run(&run)).await {
        Ok(RunVerdict::Newer | RunVerdict::Known) => None,
        Ok(RunVerdict::OldCopy) => {
            tracing::warn!(peer = %from.node, name = %from.name, "refused a peer on an old copy of its directory");
            Some(HelloRefused::OldCopy { remembered: cluster.store.last_run_of(run.directory).unwrap_or(run) })
        }
        Err(StoreError::Refused(Refusal::DiskFull)) if cluster.store.last_run_of(run.directory) == Some(run) => None,
        Err(StoreError::Refused(Refusal::DiskFull | Refusal::Overloaded)) => Some(HelloRefused::Busy),
        Err(_) => Some(HelloRefused::Retired),
    }
}
