//! The put machine replicates a client's write until it can be acknowledged (Dynamo, sections 4.5 and 4.6).
//!
//! A write does not start if the coordinator knows that too few primaries are up ([`PutPlan::shortage`]).
//!
//! 1. The coordinator applies the write to its own copy and syncs it ([`Action::Coordinate`]).
//! 2. It sends the merged object to all other primaries at once ([`Action::Store`]). The object is sent during the
//!    coordinator's sync if the store allows that ([`Event::Minted`]), and otherwise after the sync. Primaries that
//!    gossip considers dead are included: gossip can be wrong, and a connection to a dead node fails quickly.
//! 3. If a primary is considered dead, fails or is slow, the next fallback stores the object with a hint for this
//!    primary. Each node is asked once.
//! 4. The client gets its answer ([`Action::Answer`]) when the write quorum is met. While the ring changes, the quorum
//!    has to be met in each layout that receives writes. Until the deadline the answer also waits for the coordinator's
//!    sync, because the client's next read goes to the coordinator first. A [conditional write](crate::condition) also
//!    needs the verdicts of a majority of the primaries.
//! 5. If the quorum becomes impossible, or the deadline passes, the result is [`Verdict::Unknown`], because the copies
//!    that exist may survive. Even if the quorum is impossible, the machine first waits for nodes that are not yet
//!    slow, so that the answer can say how many copies there are.
//! 6. After the answer the machine continues until every attempt has ended, so a hint is also stored for a primary that
//!    fails late. For a slow primary, a hint is stored only after `give_up_after`, and only if no other node has stored
//!    the write in its place. After the deadline a fallback that fails is not replaced, because in a ring with many
//!    dead nodes this could take a long time.

use std::time::Duration;

use crate::attempt::{Attempt, Attempts};
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::preference::LayoutQuorum;
use crate::quorum::{Quorum, Tally};
use crate::report::{Failure, Outcome, Refusal, ReplicaReport, Role};

pub use crate::attempt::Candidate;

/// What the coordinator knows at the start of a write. All durations count from that start.
#[derive(Debug, Clone)]
pub struct PutPlan {
    pub coordinator: NodeId,
    /// The primaries in all layouts that receive writes, in order of preference. Includes the coordinator if it is a
    /// primary.
    pub primaries: Vec<Candidate>,
    /// The fallbacks in order of preference. Includes the coordinator if it is a fallback.
    pub fallbacks: Vec<Candidate>,
    /// One quorum for each layout that receives writes. There are several only while the ring changes (R16).
    pub quorums: Vec<LayoutQuorum>,
    /// The majority of the primaries that must find a conditional write unopposed (R65). These are the primaries of the
    /// layout that reads use, because a joining primary may lack a rival.
    pub judges: Option<LayoutQuorum>,
    pub deadline: Duration,
    /// A node that is silent for this long has failed.
    pub give_up_after: Duration,
}

/// Too few primaries are up for a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    pub needed: usize,
    pub up: usize,
    pub down: Vec<NodeId>,
}

impl PutPlan {
    /// Why the write cannot reach its quorum. Gossip can be wrong, so `is_down` has to confirm each primary that is
    /// believed to be down.
    pub fn shortage(&self, is_down: impl Fn(NodeId) -> bool) -> Option<Shortage> {
        let doubtful = self.primaries.iter().filter(|primary| primary.believed_down).map(|primary| primary.node);
        let all_down: Vec<NodeId> = doubtful.filter(|node| is_down(*node)).collect();
        let shortage_in = |layout: &LayoutQuorum| {
            let down: Vec<NodeId> = all_down.iter().copied().filter(|node| layout.primaries.contains(node)).collect();
            let up = layout.primaries.len() - down.len();
            let needed = layout.quorum.primaries();
            (up < needed).then_some(Shortage { needed, up, down })
        };
        self.quorums.iter().find_map(shortage_in).filter(|_| !fault::is_on(Fault::WriteWithoutPrimaries))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The coordinator's own copy is durable.
    Coordinated,
    /// The coordinator's own store refused the write.
    NotCoordinated(Refusal),
    /// The object is durable on this node.
    Stored { by: NodeId },
    /// The node has not stored the object. If the node is the coordinator, its store cannot tell whether the write is
    /// durable, for example after a failed sync (R13).
    Failed { by: NodeId, failure: Failure },
    /// Time has passed.
    Tick,
    /// The merged object may be sent, although the coordinator has not synced it yet.
    Minted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Apply the write to the coordinator's own copy.
    Coordinate,
    /// Send the merged object. A fallback keeps a hint for the primary that it replaces.
    Store { to: NodeId, role: Role },
    /// Answer the client. Happens exactly once.
    Answer(Answer),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The quorum has the write.
    Acknowledged,
    /// The quorum is not met, and some replicas may have the write.
    Unknown,
    /// The conditional write is stored, but too many primaries have seen a rival.
    Opposed,
    /// No replica has the write.
    NothingDone(Refusal),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub verdict: Verdict,
    /// The first quorum that is not met. If all are met, the first quorum.
    pub quorum: Quorum,
    /// The nodes on which the write is durable, counted by their role in the layout of `quorum`.
    pub acknowledged: Tally,
    pub replicas: Vec<ReplicaReport>,
}

#[derive(Debug, Clone)]
pub struct PutMachine {
    plan: PutPlan,
    attempts: Attempts,
    /// The primaries that have found a conditional write unopposed.
    supporters: Vec<NodeId>,
    is_opposed: bool,
    /// The object has left the coordinator.
    is_sent: bool,
    answered: bool,
    last_step: Duration,
}

impl PutMachine {
    pub fn start(mut plan: PutPlan) -> (PutMachine, Vec<Action>) {
        let (mut attempts, fallbacks) = (Attempts::new(&[]), std::mem::take(&mut plan.fallbacks));
        attempts.ask_own_store(plan.coordinator, own_role(&plan));
        let mut put = PutMachine {
            plan,
            attempts,
            supporters: Vec::new(),
            is_opposed: false,
            is_sent: false,
            answered: false,
            last_step: Duration::ZERO,
        };
        put.set_fallbacks(fallbacks);
        (put, vec![Action::Coordinate])
    }

    /// Whether this step may need the fallbacks. A healthy write never needs them, and listing them is expensive in a
    /// large cluster. So a caller may start without fallbacks, and set them before the first step that needs them.
    pub fn may_need_fallbacks(&self, now: Duration, event: &Event) -> bool {
        let is_doubtful = |primary: &Candidate| primary.believed_down || now >= primary.slow_after;
        let is_success = matches!(event, Event::Minted | Event::Coordinated | Event::Stored { .. });
        !is_success || now >= self.plan.give_up_after || self.plan.primaries.iter().any(is_doubtful)
    }

    /// Replaces [`PutPlan::fallbacks`]. No fallback may have been asked yet.
    pub fn set_fallbacks(&mut self, mut fallbacks: Vec<Candidate>) {
        fallbacks.retain(|candidate| candidate.node != self.plan.coordinator);
        self.attempts.set_fallbacks(fallbacks);
    }

    /// Records a node's verdict on a conditional write. Call this before the event that says that the node has stored the
    /// write.
    pub fn note_verdict(&mut self, by: NodeId, is_unopposed: bool) {
        if is_unopposed {
            self.supporters.push(by);
        } else {
            self.is_opposed = true;
        }
    }

    /// Handles an event at time `now` and returns what the caller has to do.
    pub fn step(&mut self, now: Duration, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        self.last_step = now;
        match event {
            Event::Minted => {
                if self.is_own_copy_pending() {
                    self.send_to_primaries(now, &mut actions);
                }
            }
            Event::Coordinated => {
                if self.attempts.end(now, self.plan.coordinator, Outcome::Stored) {
                    self.send_to_primaries(now, &mut actions);
                }
            }
            Event::NotCoordinated(refusal) if self.is_sent => {
                self.fail(now, self.plan.coordinator, Failure::Refused(refusal), &mut actions);
            }
            Event::NotCoordinated(refusal) => {
                if self.attempts.end(now, self.plan.coordinator, Outcome::Failed(Failure::Refused(refusal))) {
                    self.answer(now, Verdict::NothingDone(refusal), &mut actions);
                }
            }
            Event::Stored { by } => {
                self.attempts.end(now, by, Outcome::Stored);
            }
            Event::Failed { by, failure } if by == self.plan.coordinator && !self.is_sent => {
                // The write may or may not be durable (R13), and there is no merged object to send.
                if self.attempts.end(now, by, Outcome::Failed(failure)) {
                    self.answer(now, Verdict::Unknown, &mut actions);
                }
            }
            Event::Failed { by, failure } => self.fail(now, by, failure, &mut actions),
            Event::Tick => {}
        }
        self.answer_if_decided(now, &mut actions);
        // Check at every step, because another event may arrive instead of the tick that was due.
        self.check_delays(now, &mut actions);
        self.answer_if_decided(now, &mut actions);
        actions
    }

    /// When the machine needs its next [`Event::Tick`], unless another event comes first. The time may lie in the past.
    pub fn next_wake(&self, now: Duration) -> Option<Duration> {
        let attempts = self.attempts.next_wake(now.min(self.last_step), self.plan.give_up_after);
        let deadline = (!self.answered).then_some(self.plan.deadline);
        attempts.into_iter().chain(deadline).min()
    }

    /// The client has its answer, and every attempt has ended.
    pub fn is_done(&self) -> bool {
        self.answered && !self.attempts.any_pending()
    }

    fn is_own_copy_pending(&self) -> bool {
        self.attempts.iter().any(|attempt| attempt.node == self.plan.coordinator && attempt.is_pending())
    }

    fn send_to_primaries(&mut self, now: Duration, actions: &mut Vec<Action>) {
        if std::mem::replace(&mut self.is_sent, true) {
            return;
        }
        for primary in self.plan.primaries.clone() {
            if primary.node == self.plan.coordinator {
                continue;
            }
            self.attempts.ask(now, primary, Role::Primary, false);
            actions.push(Action::Store { to: primary.node, role: Role::Primary });
            if primary.believed_down {
                self.ask_fallback_for(now, primary.node, false, actions);
            }
        }
    }

    fn fail(&mut self, now: Duration, node: NodeId, failure: Failure, actions: &mut Vec<Action>) {
        if self.attempts.end(now, node, Outcome::Failed(failure)) {
            self.ask_fallback_for(now, node, false, actions);
        }
    }

    fn check_delays(&mut self, now: Duration, actions: &mut Vec<Action>) {
        for node in self.attempts.pending_longer_than(now, self.plan.give_up_after) {
            self.fail(now, node, Failure::NoAnswer, actions);
        }
        if !self.answered {
            for node in self.attempts.slow(now) {
                self.ask_fallback_for(now, node, true, actions);
            }
        }
    }

    fn ask_fallback_for(&mut self, now: Duration, node: NodeId, hedge: bool, actions: &mut Vec<Action>) {
        let is_superfluous = self.answered && self.is_stored_for_same_primary(node);
        let is_too_late = now >= self.plan.deadline && self.has_fallback(node);
        if is_superfluous || is_too_late || self.coordinator_is_fallback_for(node) {
            return;
        }
        if let Some((to, stands_in_for)) = self.attempts.replace(now, node, hedge) {
            actions.push(Action::Store { to, role: Role::Fallback { stands_in_for } });
        }
    }

    /// Whether the write is stored for the primary on whose behalf `node` was asked, either by that primary or by a
    /// fallback.
    fn is_stored_for_same_primary(&self, node: NodeId) -> bool {
        self.attempts_for_same_primary(node).any(|attempt| attempt.outcome == Outcome::Stored)
    }

    /// Whether a fallback was asked in place of the primary on whose behalf `node` was asked.
    fn has_fallback(&self, node: NodeId) -> bool {
        self.attempts_for_same_primary(node).any(|attempt| !attempt.is_primary())
    }

    fn attempts_for_same_primary(&self, node: NodeId) -> impl Iterator<Item = &Attempt> {
        let primary = self.attempts.iter().find(|attempt| attempt.node == node).map(Attempt::on_behalf_of);
        self.attempts.iter().filter(move |attempt| Some(attempt.on_behalf_of()) == primary)
    }

    /// A coordinator that is not a primary holds the hint for the first primary itself.
    fn coordinator_is_fallback_for(&self, primary: NodeId) -> bool {
        own_role(&self.plan) == Role::Fallback { stands_in_for: primary }
    }

    fn answer_if_decided(&mut self, now: Duration, actions: &mut Vec<Action>) {
        if self.answered || (self.is_own_copy_pending() && now < self.plan.deadline) {
            return;
        }
        let is_possible = || {
            self.is_met_by(self.stored().chain(self.attempts.within_reach()))
                && self.is_supported_with(self.attempts.within_reach())
        };
        let is_worth_waiting = || self.attempts.iter().any(|a| a.is_pending() && !a.is_slow(now)) || is_possible();
        let one_is_enough = fault::is_on(Fault::AcknowledgeByOne) && self.stored().next().is_some();
        if one_is_enough || (self.is_met_by(self.stored()) && self.is_supported_with(std::iter::empty())) {
            self.answer(now, Verdict::Acknowledged, actions);
        } else if now >= self.plan.deadline || !is_worth_waiting() {
            // Only a write that has its quorum is certain to stay.
            let has_lost = self.is_opposed && self.is_met_by(self.stored());
            self.answer(now, if has_lost { Verdict::Opposed } else { Verdict::Unknown }, actions);
        }
    }

    /// Whether a conditional write has its majority, if these `further` nodes find it unopposed too.
    fn is_supported_with(&self, further: impl Iterator<Item = NodeId>) -> bool {
        let supporters = self.supporters.iter().copied().chain(further);
        self.plan.judges.as_ref().is_none_or(|judges| judges.is_met(supporters)) || fault::is_on(Fault::IgnoreVerdicts)
    }

    fn is_met_by(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> bool {
        self.first_unmet_by(nodes).is_none()
    }

    fn first_unmet_by(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> Option<&LayoutQuorum> {
        self.plan.quorums.iter().find(|layout| !layout.quorum.is_met(self.tally(layout, nodes.clone())))
    }

    fn tally(&self, layout: &LayoutQuorum, nodes: impl Iterator<Item = NodeId>) -> Tally {
        let tally = layout.tally(nodes);
        if fault::is_on(Fault::FallbackCountsAsPrimary) {
            return Tally { primaries: tally.primaries + tally.fallbacks, fallbacks: 0 };
        }
        tally
    }

    fn answer(&mut self, now: Duration, verdict: Verdict, actions: &mut Vec<Action>) {
        if self.answered {
            return;
        }
        self.answered = true;
        let replicas = self.attempts.reports(now);
        let reported = self.first_unmet_by(self.stored()).or(self.plan.quorums.first());
        let layout = reported.expect("at least one layout is written");
        let mut quorum = layout.quorum;
        let mut acknowledged = self.tally(layout, self.stored());
        // A primary that is rebuilding stores a conditional write, but gives no verdict.
        if let Some(judges) =
            self.plan.judges.as_ref().filter(|_| verdict == Verdict::Unknown && quorum.is_met(acknowledged))
        {
            quorum = judges.quorum;
            acknowledged = judges.tally(self.supporters.iter().copied());
        }
        actions.push(Action::Answer(Answer { verdict, quorum, acknowledged, replicas }));
    }

    fn stored(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.attempts.iter().filter(|attempt| attempt.outcome == Outcome::Stored).map(|attempt| attempt.node)
    }
}

fn own_role(plan: &PutPlan) -> Role {
    let is_primary = plan.primaries.iter().any(|primary| primary.node == plan.coordinator);
    match plan.primaries.first() {
        Some(first) if !is_primary => Role::Fallback { stands_in_for: first.node },
        _ => Role::Primary,
    }
}
