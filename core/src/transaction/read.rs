//! Reads of keys that may have intents.

use super::{Call, Fate, Intent, Obstacle, Step};
use crate::codec::DecodeError;
use crate::fault::{self, Fault};
use crate::name::ObjectKey;
use crate::object::{Object, Sibling};
use crate::ring::Epoch;
use crate::strict::{Ballot, Register};
use crate::tombstone_gc::GcFence;
use crate::wall::WallTime;

/// A [`Snapshot`] reads its keys at most this often. A third pass helps if an earlier transaction was still being
/// resolved.
const MAX_PASSES: usize = 3;

/// The result of a strict read.
#[derive(Debug, Clone)]
pub struct Chosen {
    pub object: Object,
    /// The epoch and a GC fence. No acceptor knew a later fence after it had found no record.
    pub fence: (Epoch, GcFence),
    /// The time at which the read has checked the value's expiry. A value does not expire while its key has an intent.
    pub now: WallTime,
}

/// A linearizable read of one key's committed value. Each variant says what the caller has to do next.
#[derive(Debug, Clone)]
pub enum KeyRead {
    /// Send the call, and pass the fate in its reply to [`KeyRead::after_inquiry`].
    Inquire(Call),
    /// Read the key again, and pass the result to [`KeyRead::after_second_read`].
    ReadAgain,
    /// An intent keeps the value from expiring. Remove the intent like a writer, and start again.
    Blocked(Obstacle),
    Done(Observation),
}

#[derive(Debug, Clone)]
pub struct Observation {
    /// None if the key has no value.
    pub value: Option<Sibling>,
    source: Source,
}

/// Where a value was found. Two observations with the same source prove that the key has not changed between them (R49).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    State(Ballot),
    Intent(Ballot),
    /// A key can be created, deleted and collected between two reads. Only the epoch and the GC fence reveal that change.
    NoRecord((Epoch, GcFence)),
}

/// Reads several keys at one instant. It reads all keys in passes, until no key has changed between two passes.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    last_pass: Vec<Observation>,
    passes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotProgress {
    ReadAgain,
    Done(Vec<Option<Sibling>>),
    /// Continue with [`super::Coordination::read`].
    Contended,
}

impl KeyRead {
    /// # Errors
    /// The object is damaged. The other functions of this type fail for the same reason.
    pub fn after_first_read(key: &ObjectKey, first: &Chosen) -> Result<KeyRead, DecodeError> {
        Ok(match Register::intent_of(&first.object)? {
            Some(Intent { owner, write: Some(_), .. }) => {
                let step = Step::Inquire { attempt: owner.attempt, key: key.clone() };
                KeyRead::Inquire(Call { key: owner.home, step, may_wait: false })
            }
            intent => KeyRead::end(first.without_intent(), intent, first.now),
        })
    }

    /// If the home knows no commit, the intent may have been committed, resolved and forgotten since the first read
    /// (R48).
    pub fn after_inquiry(first: &Chosen, fate: Option<Fate>) -> Result<KeyRead, DecodeError> {
        let intent = Register::intent_of(&first.object)?;
        Ok(match intent.clone().zip(fate).and_then(|(intent, fate)| intent.committed_write(fate)) {
            Some(write) => {
                let value = Some(write).filter(|write| !write.is_tombstone());
                KeyRead::end(
                    Observation { value, source: Source::Intent(Ballot::of(&first.object)) },
                    intent,
                    first.now,
                )
            }
            None if fault::is_on(Fault::TrustMissingDecision) => {
                KeyRead::end(first.without_intent(), intent, first.now)
            }
            None => KeyRead::ReadAgain,
        })
    }

    /// The second read can ignore any intent. If the first intent is still there, it was not committed at the inquiry.
    /// Any other intent was stored during this read. In both cases the key's own value was current at some instant of
    /// the read.
    pub fn after_second_read(second: &Chosen) -> Result<KeyRead, DecodeError> {
        Ok(KeyRead::end(second.without_intent(), Register::intent_of(&second.object)?, second.now))
    }

    fn end(observation: Observation, intent: Option<Intent>, now: WallTime) -> KeyRead {
        match intent.filter(|_| observation.value.as_ref().is_some_and(|value| !value.is_live(now))) {
            Some(intent) => KeyRead::Blocked(Obstacle::Intent(intent.owner)),
            None => KeyRead::Done(observation),
        }
    }
}

impl Chosen {
    fn without_intent(&self) -> Observation {
        let has_record = !self.object.is_unwritten() || fault::is_on(Fault::SnapshotAcrossGc);
        let source = if has_record { Source::State(Ballot::of(&self.object)) } else { Source::NoRecord(self.fence) };
        Observation { value: Register::value_of(&self.object).cloned(), source }
    }
}

impl Snapshot {
    /// Takes an observation of each key, always in the same order. A pass may begin only after the previous pass has
    /// ended.
    pub fn after_pass(&mut self, pass: Vec<Observation>) -> SnapshotProgress {
        let is_same = |(now, before): (&Observation, &Observation)| {
            now.source == before.source || (fault::is_on(Fault::SnapshotByValues) && now.value == before.value)
        };
        if pass.len() == 1 || (self.passes > 0 && pass.iter().zip(&self.last_pass).all(is_same)) {
            return SnapshotProgress::Done(pass.into_iter().map(|observation| observation.value).collect());
        }
        (self.last_pass, self.passes) = (pass, self.passes + 1);
        if self.passes < MAX_PASSES { SnapshotProgress::ReadAgain } else { SnapshotProgress::Contended }
    }
}
