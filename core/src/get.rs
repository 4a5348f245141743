//! The get machine merges the replies of replicas into one object, and repairs the replicas that are behind (Dynamo,
//! section 4.5).
//!
//! 1. The coordinator asks all primaries at once ([`Action::Ask`]). If a nearby fallback holds hints for a primary,
//!    that primary lacks writes (R8). The fallback is then asked as well, and the primary's reply counts only when the
//!    other nodes have replied or are overdue.
//! 2. If a primary is considered dead, fails or is slow, the next fallback is asked. A "not found" counts only from a
//!    primary. The reply of a rebuilding replica is merged but does not count. A fallback is asked in place of that
//!    replica if the quorum needs it.
//! 3. The client gets the merged object when the read quorum is met ([`Action::Answer`]). If the quorum becomes
//!    impossible, the read still waits for the nodes that are not yet slow, so that its report can show what they hold.
//!    Then it fails, at the deadline at the latest.
//! 4. Read repair: when every attempt has ended, the merged object is sent to each replica whose reply lacked part of
//!    it ([`Action::Repair`]). A fallback without a copy is not repaired, and step 7 has an exception for hot keys.
//! 5. A read can wait for its repair: it is then answered only when a quorum holds the result ([`GetPlan::holders`]), so a
//!    later read cannot return an older result. A default get waits for a majority of the primaries ([`is_monotonic`]).
//!    While the ring changes, the result has to reach a quorum in each layout that receives writes. Such a read starts
//!    its repairs after twice the time that its quorum took to reply, so a slow third primary hardly delays it. Replicas
//!    that reply or are repaired after that still count.
//! 6. A *stable copy* includes the replies of a read quorum, and a quorum holds it already. If three primaries reply with
//!    versions 4, 5 and 6, then version 5 is stable. It has every acknowledged write, so it is the result if the repairs
//!    fail, for example on full disks.
//! 7. The replicas of a [hot](Object::is_hot) key differ because writes are in flight, and each write carries the whole
//!    object. So a read of such a key returns a stable copy if there is one, and repairs only what its answer needs.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::attempt::{Attempt, Attempts, tally};
use crate::clock::{Clock, Dot};
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::kind::ValueKind;
use crate::object::Object;
use crate::preference::LayoutQuorum;
use crate::quorum::{Quorum, ReplicaCount, Tally};
use crate::report::{Failure, Outcome, Repair, ReplicaReport, Role};
use crate::wall::WallTime;

pub use crate::attempt::Candidate;

/// The maximum number of fallbacks that a read asks for each primary. A write uses the first fallbacks that are up, so
/// later fallbacks rarely have a copy, and asking them only costs time.
pub const FALLBACKS_PER_PRIMARY: usize = 2;

/// Whether a get with this quorum must never go back in time. Such a get waits until a majority of the primaries holds
/// its result, and any later get reads one of these primaries.
pub fn is_monotonic(quorum: Quorum, copies: ReplicaCount) -> bool {
    quorum.has_majority_of(copies) && !fault::is_on(Fault::GetGoesBack)
}

/// What the coordinator knows at the start of a read. All durations count from that start.
#[derive(Debug, Clone)]
pub struct GetPlan {
    /// The primaries of all layouts that receive writes. A node that is not a primary in the layout for reads replies
    /// as [`ReplicaState::Rebuilding`].
    pub primaries: Vec<Candidate>,
    pub fallbacks: Vec<Candidate>,
    /// Primaries for which another node holds hints.
    pub hinted: Vec<HintHolder>,
    /// The quorum in the layout that reads use.
    pub quorum: Quorum,
    /// The replicas that must hold the result before the client gets it. None if the read does not wait for its repair.
    pub holders: Option<Quorum>,
    /// The same for the other layouts. Empty unless the read waits for its repair and the ring is changing (R16).
    pub repair_quorums: Vec<LayoutQuorum>,
    /// Whether the read of a hot key may leave repairs to the writes in flight.
    pub may_skip_repairs: bool,
    pub deadline: Duration,
    /// The wall-clock time of the read, for values that expire.
    pub wall: WallTime,
    /// A node that is silent for this long has failed.
    pub give_up_after: Duration,
}

/// A primary that lacks writes, and a node that holds hints for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HintHolder {
    pub primary: NodeId,
    pub holder: NodeId,
}

/// Whether a replica has all acknowledged writes (R8).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaState {
    Complete,
    /// The replica may lack acknowledged writes: its directory is new, part of its data was quarantined, or it becomes
    /// a primary only with the next layout.
    Rebuilding,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Reply {
        from: NodeId,
        standing: ReplicaState,
        object: Option<Object>,
    },
    Failed {
        by: NodeId,
        failure: Failure,
    },
    Repaired {
        node: NodeId,
    },
    RepairFailed {
        node: NodeId,
        failure: Failure,
    },
    /// Time has passed.
    Tick,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Ask {
        node: NodeId,
    },
    /// Send the merged object to a replica, in the role in which it was asked.
    Repair {
        node: NodeId,
        role: Role,
        object: Object,
    },
    /// Answer the client. Happens exactly once.
    Answer(Answer),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// Whether the quorum was met. Either way, `object` merges all replies that are not left out.
    pub met: bool,
    pub object: Object,
    /// The replicas that count towards the quorum. Once a read waits only for its repair, those that hold the result.
    pub counted: Tally,
    pub replicas: Vec<ReplicaReport>,
    /// The nodes that have replied, but whose copies the result may lack.
    pub left_out: Vec<NodeId>,
}

impl Answer {
    /// Whether the object includes this node's copy.
    pub fn has_merged(&self, node: NodeId) -> bool {
        let has_replied = |report: &ReplicaReport| matches!(report.outcome, Outcome::Found { .. } | Outcome::NotFound);
        self.replicas.iter().any(|report| report.node == node && has_replied(report)) && !self.left_out.contains(&node)
    }
}

/// A replica's reply, kept for the repairs.
#[derive(Debug, Clone)]
struct Reply {
    from: NodeId,
    standing: ReplicaState,
    clock: Clock,
    receipt_horizon: Option<WallTime>,
    /// Only the first reply with this clock keeps its object, and only if the read waits for its repair.
    object: Option<Object>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Reading,
    /// The result is final.
    Repairing,
    Done,
}

#[derive(Debug, Clone)]
pub struct GetMachine {
    plan: GetPlan,
    attempts: Attempts,
    replies: Vec<Reply>,
    merged: Object,
    left_out: Vec<NodeId>,
    phase: Phase,
    answered: bool,
    last_step: Duration,
}

impl GetMachine {
    pub fn start(mut plan: GetPlan) -> (GetMachine, Vec<Action>) {
        plan.holders = plan.holders.filter(|_| !fault::is_on(Fault::NeverWaitForRepair));
        let attempts = Attempts::new(&plan.fallbacks);
        let mut get = GetMachine {
            plan,
            attempts,
            replies: Vec::new(),
            merged: Object::default(),
            left_out: Vec::new(),
            phase: Phase::Reading,
            answered: false,
            last_step: Duration::ZERO,
        };
        let mut actions = Vec::new();
        get.ask_first_nodes(&mut actions);
        (get, actions)
    }

    /// Handles an event at time `now` and returns what the caller has to do.
    pub fn step(&mut self, now: Duration, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        self.last_step = now;
        match event {
            Event::Reply { from, standing, object } => self.take_reply(now, from, standing, object, &mut actions),
            Event::Failed { by, failure } => self.fail(now, by, failure, &mut actions),
            Event::Repaired { node } => self.attempts.set_repair(node, Repair::Done),
            Event::RepairFailed { node, failure } => self.attempts.set_repair(node, Repair::Failed(failure)),
            Event::Tick => {}
        }
        self.advance(now, &mut actions);
        // Check at every step, because another event may arrive instead of the tick that was due.
        self.check_delays(now, &mut actions);
        self.advance(now, &mut actions);
        actions
    }

    /// When the machine needs its next [`Event::Tick`], unless another event comes first. The time may lie in the past.
    pub fn next_wake(&self, now: Duration) -> Option<Duration> {
        let last_step = now.min(self.last_step);
        let attempts = self.attempts.next_wake(last_step, self.plan.give_up_after);
        let deadline = (!self.answered).then_some(self.plan.deadline);
        let repair = self.repair_time().filter(|at| self.waits_only_for_repair(last_step) && *at > last_step);
        attempts.into_iter().chain(deadline).chain(repair).min()
    }

    pub fn is_done(&self) -> bool {
        self.answered && self.phase == Phase::Done
    }

    /// Whether the answer has a possibly late sibling that the repaired replicas may have dropped (R38).
    pub fn needs_reread(&self, answer: &Answer) -> bool {
        let Some(holders) = self.plan.holders.filter(|_| answer.met) else { return false };
        let horizon = self.replies.iter().filter_map(|reply| reply.receipt_horizon).max();
        let is_confirmed =
            |dot: &Dot| self.merged.has(dot) && holders.is_met(self.tally_of_replies(|clock| clock.covers(dot)));
        answer.object.siblings().iter().any(|sibling| sibling.began_by(horizon) && !is_confirmed(&sibling.dot))
    }

    fn ask_first_nodes(&mut self, actions: &mut Vec<Action>) {
        for primary in self.plan.primaries.clone() {
            self.attempts.ask(Duration::ZERO, primary, Role::Primary, false);
            actions.push(Action::Ask { node: primary.node });
        }
        self.attempts.limit_fallbacks(FALLBACKS_PER_PRIMARY * self.plan.primaries.len());
        for HintHolder { primary, holder } in self.plan.hinted.clone() {
            if self.attempts.ask_fallback(Duration::ZERO, holder, primary) {
                actions.push(Action::Ask { node: holder });
            }
        }
        for primary in self.plan.primaries.clone().iter().filter(|primary| primary.believed_down) {
            self.ask_fallback_for(Duration::ZERO, primary.node, false, actions);
        }
    }

    fn take_reply(
        &mut self,
        now: Duration,
        from: NodeId,
        standing: ReplicaState,
        object: Option<Object>,
        actions: &mut Vec<Action>,
    ) {
        let outcome = match &object {
            Some(object) => Outcome::Found { siblings: object.present(ValueKind::Siblings, self.plan.wall).len() },
            None => Outcome::NotFound,
        };
        if !self.attempts.end(now, from, outcome) {
            return;
        }
        let object = object.unwrap_or_default();
        if self.phase == Phase::Reading {
            self.merged.merge(&object);
        }
        let is_kept = self.waits_for_repair() && self.replies.iter().all(|reply| reply.clock != *object.clock());
        let reply = Reply {
            from,
            standing,
            clock: object.clock().clone(),
            receipt_horizon: object.receipt_horizon(),
            object: is_kept.then_some(object),
        };
        if self.phase != Phase::Reading {
            // The reply is too late for the result, but the replica can still be repaired.
            self.left_out.push(from);
            self.repair_if_stale(&reply, actions);
        }
        self.replies.push(reply);
        let is_fallback = self.plan.fallbacks.iter().any(|fallback| fallback.node == from);
        if is_fallback && outcome == Outcome::NotFound && !self.answered {
            self.ask_fallback_for(now, from, false, actions);
        }
    }

    fn fail(&mut self, now: Duration, node: NodeId, failure: Failure, actions: &mut Vec<Action>) {
        let ended = self.attempts.end(now, node, Outcome::Failed(failure));
        if ended && !self.answered {
            self.ask_fallback_for(now, node, false, actions);
        }
    }

    fn check_delays(&mut self, now: Duration, actions: &mut Vec<Action>) {
        for node in self.attempts.pending_longer_than(now, self.plan.give_up_after) {
            self.fail(now, node, Failure::NoAnswer, actions);
        }
        if !self.answered && !self.has_enough_with(Tally::default()) {
            for node in self.attempts.slow(now) {
                self.ask_fallback_for(now, node, true, actions);
            }
        }
    }

    fn ask_fallback_for(&mut self, now: Duration, node: NodeId, hedge: bool, actions: &mut Vec<Action>) {
        if let Some((node, _)) = self.attempts.replace(now, node, hedge) {
            actions.push(Action::Ask { node });
        }
    }

    fn advance(&mut self, now: Duration, actions: &mut Vec<Action>) {
        if self.phase == Phase::Reading && self.may_answer(now) && self.needs_no_repair() {
            self.answer(now, true, actions);
        }
        if self.waits_only_for_repair(now) && self.plan.hinted.is_empty() && self.skips_repairs() {
            self.answer_with_stable_copy(now, actions);
        }
        if self.phase == Phase::Reading && self.can_begin_repairs(now) {
            self.begin_repairs(actions);
        }
        if self.phase == Phase::Repairing && self.needs_no_repair() {
            self.answer(now, true, actions);
        }
        if !self.answered && now < self.plan.deadline {
            self.replace_useless_replicas(now, actions);
        }
        if !self.answered && (now >= self.plan.deadline || !self.is_worth_waiting(now)) {
            self.answer_without_repair(now, actions);
        }
        if self.answered && !self.repairs_pending() && !self.attempts.any_pending() {
            self.phase = Phase::Done;
        }
    }

    fn is_worth_waiting(&self, now: Duration) -> bool {
        let is_possible = self.is_possible_with(self.attempts.unasked_tally());
        is_possible || self.attempts.iter().any(|attempt| self.is_awaited(attempt, now))
    }

    /// Asks fallbacks in place of replicas whose reply does not count or whose repair failed, but only if a quorum
    /// needs them.
    fn replace_useless_replicas(&mut self, now: Duration, actions: &mut Vec<Action>) {
        while self.needs_more_fallbacks() {
            let useful: BTreeSet<NodeId> = self.useful().map(|attempt| attempt.node).collect();
            let useless = self.attempts.iter().find(|a| a.wants_fallback() && !useful.contains(&a.node));
            let Some(node) = useless.map(|attempt| attempt.node) else { return };
            self.ask_fallback_for(now, node, false, actions);
        }
    }

    fn needs_more_fallbacks(&self) -> bool {
        !self.is_possible_with(Tally::default()) && self.is_possible_with(self.attempts.unasked_tally())
    }

    /// Whether the read can still succeed if it asks this many more nodes.
    fn is_possible_with(&self, more: Tally) -> bool {
        self.has_enough_with(self.attempts.pending() + more) && self.can_be_held_in_other_layouts(more)
    }

    /// Whether enough replicas have replied and can hold the result, if this many more nodes reply.
    fn has_enough_with(&self, more: Tally) -> bool {
        self.plan.quorum.is_met(self.counted() + more)
            && self.plan.holders.is_none_or(|holders| holders.is_met(tally(self.useful()) + more))
    }

    /// Whether the quorum is met and there is no reason to wait longer. The read waits if the quorum relies on a
    /// replica that is known to lack writes and other replies are still due.
    fn may_answer(&self, now: Duration) -> bool {
        let known_stale: BTreeSet<NodeId> = self.plan.hinted.iter().map(|hinted| hinted.primary).collect();
        let others_ended = self.attempts.iter().all(|a| known_stale.contains(&a.node) || !self.is_awaited(a, now));
        let reliable = tally(self.counting().filter(|attempt| !known_stale.contains(&attempt.node)));
        let enough = self.plan.quorum.is_met(reliable) && (known_stale.is_empty() || !self.merged.is_unwritten());
        enough || (others_ended && self.plan.quorum.is_met(self.counted()))
    }

    /// Whether the read does not wait for its repair, or a quorum holds the result already.
    fn needs_no_repair(&self) -> bool {
        let is_met = |layout: &LayoutQuorum| layout.is_met(self.holders().map(|attempt| attempt.node));
        let is_held =
            |holders: Quorum| holders.is_met(self.up_to_date()) && self.plan.repair_quorums.iter().all(is_met);
        self.plan.holders.is_none_or(is_held)
    }

    /// Whether the repairs can start. Some replica must lack part of the result. Also, every attempt must have ended,
    /// unless the read waits for its repair and has already waited long enough for the other replicas.
    fn can_begin_repairs(&self, now: Duration) -> bool {
        let waits_only_for_repair = self.waits_only_for_repair(now);
        let late = self.repair_time().is_some_and(|at| now >= at);
        let settled = self
            .attempts
            .iter()
            .all(|a| !a.is_pending() || (waits_only_for_repair && (late || !self.is_awaited(a, now))));
        // Starting the repairs makes the result final. As long as no repair is needed, further replies are still merged
        // into the result.
        settled && self.has_to_repair() && (self.answered || self.may_answer(now))
    }

    fn waits_for_repair(&self) -> bool {
        self.plan.holders.is_some()
    }

    /// Whether the quorum is met and the client waits only for the repair.
    fn waits_only_for_repair(&self, now: Duration) -> bool {
        self.waits_for_repair() && !self.answered && self.phase == Phase::Reading && self.may_answer(now)
    }

    /// When a read that waits for its repair stops waiting for more replies: after twice the time that its quorum took.
    fn repair_time(&self) -> Option<Duration> {
        self.counting().filter_map(|attempt| attempt.ended_at()).max().map(|met| met * 2)
    }

    /// Whether the attempt is pending, and neither slow nor past the deadline.
    fn is_awaited(&self, attempt: &Attempt, now: Duration) -> bool {
        attempt.is_pending() && !attempt.is_slow(now) && now < self.plan.deadline
    }

    fn begin_repairs(&mut self, actions: &mut Vec<Action>) {
        self.phase = Phase::Repairing;
        for reply in std::mem::take(&mut self.replies) {
            self.repair_if_stale(&reply, actions);
            self.replies.push(reply);
        }
    }

    fn repair_if_stale(&mut self, reply: &Reply, actions: &mut Vec<Action>) {
        if let Some(role) = self.to_be_repaired_as(reply) {
            self.attempts.set_repair(reply.from, Repair::Sent);
            actions.push(Action::Repair { node: reply.from, role, object: self.merged.clone() });
        }
    }

    /// The role in which a replica has to be repaired; none if it needs no repair. A fallback without a copy is not
    /// repaired, because it would then have a hint to deliver.
    fn to_be_repaired_as(&self, reply: &Reply) -> Option<Role> {
        let role = self.attempts.iter().find(|attempt| attempt.node == reply.from).map(|attempt| attempt.role);
        let is_left_to_writes = self.answered && self.skips_repairs();
        role.filter(|role| {
            self.is_stale(reply) && !is_left_to_writes && (*role == Role::Primary || !reply.clock.is_empty())
        })
    }

    fn skips_repairs(&self) -> bool {
        self.plan.may_skip_repairs && self.merged.is_hot(self.plan.wall)
    }

    fn has_to_repair(&self) -> bool {
        self.replies.iter().any(|reply| self.to_be_repaired_as(reply).is_some())
    }

    fn is_stale(&self, reply: &Reply) -> bool {
        !reply.clock.covers_all(self.merged.clock())
    }

    fn repairs_pending(&self) -> bool {
        self.attempts.iter().any(|attempt| attempt.repair == Repair::Sent)
    }

    /// Answers with a stable copy if the repairs have failed. Otherwise the read fails.
    fn answer_without_repair(&mut self, now: Duration, actions: &mut Vec<Action>) {
        if self.phase == Phase::Repairing {
            self.answer_with_stable_copy(now, actions);
        }
        self.answer(now, false, actions);
    }

    /// Does nothing if no copy is stable.
    fn answer_with_stable_copy(&mut self, now: Duration, actions: &mut Vec<Action>) {
        let Some(object) = self.stable_copy().cloned() else { return };
        self.answered = true;
        let counted = self.tally_of_replies(|clock| clock.covers_all(object.clock()));
        let left_out = self.replies.iter().filter(|reply| !object.clock().covers_all(&reply.clock));
        let left_out = left_out.map(|reply| reply.from).collect();
        let replicas = self.attempts.reports(now);
        actions.push(Action::Answer(Answer { met: true, object, counted, replicas, left_out }));
    }

    /// While the ring changes, the copy would have to be in the other layouts too, so there is none.
    fn stable_copy(&self) -> Option<&Object> {
        let GetPlan { quorum, holders, repair_quorums, .. } = &self.plan;
        let holders = holders.filter(|_| !quorum.is_sloppy() && repair_quorums.is_empty())?;
        let is_stable = |copy: &&Object| {
            let included = self.tally_of_replies(|clock| copy.clock().covers_all(clock));
            let holding = self.tally_of_replies(|clock| clock.covers_all(copy.clock()));
            quorum.is_met(included) && holders.is_met(holding)
        };
        self.replies.iter().filter_map(|reply| reply.object.as_ref()).find(is_stable)
    }

    /// Tallies the attempts that count towards the quorum, and whose reply has a clock that `is_match` accepts.
    fn tally_of_replies(&self, is_match: impl Fn(&Clock) -> bool) -> Tally {
        let has_match =
            |attempt: &&Attempt| self.replies.iter().any(|reply| reply.from == attempt.node && is_match(&reply.clock));
        tally(self.counting().filter(has_match))
    }

    fn answer(&mut self, now: Duration, met: bool, actions: &mut Vec<Action>) {
        if self.answered {
            return;
        }
        self.answered = true;
        if !met && self.phase == Phase::Reading {
            // Without a quorum nothing is repaired. The next read that meets its quorum repairs the replicas.
            self.phase = Phase::Done;
        }
        let counts_holders = self.waits_for_repair() && self.plan.quorum.is_met(self.counted());
        let counted = if counts_holders { self.up_to_date() } else { self.counted() };
        let replicas = self.attempts.reports(now);
        let left_out = std::mem::take(&mut self.left_out);
        actions.push(Action::Answer(Answer { met, object: self.merged.clone(), counted, replicas, left_out }));
    }

    /// The attempts that count towards the quorum.
    fn counting(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(|attempt| {
            let counts = |standing| standing == ReplicaState::Complete || fault::is_on(Fault::CountRebuilding);
            let complete = self.replies.iter().any(|r| r.from == attempt.node && counts(r.standing));
            let counts_without = attempt.is_primary() || fault::is_on(Fault::CountFallbackNotFound);
            match attempt.outcome {
                Outcome::Found { .. } => complete,
                Outcome::NotFound => complete && counts_without,
                Outcome::Pending | Outcome::Stored | Outcome::Failed(_) => false,
            }
        })
    }

    fn counted(&self) -> Tally {
        tally(self.counting())
    }

    /// The attempts that count, except those whose repair failed.
    fn useful(&self) -> impl Iterator<Item = &Attempt> {
        self.counting().filter(|attempt| !self.waits_for_repair() || !matches!(attempt.repair, Repair::Failed(_)))
    }

    /// The attempts that count and whose replicas hold the result.
    fn up_to_date(&self) -> Tally {
        tally(self.counting().filter(|attempt| self.is_holder(attempt)))
    }

    /// Whether a quorum of each other layout can still hold the result if `more` nodes are asked. Only a read that
    /// waits for its repair needs these quorums. The nodes left to ask are fallbacks in every layout, so `more` is the
    /// same in each.
    fn can_be_held_in_other_layouts(&self, more: Tally) -> bool {
        let may_hold = |attempt: &&Attempt| {
            let replied = self.replies.iter().find(|r| r.from == attempt.node);
            let keeps_the_key = replied.is_some_and(|r| attempt.is_primary() || !r.clock.is_empty());
            let is_repairable = keeps_the_key && !matches!(attempt.repair, Repair::Failed(_));
            attempt.is_pending() || is_repairable || self.is_holder(attempt)
        };
        let nodes: Vec<NodeId> = self.attempts.iter().filter(may_hold).map(|attempt| attempt.node).collect();
        let is_met = |layout: &LayoutQuorum| layout.quorum.is_met(layout.tally(nodes.iter().copied()) + more);
        !self.waits_for_repair() || self.plan.repair_quorums.iter().all(is_met)
    }

    fn holders(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(|attempt| self.is_holder(attempt))
    }

    fn is_holder(&self, attempt: &Attempt) -> bool {
        let answered_with_all = |r: &Reply| r.from == attempt.node && !self.is_stale(r);
        attempt.repair == Repair::Done || self.replies.iter().any(answered_with_all)
    }
}
