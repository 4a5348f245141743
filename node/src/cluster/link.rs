//! A connection to a peer and the calls made over it.
//!
//! A call needs an established connection. Without a connection it fails at once as unreachable, so that nobody waits for
//! a dead node. Only the first dial of a new member is waited for. `dialler.rs` replaces a connection that has ended or
//! fallen silent, and renews each connection after a reload of the certificates.

mod bulk_calls;
mod call_times;
mod distance;
mod feed_calls;
mod index_calls;
mod strict_calls;
mod table_calls;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use futures::FutureExt as _;
use starling_core::condition::ConditionClaim;
use starling_core::distance::RoundTrips;
use starling_core::get::ReplicaState;
use starling_core::ids::NodeId;
use starling_core::name::{NodeName, ObjectKey};
use starling_core::object::Object;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Epoch;
use starling_core::wall::WallTime;
use starling_proto::calls::{not_understood, undecodable_answer};
use starling_proto::connection::calls_at_once;
use starling_proto::control::RecentRequests;
use starling_proto::data::WithOptions;
use starling_proto::hello::Class;
use starling_proto::liveness::Liveness;
use starling_proto::peer::{PeerClient, PeerError, Read, ReadOptions, ReadReply, Reply, Store, StoreOptions};
use starling_proto::trace::Trace;
use starling_proto::{CallContext, RpcError};
use tokio::sync::{Mutex as AsyncMutex, Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

pub use self::call_times::{CallTimes, READ_SILENCE};
use crate::cluster::capacity::Capacity;
use crate::cluster::circuit_breaker::CircuitBreaker;
use crate::cluster::recent_calls::{LEAST_PATIENCE, RecentCalls};
use crate::runtime::latency::Latency;

pub struct Link {
    pub node: NodeId,
    /// The name that the member had when the link was made.
    pub name: NodeName,
    pub class: Class,
    client: ArcSwapOption<PeerClient>,
    /// Tracks the liveness of the most recent connection.
    liveness: ArcSwapOption<Liveness>,
    /// The nonce of the peer's run that was connected last.
    run: AtomicU64,
    /// The bulk link, which carries objects that are too large for this connection.
    bulk: Option<Arc<Link>>,
    /// Limits the calls in flight. Further calls are refused here, not queued.
    in_flight: Semaphore,
    breaker: CircuitBreaker,
    recent: RecentCalls,
    pub reads: CallTimes,
    pub writes: CallTimes,
    pub ranges: CallTimes,
    round_trips: Mutex<RoundTrips>,
    /// See [`Link::clock_at_start`]; [`UNKNOWN_CLOCK`] before the first measurement.
    clock_at_start: AtomicI64,
    /// Held while this node fetches the layout log from the peer.
    pub(super) layout_fetch_lock: AsyncMutex<()>,
    /// Ends the dialler's back-off.
    pub redial: Notify,
    /// Asks the dialler to replace the open connection, so that the link uses the reloaded certificates.
    pub renew: Notify,
    /// True once the first dial has succeeded or failed.
    pub tried: watch::Sender<bool>,
    /// The peer has become a member while this node was running. Requests need it at once, so they wait for the first dial.
    pub(super) is_new_member: AtomicBool,
    /// Cancelled when the peer is no longer a member.
    pub dropped: CancellationToken,
    /// Another node answered at the peer's address in the last dial.
    pub reached_other_node: AtomicBool,
}

const UNKNOWN_CLOCK: i64 = i64::MAX;

impl Link {
    pub fn new(node: NodeId, name: NodeName, class: Class, bulk: Option<Arc<Link>>) -> Link {
        Link {
            node,
            name,
            class,
            client: ArcSwapOption::empty(),
            liveness: ArcSwapOption::empty(),
            run: AtomicU64::default(),
            bulk,
            in_flight: Semaphore::new(calls_at_once(class)),
            breaker: CircuitBreaker::default(),
            recent: RecentCalls::default(),
            reads: CallTimes::of_reads(),
            writes: CallTimes::of_writes(),
            ranges: CallTimes::of_reads(),
            round_trips: Mutex::default(),
            clock_at_start: AtomicI64::new(UNKNOWN_CLOCK),
            layout_fetch_lock: AsyncMutex::new(()),
            redial: Notify::new(),
            renew: Notify::new(),
            tried: watch::Sender::new(false),
            is_new_member: AtomicBool::new(false),
            dropped: CancellationToken::new(),
            reached_other_node: AtomicBool::new(false),
        }
    }

    /// Makes all further calls over this connection. `run` is the nonce of the peer's current run.
    pub fn connect(&self, client: PeerClient, liveness: &Arc<Liveness>, run: u64) {
        self.run.store(run, Ordering::Relaxed);
        self.recent.begin_run(run);
        self.breaker.note_answer();
        self.liveness.store(Some(Arc::clone(liveness)));
        self.client.store(Some(Arc::new(client)));
    }

    pub fn disconnect(&self) {
        self.client.store(None);
    }

    pub fn is_connected(&self) -> bool {
        self.client.load().is_some()
    }

    /// Why calls would fail now; none if there is a connection and it answers.
    pub fn problem(&self) -> Option<&'static str> {
        if !self.is_connected() {
            return Some("there is no connection for requests");
        }
        let is_silent = self.is_silent() || self.liveness.load().as_ref().is_some_and(|liveness| liveness.is_silent());
        is_silent.then_some("the connection for requests does not answer")
    }

    /// The nonce of the peer's run that is connected.
    pub fn connected_run(&self) -> Option<u64> {
        self.is_connected().then(|| self.run.load(Ordering::Relaxed))
    }

    /// Whether the peer has left so many calls unanswered that fallbacks should replace it at once.
    pub fn is_silent(&self) -> bool {
        self.breaker.is_open()
    }

    /// Counts of the calls to the peer's current run in the last minute.
    pub fn recent_requests(&self) -> RecentRequests {
        self.recent.count(Instant::now())
    }

    /// The peer's copy of a key. An object that is too large for this connection is read over the bulk connection.
    pub async fn read(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        trace: Trace,
        timeout: Duration,
    ) -> Result<(ReplicaState, Option<Object>), Failure> {
        let (request, begun) = (Read { epoch, key, digest_only: false }, Instant::now());
        let reply = match (self.send_read(request.clone(), trace, timeout).await, &self.bulk) {
            (Err(Failure::Refused(Refusal::TooLarge)), Some(bulk)) => {
                bulk.send_read(request, trace, timeout.saturating_sub(begun.elapsed())).await?
            }
            (reply, _) => reply?,
        };
        let object = reply.content.map(|content| content.into_object().ok_or(Failure::Refused(Refusal::Damaged)));
        Ok((reply.state, object.transpose()?))
    }

    /// The clock of the peer's copy of a key, or the fingerprint of that clock.
    pub async fn read_digest(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        trace: Trace,
        timeout: Duration,
    ) -> Result<ReadReply, Failure> {
        self.send_read(Read { epoch, key, digest_only: true }, trace, timeout).await
    }

    async fn send_read(&self, request: Read, trace: Trace, timeout: Duration) -> Result<ReadReply, Failure> {
        let request = WithOptions { options: ReadOptions { takes_fingerprint: request.digest_only }, body: request };
        let call = |client: Arc<PeerClient>, context| async move { client.read(context, request).await };
        self.timed(&self.reads, trace, timeout, call).await?.map_err(peer_failure)
    }

    fn carrier_of(&self, key: &ObjectKey, object: &Object) -> Option<&Link> {
        let links = [Some(self), self.bulk.as_deref()];
        links.into_iter().flatten().find(|link| Capacity::of(link.class).takes(key, object))
    }

    /// Whether the peer has answered no call of this kind for `limit`, and no long message explains that.
    pub fn has_fallen_silent(&self, times: &CallTimes, limit: Duration, now: Instant) -> bool {
        let is_busy = self.liveness.load().as_ref().is_some_and(|liveness| liveness.has_transferred_within(limit));
        !is_busy && times.silence().has_lasted(limit, now)
    }

    /// Whether the peer has sent nothing at all for this time after a call or a ping.
    pub fn is_unanswered_for(&self, time: Duration) -> bool {
        self.liveness.load().as_ref().is_some_and(|liveness| liveness.is_unanswered_for(time))
    }

    /// Sends an object for the peer to merge. Success means that it is durable. The timeout grows by a second for each MiB.
    pub async fn store(&self, request: Store, trace: Trace, timeout: Duration) -> Result<(), Failure> {
        self.store_and_judge(request, None, trace, timeout).await.map(drop)
    }

    /// Like [`Link::store`], and returns whether the peer finds the claim of a conditional write unopposed.
    pub async fn store_and_judge(
        &self,
        request: Store,
        claim: Option<Box<ConditionClaim>>,
        trace: Trace,
        timeout: Duration,
    ) -> Result<Option<bool>, Failure> {
        let link = self.carrier_of(&request.key, &request.object).ok_or(Failure::Refused(Refusal::TooLarge))?;
        let timeout = timeout + time_to_send(request.object.weight());
        let call = |client: Arc<PeerClient>, context| async move {
            let reply = client.store(context, WithOptions { body: request, options: StoreOptions { claim } }).await?;
            Ok(reply.body.map(|()| reply.options.is_unopposed).into())
        };
        link.timed(&link.writes, trace, timeout, call).await?.map_err(peer_failure)
    }

    /// After this long, an answer of any kind is late.
    pub fn slow_after(&self) -> Duration {
        let measured = [self.reads.latency.measured(), self.writes.latency.measured()];
        measured.into_iter().flatten().max().unwrap_or_else(|| Latency::LEAST + self.distance_at_most())
    }

    pub(super) async fn read_clock(&self, uptime: impl Fn() -> Duration, timeout: Duration) {
        let before = uptime();
        if let Ok(theirs) = self.ping(timeout).await {
            let midway = before + uptime().saturating_sub(before) / 2;
            self.clock_at_start.store(wall_at_start(WallTime(theirs), midway), Ordering::Relaxed);
        }
    }

    /// What the peer's clock showed when this node started, in milliseconds since the Unix epoch; none before it was
    /// read. It stays correct when this node's own clock is set.
    pub fn clock_at_start(&self) -> Option<i64> {
        Some(self.clock_at_start.load(Ordering::Relaxed)).filter(|at_start| *at_start != UNKNOWN_CLOCK)
    }

    /// Makes any call on the established connection, and returns the body of the reply.
    pub async fn call<T, F>(
        &self,
        trace: Trace,
        timeout: Duration,
        call: impl FnOnce(Arc<PeerClient>, CallContext) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<WithOptions<T>, RpcError>>,
    {
        self.counted_call(trace, timeout, call, |_| true).await
    }

    /// `is_served`: whether a reply counts as an answer in [`Link::recent_requests`].
    async fn counted_call<T, F>(
        &self,
        trace: Trace,
        timeout: Duration,
        call: impl FnOnce(Arc<PeerClient>, CallContext) -> F,
        is_served: impl FnOnce(&T) -> bool,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<WithOptions<T>, RpcError>>,
    {
        let _permit = self.in_flight.try_acquire().map_err(|_| Failure::Refused(Refusal::Overloaded))?;
        let (client, timeout) = match self.client.load_full() {
            Some(client) => (client, timeout),
            None => self.first_connection(timeout).boxed().await.ok_or(Failure::Unreachable)?,
        };
        let now = Instant::now();
        if !self.breaker.admits(now) {
            return Err(Failure::Unreachable);
        }
        let mut in_flight = self.recent.begin_call(now);
        let reply = call(client, trace.call_within(timeout)).await;
        let reply = reply.map(|reply| reply.body).map_err(|error| rpc_failure(&error));
        in_flight.is_served = match &reply {
            Ok(reply) => Some(is_served(reply)),
            Err(Failure::Refused(_)) => Some(false),
            Err(Failure::NoAnswer | Failure::Disconnected | Failure::Unreachable | Failure::SyncFailed) => None,
        };
        self.update_breaker(reply.as_ref().err(), timeout);
        reply
    }

    /// Waits until the first dial of a new member has failed, or has connected and read the member's clock. Returns the
    /// connection, and what is left of the timeout.
    async fn first_connection(&self, timeout: Duration) -> Option<(Arc<PeerClient>, Duration)> {
        if !self.is_new_member.load(Ordering::Relaxed) {
            return None;
        }
        let began = Instant::now();
        let mut tried = self.tried.subscribe();
        tokio::time::timeout(timeout, tried.wait_for(|tried| *tried)).await.ok()?.ok()?;
        Some((self.client.load_full()?, timeout.saturating_sub(began.elapsed())))
    }

    fn update_breaker(&self, failure: Option<&Failure>, timeout: Duration) {
        match failure {
            None | Some(Failure::Refused(_)) => self.breaker.note_answer(),
            Some(Failure::NoAnswer) if timeout >= LEAST_PATIENCE => {
                if self.breaker.note_silence() {
                    let (peer, class) = (&self.name, self.class);
                    tracing::warn!(%peer, ?class, "a peer does not answer; fallbacks replace it");
                }
            }
            Some(Failure::NoAnswer | Failure::Disconnected | Failure::Unreachable | Failure::SyncFailed) => {}
        }
    }

    async fn timed<T, F>(
        &self,
        times: &CallTimes,
        trace: Trace,
        timeout: Duration,
        call: impl FnOnce(Arc<PeerClient>, CallContext) -> F,
    ) -> Result<Result<T, PeerError>, Failure>
    where
        F: Future<Output = Result<Reply<T>, RpcError>>,
    {
        let begun = Instant::now();
        let call = |client, context| {
            times.silence().note_call(begun);
            call(client, context)
        };
        let reply = self.counted_call(trace, timeout, call, is_served).await?;
        let now = Instant::now();
        times.note_answer(begun, now);
        self.update_round_trips(|round_trips| round_trips.note_call(now - begun, now));
        Ok(reply)
    }
}

fn is_served<T>(reply: &Result<T, PeerError>) -> bool {
    !matches!(reply, Err(PeerError::Refused(Refusal::Overloaded)))
}

/// A second for each MiB.
pub fn time_to_send(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 >> 20)
}

/// What a clock showed at the start of this node, if it shows `now` after `uptime`.
pub fn wall_at_start(now: WallTime, uptime: Duration) -> i64 {
    let at_start = i128::from(now.0) - i128::try_from(uptime.as_millis()).unwrap_or(i128::MAX);
    i64::try_from(at_start).unwrap_or(UNKNOWN_CLOCK - 1)
}

/// Why a peer did not do what it was asked.
pub fn peer_failure(error: PeerError) -> Failure {
    match error {
        PeerError::Refused(refusal) => Failure::Refused(refusal),
        PeerError::Unknown => Failure::SyncFailed,
        PeerError::Internal(reason) => {
            tracing::warn!(reason, "a peer failed to answer");
            Failure::Refused(Refusal::Damaged)
        }
    }
}

fn rpc_failure(error: &RpcError) -> Failure {
    if let Some(reason) = not_understood(error) {
        // Nothing was done, so a fallback can take the peer's place.
        tracing::warn!(reason, "a peer does not understand a request");
        return Failure::Unreachable;
    }
    if let Some(reason) = undecodable_answer(error) {
        // The peer may have carried out the request, as after a broken connection.
        tracing::warn!(reason, "cannot decode the answer of a peer");
        return Failure::Disconnected;
    }
    match error {
        RpcError::DeadlineExceeded => Failure::NoAnswer,
        // The only other error of the server is that the connection has too many calls in flight.
        RpcError::Server(_) => Failure::Refused(Refusal::Overloaded),
        RpcError::Shutdown | RpcError::Send(_) | RpcError::Channel(_) => Failure::Disconnected,
    }
}

#[cfg(test)]
mod tests {
    use starling_proto::liveness::WhenIdle;
    use starling_proto::peer::spawn_client;

    use super::*;

    #[tokio::test]
    async fn after_many_unanswered_calls_only_a_probe_still_waits() {
        let link = Link::new(NodeId(2), "n2".parse().unwrap(), Class::Peer, None);
        let (near, _says_nothing) = tokio::io::duplex(1 << 20);
        let (client, calls) = spawn_client(near, Class::Peer);
        tokio::spawn(calls);
        link.connect(client, &Liveness::new(WhenIdle::Ping), 1);
        let call = |timeout| {
            let call = |client: Arc<PeerClient>, context| async move { client.clock(context, ().into()).await };
            link.call(Trace::random(), timeout, call)
        };
        let hasty = futures::future::join_all((0..20).map(|_| call(Duration::from_millis(1)))).await;
        assert!(hasty.iter().all(|answer| *answer == Err(Failure::NoAnswer)));
        assert!(!link.is_silent(), "no call had enough time");
        assert_eq!(link.recent_requests(), RecentRequests::default());
        let patient = futures::future::join_all((0..20).map(|_| call(LEAST_PATIENCE))).await;
        assert!(patient.iter().all(|answer| *answer == Err(Failure::NoAnswer)));
        assert!(link.is_silent());
        assert_eq!(link.recent_requests(), RecentRequests { sent: 20, answered: 0 });
        let further = futures::future::join_all((0..20).map(|_| call(LEAST_PATIENCE))).await;
        let asked = further.iter().filter(|answer| **answer == Err(Failure::NoAnswer)).count();
        let at_once = further.iter().filter(|answer| **answer == Err(Failure::Unreachable)).count();
        assert_eq!((asked, at_once), (1, 19));
    }
}
