//! Tombstone GC (R11): removes tombstones, and values that expired long ago (R12), once every member agrees.
//!
//! The first primary of a partition leads its rounds, one at a time. [`starling_core::tombstone_gc`] explains a round,
//! and `storage/src/store/tombstone_gc.rs` makes it durable. A round waits for silent members as long as necessary,
//! even across restarts. That delays only the GC of its partition. Safety does not depend on the age of a tombstone:
//! the minimum age only gives retries and handoff time to finish. A node does not agree to remove expired values if its
//! clock was set recently, or is ahead of its peers' clocks.
//!
//! No round starts while a former member may still hold copies. A former member records in the layout log that it is
//! empty.

mod abandoned;
mod backlog;
mod due;
mod first_seen;
mod member;
mod names;
mod receipt_log;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt, stream};
use starling_core::ids::{Birth, NodeId};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_core::region::Survey;
use starling_core::report::Failure;
use starling_core::ring::{Epoch, LogDecree, Phase, Ring};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcLeader, GcPromise, Round, RoundId, Stage};
use starling_core::wall::ClockStepDetector;
use starling_proto::control::{ControlError, GcBlocker, GcRound, Tombstones};
use starling_proto::data::GetRequest;
use starling_proto::hello::Class;
use starling_proto::peer::{GcStep, PeerClient};
use starling_proto::trace::Trace;
use starling_storage::Store;

use self::backlog::Backlogs;
use self::due::{Due, Place, REGULAR_KEYS, Search, collect_due, count};
use self::names::Cutoffs;
use self::receipt_log::Attendance;
use crate::cluster::Cluster;
use crate::cluster::link::peer_failure;
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;
use crate::runtime::jobs::Job;
use crate::runtime::lock;
use crate::services::coordinator::Coordinator;
use crate::services::internal;
use crate::support::proposer::{LayoutProposer, PROPOSAL_TIMEOUT};

/// Rounds that a node leads at once.
const MAX_ROUNDS: usize = 8;
/// The most concurrent rounds in the cluster. A store holds only this many promises, so further rounds would cancel each other.
const MAX_CLUSTER_ROUNDS: usize = 256;
/// Keys that are checked, marked or deleted at once, so that they share syncs.
const PARALLEL_KEYS: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A step gets at most one `CALL_TIMEOUT` for each this many keys.
const KEYS_PER_TIMEOUT: usize = 1024;
/// With links, a search for new rounds stops after this time, because each survey waits for other regions.
const SURVEY_TIME: Duration = Duration::from_secs(3);
/// Bounds for the pause between two searches for tombstones, and between two calls to a silent member.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// How often a former member checks whether it still holds anything.
const EMPTY_INTERVAL: Duration = Duration::from_secs(1);

/// The rounds that this node leads, one for each partition.
#[derive(Default)]
struct LedRounds(Mutex<BTreeMap<Partition, LedRound>>);

struct LedRound {
    leader: GcLeader,
    since: Instant,
    failures: BTreeMap<NodeId, Failure>,
}

/// What a round asks for next.
struct Step {
    stage: Stage,
    keys: BTreeSet<ObjectKey>,
    members: BTreeSet<NodeId>,
    round_age: Duration,
}

impl LedRounds {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Partition, LedRound>> {
        lock(&self.0)
    }

    fn ids(&self) -> Vec<RoundId> {
        self.lock().values().map(|round| round.leader.id()).collect()
    }

    /// None if the round has ended.
    fn next_step(&self, id: RoundId) -> Option<Step> {
        let rounds = self.lock();
        let LedRound { leader, since, .. } = rounds.get(&id.partition).filter(|round| round.leader.id() == id)?;
        Some(Step {
            stage: leader.stage(),
            keys: leader.keys().clone(),
            members: leader.waits_for(),
            round_age: since.elapsed(),
        })
    }

    fn note_answer(&self, id: RoundId, stage: Stage, by: NodeId, answer: Result<BTreeSet<ObjectKey>, Failure>) {
        let mut rounds = self.lock();
        let Some(round) = rounds.get_mut(&id.partition).filter(|round| round.leader.id() == id) else { return };
        match answer {
            Ok(keys) => {
                round.failures.remove(&by);
                round.leader.heard(stage, by, &keys);
            }
            Err(Failure::Refused(refusal)) if round.leader.refused(stage, by, refusal) => {}
            Err(failure) => drop(round.failures.insert(by, failure)),
        }
        if round.leader.stage() == Stage::Over {
            rounds.remove(&id.partition);
        }
    }
}

pub struct TombstoneGc {
    cluster: Arc<Cluster>,
    coordinator: Arc<Coordinator>,
    proposer: Arc<LayoutProposer>,
    counters: Arc<Counters>,
    rounds: LedRounds,
    /// Notices when this node's clock was set.
    wall_watch: Mutex<ClockStepDetector>,
    started: Instant,
}

impl TombstoneGc {
    pub fn new(
        cluster: Arc<Cluster>,
        coordinator: Arc<Coordinator>,
        proposer: Arc<LayoutProposer>,
        counters: Arc<Counters>,
    ) -> Arc<TombstoneGc> {
        Arc::new(TombstoneGc {
            wall_watch: Mutex::new(ClockStepDetector::new(cluster.config.expiry_margin)),
            cluster,
            coordinator,
            proposer,
            counters,
            rounds: LedRounds::default(),
            started: Instant::now(),
        })
    }

    /// Leads rounds, and undoes the marks of rounds that a ring change has interrupted.
    pub async fn lead_rounds(self: Arc<Self>) {
        let (mut search, mut backlogs) = (Search::default(), Backlogs::default());
        let mut attendance = Attendance::default();
        loop {
            self.drain_for_interval(&mut search, &mut backlogs).await;
            // The clock has to be watched even while no round runs.
            self.expired();
            self.trim_receipt_log(&mut attendance).await;
            let Ok(ring) = self.cluster.serving_ring() else {
                self.cluster.jobs.report_obstacle(Job::TombstoneGc, None);
                continue;
            };
            self.release_outdated(&ring).await;
            self.rounds.lock().retain(|_, round| round.leader.id().epoch == ring.epoch());
            // Start about one round for each partition, so that a round that removed nothing is not repeated at once.
            let most = self.max_rounds(&ring);
            let turns = if ring.allows_tombstone_gc() { self.led_partitions(&ring).len().div_ceil(most) } else { 0 };
            for _ in 0..turns {
                let is_full = self.begin_rounds(&ring, &mut search).await;
                let rounds = self.rounds.ids().into_iter().map(|id| self.lead(&ring, id));
                stream::iter(rounds.collect::<Vec<_>>()).buffer_unordered(MAX_ROUNDS).count().await;
                // Continue only if there may be more tombstones, and room for another round.
                if !is_full || self.rounds.lock().len() >= most {
                    break;
                }
            }
            self.cluster.jobs.report_obstacle(Job::TombstoneGc, self.obstacle());
        }
    }

    /// Describes the failure of a running member in an open round. A member that is down is reported as a separate problem.
    fn obstacle(&self) -> Option<String> {
        let failures: Vec<_> = self.rounds.lock().values().flat_map(|round| round.failures.clone()).collect();
        let view = self.cluster.view();
        let (member, failure) = failures.into_iter().find(|(member, _)| view.is_alive(*member))?;
        Some(format!("tombstone GC keeps failing: {} {failure}", self.cluster.name_of(member)))
    }

    /// The tombstones and expired values in the partitions that this node leads, and what their GC waits for.
    ///
    /// # Errors
    /// [`ControlError`] if the node does not serve, or cannot read its disk.
    pub async fn status(&self) -> Result<Tombstones, ControlError> {
        let not_serving = |reason| ControlError::Invalid(format!("this node does not serve: {reason}"));
        let ring = self.cluster.serving_ring().map_err(|not| not_serving(not.reason))?;
        let (led, due) = (self.led_partitions(&ring), self.due());
        let counted = self.cluster.store.read(move |store| count(store, &led, due)).await.map_err(internal)?;
        let incomplete = self.cluster.store.rebuilding_count();
        let held_up = match ring.phase() {
            Phase::Settled if !ring.handing_off().is_empty() => {
                Some(GcBlocker::Leavers(ring.handing_off().values().cloned().collect()))
            }
            Phase::Settled if incomplete > 0 => Some(GcBlocker::Filling(incomplete)),
            Phase::Settled => None,
            Phase::Dual | Phase::Switch => Some(GcBlocker::RingChanges),
        };
        let rounds = self.rounds.lock();
        let rounds = rounds.iter().map(|(partition, round)| round.report(*partition)).collect();
        let reaped = self.counters.tombstones_reaped.get();
        Ok(Tombstones { held_up: held_up.or(counted.held_up.clone()), rounds, reaped, ..counted })
    }

    /// After this node has left the cluster, records in the layout log when it holds no data any more.
    pub async fn announce_empty(self: Arc<Self>) {
        loop {
            tokio::time::sleep(EMPTY_INTERVAL).await;
            let Ok(ring) = self.cluster.ring_for_handoff() else { continue };
            if !ring.handing_off().contains_key(&self.cluster.id()) || !self.stays_empty(&ring).await {
                continue;
            }
            let deadline = Instant::now() + PROPOSAL_TIMEOUT;
            match self.proposer.propose(&ring, LogDecree::Emptied(self.cluster.id()), deadline).await {
                Ok(chosen) if chosen.is_ours => tracing::info!("delivered all hints after leaving the cluster"),
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "the log does not say yet that this node is empty"),
            }
        }
    }

    /// Whether the store is empty, and accepts no more writes of an earlier ring.
    async fn stays_empty(&self, ring: &Ring) -> bool {
        let has_adopted = self.cluster.store.progress().is_ok_and(|progress| progress.adopted >= ring.epoch());
        has_adopted && self.cluster.store.read(Store::is_empty).await.unwrap_or(false)
    }

    fn interval(&self) -> Duration {
        (self.cluster.config.reap_after / 4).clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    /// Every member takes part in every round. So in a large cluster, a partition gathers tombstones for this long after
    /// a round, and its next round removes them together.
    fn rest(&self) -> Duration {
        self.interval() * (self.cluster.size_factor() - 1)
    }

    fn max_rounds(&self, ring: &Ring) -> usize {
        (MAX_CLUSTER_ROUNDS / ring.read().members().len()).clamp(1, MAX_ROUNDS)
    }

    fn led_partitions(&self, ring: &Ring) -> Vec<Partition> {
        ring.read().partitions().all().filter(|partition| ring.gc_leader(*partition) == self.cluster.id()).collect()
    }

    /// Starts new rounds, and continues the rounds that a restart has interrupted. Returns true if some partitions
    /// were not searched.
    async fn begin_rounds(&self, ring: &Ring, search: &mut Search) -> bool {
        let (promises, began) = (self.cluster.store.gc_promises(), Instant::now());
        for partition in search.order(self.led_partitions(ring)) {
            let has_slow_surveys = !ring.mesh().links.is_empty() && began.elapsed() > SURVEY_TIME;
            if self.rounds.lock().len() >= self.max_rounds(ring) || has_slow_surveys {
                return true;
            }
            self.begin_round(ring, partition, search, &promises, REGULAR_KEYS).await;
        }
        false
    }

    /// Starts a round of up to `max_keys` keys, or continues the partition's round among `promises`.
    async fn begin_round(
        &self,
        ring: &Ring,
        partition: Partition,
        search: &mut Search,
        promises: &[Arc<GcPromise>],
        max_keys: usize,
    ) -> Option<RoundId> {
        let is_led = self.rounds.lock().contains_key(&partition);
        if is_led || self.cluster.store.is_rebuilding(partition) {
            return None;
        }
        search.last = Some(partition);
        let is_interrupted = |promise: &&Arc<GcPromise>| {
            promise.round.id.partition == partition && promise.round.id.epoch == ring.epoch()
        };
        let promise = match promises.iter().find(is_interrupted) {
            Some(promise) => GcPromise::clone(promise),
            None => match self.new_round(ring, partition, &mut search.places, max_keys).await {
                Ok(Some(round)) => GcPromise::by(round),
                Ok(None) => return None,
                Err(failure) => {
                    tracing::debug!(%failure, %partition, "cannot start a GC round yet");
                    return None;
                }
            },
        };
        let members = ring.members().into_keys().collect();
        let primaries = |key: &ObjectKey| ring.primaries(key).all().into_iter().collect();
        let leader = GcLeader::new(&promise, self.cluster.id(), members, primaries);
        let round = LedRound { leader, since: Instant::now(), failures: BTreeMap::new() };
        self.rounds.lock().insert(partition, round);
        Some(promise.round.id)
    }

    /// A round over the next due tombstones of a partition. This node has already promised to take part. None if
    /// nothing is due.
    async fn new_round(
        &self,
        ring: &Ring,
        partition: Partition,
        places: &mut BTreeMap<Partition, Place>,
        max_keys: usize,
    ) -> Result<Option<Round>, Failure> {
        let is_resting = places.get(&partition).is_some_and(|place| place.is_resting(self.started.elapsed()));
        if is_resting && !self.cluster.store.disk_is_full() {
            return Ok(None);
        }
        let (mut place, due) = (places.remove(&partition).unwrap_or_default(), self.due());
        let collect = move |store: &Store| Ok((collect_due(store, partition, &mut place, due, max_keys)?, place));
        let (tombstones, place) = self.cluster.store.read(collect).await.map_err(store_failure)?;
        places.insert(partition, place);
        let mut tombstones = self.without_unchosen(tombstones).await;
        self.drop_hidden_retries(ring, &tombstones).await;
        self.coordinator.remotes.keep_cleared(&self.cluster, ring, partition, &mut tombstones).await;
        if tombstones.is_empty() {
            return Ok(None);
        }
        places.entry(partition).or_default().rest_if_drained(due.uptime + self.rest());
        let round = Round { id: self.cluster.store.next_round(ring.epoch(), partition), tombstones };
        let promised = round.clone();
        self.cluster.store.change(move |store| store.promise_gc(&promised)).await.map_err(store_failure)?;
        Ok(Some(round))
    }

    /// Leaves out the strict keys that may not be removed yet (R27).
    async fn without_unchosen(&self, tombstones: BTreeMap<ObjectKey, Object>) -> BTreeMap<ObjectKey, Object> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let check = |(key, outline): (ObjectKey, Object)| async move {
            let may_go = !key.bucket().properties().uses_paxos()
                || Box::pin(self.coordinator.may_collect(&key, &outline, deadline)).await;
            may_go.then_some((key, outline))
        };
        stream::iter(tombstones)
            .map(check)
            .buffer_unordered(PARALLEL_KEYS)
            .filter_map(std::future::ready)
            .collect()
            .await
    }

    /// Changes the linked keys that no survey can clear, so that a later round can remove them (R32).
    async fn drop_hidden_retries(&self, ring: &Ring, tombstones: &BTreeMap<ObjectKey, Object>) {
        let deadline = Instant::now() + CALL_TIMEOUT;
        for (key, outline) in tombstones {
            if !ring.mesh().buckets.include(key.bucket()) || Survey::can_clear(outline) {
                continue;
            }
            let (seen, birth) = (outline.clock().clone(), Birth(rand::random()));
            let dropped = self.cluster.store.drop_hidden_retries(ring.epoch(), key.clone(), seen, birth).await;
            // Read repair brings the change to the other primaries. If the read fails, anti-entropy does.
            if dropped == Ok(true)
                && let Ok(request) = self.coordinator.request(Trace::random(), deadline)
            {
                let get = GetRequest { r: Level::All, ..GetRequest::new(key.clone()) };
                drop(Arc::clone(&self.coordinator).read(request, get).boxed().await);
            }
        }
    }

    /// Leads a round until it ends, or a member does not answer. Returns the number of removed keys.
    async fn lead(&self, ring: &Ring, id: RoundId) -> usize {
        let mut removed = 0;
        while let Some(Step { stage, keys, members, round_age }) = self.rounds.next_step(id) {
            let Some(promise) = self.promise_to(id) else {
                return 0;
            };
            let timeout = step_timeout(promise.round.tombstones.len(), round_age);
            let request = match stage {
                Stage::Asking => GcStep::Ask(promise.round.clone()),
                Stage::Marking => GcStep::Mark { id, keys },
                Stage::Ending | Stage::Over => {
                    let decided = keys.clone();
                    let decided = self.cluster.store.change(move |store| store.decide_ending(id, &decided)).await;
                    if let Err(error) = decided {
                        tracing::debug!(%error, "cannot end a GC round yet");
                        return 0;
                    }
                    removed = keys.len();
                    GcStep::End { id, keys }
                }
            };
            let ask = |member| {
                let answer = self.ask(ring, member, request.clone(), timeout);
                async move { (member, answer.await) }
            };
            let mut answers: FuturesUnordered<_> = members.into_iter().map(ask).collect();
            let mut all_answered = true;
            while let Some((member, answer)) = answers.next().await {
                all_answered &= answer.is_ok();
                if let Err(failure) = &answer {
                    self.cluster.note_failure(member, *failure);
                }
                self.rounds.note_answer(id, stage, member, answer);
            }
            if !all_answered {
                return 0;
            }
        }
        removed
    }

    async fn ask(
        &self,
        ring: &Ring,
        member: NodeId,
        request: GcStep,
        timeout: Duration,
    ) -> Result<BTreeSet<ObjectKey>, Failure> {
        if member == self.cluster.id() {
            return self.take_part(ring, request).await.map_err(store_failure);
        }
        let link = self.cluster.links.get(member, Class::Bulk).ok_or(Failure::Unreachable)?;
        let call = |client: Arc<PeerClient>, context| async move { client.gc_step(context, request.into()).await };
        link.call(Trace::random(), timeout, call).await?.map_err(peer_failure)
    }

    fn due(&self) -> Due {
        let (now, uptime, reap_after) =
            (self.cluster.store.wall(), self.started.elapsed(), self.cluster.config.reap_after);
        Due { now, uptime, reap_after, expired: self.expired() }
    }

    /// The time up to which values have definitely expired by this node's clock (R12), if the clock is reliable.
    fn expired(&self) -> Cutoffs {
        let mut watch = lock(&self.wall_watch);
        let before = self.started.elapsed();
        let wall = self.cluster.store.wall();
        let passed = self.started.elapsed();
        // If the process was paused between the two readings, that would look like a step of the clock.
        let is_sure = passed.saturating_sub(before) < watch.tolerance() / 2;
        if is_sure {
            watch.look(passed, wall);
        }
        let (skew, config) = (self.cluster.clock_skew(), &self.cluster.config);
        Cutoffs::new(wall, |age| is_sure && watch.is_steady(age, passed, skew, config.max_clock_drift), config)
    }
}

impl LedRound {
    fn report(&self, partition: Partition) -> GcRound {
        let silent = self.leader.waits_for().into_iter();
        let waits_for = silent.map(|member| (member, self.failures.get(&member).map(ToString::to_string)));
        GcRound {
            partition,
            number: self.leader.id().number,
            stage: self.leader.stage(),
            keys: self.leader.keys().len(),
            since: self.since.elapsed(),
            waits_for: waits_for.collect(),
        }
    }
}

/// The epoch that a request of a round is for.
pub fn epoch_of(request: &GcStep) -> Epoch {
    match request {
        GcStep::Ask(round) => round.id.epoch,
        GcStep::Mark { id, .. } | GcStep::End { id, .. } => id.epoch,
    }
}

/// A repeated step starts over, and a round cannot shrink. So the timeout of a large round grows with the round's age, or
/// a member that has slowed down would never finish.
fn step_timeout(keys: usize, round_age: Duration) -> Duration {
    round_age.clamp(CALL_TIMEOUT, CALL_TIMEOUT * keys.div_ceil(KEYS_PER_TIMEOUT).max(1) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_and_large_round_waits_longer_for_a_member() {
        let timeouts = |keys| [0, 40, 1000].map(|age| step_timeout(keys, Duration::from_secs(age)).as_secs());
        assert_eq!(timeouts(REGULAR_KEYS), [10, 10, 10]);
        assert_eq!(timeouts(16_384), [10, 40, 160]);
    }
}
