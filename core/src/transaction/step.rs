//! The messages of transactions. Each step is atomic on one key. A step may be lost, repeated, or delayed for any time.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Action, ActionFailure, AttemptId, FailureReason, Fate, Obstacle, Owner, Verdict};
use crate::cut::CutId;
use crate::ids::RequestId;
use crate::name::ObjectKey;
use crate::object::Sibling;
use crate::strict::{Attempt, Ballot, Claim, ClaimRefused};

/// A step for the proposer of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub key: ObjectKey,
    pub step: Step,
    /// Whether the step may wait for an [`Obstacle`] to be removed. Only the last step of a stretch is repeated while
    /// it is blocked, so waiting attempts cannot deadlock.
    pub may_wait: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Checks the action, and stores its intent. The new value gets its version from `request`.
    Prepare {
        owner: Owner,
        request: RequestId,
        action: Action,
    },
    /// Stores an intent without a write, and returns the value.
    Hold(Owner),
    /// At the home: decides the request, or returns its existing verdict.
    Decide(Box<Decide>),
    /// At the home of a read: returns the value, unless the attempt is aborted or too old, and so may have lost its
    /// intents.
    Confirm(AttemptId),
    /// At the home: asks for the fate of the attempt's intent on `key`.
    Inquire {
        attempt: AttemptId,
        key: ObjectKey,
    },
    /// Like [`Step::Inquire`], but first aborts the attempt if it is undecided.
    Abort {
        attempt: AttemptId,
        key: ObjectKey,
    },
    Resolve {
        attempt: AttemptId,
        fate: Fate,
    },
    /// At the home: drops the open commit. Send this step only after all intents of the commit are resolved.
    Close(AttemptId),
}

/// Asks the home for the verdict on a request. The proposal counts only if the request has no verdict yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decide {
    pub attempt: AttemptId,
    pub claim: Claim,
    /// None if the verdict holds only for the request id.
    pub name_holds_for: Option<Duration>,
    pub proposal: Proposal,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proposal {
    /// `intents` are the intents that write. `own` is the home's action, with its position.
    Commit {
        intents: Vec<(ObjectKey, Ballot)>,
        own: Option<(usize, Action)>,
    },
    Fail(ActionFailure),
    /// Aborts the attempt, and leaves the request undecided.
    Withdraw,
    /// Like [`Proposal::Commit`], if a prepare is after this cut.
    CommitAfter {
        intents: Vec<(ObjectKey, Ballot)>,
        own: Option<(usize, Action)>,
        cut: CutId,
    },
}

/// The answer to a step. It holds once the resulting state is chosen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The ballot of the intent.
    Prepared(Ballot),
    Failed(FailureReason),
    /// None if the key has no value.
    Value(Option<Sibling>),
    /// The step has done nothing.
    Blocked(Obstacle),
    /// The attempt has ended. It has committed only if the verdict names it.
    Decided(Result<Verdict, ClaimRefused>),
    /// The attempt has ended, because a transaction with other actions has the same name and this verdict.
    NameInUse(Verdict),
    /// The attempt can never commit. The next attempt needs an id above this id.
    Aborted(AttemptId),
    /// None if the attempt is undecided, or has ended and is forgotten.
    Fate(Option<Fate>),
    Done,
    /// Like [`Reply::Prepared`], for a prepare after this cut.
    PreparedAfter(Ballot, CutId),
    /// This attempt has committed after this cut.
    CommittedAfter(CutId),
}

/// The order of a key's requests within one round. So one round can resolve an intent, apply all writes that have waited
/// for it, and store the intent of the oldest waiting attempt. Neither writes nor transactions starve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Turn {
    RemovesObstacle,
    LeavesNoIntent,
    StoresIntent(AttemptId),
}

impl Proposal {
    pub fn cut(&self) -> Option<CutId> {
        if let Proposal::CommitAfter { cut, .. } = self { Some(*cut) } else { None }
    }
}

impl Reply {
    /// The ballot of a prepare's intent, and the cut that the prepare is after.
    pub fn as_prepared(&self) -> Option<(Ballot, Option<CutId>)> {
        match self {
            Reply::Prepared(ballot) => Some((*ballot, None)),
            Reply::PreparedAfter(ballot, cut) => Some((*ballot, Some(*cut))),
            _ => None,
        }
    }

    /// Puts a prepare after this cut, unless the prepare is after a later cut. Other replies stay as they are (R63).
    pub fn after(self, cut: Option<CutId>) -> Reply {
        let raised = self.as_prepared().and_then(|(ballot, own)| Some(Reply::PreparedAfter(ballot, own.max(cut)?)));
        raised.unwrap_or(self)
    }
}

impl Step {
    pub fn turn(&self) -> Turn {
        match self {
            Step::Resolve { .. } | Step::Close(_) => Turn::RemovesObstacle,
            Step::Decide(_) | Step::Confirm(_) | Step::Inquire { .. } | Step::Abort { .. } => Turn::LeavesNoIntent,
            Step::Prepare { owner, .. } | Step::Hold(owner) => Turn::StoresIntent(owner.attempt),
        }
    }

    /// Bytes of user data.
    pub fn size(&self) -> usize {
        self.action().map_or(0, Action::size)
    }

    /// Whether this step only helps to finish a transaction, so that a full disk takes it (R51).
    pub fn needs_no_room(&self) -> bool {
        !matches!(self.turn(), Turn::StoresIntent(_)) && !self.action().is_some_and(Action::adds_value)
    }

    fn action(&self) -> Option<&Action> {
        match self {
            Step::Prepare { action, .. } => Some(action),
            Step::Decide(decide) => match &decide.proposal {
                Proposal::Commit { own, .. } | Proposal::CommitAfter { own, .. } => {
                    own.as_ref().map(|(_, action)| action)
                }
                Proposal::Fail(_) | Proposal::Withdraw => None,
            },
            Step::Hold(_)
            | Step::Confirm(_)
            | Step::Inquire { .. }
            | Step::Abort { .. }
            | Step::Resolve { .. }
            | Step::Close(_) => None,
        }
    }

    /// Notes that this step is sent again, or that a failed round may have applied it (R26). A step that was only
    /// blocked in that round needs no note. A hot key may refuse a noted step, because the key drops receipts early.
    pub fn note_attempt(&mut self, attempt: Attempt) {
        if let Step::Decide(decide) = self {
            decide.claim.attempt = decide.claim.attempt.max(attempt);
        }
    }
}
