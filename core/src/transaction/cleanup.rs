//! Resolves the intents of an attempt, and closes its commit. The coordinator, blocked writers and sweepers may all
//! clean up the same attempt concurrently.

use serde::{Deserialize, Serialize};

use super::{AttemptId, Call, Fate, OpenCommit, Owner, Reply, Step};
use crate::cut::CutId;
use crate::fault::{self, Fault};
use crate::name::ObjectKey;

/// Unfinished work on a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "SentObstacle", into = "SentObstacle")]
pub enum Obstacle {
    Intent(Owner),
    Commit(OpenCommit),
}

/// An [`Obstacle`] in a message. Release 4 knows the first two variants.
#[derive(Serialize, Deserialize)]
enum SentObstacle {
    Intent(Owner),
    Commit(OpenCommit),
    CommitAfter(OpenCommit, CutId),
}

/// Send the [calls](Cleanup::calls) in parallel, and pass their replies to [`Cleanup::advance`]. A cleanup ends early
/// if a call fails. The remaining obstacles then need another cleanup.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cleanup {
    attempt: AttemptId,
    home: ObjectKey,
    stage: Stage,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Stage {
    /// Learning the fate of the intent on this key.
    Aborting(ObjectKey),
    /// `closes` says that `fates` lists all intents of an open commit.
    Resolving {
        fates: Vec<(ObjectKey, Fate)>,
        closes: bool,
    },
    Closing,
}

impl Obstacle {
    pub fn attempt(&self) -> AttemptId {
        match self {
            Obstacle::Intent(owner) => owner.attempt,
            Obstacle::Commit(commit) => commit.attempt,
        }
    }
}

impl From<Obstacle> for SentObstacle {
    fn from(obstacle: Obstacle) -> SentObstacle {
        match obstacle {
            Obstacle::Intent(owner) => SentObstacle::Intent(owner),
            Obstacle::Commit(commit @ OpenCommit { cut: None, .. }) => SentObstacle::Commit(commit),
            Obstacle::Commit(commit @ OpenCommit { cut: Some(cut), .. }) => SentObstacle::CommitAfter(commit, cut),
        }
    }
}

impl From<SentObstacle> for Obstacle {
    fn from(sent: SentObstacle) -> Obstacle {
        match sent {
            SentObstacle::Intent(owner) => Obstacle::Intent(owner),
            SentObstacle::Commit(commit) => Obstacle::Commit(commit),
            SentObstacle::CommitAfter(commit, cut) => Obstacle::Commit(OpenCommit { cut: Some(cut), ..commit }),
        }
    }
}

impl Cleanup {
    /// Removes an obstacle from a key. This aborts an undecided attempt, so give its coordinator some time first.
    /// A commit must come from a chosen state, because a commit in any other state may never take effect.
    pub fn of(key: ObjectKey, obstacle: Obstacle) -> Cleanup {
        match obstacle {
            Obstacle::Intent(Owner { attempt, home, .. }) => Cleanup { attempt, home, stage: Stage::Aborting(key) },
            Obstacle::Commit(OpenCommit { attempt, intents, cut }) => {
                let fates = intents.into_iter().map(|(key, ballot)| (key, Fate::applying(ballot, cut)));
                Cleanup::of_attempt(attempt, key, fates.collect())
            }
        }
    }

    /// `fates` must include all intents that the attempt has committed.
    pub(super) fn of_attempt(attempt: AttemptId, home: ObjectKey, fates: Vec<(ObjectKey, Fate)>) -> Cleanup {
        let closes = fates.iter().any(|(_, fate)| *fate != Fate::Discard);
        Cleanup { attempt, home, stage: Stage::Resolving { fates, closes } }
    }

    pub fn calls(&self) -> Vec<Call> {
        let (attempt, call) = (self.attempt, |key: &ObjectKey, step| Call { key: key.clone(), step, may_wait: false });
        match &self.stage {
            Stage::Aborting(key) => vec![call(&self.home, Step::Abort { attempt, key: key.clone() })],
            Stage::Resolving { fates, .. } => {
                fates.iter().map(|(key, fate)| call(key, Step::Resolve { attempt, fate: *fate })).collect()
            }
            Stage::Closing => vec![call(&self.home, Step::Close(attempt))],
        }
    }

    /// Takes a reply for each call, or none for a call that has failed. Returns none when the cleanup has ended.
    pub fn advance(self, replies: &[Option<Reply>]) -> Option<Cleanup> {
        let are_all_done =
            replies.iter().all(|reply| *reply == Some(Reply::Done)) || fault::is_on(Fault::CloseUnresolvedCommit);
        let stage = match (self.stage, replies) {
            (Stage::Aborting(key), [Some(Reply::Fate(Some(fate)))]) => {
                Stage::Resolving { fates: vec![(key, *fate)], closes: false }
            }
            (Stage::Resolving { closes: true, .. }, _) if are_all_done => Stage::Closing,
            (Stage::Aborting(_) | Stage::Resolving { .. } | Stage::Closing, _) => return None,
        };
        Some(Cleanup { stage, ..self })
    }
}
