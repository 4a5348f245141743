//! The coordinator of a transaction.
//!
//! The first attempt prepares its keys in parallel, and these prepares wait for no other transaction. After a conflict,
//! the coordinator releases these keys. Later attempts prepare one key after the other, in the order of the keys, and
//! wait at each key. The home comes last in that order, so waiting attempts cannot form a cycle. A read, or a
//! transaction with only one key to prepare, already waits in its first attempt.
//!
//! With distant primaries, one key after the other takes too long. So later attempts prepare in *stretches*. The keys
//! of a stretch are prepared in parallel, and a stretch ends at a key that has blocked the transaction before. A small
//! transaction waits only at the end of a stretch, so it holds no later key while it waits. Each of its conflicts adds
//! all blocked keys as ends, so it has at most one conflict for each key.
//!
//! A *large* transaction would have too many stretches. So each of its conflicts adds only the first blocked key as an end,
//! and its later attempts also wait inside a stretch. Those waits could form a cycle, so a prepare inside a stretch is not
//! repeated after it is answered as blocked.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::request::Part;
use super::{
    ActionFailure, AttemptId, Call, Cleanup, Decide, Fate, InvalidTransaction, Obstacle, OpenCommit, Owner, Proposal,
    Reply, Step, Transaction, Verdict,
};
use crate::cut::CutId;
use crate::fault::{self, Fault};
use crate::ids::{NodeId, RequestId};
use crate::name::ObjectKey;
use crate::object::{Object, Sibling};
use crate::strict::{Attempt, Ballot, Claim, ClaimRefused, Register};
use crate::wall::WallTime;

/// A coordinator gives up once its calls have failed this often. Each call has already tried all proposers.
const MAX_FAILURES: usize = 2;
/// With distant primaries, a transaction with more prepares than this is large.
const MAX_SMALL: usize = 8;

/// Send the [calls](Coordination::calls) in parallel, and pass their replies to [`Coordination::advance`]. The
/// coordination retries without a limit, so [give up](Coordination::give_up) at the request's deadline.
#[derive(Debug, Clone)]
pub struct Coordination {
    transaction: Arc<Transaction>,
    /// None for a read.
    claim: Option<Claim>,
    /// See [`Transaction::last_restore`].
    last_restore: Option<WallTime>,
    node: NodeId,
    attempt: AttemptId,
    /// Whether an earlier call may have committed this attempt, or may still commit it.
    is_in_doubt: bool,
    is_in_order: bool,
    /// The places of the keys that have blocked an attempt. None unless the coordinator prepares in stretches.
    stretch_ends: Option<BTreeSet<usize>>,
    /// The replies to this attempt's prepares, in the order of the keys.
    prepares: Vec<Option<Reply>>,
    phase: Phase,
}

#[derive(Debug, Clone)]
enum Phase {
    Preparing,
    /// Once a commit was sent, only the home's reply allows the coordinator to discard intents (R43).
    Deciding(Box<Decide>),
    Confirming,
    /// The next attempt needs an id above this id.
    Releasing(AttemptId),
}

#[derive(Debug, Clone)]
pub struct Ending {
    pub answer: Answer,
    /// The client need not wait for this work.
    pub cleanup: Option<Cleanup>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// `repeated` says that another coordinator has committed the request.
    Committed {
        repeated: bool,
    },
    /// Another coordinator has committed the request, but a later restore may have undone its writes.
    CommittedBeforeRestore,
    /// No attempt of the request has committed, and none ever will.
    Failed(ActionFailure),
    /// The values of a read, in the client's order.
    Values(Vec<Option<Sibling>>),
    /// A transaction with other actions has used the name.
    NameInUse {
        has_committed: bool,
    },
    Refused(ClaimRefused),
    /// This coordinator has given up, and has committed nothing.
    NothingDone,
    /// This coordinator has given up, and its commit may still take effect.
    Unknown,
}

impl Answer {
    /// None unless the home's reply has a verdict. See [`Transaction::last_restore`].
    pub fn of_earlier_request(reply: &Reply, last_restore: Option<WallTime>) -> Option<Answer> {
        if let Reply::NameInUse(verdict) = reply {
            return Some(Answer::NameInUse { has_committed: matches!(verdict, Verdict::Committed(_)) });
        }
        let Reply::Decided(Ok(verdict)) = reply else { return None };
        Some(match verdict {
            Verdict::Committed(attempt) => Answer::of_earlier_commit(*attempt, last_restore),
            Verdict::Failed(failure) => Answer::Failed(*failure),
        })
    }

    fn of_earlier_commit(attempt: AttemptId, last_restore: Option<WallTime>) -> Answer {
        if Some(attempt.date) <= last_restore || attempt.nonce == AttemptId::RESTORED {
            Answer::CommittedBeforeRestore
        } else {
            Answer::Committed { repeated: true }
        }
    }
}

impl Coordination {
    /// `sent_as` says whether the client has sent the request before. `first` has the current time and a random nonce.
    pub fn write(
        transaction: Transaction,
        request: RequestId,
        sent_as: Attempt,
        node: NodeId,
        first: AttemptId,
    ) -> Coordination {
        let date = request.date().unwrap_or(first.date);
        let claim = Claim { request, date, attempt: sent_as, digest: transaction.digest() };
        Coordination::new(transaction, Some(claim), node, first)
    }

    /// Reads keys at one instant, while intents keep writers out. Try a [`super::Snapshot`] first, which writes nothing.
    ///
    /// # Errors
    /// [`InvalidTransaction`].
    pub fn read(keys: Vec<ObjectKey>, node: NodeId, first: AttemptId) -> Result<Coordination, InvalidTransaction> {
        let transaction = Transaction::of_reads(keys)?;
        Ok(Coordination::new(transaction, None, node, first))
    }

    /// Prepares in stretches after a conflict. Use this if the primaries are distant.
    ///
    /// A repeated request first waits at the first key. Its earlier copy may still be running, and would otherwise lose
    /// all keys that it has not reached yet.
    #[must_use]
    pub fn in_stretches(self) -> Coordination {
        let is_repeated = self.claim.is_some_and(|claim| claim.attempt >= Attempt::Retry);
        let stretch_ends = Some(is_repeated.then_some(0).into_iter().collect());
        Coordination { stretch_ends, is_in_order: self.is_in_order || is_repeated, ..self }
    }

    /// Doubts the commits of earlier requests up to the time of [`Transaction::last_restore`].
    #[must_use]
    pub fn after_restore(self, last_restore: Option<WallTime>) -> Coordination {
        Coordination { last_restore, ..self }
    }

    pub fn home(&self) -> &ObjectKey {
        self.transaction.home()
    }

    pub fn is_named(&self) -> bool {
        self.transaction.is_named()
    }

    pub fn attempt(&self) -> AttemptId {
        self.attempt
    }

    /// Whether the outcome would be unknown if the coordinator gave up before its next calls.
    pub fn is_in_doubt(&self) -> bool {
        self.is_in_doubt && self.proposes_commit()
    }

    /// The [other home](Transaction::other_home), if it has to be read before the next calls. Pass its chosen state to
    /// [`Coordination::after_other_home`].
    ///
    /// That read follows the prepares. An attempt commits only while it holds all keys (R43), so the read finds each
    /// commit of a repetition, and no repetition can commit before this attempt has ended.
    pub fn home_to_read(&self) -> Option<&ObjectKey> {
        self.transaction.other_home().filter(|_| matches!(self.phase, Phase::Deciding(_)) && !self.is_in_doubt)
    }

    /// Returns none if the other home has no verdict, so that the coordination continues.
    pub fn after_other_home(&self, other_home: &Object, now: WallTime) -> Option<Ending> {
        let verdict = Register::unexpired_verdict(other_home, self.claim?.digest, now)?;
        Answer::of_earlier_request(&verdict, self.last_restore).map(|answer| self.end(answer))
    }

    /// The calls to send next. The list is never empty. Only its last call may be repeated while it is blocked.
    pub fn calls(&self) -> Vec<Call> {
        let at_home = |step| vec![Call { key: self.transaction.home().clone(), step, may_wait: true }];
        match &self.phase {
            Phase::Preparing => {
                let (parts, first) = (self.transaction.other_parts(), self.prepares.len());
                let last = match (self.is_in_order, &self.stretch_ends) {
                    (false, _) => parts.len() - 1,
                    (true, None) => first,
                    (true, Some(ends)) => ends.range(first..).next().map_or(parts.len() - 1, |end| *end),
                };
                let may_wait = |at| self.is_in_order && (at == last || self.is_large());
                (first..=last).map(|at| self.prepare(&parts[at], may_wait(at))).collect()
            }
            Phase::Deciding(decide) => at_home(Step::Decide(decide.clone())),
            Phase::Confirming => at_home(Step::Confirm(self.attempt)),
            Phase::Releasing(_) => self.release().iter().flat_map(Cleanup::calls).collect(),
        }
    }

    /// What these replies to the current calls report as blocked, with the keys.
    pub fn obstacles_in(&self, replies: &[Option<Reply>]) -> Vec<(ObjectKey, Obstacle)> {
        let obstacles = self.calls().into_iter().zip(replies).filter_map(|(call, reply)| {
            let Some(Reply::Blocked(obstacle)) = reply else { return None };
            Some((call.key, obstacle.clone()))
        });
        obstacles.collect()
    }

    /// Takes a reply for each call, or none for a call that has failed. Returns none if there are further calls.
    pub fn advance(&mut self, mut replies: Vec<Option<Reply>>, now: WallTime) -> Option<Ending> {
        self.is_in_doubt = self.proposes_commit();
        match &mut self.phase {
            Phase::Preparing => {
                self.prepares.append(&mut replies);
                if let Some(failure) = self.failure().filter(|_| fault::is_on(Fault::FailWithoutVerdict)) {
                    return Some(self.end(Answer::Failed(failure)));
                }
                self.continue_after_prepares(now);
            }
            Phase::Deciding(decide) => match replies.pop().flatten() {
                Some(Reply::Decided(verdict)) => return Some(self.end_with_verdict(verdict)),
                Some(Reply::CommittedAfter(cut)) => return Some(self.end_with_commit(Some(cut))),
                Some(Reply::NameInUse(verdict)) => {
                    return Some(
                        self.end(Answer::NameInUse { has_committed: matches!(verdict, Verdict::Committed(_)) }),
                    );
                }
                Some(Reply::Aborted(up_to)) => self.abandon_attempt(up_to, now),
                // A delayed copy of the blocked step could still commit, or may have committed since.
                Some(Reply::Blocked(_)) if !fault::is_on(Fault::ReleaseWithoutAbort) => {
                    decide.proposal = Proposal::Withdraw;
                    decide.claim.attempt = decide.claim.attempt.max(Attempt::Retry);
                }
                Some(Reply::Blocked(_)) => self.abandon_attempt(self.attempt, now),
                Some(_) | None => decide.claim.attempt = decide.claim.attempt.max(Attempt::Retry),
            },
            Phase::Confirming => match replies.pop().flatten() {
                Some(Reply::Value(of_home)) => return Some(self.end(Answer::Values(self.values(of_home)))),
                Some(Reply::Aborted(up_to)) => self.abandon_attempt(up_to, now),
                Some(_) | None => self.abandon_attempt(self.attempt, now),
            },
            &mut Phase::Releasing(above) => self.begin_attempt(above, now),
        }
        None
    }

    /// Decides whether to give up, after one of the current calls has failed. `failures` includes this failure, and
    /// `is_unknown` says whether the failed call may have taken effect.
    pub fn after_failure(&self, failures: usize, is_unknown: bool) -> Option<Ending> {
        if self.calls().len() == 1 && !is_unknown {
            return Some(self.clone().give_up_unsent());
        }
        (failures >= MAX_FAILURES).then(|| self.clone().give_up())
    }

    /// Ends the coordination early. Its current calls may have been sent.
    pub fn give_up(mut self) -> Ending {
        match &self.phase {
            Phase::Deciding(_) if self.proposes_commit() => Ending { answer: Answer::Unknown, cleanup: None },
            Phase::Preparing => {
                self.prepares.extend(vec![None; self.calls().len()]);
                self.end(Answer::NothingDone)
            }
            Phase::Deciding(_) | Phase::Confirming | Phase::Releasing(_) => self.end(Answer::NothingDone),
        }
    }

    /// Ends the coordination early, if its current calls were not sent or have certainly done nothing. So a home that
    /// is known to be down does not block the other keys.
    pub fn give_up_unsent(self) -> Ending {
        if self.is_in_doubt() { self.give_up() } else { self.end(Answer::NothingDone) }
    }

    /// The call that asks for the verdict of an earlier request with this name or id. Send it after [`Answer::NothingDone`],
    /// and pass the reply to [`Answer::of_earlier_request`]. So a client can learn its outcome even if no key can be prepared.
    pub fn question_for_home(&self) -> Option<Call> {
        self.claim.filter(|claim| claim.attempt >= Attempt::Retry || self.transaction.name.is_some())?;
        Coordination { phase: self.at_home(Proposal::Withdraw), ..self.clone() }.calls().pop()
    }

    fn is_large(&self) -> bool {
        self.stretch_ends.is_some() && self.transaction.other_parts().len() > MAX_SMALL
    }

    fn proposes_commit(&self) -> bool {
        matches!(&self.phase, Phase::Deciding(decide) if !matches!(decide.proposal, Proposal::Fail(_)))
    }

    fn new(transaction: Transaction, claim: Option<Claim>, node: NodeId, attempt: AttemptId) -> Coordination {
        // A read gets here only after it has conflicted with writers.
        let is_in_order = claim.is_none() || transaction.other_parts().len() == 1;
        let transaction = Arc::new(transaction);
        let mut new = Coordination {
            transaction,
            claim,
            last_restore: None,
            node,
            attempt,
            is_in_doubt: false,
            is_in_order,
            stretch_ends: None,
            prepares: Vec::new(),
            phase: Phase::Preparing,
        };
        new.continue_after_prepares(attempt.date);
        new
    }

    fn prepare(&self, Part { key, action, .. }: &Part, may_wait: bool) -> Call {
        let step = match self.claim {
            Some(claim) => Step::Prepare { owner: self.owner(), request: claim.request, action: action.clone() },
            None => Step::Hold(self.owner()),
        };
        Call { key: key.clone(), step, may_wait }
    }

    fn continue_after_prepares(&mut self, now: WallTime) {
        if let Some(failure) = self.failure() {
            // The commit of another attempt may have caused the failure, so the home decides the verdict (R46).
            self.phase = self.at_home(Proposal::Fail(failure));
        } else if !self.prepares.iter().all(holds_intent) {
            self.abandon_attempt(self.attempt, now);
        } else if self.prepares.len() == self.transaction.other_parts().len() {
            let own = self.transaction.home_part().map(|part| (part.position, part.action.clone()));
            let intents = self.writing_intents();
            let cut = self.prepares.iter().flatten().filter_map(|reply| reply.as_prepared()?.1).max();
            self.phase = self.at_home(match cut {
                Some(cut) => Proposal::CommitAfter { intents, own, cut },
                None => Proposal::Commit { intents, own },
            });
        }
    }

    fn at_home(&self, proposal: Proposal) -> Phase {
        let is_failure = matches!(proposal, Proposal::Fail(_));
        let name = self.transaction.name.as_ref().filter(|name| name.binds_failures || !is_failure);
        let name_holds_for = name.map(|name| name.holds_for);
        self.claim.map_or(Phase::Confirming, |claim| {
            Phase::Deciding(Box::new(Decide { attempt: self.attempt, claim, name_holds_for, proposal }))
        })
    }

    fn abandon_attempt(&mut self, above: AttemptId, now: WallTime) {
        match self.release() {
            Some(_) => self.phase = Phase::Releasing(above),
            None => self.begin_attempt(above, now),
        }
    }

    fn begin_attempt(&mut self, above: AttemptId, now: WallTime) {
        self.attempt.date = now.max(WallTime(above.date.0 + 1));
        self.is_in_doubt = false;
        let new_ends = if self.is_large() { 1 } else { MAX_SMALL };
        if let Some(ends) = &mut self.stretch_ends {
            let blocked = self.prepares.iter().enumerate().filter(|(_, reply)| !holds_intent(reply));
            ends.extend(blocked.map(|(at, _)| at).take(new_ends));
        }
        (self.is_in_order, self.prepares, self.phase) = (true, Vec::new(), Phase::Preparing);
        self.continue_after_prepares(now);
    }

    fn end_with_verdict(&self, verdict: Result<Verdict, ClaimRefused>) -> Ending {
        match verdict {
            Ok(Verdict::Committed(attempt)) if attempt == self.attempt => self.end_with_commit(None),
            Ok(Verdict::Committed(attempt)) => self.end(Answer::of_earlier_commit(attempt, self.last_restore)),
            Ok(Verdict::Failed(failure)) => self.end(Answer::Failed(failure)),
            Err(refused) => self.end(Answer::Refused(refused)),
        }
    }

    fn end_with_commit(&self, cut: Option<CutId>) -> Ending {
        let commit = OpenCommit { attempt: self.attempt, intents: self.writing_intents(), cut };
        Ending { answer: Answer::Committed { repeated: false }, cleanup: self.resolve(|key| commit.fate_of(key)) }
    }

    fn end(&self, answer: Answer) -> Ending {
        Ending { answer, cleanup: self.release() }
    }

    fn release(&self) -> Option<Cleanup> {
        self.resolve(|_| Fate::Discard)
    }

    /// None if no key may have an intent.
    fn resolve(&self, fate_of: impl Fn(&ObjectKey) -> Fate) -> Option<Cleanup> {
        let held = self.asked().filter(|(_, reply)| !matches!(reply, Some(Reply::Failed(_) | Reply::Blocked(_))));
        let fates: Vec<_> = held.map(|(part, _)| (part.key.clone(), fate_of(&part.key))).collect();
        (!fates.is_empty()).then(|| Cleanup::of_attempt(self.attempt, self.transaction.home().clone(), fates))
    }

    fn failure(&self) -> Option<ActionFailure> {
        let failures = self.asked().filter_map(|(part, reply)| {
            let Some(Reply::Failed(reason)) = reply else { return None };
            Some(ActionFailure { action: part.position, reason: *reason })
        });
        failures.min_by_key(|failure| failure.action)
    }

    fn writing_intents(&self) -> Vec<(ObjectKey, Ballot)> {
        let intents = self.asked().filter_map(|(part, reply)| {
            let (ballot, _) = reply.as_ref()?.as_prepared()?;
            part.action.change.is_some().then(|| (part.key.clone(), ballot))
        });
        intents.collect()
    }

    fn values(&self, of_home: Option<Sibling>) -> Vec<Option<Sibling>> {
        // Each position except the home's is overwritten.
        let mut values = vec![of_home; self.transaction.parts.len()];
        for (part, reply) in self.asked() {
            if let Some(Reply::Value(value)) = reply {
                values[part.position].clone_from(value);
            }
        }
        values
    }

    fn asked(&self) -> impl Iterator<Item = (&Part, &Option<Reply>)> {
        self.transaction.parts.iter().zip(&self.prepares)
    }

    fn owner(&self) -> Owner {
        Owner {
            attempt: self.attempt,
            home: self.transaction.home().clone(),
            coordinator: self.node,
            adds_values: self.transaction.adds_values(),
        }
    }
}

fn holds_intent(reply: &Option<Reply>) -> bool {
    matches!(reply, Some(Reply::Prepared(_) | Reply::PreparedAfter(..) | Reply::Value(_)))
}
