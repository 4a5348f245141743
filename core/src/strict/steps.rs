//! How the steps of [transactions](crate::transaction) change a register.

use bytes::Bytes;

use super::register::sibling;
use super::{Ballot, Outcome, Register, Version};
use crate::cut::{CutId, Mark};
use crate::fault::{self, Fault};
use crate::ids::RequestId;
use crate::object::Sibling;
use crate::transaction::{
    Action, ActionFailure, AttemptId, Decide, FailureReason, Fate, Intent, Obstacle, OpenCommit, Owner, Proposal,
    Reply, Step, Verdict,
};

impl Register {
    /// `ballot` is the ballot under which the state will be proposed, if it changes.
    pub fn take_step(&mut self, step: &Step, ballot: Ballot) -> Reply {
        let reply = match step {
            Step::Prepare { owner, request, action } => {
                self.prepare(owner, *request, action, ballot).after(self.cut_of_key())
            }
            Step::Hold(owner) => match self.prepare(owner, RequestId(0), &Action::default(), ballot) {
                Reply::Prepared(_) => self.value(),
                blocked => blocked,
            },
            Step::Decide(decide) => self.decide(decide),
            Step::Confirm(attempt) if !self.decisions.may_commit(*attempt, &self.moment) => self.abort(*attempt),
            Step::Confirm(_) => self.blocking_intent().map_or_else(|| self.value(), Reply::Blocked),
            Step::Inquire { attempt, key } => Reply::Fate(self.decisions.fate(*attempt, key)),
            Step::Abort { attempt, key } => {
                if self.decisions.fate(*attempt, key).is_none() {
                    self.abort(*attempt);
                }
                Reply::Fate(self.decisions.fate(*attempt, key))
            }
            Step::Resolve { attempt, fate } => self.resolve(*attempt, *fate),
            Step::Close(attempt) => {
                self.has_changed |= self.decisions.close(*attempt);
                Reply::Done
            }
        };
        self.expire();
        reply
    }

    pub fn blocking_intent(&self) -> Option<Obstacle> {
        self.intent.as_ref().map(|intent| Obstacle::Intent(intent.owner.clone()))
    }

    fn prepare(&mut self, owner: &Owner, request: RequestId, action: &Action, ballot: Ballot) -> Reply {
        match &self.intent {
            Some(intent) if intent.owner == *owner => Reply::Prepared(intent.ballot),
            Some(intent) => Reply::Blocked(Obstacle::Intent(intent.owner.clone())),
            None => match self.evaluate(request, action) {
                Ok(None) if fault::is_on(Fault::CheckWithoutIntent) => Reply::Prepared(ballot),
                Ok(write) => {
                    (self.intent, self.has_changed) = (Some(Intent { owner: owner.clone(), ballot, write }), true);
                    Reply::Prepared(ballot)
                }
                Err(reason) => Reply::Failed(reason),
            },
        }
    }

    fn decide(&mut self, decide: &Decide) -> Reply {
        if let Some(reply) = self.decisions.repeat_verdict(decide, &self.moment) {
            self.has_changed = true;
            return reply;
        }
        let mut cut = None;
        let verdict = match &decide.proposal {
            Proposal::Fail(failure) => Verdict::Failed(*failure),
            Proposal::Commit { intents, own } | Proposal::CommitAfter { intents, own, .. }
                if self.decisions.may_commit(decide.attempt, &self.moment) =>
            {
                let lack_of_room = || self.decisions.commit_to_close().cloned().map(Obstacle::Commit);
                if let Some(obstacle) = self.blocking_intent().or_else(lack_of_room) {
                    return Reply::Blocked(obstacle);
                }
                cut = decide.proposal.cut().max(self.cut_of_key());
                let commit = OpenCommit { attempt: decide.attempt, intents: intents.clone(), cut };
                self.commit(commit, decide.claim.request, own.as_ref())
            }
            Proposal::Commit { .. } | Proposal::CommitAfter { .. } | Proposal::Withdraw => {
                return self.abort(decide.attempt);
            }
        };
        self.decisions.add_verdict(decide, verdict, &self.moment);
        self.has_changed = true;
        match (verdict, cut) {
            (Verdict::Committed(_), Some(cut)) => Reply::CommittedAfter(cut),
            _ => Reply::Decided(Ok(verdict)),
        }
    }

    fn commit(&mut self, commit: OpenCommit, request: RequestId, own: Option<&(usize, Action)>) -> Verdict {
        if let Some((position, action)) = own {
            match self.evaluate(request, action) {
                Ok(Some(write)) => self.write_after(commit.cut, write),
                Ok(None) => {}
                Err(reason) => return Verdict::Failed(ActionFailure { action: *position, reason }),
            }
        }
        let verdict = Verdict::Committed(commit.attempt);
        let cut = commit.cut.filter(|_| !fault::is_on(Fault::CommitForgetsCut));
        self.decisions.open(OpenCommit { cut, ..commit });
        verdict
    }

    fn abort(&mut self, attempt: AttemptId) -> Reply {
        self.has_changed = true;
        Reply::Aborted(self.decisions.abort(attempt))
    }

    fn resolve(&mut self, attempt: AttemptId, fate: Fate) -> Reply {
        let intent = self.intent.take_if(|intent| intent.owner.attempt == attempt);
        self.has_changed |= intent.is_some();
        if let Some(write) = intent.and_then(|intent| intent.committed_write(fate)) {
            self.write_after(fate.cut(), write);
        }
        Reply::Done
    }

    /// Applies the write of a transaction. The first write after an open cut keeps the old value.
    fn write_after(&mut self, cut: Option<CutId>, write: Sibling) {
        let old = std::mem::replace(&mut self.current, write);
        let last = self.mark.as_ref().map_or(self.last_closed_cut, |mark| mark.cut);
        if let Some(cut) = cut.filter(|cut| *cut > last) {
            self.mark = Some(Mark { cut, before: Some(old).filter(|old| !old.is_tombstone()) });
        }
    }

    /// A transaction that reads or replaces a value from after a cut is after that cut too (R63).
    fn cut_of_key(&self) -> Option<CutId> {
        self.mark.as_ref().map(|mark| mark.cut).filter(|_| !fault::is_on(Fault::IgnoreMarkOfKey))
    }

    /// What the action would write. None for a check.
    fn evaluate(&self, request: RequestId, action: &Action) -> Result<Option<Sibling>, FailureReason> {
        if !action.precondition.allows(Version::of(&self.current)) {
            return Err(FailureReason::ConditionNotMet);
        }
        match action.change.as_ref().map(|change| self.changed_value(change, &mut Bytes::new())) {
            None => Ok(None),
            Some(Ok((value, _))) => Ok(value.map(|value| sibling(request, value, self.moment.now))),
            Some(Err(Outcome::ConditionNotMet)) => Err(FailureReason::ConditionNotMet),
            Some(Err(Outcome::OutOfBounds)) => Err(FailureReason::OutOfBounds),
            // A transaction has no locks, so the value does not fit an addition or a program.
            Some(Err(_)) => Err(FailureReason::NotANumber),
        }
    }

    fn value(&self) -> Reply {
        Reply::Value(Some(self.current.clone()).filter(|value| !value.is_tombstone()))
    }
}
