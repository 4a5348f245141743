//! Inspects the [transaction](crate::transaction) state of a stored object, for stores, indexes and feeds.

use super::ballot::{RECEIPTS, VALUE};
use super::register::{Bookkeeping, CUT_FORMAT, decode_bookkeeping, sibling};
use super::{Register, Version};
use crate::clock::{Clock, Dot};
use crate::codec::DecodeError;
use crate::cut::Mark;
use crate::fault::{self, Fault};
use crate::ids::RequestId;
use crate::object::{Object, Sibling};
use crate::request::ValueHash;
use crate::transaction::{Decisions, Intent, Obstacle, Owner, Reply};
use crate::wall::WallTime;

/// How far a key is involved in transactions. The second sibling stores this in place of its hash. So it can be read
/// without decoding, and from an outline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Involvement {
    None,
    /// The key only remembers verdicts or aborts.
    Finished,
    /// The key has the mark of a [cut](crate::cut). The later variants may have a mark too.
    Marked,
    OpenCommits,
    /// The key has an intent, and may have open commits too.
    Intent,
}

impl Involvement {
    /// Takes an object of any bucket type.
    pub fn of(object: &Object) -> Involvement {
        let second = object.siblings().get(1);
        second.map_or(Involvement::None, |second| Involvement::in_sibling(second.dot, second.value_hash))
    }

    pub(crate) fn in_sibling(dot: Dot, hash: ValueHash) -> Involvement {
        let all = [Involvement::Finished, Involvement::Marked, Involvement::OpenCommits, Involvement::Intent];
        all.into_iter().find(|known| dot.history == RECEIPTS && known.tag() == hash).unwrap_or(Involvement::None)
    }

    pub fn is_unfinished(self) -> bool {
        self > Involvement::Finished
    }

    pub(super) fn tag(self) -> ValueHash {
        match self {
            Involvement::None => ValueHash::of_tombstone(),
            Involvement::Finished => ValueHash(2),
            Involvement::OpenCommits => ValueHash(3),
            Involvement::Intent => ValueHash(4),
            Involvement::Marked => ValueHash(5),
        }
    }
}

impl Register {
    /// All unfinished work in an object, beginning with the intent.
    ///
    /// # Errors
    /// The object is damaged, or is only an outline.
    pub fn obstacles_of(object: &Object) -> Result<Vec<Obstacle>, DecodeError> {
        if !Involvement::of(object).is_unfinished() {
            return Ok(Vec::new());
        }
        let Bookkeeping { intent, decisions, .. } = decode_bookkeeping(&object.siblings()[1])?;
        let commits = decisions.open_commits().iter().cloned().map(Obstacle::Commit);
        Ok(intent.map(|intent| Obstacle::Intent(intent.owner)).into_iter().chain(commits).collect())
    }

    /// Whether an object of any bucket type names a cut. Release 4 cannot read such an object.
    pub fn names_cut(object: &Object) -> bool {
        let format = || object.siblings()[1].value.bytes()?.first().copied();
        Involvement::of(object).is_unfinished() && format() == Some(CUT_FORMAT)
    }

    /// Takes an object of any bucket type. The mark's cut may be closed.
    ///
    /// # Errors
    /// The object is damaged.
    pub fn mark_of(object: &Object) -> Result<Option<Mark>, DecodeError> {
        if Register::names_cut(object) { Ok(decode_bookkeeping(&object.siblings()[1])?.mark) } else { Ok(None) }
    }

    /// The answer of a named transaction's home to a transaction with this digest. None if the name has no verdict.
    pub fn named_verdict(home: &Object, digest: u64) -> Option<Reply> {
        decode_bookkeeping(home.siblings().get(1)?).ok()?.decisions.named_verdict(digest)
    }

    /// Like [`Register::named_verdict`], but none if the name is free again.
    pub(crate) fn unexpired_verdict(home: &Object, digest: u64, now: WallTime) -> Option<Reply> {
        let mut decisions = decode_bookkeeping(home.siblings().get(1)?).ok()?.decisions;
        decisions.expire_name(now);
        decisions.named_verdict(digest)
    }

    /// How scans and feeds show the home of a name, so that a backup can save the name. The result must not be stored.
    pub fn with_name_as_value(home: Object) -> Object {
        let [current, second] = home.siblings() else { return home };
        let name = decode_bookkeeping(second).ok().and_then(|found| found.decisions.name_as_value());
        let Some(name) = name else { return home };
        Register::with_value(&home, Some(sibling(RequestId(0), name, current.stamp.wall())))
    }

    /// The attempt whose intent may change the value.
    pub fn pending_writer(object: &Object) -> Option<Owner> {
        writing_intent(object).map(|intent| intent.owner)
    }

    /// The value or tombstone that the object's intent would write.
    pub fn pending_write(object: &Object) -> Option<Sibling> {
        writing_intent(object)?.write
    }

    /// The clock of the logged changes that a feed may pass after it has shown this object. A commit is not logged for
    /// the keys with its intents, so the feed stops before an unresolved intent (R50).
    pub fn resolved_clock(object: &Object) -> Clock {
        match writing_intent(object).filter(|_| !fault::is_on(Fault::FeedPassesIntent)) {
            Some(intent) => Clock::from_iter([VALUE, RECEIPTS].map(|history| (history, intent.ballot.0 - 1))),
            None => object.clock().clone(),
        }
    }

    /// Whether a full disk refuses a proposal that replaces the `held` object. It refuses new values, and the prepares of
    /// transactions that add values. It takes resolves and the write-backs of open commits, because other keys wait for
    /// these (R51).
    pub fn adds_value(held: &Object, proposal: &Object) -> bool {
        let held_intent = writing_intent(held);
        let is_new = |intent: &Intent| Some(intent.ballot) != held_intent.as_ref().map(|old| old.ballot);
        if writing_intent(proposal).is_some_and(|intent| intent.owner.adds_values && is_new(&intent)) {
            return true;
        }
        let Some(version) = Register::value_of(proposal).map(Version::of) else { return false };
        let finishes_transaction = || {
            held_intent.and_then(|intent| intent.write).is_some_and(|write| Version::of(&write) == version)
                || writes_back_commit(held, proposal)
        };
        Some(version) != Register::value_of(held).map(Version::of)
            && (!finishes_transaction() || fault::is_on(Fault::FullDiskRefusesResolve))
    }

    pub(crate) fn intent_of(object: &Object) -> Result<Option<Intent>, DecodeError> {
        if Involvement::of(object) != Involvement::Intent {
            return Ok(None);
        }
        decode_bookkeeping(&object.siblings()[1]).map(|found| found.intent)
    }

    pub(super) fn involvement(&self) -> Involvement {
        match self.intent {
            Some(_) => Involvement::Intent,
            None if !self.decisions.open_commits().is_empty() => Involvement::OpenCommits,
            None if self.mark.is_some() => Involvement::Marked,
            None if self.decisions != Decisions::default() => Involvement::Finished,
            None => Involvement::None,
        }
    }
}

/// Also returns none for a damaged object, because every strict read of that object fails anyway.
fn writing_intent(object: &Object) -> Option<Intent> {
    Register::intent_of(object).ok()?.filter(|intent| intent.write.is_some())
}

/// Whether the proposal has an open commit that another acceptor has accepted in an earlier round, and that `held` lacks.
fn writes_back_commit(held: &Object, proposal: &Object) -> bool {
    let decisions = |object: &Object| Some(decode_bookkeeping(object.siblings().get(1)?).ok()?.decisions);
    let [held, proposed] = [held, proposal].map(|object| decisions(object).unwrap_or_default());
    !proposed.has_just_committed && proposed.open_commits().iter().any(|commit| !held.open_commits().contains(commit))
}
