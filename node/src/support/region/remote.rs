//! The connection to one other region. Heartbeats keep the ticket fresh, and find out when the connection is dead.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use starling_core::ids::ClusterId;
use starling_core::name::RegionName;
use starling_core::region::{LinkStanding, Priority, RegionId, RegionLink};
use starling_core::wall::WallTime;
use starling_proto::compat::releases::{TOO_OLD, is_too_old};
use starling_proto::connection::MAX_MESSAGE_BYTES;
use starling_proto::control::{Call, ControlChannel, call};
use starling_proto::hello::{Class, Hello, ServerHello};
use starling_proto::network::dial;
use starling_proto::region::{RegionError, Terms};
use tokio::sync::{Mutex, Notify, watch};

use super::bandwidth::BandwidthLimiter;
use super::connection::Connection;
use super::members::confirm_ring;
use super::{LinkFailure, Purpose};
use crate::cluster::Cluster;
use crate::support::security::Security;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The time for a dial or a heartbeat.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Under a bandwidth limit, this many of the largest calls fit into one second.
const CALLS_A_SECOND: u64 = 2;

pub struct Remote {
    pub name: RegionName,
    pub id: RegionId,
    pub sent_bytes: AtomicU64,
    pub sent_objects: AtomicU64,
    /// How often this node has found all nodes of the other region in new runs.
    pub restarts: AtomicU64,
    /// A [`WallTime`]. All writes that the other region had acknowledged by then have arrived in this region.
    pub arrived_by: AtomicU64,
    /// Asks for a later `arrived_by`.
    pub wants_drain: Notify,
    pub(super) cluster: Arc<Cluster>,
    /// One upload runs in the background at a time, because the gateway keeps unfinished uploads in memory.
    pub(super) upload_turn: Mutex<()>,
    security: Arc<Security>,
    session: watch::Sender<Result<Session, LinkFailure>>,
    wants_heartbeat: Notify,
    limiter: BandwidthLimiter,
}

/// A connection, and the result of its last heartbeat.
#[derive(Clone)]
pub struct Session {
    /// The id with which this region calls.
    pub own: RegionId,
    pub terms: Arc<Terms>,
    pub round_trip: Duration,
    pub clock_offset_millis: i64,
    pub(super) purpose: Purpose,
    connection: Arc<Connection>,
}

impl Remote {
    pub fn new(cluster: Arc<Cluster>, security: Arc<Security>, name: RegionName, id: RegionId) -> Arc<Remote> {
        Arc::new(Remote {
            name,
            id,
            sent_bytes: AtomicU64::new(0),
            sent_objects: AtomicU64::new(0),
            restarts: AtomicU64::new(0),
            arrived_by: AtomicU64::new(0),
            wants_drain: Notify::new(),
            cluster,
            upload_turn: Mutex::default(),
            security,
            session: watch::Sender::new(Err(LinkFailure::Connecting)),
            wants_heartbeat: Notify::new(),
            limiter: BandwidthLimiter::default(),
        })
    }

    /// Opens a connection to a gateway, with this node's credentials for the region `name`.
    pub async fn dial(
        cluster: &Cluster,
        security: &Security,
        name: &RegionName,
        address: &str,
    ) -> Result<(ControlChannel, ServerHello), LinkFailure> {
        let network = security.region_network(name).await.map_err(LinkFailure::Connection)?;
        let hello = Hello::of_client(Class::Control, cluster.store.cluster());
        let dialled = dial(&*network, address, &hello, ANSWER_TIMEOUT).await;
        let (stream, answer) = dialled.map_err(|error| LinkFailure::Connection(format!("{address}: {error}")))?;
        if is_too_old(answer.features) {
            return Err(LinkFailure::Connection(format!("{address}: {TOO_OLD}")));
        }
        Ok((ControlChannel::spawn(stream, &answer), answer))
    }

    /// Tries the link's addresses in turn. Nodes begin at different addresses, so that they spread over the gateways.
    pub async fn keep_connected(&self) {
        // Until this node serves, the link counts as connecting, and writes that need the link wait.
        while self.cluster.serving_ring().is_err() {
            tokio::time::sleep(HEARTBEAT_INTERVAL / 10).await;
        }
        let members = self.cluster.store.ring().map(|ring| ring.acceptors()).unwrap_or_default();
        for turn in members.range(..self.cluster.id()).count().. {
            let Some(address) = self.with_link(|link| link.addresses[turn % link.addresses.len()].clone()) else {
                return;
            };
            let earliest_retry = Instant::now() + HEARTBEAT_INTERVAL;
            let failure = tokio::select! {
                Err(failure) = self.use_gateway(&address) => failure,
                rollback = self.keep_auditing() => rollback,
            };
            if matches!(self.session.send_replace(Err(failure.clone())), Ok(_) | Err(LinkFailure::Connecting)) {
                tracing::info!(region = %self.name, %failure, "not connected to another region");
            }
            tokio::time::sleep_until(earliest_retry.into()).await;
        }
    }

    /// The last heartbeat, even if the link is paused.
    pub fn contact(&self) -> Result<Session, LinkFailure> {
        self.session.borrow().clone()
    }

    /// The session, if both regions allow that purpose.
    pub fn session(&self, purpose: Purpose) -> Result<Session, LinkFailure> {
        let session = Session { purpose, ..self.contact()? };
        if (purpose, session.terms.standing) == (Purpose::Tail, LinkStanding::Unlinked) {
            return Ok(session);
        }
        RegionError::check(session.terms.standing)?;
        if self.with_link(|link| link.is_paused).unwrap_or(true) { Err(LinkFailure::Paused) } else { Ok(session) }
    }

    /// When this node's certificate for the other region expires.
    pub fn certificate_expiry(&self) -> Option<WallTime> {
        self.security.region_certificate_expiry(&self.name)
    }

    /// Returns after the next heartbeat or dial.
    pub async fn next_heartbeat(&self) {
        // An error would mean that the sender is gone, but `self` owns it.
        drop(tokio::time::timeout(ANSWER_TIMEOUT, self.session.subscribe().changed()).await);
    }

    pub(super) async fn renew_ticket(&self) {
        futures::join!(self.next_heartbeat(), async { self.wants_heartbeat.notify_one() });
    }

    /// Makes a call within the bandwidth limit and the send window.
    pub async fn ask<T>(&self, session: &Session, call: Call<Result<T, RegionError>>) -> Result<T, LinkFailure> {
        let (priority, bytes) = (session.purpose.priority(), call.request().size() as u64);
        self.limiter.wait_for_turn(priority, bytes, || self.rate()).await;
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
        session.connection.ask_in_turn(priority, call).await
    }

    /// Like [`Remote::ask`], for a call that has one answer for each of its `count` items.
    pub async fn ask_each<T>(
        &self,
        session: &Session,
        count: usize,
        call: Call<Result<Vec<T>, RegionError>>,
    ) -> Result<Vec<T>, LinkFailure> {
        let answers = Some(self.ask(session, call).await?).filter(|answers| answers.len() == count);
        answers.ok_or_else(|| LinkFailure::Connection("the other region has sent an incomplete answer".to_owned()))
    }

    /// The most bytes that one call should have, so that other calls do not wait long behind it.
    pub(super) fn largest_call(&self, session: &Session) -> usize {
        let paced = self.rate().map_or(usize::MAX, |rate| (rate / CALLS_A_SECOND) as usize);
        session.connection.window_size().min(paced).min(MAX_MESSAGE_BYTES / 2)
    }

    /// The compressed bytes of a list of objects or offers. In the background, two lists keep the link busy.
    pub(super) fn list_size(&self, session: &Session) -> usize {
        match session.purpose.priority() {
            Priority::Background => self.largest_call(session) / 2,
            Priority::Awaited => self.largest_call(session),
        }
    }

    /// This node's share of the bandwidth limit, in bytes per second.
    fn rate(&self) -> Option<u64> {
        Some(self.with_link(|link| link.rate)?? / self.cluster.store.layout()?.members().len() as u64)
    }

    pub(super) fn with_link<T>(&self, read: impl FnOnce(&RegionLink) -> T) -> Option<T> {
        self.cluster.store.ring()?.mesh().links.get(&self.name).map(read)
    }

    async fn use_gateway(&self, address: &str) -> Result<!, LinkFailure> {
        let (channel, hello) = Remote::dial(&self.cluster, &self.security, &self.name, address).await?;
        self.check_cluster(address, hello.cluster)?;
        let connection = Arc::new(Connection::new(channel));
        let mut known = None;
        while self.with_link(|link| link.addresses.iter().any(|listed| listed == address)).unwrap_or(false) {
            let session = self.heartbeat(&connection, &mut known).await?;
            // A forced removal changes the id without closing the connection.
            self.check_cluster(address, Some(session.terms.profile.id.cluster))?;
            if self.contact().is_err() {
                self.audit_both(&session).await?;
            }
            if self.session.send_replace(Ok(session)).is_err() {
                tracing::info!(region = %self.name, address, "connected to another region");
            }
            tokio::select! {
                () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {}
                () = self.wants_heartbeat.notified() => {}
                () = connection.broken.cancelled() => {}
            }
        }
        Err(LinkFailure::Connecting)
    }

    fn check_cluster(&self, address: &str, answering: Option<ClusterId>) -> Result<(), LinkFailure> {
        if answering == Some(self.id.cluster) {
            return Ok(());
        }
        Err(LinkFailure::Connection(format!(
            "another cluster answers at {address}: if the region has a new id after `cluster force-remove`, run \
             `starling region link` again; if it was restored with `cluster restore-copies`, unlink it"
        )))
    }

    async fn heartbeat(
        &self,
        connection: &Arc<Connection>,
        known: &mut Option<(u64, Arc<Terms>)>,
    ) -> Result<Session, LinkFailure> {
        let own = RegionId::of(&*self.cluster.serving_ring()?);
        let (began, sent_at) = (Instant::now(), self.cluster.store.wall());
        let ask = call::link_heartbeat(own, known.as_ref().map(|(checksum, _)| *checksum));
        let answer = connection.ask(ask, ANSWER_TIMEOUT).await?;
        let round_trip = began.elapsed();
        if let Some((checksum, terms)) = answer.news {
            if !confirm_ring(&self.cluster).await {
                return Err(LinkFailure::Isolated);
            }
            *known = Some((checksum, Arc::new(terms)));
        }
        let (_, terms) = known.clone().ok_or(LinkFailure::Connecting)?;
        if !terms.context_keys.is_empty() {
            self.security.trust_context_keys(self.id.origin, terms.context_keys.clone()).await;
        }
        let clock_offset_millis = least_offset(answer.wall, sent_at, round_trip);
        let (purpose, connection) = (Purpose::Replication, Arc::clone(connection));
        Ok(Session { own, terms, round_trip, clock_offset_millis, purpose, connection })
    }
}

impl Session {
    /// Makes a small call that bypasses the backlog, as a heartbeat does.
    pub(super) async fn ask_at_once<T>(&self, call: Call<Result<T, RegionError>>) -> Result<T, LinkFailure> {
        self.connection.ask(call, ANSWER_TIMEOUT).await
    }
}

/// The smallest clock skew that explains `theirs`, in milliseconds. The other clock was read at an unknown time during
/// the round trip, and a slow heartbeat must not look like a wrong clock.
fn least_offset(theirs: WallTime, sent_at: WallTime, round_trip: Duration) -> i64 {
    theirs.0.wrapping_sub(theirs.clamp(sent_at, sent_at.after(round_trip)).0) as i64
}
