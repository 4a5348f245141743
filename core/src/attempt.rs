//! What put and get have in common: which nodes were asked, in which role and when, and which fallbacks are left.

use std::collections::VecDeque;
use std::time::Duration;

use crate::ids::NodeId;
use crate::quorum::Tally;
use crate::report::{Failure, Outcome, Repair, ReplicaReport, Role};

/// A node as the coordinator knows it at the start of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    pub node: NodeId,
    /// Gossip considers the node dead. The node is still asked, and a fallback is asked as well.
    pub believed_down: bool,
    /// The node counts as slow if it has not answered after this time, which is somewhat above its usual latency.
    pub slow_after: Duration,
}

/// One request to one node.
#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    pub node: NodeId,
    pub role: Role,
    hedge: bool,
    /// None for the coordinator's own store: it never counts as slow, and it always answers.
    slow_after: Option<Duration>,
    asked_at: Duration,
    ended_at: Option<Duration>,
    pub outcome: Outcome,
    pub repair: Repair,
    /// A fallback was asked in place of this node.
    replaced: bool,
}

impl Attempt {
    pub fn is_pending(&self) -> bool {
        self.outcome == Outcome::Pending
    }

    /// Whether the attempt has ended and no fallback has replaced it yet.
    pub fn wants_fallback(&self) -> bool {
        !self.is_pending() && !self.replaced
    }

    pub fn is_primary(&self) -> bool {
        self.role == Role::Primary
    }

    /// None while the attempt is pending.
    pub fn ended_at(&self) -> Option<Duration> {
        self.ended_at
    }

    pub fn is_slow(&self, now: Duration) -> bool {
        self.is_pending() && self.slow_at().is_some_and(|at| now >= at)
    }

    fn is_silent(&self, now: Duration, limit: Duration) -> bool {
        self.is_pending() && self.silent_at(limit).is_some_and(|at| now >= at)
    }

    fn slow_at(&self) -> Option<Duration> {
        self.asked_at.checked_add(self.slow_after?)
    }

    /// The time at which the node will have been silent for `limit`.
    fn silent_at(&self, limit: Duration) -> Option<Duration> {
        self.slow_after.and_then(|_| self.asked_at.checked_add(limit))
    }

    /// The primary for which this attempt counts: the node itself, or the primary that it replaces.
    pub fn on_behalf_of(&self) -> NodeId {
        match self.role {
            Role::Primary => self.node,
            Role::Fallback { stands_in_for } => stands_in_for,
        }
    }

    fn report(&self, now: Duration) -> ReplicaReport {
        ReplicaReport {
            node: self.node,
            role: self.role,
            hedge: self.hedge,
            outcome: self.outcome,
            took: self.ended_at.unwrap_or(now).saturating_sub(self.asked_at),
            repair: self.repair,
        }
    }
}

/// All attempts of one request, and the fallbacks that are left.
#[derive(Debug, Clone)]
pub(crate) struct Attempts {
    asked: Vec<Attempt>,
    /// Fallbacks that were not asked yet. Those that gossip considers dead come last.
    unasked: VecDeque<Candidate>,
}

impl Attempts {
    pub fn new(fallbacks: &[Candidate]) -> Attempts {
        let mut attempts = Attempts { asked: Vec::new(), unasked: VecDeque::new() };
        attempts.set_fallbacks(fallbacks.to_vec());
        attempts
    }

    pub fn set_fallbacks(&mut self, mut fallbacks: Vec<Candidate>) {
        fallbacks.sort_by_key(|candidate| candidate.believed_down);
        self.unasked = fallbacks.into();
    }

    pub fn iter(&self) -> impl Iterator<Item = &Attempt> + Clone {
        self.asked.iter()
    }

    /// Asks the coordinator's own store. It always answers in the end, and never counts as slow.
    pub fn ask_own_store(&mut self, node: NodeId, role: Role) {
        self.push(Duration::ZERO, node, role, false, None);
    }

    pub fn ask(&mut self, now: Duration, candidate: Candidate, role: Role, hedge: bool) {
        self.push(now, candidate.node, role, hedge, Some(candidate.slow_after));
    }

    fn push(&mut self, now: Duration, node: NodeId, role: Role, hedge: bool, slow_after: Option<Duration>) {
        self.asked.push(Attempt {
            node,
            role,
            hedge,
            slow_after,
            asked_at: now,
            ended_at: None,
            outcome: Outcome::Pending,
            repair: Repair::NotNeeded,
            replaced: false,
        });
    }

    /// Asks the next fallback in place of `node`. Each node is replaced at most once. Returns the fallback and the
    /// primary that it replaces.
    pub fn replace(&mut self, now: Duration, node: NodeId, hedge: bool) -> Option<(NodeId, NodeId)> {
        let attempt = self.asked.iter_mut().find(|attempt| attempt.node == node && !attempt.replaced)?;
        let fallback = self.unasked.pop_front()?;
        attempt.replaced = true;
        let stands_in_for = attempt.on_behalf_of();
        self.ask(now, fallback, Role::Fallback { stands_in_for }, hedge);
        Some((fallback.node, stands_in_for))
    }

    /// Asks a particular fallback in place of a primary. Returns false if that fallback is not available.
    pub fn ask_fallback(&mut self, now: Duration, node: NodeId, stands_in_for: NodeId) -> bool {
        let Some(index) = self.unasked.iter().position(|candidate| candidate.node == node) else { return false };
        let Some(candidate) = self.unasked.remove(index) else { return false };
        self.ask(now, candidate, Role::Fallback { stands_in_for }, false);
        true
    }

    pub fn slow(&self, now: Duration) -> Vec<NodeId> {
        self.asked.iter().filter(|a| a.is_slow(now) && !a.replaced).map(|a| a.node).collect()
    }

    pub fn pending_longer_than(&self, now: Duration, limit: Duration) -> Vec<NodeId> {
        self.asked.iter().filter(|a| a.is_silent(now, limit)).map(|a| a.node).collect()
    }

    /// Records the outcome of an attempt. Returns false if the node was not asked or the attempt has already ended. An
    /// answer that comes after [`Failure::NoAnswer`] still counts.
    pub fn end(&mut self, now: Duration, node: NodeId, outcome: Outcome) -> bool {
        let Some(attempt) = self.find_mut(node) else { return false };
        let open = attempt.is_pending() || attempt.outcome == Outcome::Failed(Failure::NoAnswer);
        if open {
            attempt.outcome = outcome;
            attempt.ended_at = Some(now);
        }
        open
    }

    pub fn set_repair(&mut self, node: NodeId, repair: Repair) {
        if let Some(attempt) = self.find_mut(node) {
            attempt.repair = repair;
        }
    }

    pub fn any_pending(&self) -> bool {
        self.asked.iter().any(Attempt::is_pending)
    }

    pub fn pending(&self) -> Tally {
        tally(self.asked.iter().filter(|attempt| attempt.is_pending()))
    }

    pub fn limit_fallbacks(&mut self, limit: usize) {
        self.unasked.truncate(limit);
    }

    /// The fallbacks that were not asked yet.
    pub fn unasked_tally(&self) -> Tally {
        Tally { primaries: 0, fallbacks: self.unasked.len() }
    }

    /// The nodes that may still answer or be asked.
    pub fn within_reach(&self) -> impl Iterator<Item = NodeId> + Clone {
        let pending = self.asked.iter().filter(|attempt| attempt.is_pending()).map(|attempt| attempt.node);
        pending.chain(self.unasked.iter().map(|candidate| candidate.node))
    }

    /// The next time at which an attempt becomes slow or has been silent for `limit`. Times up to `last_step` were
    /// already handled and are skipped. The result may lie in the past.
    pub fn next_wake(&self, last_step: Duration, limit: Duration) -> Option<Duration> {
        let pending = self.asked.iter().filter(|a| a.is_pending());
        pending.flat_map(|a| [a.slow_at(), a.silent_at(limit)]).flatten().filter(|at| *at > last_step).min()
    }

    pub fn reports(&self, now: Duration) -> Vec<ReplicaReport> {
        self.asked.iter().map(|attempt| attempt.report(now)).collect()
    }

    fn find_mut(&mut self, node: NodeId) -> Option<&mut Attempt> {
        self.asked.iter_mut().find(|attempt| attempt.node == node)
    }
}

/// Counts attempts by role.
pub(crate) fn tally<'a>(attempts: impl Iterator<Item = &'a Attempt>) -> Tally {
    attempts.fold(Tally::default(), |mut tally, attempt| {
        if attempt.is_primary() {
            tally.primaries += 1
        } else {
            tally.fallbacks += 1
        }
        tally
    })
}
