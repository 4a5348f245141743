//! Coordinates requests: drives the core's state machines against real replicas and real time.
//!
//! [`put`] lists the steps of a write, and [`get`] those of a read. `bulk/` takes many keys through the same steps at
//! once. The decisions are in
//! [`starling_core::write_routing`], [`starling_core::put`] and [`starling_core::get`]. A request continues after the
//! client's answer until every replica has answered or timed out.
//!
//! Strict keys and locks have steps of their own, in `strict/`. Listings, scans, ranges and queries share `paging/`.
//!
//! Rare steps are boxed, because the future of each request is as large as its largest step, and is copied several times.

mod barrier;
mod buckets;
mod bulk;
mod calls_in_flight;
mod catalog;
mod coordinate;
mod cuts;
mod drain;
mod fast_read;
mod forward;
mod full_read;
pub mod get;
mod hedge_budget;
mod listing;
mod locate;
pub(crate) mod own_ids;
mod paging;
pub mod put;
mod query;
mod range;
mod read_sampler;
mod recent_writes;
mod refused_writes;
mod regions;
mod replicate;
pub mod response;
mod response_times;
mod restores;
mod retry;
mod route;
mod scan;
mod strict;
mod table_barrier;
mod table_catalog;
pub(crate) mod table_items;
mod typed;
mod validate;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::get::Candidate;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::report::{Failure, Outcome, Refusal, Repair, ReplicaReport};
use starling_core::ring::{Epoch, Ring};
use starling_core::silence::HedgeDebt;
use starling_core::tombstone_gc::{GcFence, GcFences};
use starling_dynamodb::catalog::{DecodedTables, Leases};
use starling_proto::data::RequestError;
use starling_proto::hello::Class;
use starling_proto::lead_timer::LeadTimer;
use starling_proto::trace::Trace;

pub(crate) use self::strict::{Absence, key_busy, majority};
use crate::cluster::Cluster;
use crate::cluster::link::{CallTimes, Link, READ_SILENCE};
use crate::cluster::standing::NotServing;
use crate::runtime::counters::Counters;
use crate::runtime::lock;
use crate::services::coordinator::hedge_budget::HedgeBudget;
use crate::services::coordinator::read_sampler::ReadSampler;
use crate::services::coordinator::recent_writes::RecentWrites;
use crate::services::coordinator::refused_writes::RecentRefusals;
use crate::services::coordinator::response_times::ResponseTimes;
use crate::support::admission::Admission;
use crate::support::region::Remotes;
use crate::support::security::ContextSigner;
use crate::support::telemetry::Telemetry;

/// A request that met a newer ring waits this long for this node to adopt it.
const NEWS_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest wait for a slow replica before a hedge. It leaves another node time to answer within the client's default
/// patience of 750 ms.
const MAX_HEDGE_DELAY: Duration = Duration::from_millis(500);

pub struct Coordinator {
    cluster: Arc<Cluster>,
    admission: Arc<Admission>,
    counters: Arc<Counters>,
    telemetry: Arc<Telemetry>,
    signer: ContextSigner,
    pub proposer: strict::Proposer,
    pub(crate) remotes: Remotes,
    hedges: HedgeBudget,
    /// Counts the fast reads and the forwarded writes that have left a silent peer.
    hedge_debt: Mutex<HedgeDebt>,
    lead_timer: LeadTimer,
    full_reads: ReadSampler,
    recent_writes: RecentWrites,
    table_leases: Mutex<Leases>,
    pub(crate) decoded_tables: Mutex<DecodedTables>,
    /// The purged tables of which this node has no record left.
    pub(crate) emptied_tables: Mutex<BTreeSet<u64>>,
    /// The read latencies that this node's clients saw.
    pub reads: ResponseTimes,
    pub writes: ResponseTimes,
    pub refused_writes: RecentRefusals,
}

/// A request while its client waits.
#[derive(Clone)]
pub struct Request {
    pub ring: Arc<Ring>,
    /// The rounds of tombstone GC that had ended before anything was read for this request (R11).
    pub fences: Arc<GcFences>,
    pub deadline: Instant,
    /// The trace under which every node logs this request.
    pub trace: Trace,
    /// The peers that may know newer bucket settings than this request uses. None while this node is current.
    pub(crate) distrusted: Option<Arc<BTreeSet<NodeId>>>,
}

impl Request {
    /// Whether a write has to treat this peer as down, even if the peer returns during the request.
    fn distrusts(&self, peer: NodeId) -> bool {
        self.distrusted.as_ref().is_some_and(|peers| peers.contains(&peer))
    }

    /// The GC rounds that had ended in the key's partition at the start.
    fn gc_fence_of(&self, key: &ObjectKey) -> GcFence {
        self.fences.over(self.ring.epoch(), self.ring.read().partition_of(key))
    }

    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

impl Coordinator {
    pub fn new(
        cluster: Arc<Cluster>,
        admission: Arc<Admission>,
        counters: Arc<Counters>,
        telemetry: Arc<Telemetry>,
        signer: ContextSigner,
    ) -> Arc<Coordinator> {
        Arc::new(Coordinator {
            proposer: strict::Proposer::new(cluster.config.max_request_bytes),
            cluster,
            admission,
            counters,
            telemetry,
            signer,
            remotes: Remotes::default(),
            hedges: HedgeBudget::default(),
            hedge_debt: Mutex::default(),
            lead_timer: LeadTimer::default(),
            full_reads: ReadSampler::default(),
            recent_writes: RecentWrites::default(),
            table_leases: Mutex::default(),
            decoded_tables: Mutex::default(),
            emptied_tables: Mutex::default(),
            reads: ResponseTimes::default(),
            writes: ResponseTimes::default(),
            refused_writes: RecentRefusals::default(),
        })
    }

    /// Begins a request. Its deadline is the client's, or this node's own limit if that is earlier.
    ///
    /// # Errors
    /// [`NotServing`].
    pub fn request(&self, trace: Trace, deadline: Instant) -> Result<Request, NotServing> {
        let ring = self.cluster.serving_ring()?;
        if self.is_drained() {
            return Err(NotServing::new(Refusal::Stopping, "it is being drained"));
        }
        let now = Instant::now();
        self.lead_timer.renew(now, READ_SILENCE);
        let deadline = answer_by(deadline, now).min(now + self.cluster.config.request_timeout);
        Ok(Request { ring, fences: self.cluster.store.fences(), deadline, trace, distrusted: None })
    }

    /// Call this before a request reads the settings of its bucket. If this node may have missed a change, it first
    /// asks the peers that answer, for at most half of the request's time. `bytes` gives the size of the request's
    /// values. The request waits only if admission control has room for them, because waiting requests pile up.
    pub(crate) async fn learn_settings(&self, request: &mut Request, bytes: impl FnOnce() -> usize) {
        request.distrusted = if self.cluster.has_current_settings() {
            None
        } else {
            let admitted = self.admission.try_admit(bytes());
            let patience = admitted.as_ref().map(|_| request.time_left() / 2);
            Some(Arc::new(Box::pin(self.cluster.catch_up_on_settings(patience)).await))
        };
    }

    /// Begins a request that `peer` has forwarded. The usual margin before the deadline is too short for a distant peer.
    pub(crate) fn forwarded_by(&self, peer: NodeId, trace: Trace, deadline: Instant) -> Result<Request, NotServing> {
        let request = self.request(trace, deadline)?;
        let margin = self.usual_trip_to(peer).min(request.time_left());
        Ok(Request { deadline: request.deadline.min(deadline - margin), ..request })
    }

    /// Zero within a region. The distance is the lowest round trip, so a usual one is a little longer.
    fn usual_trip_to(&self, peer: NodeId) -> Duration {
        self.cluster.distance_to(peer) * 9 / 8
    }

    /// Prepares a retry of a request that failed because a replica has a newer ring, or has ended a newer GC round. Waits
    /// until this node has caught up. None if the request is not worth repeating.
    async fn retry_by_newer_ring(&self, request: &Request, error: Option<&RequestError>) -> Option<Request> {
        // Adopting a ring ends the calls to the nodes that have left, so a quorum can be missed without any refusal.
        let is_outdated = |error: &RequestError| {
            is_refused_for(error, Refusal::OtherLayout) || (!error.replicas().is_empty() && self.is_overtaken(request))
        };
        if !error.is_some_and(is_outdated) {
            return self.retry_after_gc(request, error).await;
        }
        let (epoch, mut rings) = (request.ring.epoch(), self.cluster.watch_ring());
        let newer = rings.wait_for(|ring| ring.as_ref().is_some_and(|ring| ring.epoch() > epoch));
        let ring = tokio::time::timeout(request.time_left().min(NEWS_TIMEOUT), newer).await.ok()?.ok()?.clone()?;
        // This node may no longer be a member in the newer ring. The client then has to ask another node.
        self.cluster.serving_ring().ok()?;
        Some(Request { ring, fences: self.cluster.store.fences(), ..request.clone() })
    }

    /// The error for a read that will not be repeated. If this node has left the cluster during the read, the error says
    /// so. A client gives up after two missed quorums, but skips any number of nodes that do not serve.
    fn error_of_read(&self, error: RequestError) -> RequestError {
        let has_missed_quorum = matches!(
            error,
            RequestError::ReadQuorumNotMet { .. }
                | RequestError::Incomplete(_)
                | RequestError::Refused(Refusal::OtherLayout)
        );
        match self.cluster.serving_ring() {
            Err(not_serving) if has_missed_quorum => not_serving.into(),
            Ok(_) | Err(_) => error,
        }
    }

    /// Whether this node has adopted a newer ring during the request, which has time for another attempt.
    fn is_overtaken(&self, request: &Request) -> bool {
        self.cluster.has_ring_after(request.ring.epoch()) && !request.time_left().is_zero()
    }

    /// As [`Coordinator::retry_by_newer_ring`], for GC rounds only.
    async fn retry_after_gc(&self, request: &Request, error: Option<&RequestError>) -> Option<Request> {
        if !error.is_some_and(|error| is_refused_for(error, Refusal::Reaped)) {
            return None;
        }
        let mut news = self.cluster.store.rounds_over_news();
        let newer = news.wait_for(|()| self.cluster.store.fences() != request.fences);
        drop(tokio::time::timeout(request.time_left().min(NEWS_TIMEOUT), newer).await.ok()?.ok()?);
        Some(Request { fences: self.cluster.store.fences(), ..request.clone() })
    }

    /// How long a request that begins now waits for a peer that answers nothing.
    fn silence_limit(&self, times: &CallTimes) -> Duration {
        let limit = times.silence().limit();
        lock(&self.hedge_debt).begin_request(limit)
    }

    fn count_move(&self) {
        lock(&self.hedge_debt).note_hedge();
        self.counters.hedges.add(1);
    }

    fn count_hedges(&self, replicas: &[ReplicaReport]) {
        self.note_hedges(replicas.iter().filter(|replica| replica.hedge).count());
    }

    fn note_hedges(&self, hedges: usize) {
        self.hedges.spend(hedges);
        self.counters.hedges.add(hedges as u64);
    }
}

/// A request while it is coordinated.
struct Task {
    request: Request,
    key: ObjectKey,
    begun: Instant,
    /// The times that say when a replica is slow. None if the request never hedges.
    times: Option<fn(&Link) -> &CallTimes>,
    /// Without a share of the hedge budget, the request hedges only against silent replicas.
    has_budget: bool,
}

impl Task {
    /// # Errors
    /// [`Refusal::DeadlinePassed`]; nothing is done then.
    fn begin(
        coordinator: &Coordinator,
        request: Request,
        key: ObjectKey,
        times: fn(&Link) -> &CallTimes,
    ) -> Result<Task, RequestError> {
        let begun = Instant::now();
        if begun >= request.deadline {
            return Err(RequestError::Refused(Refusal::DeadlinePassed));
        }
        Ok(Task { request, key, begun, times: Some(times), has_budget: coordinator.hedges.earn() })
    }

    fn candidates(&self, cluster: &Cluster, nodes: &[NodeId]) -> Vec<Candidate> {
        nodes.iter().map(|node| self.candidate(cluster, *node)).collect()
    }

    /// Whether the node is believed to be down, and when it counts as slow.
    fn candidate(&self, cluster: &Cluster, node: NodeId) -> Candidate {
        let link = cluster.links.get(node, Class::Peer);
        let believed_down = !cluster.is_available(node)
            || link.as_ref().is_some_and(|link| link.is_silent())
            || self.request.distrusts(node);
        let times = link.as_ref().zip(self.times).map(|(link, times)| times(link));
        let times = times.filter(|times| self.has_budget || times.silence().is_silent(self.begun));
        let usual = times.map(|times| times.latency.slow_after().min(MAX_HEDGE_DELAY));
        Candidate { node, believed_down, slow_after: usual.unwrap_or(cluster.config.replica_timeout) }
    }

    /// The deadline, counted from the start.
    fn time_limit(&self) -> Duration {
        self.request.deadline.saturating_duration_since(self.begun)
    }

    fn epoch(&self) -> Epoch {
        self.request.ring.epoch()
    }

    fn gc_rounds_over(&self) -> GcFence {
        self.request.gc_fence_of(&self.key)
    }
}

/// The latest time at which a request is answered. Both sides abort the call at the caller's deadline, so the answer
/// has to leave earlier. The client then gets a quorum error that names the failed replicas, instead of a bare timeout.
fn answer_by(deadline: Instant, now: Instant) -> Instant {
    const MAX_MARGIN: Duration = Duration::from_millis(100);
    let left = deadline.saturating_duration_since(now);
    now + left - (left / 10).min(MAX_MARGIN)
}

pub(crate) fn invalid(error: impl Display) -> RequestError {
    RequestError::Invalid(error.to_string())
}

/// The error for a caller who may not read the key. The read before a write would reveal which replicas hold the key.
pub fn without_read_results(mut error: RequestError) -> RequestError {
    if let RequestError::ReadQuorumNotMet { replicas, .. } = &mut error {
        replicas.retain(|replica| matches!(replica.outcome, Outcome::Pending | Outcome::Failed(_)));
    }
    error
}

/// Whether this node or a replica refused the request, or its repair, for that reason.
pub(crate) fn is_refused_for(error: &RequestError, reason: Refusal) -> bool {
    let refused = Failure::Refused(reason);
    let has_refused = |replica: &ReplicaReport| {
        replica.outcome == Outcome::Failed(refused) || replica.repair == Repair::Failed(refused)
    };
    *error == RequestError::Refused(reason) || error.replicas().iter().any(has_refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_leaves_in_time_to_arrive_before_the_deadline() {
        let now = Instant::now();
        let after = |limit: u64| answer_by(now + Duration::from_millis(limit), now).duration_since(now).as_millis();
        assert_eq!([after(5_000), after(200), after(0)], [4_900, 180, 0]);
        assert_eq!(answer_by(now, now + Duration::from_secs(1)), now + Duration::from_secs(1), "it has passed");
    }
}
