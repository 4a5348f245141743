//! What a key remembers as the home of transactions.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{AttemptId, Decide, Fate, Proposal, Reply};
use crate::codec;
use crate::cut::CutId;
use crate::expiry::CLOCK_PRECISION;
use crate::fault::{self, Fault};
use crate::name::ObjectKey;
use crate::object::Value;
use crate::strict::{Ballot, MIN_RETRY_WINDOW, Moment, Receipts};
use crate::wall::WallTime;

/// A home whose open commits list this many intents accepts no further commit until the count falls below this limit.
pub const MAX_OPEN_INTENTS: usize = 256;

/// An older attempt cannot commit. Its abort stays for the retry window, which is at least this long with any setting.
const MAX_ATTEMPT_AGE: Duration = MIN_RETRY_WINDOW;

/// The final outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verdict {
    Committed(AttemptId),
    Failed(ActionFailure),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ActionFailure {
    /// The position in the client's list, from 0.
    pub action: usize,
    pub reason: FailureReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FailureReason {
    ConditionNotMet,
    OutOfBounds,
    NotANumber,
}

/// A commit whose intents may be unresolved.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OpenCommit {
    pub attempt: AttemptId,
    /// Only the intents that write. Applying a check is the same as discarding it.
    pub intents: Vec<(ObjectKey, Ballot)>,
    /// The cut that the transaction is after. It is encoded apart, because release 4 reads the other fields.
    #[serde(skip)]
    pub cut: Option<CutId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Decisions {
    /// Oldest first.
    open: Vec<OpenCommit>,
    /// No attempt up to this id can commit any more. So the home needs no list of aborts. An abort also restarts the
    /// older undecided attempts with this home.
    aborted_up_to: Option<AttemptId>,
    /// The verdicts of unnamed transactions.
    receipts: Receipts<Verdict>,
    named: Option<NamedVerdict>,
    /// True only in the round that opens a commit. A full disk refuses that round's new value, but accepts a later
    /// write-back (R51).
    pub has_just_committed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct NamedVerdict {
    digest: u64,
    verdict: Verdict,
    /// The name is free again after this time.
    until: WallTime,
}

impl Decisions {
    /// The answer to a request that must not be decided now. None if the request is new. Unless the answer is the
    /// attempt's own commit, the attempt can never commit, so its coordinator may discard its intents.
    pub fn repeat_verdict(&mut self, decide: &Decide, moment: &Moment) -> Option<Reply> {
        let own_commit = Reply::Decided(Ok(Verdict::Committed(decide.attempt)));
        if let Some(commit) = self.open_commit(decide.attempt) {
            return Some(commit.cut.map_or(own_commit, Reply::CommittedAfter));
        }
        self.expire_name(moment.now);
        let answer = match self.named_verdict(decide.claim.digest) {
            Some(answer) => {
                self.keep_for_retries(decide, &answer, moment);
                answer
            }
            None => Reply::Decided(self.receipts.judge(&decide.claim, moment)?),
        };
        if answer != own_commit && !matches!(decide.proposal, Proposal::Fail(_)) {
            self.abort(decide.attempt);
        }
        Some(answer)
    }

    pub fn expire_name(&mut self, now: WallTime) {
        self.named.take_if(|named| named.until < now.before(2 * CLOCK_PRECISION));
    }

    pub fn named_verdict(&self, digest: u64) -> Option<Reply> {
        let NamedVerdict { digest: of_name, verdict, .. } = self.named?;
        Some(if of_name == digest { Reply::Decided(Ok(verdict)) } else { Reply::NameInUse(verdict) })
    }

    /// The verdict of a name, for a [backup](super::SavedName). The value expires with the name.
    pub fn name_as_value(&self) -> Option<Value> {
        let NamedVerdict { digest, verdict, until } = self.named?;
        Some(Value::live(codec::encode(&(digest, verdict)).into()).expiring_at(until))
    }

    pub fn add_verdict(&mut self, decide: &Decide, verdict: Verdict, moment: &Moment) {
        match decide.name_holds_for {
            Some(holds_for) => {
                let until = moment.now.after(holds_for).max(end_of_retries(decide, moment));
                self.named = Some(NamedVerdict { digest: decide.claim.digest, verdict, until });
            }
            None => self.receipts.add(&decide.claim, verdict),
        }
    }

    /// Whether the attempt is certainly not aborted. Tombstone GC may have removed the abort of an old attempt (R45).
    pub fn may_commit(&self, attempt: AttemptId, moment: &Moment) -> bool {
        let is_recent = attempt.date >= moment.now.before(MAX_ATTEMPT_AGE);
        Some(attempt) > self.aborted_up_to && (is_recent || fault::is_on(Fault::CommitOldAttempt))
    }

    /// Returns the highest aborted id.
    pub fn abort(&mut self, attempt: AttemptId) -> AttemptId {
        *self.aborted_up_to.insert(self.aborted_up_to.map_or(attempt, |aborted| aborted.max(attempt)))
    }

    pub fn fate(&self, attempt: AttemptId, key: &ObjectKey) -> Option<Fate> {
        match self.open_commit(attempt) {
            Some(commit) => Some(commit.fate_of(key)),
            None => (Some(attempt) <= self.aborted_up_to).then_some(Fate::Discard),
        }
    }

    pub fn open_commits(&self) -> &[OpenCommit] {
        &self.open
    }

    /// The cuts of the open commits, in their order.
    pub fn cuts(&self) -> impl Iterator<Item = Option<CutId>> {
        self.open.iter().map(|commit| commit.cut)
    }

    /// The inverse of [`Decisions::cuts`].
    pub fn set_cuts(&mut self, cuts: Vec<Option<CutId>>) {
        self.open.iter_mut().zip(cuts).for_each(|(commit, cut)| commit.cut = cut);
    }

    /// The oldest open commit, if there is no room for another commit.
    pub fn commit_to_close(&self) -> Option<&OpenCommit> {
        let intents: usize = self.open.iter().map(|commit| commit.intents.len()).sum();
        self.open.first().filter(|_| intents >= MAX_OPEN_INTENTS)
    }

    pub fn open(&mut self, commit: OpenCommit) {
        if !commit.intents.is_empty() {
            self.open.push(commit);
            self.has_just_committed = true;
        }
    }

    /// Returns whether the commit was open.
    pub fn close(&mut self, attempt: AttemptId) -> bool {
        self.open.extract_if(.., |commit| commit.attempt == attempt).count() > 0
    }

    pub fn trim(&mut self, moment: &Moment) {
        self.receipts.trim(moment, |_| true);
    }

    /// Whether tombstone GC can safely remove these decisions. The margin is doubled, because the clocks of two nodes
    /// can err in opposite directions.
    pub fn are_obsolete(&self, moment: &Moment) -> bool {
        let aborted = self.aborted_up_to.filter(|_| !fault::is_on(Fault::CollectRecentAbort));
        let needed_until = aborted.map(|attempt| attempt.date.after(moment.retry_window));
        (self.open.is_empty() || fault::is_on(Fault::CollectOpenCommit))
            && needed_until.max(self.named.map(|named| named.until)) < Some(moment.now.before(2 * CLOCK_PRECISION))
            && self.receipts.are_obsolete(moment)
    }

    /// All attempts of a request must get the same verdict. A request without a date leaves a receipt if it can. Otherwise
    /// the name's TTL is extended. Extending it for every repetition would keep the name in use forever.
    fn keep_for_retries(&mut self, decide: &Decide, answer: &Reply, moment: &Moment) {
        if let Reply::Decided(Ok(verdict)) = answer
            && decide.claim.request.date().is_none()
        {
            match self.receipts.judge(&decide.claim, moment) {
                None => return self.receipts.add(&decide.claim, *verdict),
                Some(Ok(_)) => return,
                Some(Err(_)) => {}
            }
        }
        if let Some(named) = &mut self.named {
            named.until = named.until.max(end_of_retries(decide, moment));
        }
    }

    fn open_commit(&self, attempt: AttemptId) -> Option<&OpenCommit> {
        self.open.iter().find(|commit| commit.attempt == attempt)
    }
}

impl OpenCommit {
    pub(super) fn fate_of(&self, key: &ObjectKey) -> Fate {
        let intent = self.intents.iter().find(|(listed, _)| listed == key);
        intent.map_or(Fate::Discard, |(_, ballot)| Fate::applying(*ballot, self.cut))
    }
}

/// After this time, a home without a verdict refuses the request because of its age. A date far in the future is
/// capped, so that a wrong clock cannot keep a verdict for years.
fn end_of_retries(decide: &Decide, moment: &Moment) -> WallTime {
    decide.claim.date.min(moment.now.after(moment.retry_window)).after(moment.retry_window)
}
