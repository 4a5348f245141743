//! Sends the messages of one read or one round to the primaries of a key.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, Stream, StreamExt as _};
use starling_core::cut::CutId;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::preference::Primaries;
use starling_core::report::{Failure, Outcome, Refusal, Repair, ReplicaReport, Role};
use starling_core::strict::{Ballot, Declined, Held, Poll, Prepare, Register, Survey};
use starling_proto::data::WithOptions;
use starling_proto::hello::Class;
use starling_proto::strict::{StrictAccept, StrictRead, StrictReadOptions};
use tokio::time::timeout;

use super::get::Absence;
use crate::cluster::link::time_to_send;
use crate::runtime::latency::Latency;
use crate::services::coordinator::{Coordinator, Request};
use crate::support::telemetry::labels::LegCall;

/// A proposer that was overtaken skips this many ballots, because its rival has moved on in the meantime.
pub(super) const HEAD_START: u64 = 64;

/// A link pings its peer when a call has had no answer for 500 ms. So a peer that sends nothing for this long after a call
/// has missed a ping too, and is not merely slow.
const SILENT_AFTER: Duration = Duration::from_millis(750);
/// With less time left than this, a request that waits for silent acceptors should move to another node.
pub(super) const TIME_TO_MOVE: Duration = Duration::from_millis(1250);

const NO_ANSWER: Declined = Declined::Failed(Failure::NoAnswer);
const OTHER_EPOCH: Declined = Declined::Failed(Failure::Refused(Refusal::OtherLayout));

pub(super) struct Acceptors<'a> {
    node: &'a Arc<Coordinator>,
    request: &'a Request,
    key: &'a ObjectKey,
    primaries: Primaries,
    began: Instant,
    /// What a read asks the acceptors to check.
    fence_check: Option<Prepare>,
    /// This node's reply to a read, unless it is not a primary or its disk is slow.
    own: Option<Result<Held, Declined>>,
    /// Whether reads and prepares go to all acceptors at once, which saves a round trip if their answers differ.
    pub asks_all: bool,
    options: StrictReadOptions,
    /// This node's copy. Acceptors with the same ballot do not send their copies.
    pub known: Object,
    /// The replies to the last message.
    pub replicas: Vec<ReplicaReport>,
    /// Why acceptors have declined the last message.
    pub declined: Vec<Declined>,
    /// Whether the replies to the last prepare or read prove that its result is chosen.
    pub is_proven: bool,
    /// Whether the last prepare or read has failed because the epoch has ended. A further message would fail too.
    pub has_epoch_ended: bool,
    /// Whether a message was given up before the deadline, because the other regions are silent.
    pub is_cut_off: bool,
    /// The latest open cut among the acceptors that have accepted the proposal.
    pub cut: Option<CutId>,
}

impl<'a> Acceptors<'a> {
    /// Reads this node's copy.
    pub async fn of(
        node: &'a Arc<Coordinator>,
        request: &'a Request,
        key: &'a ObjectKey,
        absence: Absence,
    ) -> Acceptors<'a> {
        let fence_check = (absence == Absence::Fenced).then(|| Prepare::without_promise(request.gc_fence_of(key)));
        let (primaries, began, mut own) = (request.ring.primaries(key), Instant::now(), None);
        if primaries.read().contains(&node.cluster.id()) {
            let read = StrictRead {
                epoch: request.ring.epoch(),
                key: key.clone(),
                prepare: fence_check,
                known: Ballot::default(),
            };
            own = timeout(Latency::LEAST, node.cluster.store.strict_read(&request.ring, read)).await.ok();
        }
        let known = own.iter_mut().flatten().find_map(|held| held.object.take()).unwrap_or_default();
        Acceptors {
            node,
            request,
            key,
            primaries,
            began,
            fence_check,
            own,
            asks_all: false,
            options: StrictReadOptions::default(),
            known,
            replicas: Vec::new(),
            declined: Vec::new(),
            is_proven: false,
            has_epoch_ended: false,
            is_cut_off: false,
            cut: None,
        }
    }

    /// Makes the next messages tell all acceptors that a transaction blocks a command here. A blocked command starts no
    /// round, so a busy proposer in another region would otherwise never learn of it, and never free the key.
    pub fn announce_conflict(&mut self) {
        self.options.is_blocked = true;
        self.asks_all = true;
    }

    /// The chosen state. None if only a round can tell.
    ///
    /// During a ring change, the votes of the new primaries can complete the proof. Without these votes, each read
    /// would need a round while a primary is down, and those rounds would force concurrent snapshots to start again.
    pub async fn read(&mut self) -> Option<Object> {
        let mut survey = Survey::of_read(&self.primaries);
        if let Some(own) = self.own.take() {
            self.note_held(&mut survey, self.node.cluster.id(), own);
        }
        self.survey(survey, self.primaries.all(), &[], self.fence_check, Survey::chosen).await
    }

    /// Collects promises for a new ballot. Returns the ballot and the state to build on, or none without a majority.
    /// The acceptors in `first` have just answered, so they are asked before the others, whatever gossip says about
    /// them.
    pub async fn prepare(&mut self, first: &[NodeId]) -> Option<(Ballot, Object)> {
        self.begin_message();
        let ring = &self.request.ring;
        self.node.proposer.note_ballot(ring.epoch(), Ballot::of(&self.known));
        let Some(ballot) = self.node.proposer.next_ballot(ring.epoch()) else {
            self.declined.push(OTHER_EPOCH);
            return None;
        };
        let prepare = Prepare { ballot, gc_fence: self.request.gc_fence_of(self.key) };
        let survey = Poll::of_round(&self.primaries);
        Some((ballot, self.survey(survey, self.primaries.all(), first, Some(prepare), Survey::highest).await?))
    }

    /// Sends a proposal to all primaries, and returns whether it is chosen. The slower calls continue in the background.
    pub async fn accept(&mut self, object: &Object) -> bool {
        self.begin_message();
        let accept = StrictAccept { epoch: self.request.ring.epoch(), key: self.key.clone(), object: object.clone() };
        let call = |to| {
            Arc::clone(self.node).accept_at(to, self.request.clone(), accept.clone()).map(move |reply| (to, reply))
        };
        let mut calls: FuturesUnordered<_> = self.primaries.all().into_iter().map(call).collect();
        let mut poll = Poll::of_round(&self.primaries);
        while !poll.is_won() && !poll.is_lost() && !self.is_outdated() {
            let Ok(next) = timeout(Latency::LEAST, self.next_reply(&mut calls)).await else {
                let mut pending = self.primaries.all();
                pending.retain(|acceptor| self.replicas.iter().all(|report| report.node != *acceptor));
                if self.give_up_if_cut_off(&pending) {
                    break;
                }
                continue;
            };
            let Some((by, reply)) = next else { break };
            self.report(by, reply.map(|_| Outcome::Stored));
            self.cut = self.cut.max(reply.unwrap_or_default());
            poll.note(by, reply);
        }
        if let Some(share) = self.node.proposer.stragglers.try_take(object.weight()).filter(|_| !calls.is_empty()) {
            self.node.cluster.tasks.spawn_for_request(calls.count().map(|_| drop(share)));
        }
        poll.is_won()
    }

    /// Asks only as many acceptors as a majority needs. The others are asked if a reply fails, is late or gives no result.
    async fn survey(
        &mut self,
        mut survey: Survey,
        mut unasked: Vec<NodeId>,
        first: &[NodeId],
        prepare: Option<Prepare>,
        result: for<'s> fn(&'s Survey, &'s Object) -> Option<&'s Object>,
    ) -> Option<Object> {
        let (node, request) = (self.node, self.request);
        let read =
            StrictRead { epoch: request.ring.epoch(), key: self.key.clone(), prepare, known: Ballot::of(&self.known) };
        let read = WithOptions { body: read, options: self.options.clone() };
        unasked.retain(|acceptor| survey.replies().iter().all(|(by, _)| by != acceptor));
        node.cluster.rank_replicas(&mut unasked, |acceptor| {
            (!first.contains(&acceptor), !node.is_responsive(acceptor), !self.primaries.read().contains(&acceptor))
        });
        // Beyond its distance, an acceptor gets as much time as the fastest acceptor needs.
        let links = unasked.iter().filter_map(|acceptor| node.cluster.links.get(*acceptor, Class::Peer));
        let margins = links.map(|link| link.reads.latency.slow_after().saturating_sub(link.distance_at_most()));
        let margin = margins.min().unwrap_or(Latency::LEAST);
        let mut calls = FuturesUnordered::new();
        let mut pending = Vec::new();
        let mut asks_all = self.asks_all;
        while result(&survey, &self.known).is_none() && !survey.is_lost() && !self.is_outdated() {
            if survey.is_won() {
                // Skip a distant acceptor if it is probably down, or if a half-done write needs a round anyway.
                let may_help = |to: &NodeId| {
                    node.cluster.distance_to(*to).is_zero()
                        || (node.is_responsive(*to) && !survey.shows_half_done_write())
                };
                unasked.retain(may_help);
                if unasked.is_empty() && !pending.iter().any(may_help) {
                    break;
                }
            }
            while !unasked.is_empty() && (asks_all || survey.is_won() || !survey.would_be_won_with(&pending)) {
                let to = unasked.remove(0);
                pending.push(to);
                calls.push(node.read_at(to, request, read.clone()).map(move |reply| (to, reply)));
            }
            if unasked.is_empty() && self.give_up_if_cut_off(&pending) {
                break;
            }
            let distances = pending.iter().map(|acceptor| node.cluster.distance_at_most(*acceptor));
            let farthest = distances.max().unwrap_or_default();
            match timeout(margin + farthest, self.next_reply(&mut calls)).await {
                Ok(Some((by, reply))) => {
                    pending.retain(|acceptor| *acceptor != by);
                    self.note_held(&mut survey, by, reply);
                }
                Err(_elapsed) if !survey.is_won() || !farthest.is_zero() => {
                    pending.iter().for_each(|acceptor| node.note_late(*acceptor));
                    if survey.is_won() {
                        break;
                    }
                    asks_all = true;
                }
                Ok(None) | Err(_) => break,
            }
        }
        self.has_epoch_ended = self.is_outdated() || (survey.is_lost() && self.declined.contains(&OTHER_EPOCH));
        let state = result(&survey, &self.known);
        self.is_proven = state.is_some_and(|state| survey.proves(state));
        state.cloned()
    }

    /// The next reply. None if no calls are left, or as soon as the message is [outdated](Acceptors::is_outdated).
    async fn next_reply<T>(&self, calls: &mut (impl Stream<Item = T> + Unpin)) -> Option<T> {
        if !self.declined.contains(&OTHER_EPOCH) {
            return calls.next().await;
        }
        let adopted = self.node.cluster.wait_for_ring_after(self.request.ring.epoch(), self.request.time_left());
        tokio::select! {
            biased;
            reply = calls.next() => reply,
            () = Box::pin(adopted) => None,
        }
    }

    /// Whether an acceptor and this node have both left the epoch. The message could still win, but it might wait for a
    /// silent acceptor, and block the key's queue meanwhile.
    fn is_outdated(&self) -> bool {
        self.declined.contains(&OTHER_EPOCH) && self.node.is_overtaken(self.request)
    }

    /// Reports the pending acceptors as failed, if they are all silent and the deadline is near. This node may be cut off
    /// from the other regions. Its client cannot tell that, and needs a few trips to try another node.
    fn give_up_if_cut_off(&mut self, pending: &[NodeId]) -> bool {
        let cluster = &self.node.cluster;
        let is_silent = |acceptor: &NodeId| {
            cluster.links.get(*acceptor, Class::Peer).is_some_and(|link| link.is_unanswered_for(SILENT_AFTER))
        };
        self.is_cut_off = pending.iter().any(|acceptor| !cluster.distance_to(*acceptor).is_zero())
            && self.request.time_left() < TIME_TO_MOVE
            && pending.iter().all(is_silent);
        if self.is_cut_off {
            pending.iter().for_each(|acceptor| self.report(*acceptor, Err(NO_ANSWER)));
        }
        self.is_cut_off
    }

    fn begin_message(&mut self) {
        self.replicas.clear();
        self.declined.clear();
    }

    fn note_held(&mut self, survey: &mut Survey, by: NodeId, reply: Result<Held, Declined>) {
        let outcome = |held: &Held| match held.object.as_ref().unwrap_or(&self.known) {
            object if object.is_unwritten() => Outcome::NotFound,
            object => Outcome::Found { siblings: usize::from(Register::value_of(object).is_some()) },
        };
        self.report(by, reply.as_ref().map(outcome).map_err(|declined| *declined));
        survey.note(by, reply);
    }

    /// Released clients know no reasons of strict keys, so the report has the nearest reason that they know.
    fn report(&mut self, node: NodeId, reply: Result<Outcome, Declined>) {
        self.declined.extend(reply.err());
        let outcome = reply.unwrap_or_else(|declined| {
            Outcome::Failed(match declined {
                Declined::Overtaken(_) => Failure::Refused(Refusal::Overloaded),
                Declined::Collected(_) => Failure::Refused(Refusal::Reaped),
                Declined::Closed => Failure::Refused(Refusal::Filling),
                Declined::Failed(failure) => failure,
            })
        });
        let (role, took) = (Role::Primary, self.began.elapsed());
        self.replicas.push(ReplicaReport { node, role, hedge: false, outcome, took, repair: Repair::NotNeeded });
    }
}

impl Coordinator {
    pub(crate) fn is_responsive(&self, node: NodeId) -> bool {
        self.cluster.is_available(node) && !self.proposer.was_late(node)
    }

    pub(super) fn note_late(&self, node: NodeId) {
        self.counters.strict_peers_late.add(1);
        self.proposer.note_late(node);
    }

    /// How long one message of a round needs to reach a majority of the key's primaries. Zero within a region.
    pub(crate) fn trip_to_majority(&self, request: &Request, key: &ObjectKey) -> Duration {
        let mut primaries = request.ring.read().primaries_of(key);
        if primaries.iter().all(|node| self.cluster.distance_to(*node).is_zero()) {
            return Duration::ZERO;
        }
        self.cluster.rank_replicas(&mut primaries, |node| !self.is_responsive(node));
        let majority = &primaries[..=primaries.len() / 2];
        majority.iter().map(|node| self.cluster.distance_to(*node)).max().unwrap_or_default()
    }

    /// The distance of the key's farthest primary.
    pub(crate) fn trip_to_all(&self, request: &Request, key: &ObjectKey) -> Duration {
        let primaries = request.ring.read().primaries_of(key);
        primaries.iter().map(|node| self.cluster.distance_to(*node)).max().unwrap_or_default()
    }

    /// Whether most primaries of a key are up, and have not been late recently.
    pub(crate) fn has_responsive_majority(&self, request: &Request, key: &ObjectKey) -> bool {
        let primaries = request.ring.read().primaries_of(key);
        2 * primaries.iter().filter(|node| self.is_responsive(**node)).count() > primaries.len()
    }

    async fn read_at(
        &self,
        to: NodeId,
        request: &Request,
        read: WithOptions<StrictRead, StrictReadOptions>,
    ) -> Result<Held, Declined> {
        let (leg, key) = (self.telemetry.leg(request.trace, LegCall::Read, to), read.body.key.clone());
        let limit = self.time_for_call(request, 0);
        let reply = if to == self.cluster.id() {
            Box::pin(timeout(limit, self.cluster.store.strict_read(&request.ring, read.body)))
                .await
                .unwrap_or(Err(NO_ANSWER))
        } else {
            self.cluster
                .links
                .get(to, Class::Peer)
                .ok_or(Failure::Unreachable)?
                .strict_read(read, leg.trace(), limit)
                .await
        };
        leg.end(reply.as_ref().err().and_then(|declined| self.learn_from(to, *declined, request, &key)));
        reply
    }

    async fn accept_at(
        self: Arc<Self>,
        to: NodeId,
        request: Request,
        accept: StrictAccept,
    ) -> Result<Option<CutId>, Declined> {
        let (leg, key) = (self.telemetry.leg(request.trace, LegCall::Store, to), accept.key.clone());
        let limit = self.time_for_call(&request, accept.object.weight());
        let reply = if to == self.cluster.id() {
            timeout(limit, self.cluster.store.strict_accept(&request.ring, accept)).await.unwrap_or(Err(NO_ANSWER))
        } else {
            self.cluster
                .links
                .get(to, Class::Peer)
                .ok_or(Failure::Unreachable)?
                .strict_accept(accept, leg.trace(), limit)
                .await
        };
        leg.end(reply.err().and_then(|declined| self.learn_from(to, declined, &request, &key)));
        reply
    }

    fn time_for_call(&self, request: &Request, bytes: usize) -> Duration {
        request.time_left().min(self.cluster.config.replica_timeout + time_to_send(bytes))
    }

    /// Catches up with an acceptor that is ahead of this node. Returns the failure, if the acceptor has failed.
    fn learn_from(&self, acceptor: NodeId, declined: Declined, request: &Request, key: &ObjectKey) -> Option<Failure> {
        let epoch = request.ring.epoch();
        match declined {
            Declined::Overtaken(ballot) => self.proposer.note_ballot(epoch, ballot.plus(HEAD_START)),
            Declined::Collected(fence) => {
                self.cluster.store.learn_rounds_over(epoch, &[(request.ring.read().partition_of(key), fence)].into());
            }
            Declined::Closed => {}
            Declined::Failed(failure) => {
                self.cluster.note_failure(acceptor, failure);
                return Some(failure);
            }
        }
        None
    }
}
