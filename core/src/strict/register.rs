//! The state of a strict key, and how writes change it.
//!
//! As an object, the state has two siblings, whose dots both count the ballot. The first sibling is the value or a tombstone.
//! The second sibling has a format byte and the receipts, and is never live. It also has the intent and the decisions of
//! [transactions](crate::transaction), the outputs of [programs](super::Program), and the mark of a
//! [cut](crate::cut), if there are any.

use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;

use super::ballot::{RECEIPTS, VALUE};
use super::program::{Outputs, refuse_all};
use super::receipts::{MAX_RECEIPTS, Receipts};
use super::{
    Applied, Attempt, Ballot, Change, Evaluation, Interpreter, Involvement, Lock, Operation, Outcome, Recollection,
    Version, Write,
};
use crate::clock::Dot;
use crate::codec::{self, DecodeError};
use crate::cut::{CutId, Mark};
use crate::fault::{self, Fault};
use crate::hlc::Hlc;
use crate::ids::RequestId;
use crate::metadata::Metadata;
use crate::name::BucketType;
use crate::object::{Object, Sibling, Value};
use crate::transaction::{Decisions, Intent};
use crate::wall::WallTime;

/// The second sibling has only receipts.
const RECEIPTS_FORMAT: u8 = 1;
/// The second sibling also has the intent, the decisions and the outputs.
const FULL_FORMAT: u8 = 2;
/// The second sibling also has the mark, and the cuts of the open commits.
pub(super) const CUT_FORMAT: u8 = 3;

/// An item keeps all receipts while its state is not known to be chosen. At this many, a round only writes the state back.
const MAX_UNPROVEN_RECEIPTS: usize = 2 * MAX_RECEIPTS;

/// The contents of the second sibling.
#[derive(Default, Deserialize)]
pub(super) struct Bookkeeping {
    pub receipts: Receipts<Outcome>,
    pub intent: Option<Intent>,
    pub decisions: Decisions,
    outputs: Outputs,
    #[serde(skip)]
    pub mark: Option<Mark>,
}

/// The new value, unless a program keeps the old one, and the number for the reply.
type Changed = (Option<Value>, Option<i64>);

/// What a proposer knows of the time when it applies writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// The cluster's common time ([`crate::expiry`]).
    pub now: WallTime,
    /// See [`super::retry_window`].
    pub retry_window: Duration,
    /// The version of a lock whose lease has ended ([`super::LeaseWatch`]).
    pub lapsed: Option<Version>,
}

/// The state of a key while a proposer applies writes to it.
#[derive(Debug, Clone)]
pub struct Register {
    bucket_type: BucketType,
    pub(super) moment: Moment,
    pub(super) current: Sibling,
    receipts: Receipts<Outcome>,
    /// Whether the state that the register was opened from is known to be chosen.
    has_chosen_base: bool,
    /// The request hashes of the receipts that this register has added.
    added: Vec<u64>,
    /// What the acceptors remember, by request hash.
    recalled: Vec<(u64, Recollection)>,
    outputs: Outputs,
    interpreter: Interpreter,
    pub(super) intent: Option<Intent>,
    pub(super) decisions: Decisions,
    pub(super) mark: Option<Mark>,
    pub(super) last_closed_cut: CutId,
    pub(super) has_changed: bool,
}

impl Register {
    /// The state that an object holds. If its value has expired, the state has already changed to a tombstone.
    ///
    /// # Errors
    /// The object is not a strict object that this build can read.
    pub fn open(bucket_type: BucketType, object: &Object, moment: Moment) -> Result<Register, DecodeError> {
        let (current, Bookkeeping { receipts, intent, decisions, outputs, mark }) = match object.siblings() {
            [] => (tombstone(moment.now), Bookkeeping::default()),
            [current, second] => (current.clone(), decode_bookkeeping(second)?),
            _ => return Err(DecodeError::invalid("a strict key", "it does not have two siblings")),
        };
        let mut register = Register {
            bucket_type,
            moment,
            current,
            receipts,
            has_chosen_base: false,
            added: Vec::new(),
            recalled: Vec::new(),
            outputs,
            interpreter: refuse_all,
            intent,
            decisions,
            mark,
            last_closed_cut: CutId::default(),
            has_changed: false,
        };
        register.decisions.has_just_committed = false;
        register.expire();
        Ok(register)
    }

    /// Lets the register run [programs](super::Program).
    pub fn with_interpreter(self, interpreter: Interpreter) -> Register {
        Register { interpreter, ..self }
    }

    /// Says that this cut and all earlier ones are closed. Their marks are dropped if the state is proposed again.
    pub fn with_closed_cut(self, last_closed_cut: CutId) -> Register {
        Register { mark: self.mark.filter(|mark| mark.cut > last_closed_cut), last_closed_cut, ..self }
    }

    /// Says whether the opened state is known to be chosen. Only then may an item drop receipts to make room (R61).
    pub fn with_chosen_base(self, has_chosen_base: bool) -> Register {
        Register { has_chosen_base, ..self }
    }

    /// Whether the item has too many receipts to apply commands. The round then only writes the state back, so that the
    /// next round can drop receipts.
    pub fn is_overfull(&self) -> bool {
        !self.has_chosen_base && self.receipts.len() >= MAX_UNPROVEN_RECEIPTS
    }

    /// The request hash of a write that only the acceptors can judge. Pass their answer to [`Register::note_recalled`].
    pub fn doubt_about(&self, write: &Write) -> Option<u64> {
        let claim = (write.attempt >= Attempt::UndatedRetry).then(|| write.claim())?;
        self.receipts.doubts(&claim, &self.moment).then(|| claim.request_hash())
    }

    /// Records the acceptors' answers. The caller must have asked them after it read this register's state.
    pub fn note_recalled(&mut self, answers: impl IntoIterator<Item = (u64, Recollection)>) {
        self.recalled.extend(answers);
    }

    /// The value of a strict object, even if its expiry time has passed.
    pub fn value_of(object: &Object) -> Option<&Sibling> {
        object.siblings().first().filter(|sibling| !sibling.is_tombstone())
    }

    /// The [date](Write::date) of the write that has left a receipt of this request in the object.
    pub fn date_of_receipt(object: &Object, request: RequestId) -> Option<WallTime> {
        decode_bookkeeping(object.siblings().get(1)?).ok()?.receipts.date_of(request)
    }

    /// Whether a round has to delete the object's value before anybody reads the key. If readers hid the value by themselves,
    /// a node with a slower clock could show it again.
    pub fn has_expired(object: &Object, now: WallTime) -> bool {
        Register::value_of(object).is_some_and(|value| !value.is_live(now))
    }

    /// The object that a reader sees if `value` is the key's committed value. It must not be stored.
    pub fn with_value(object: &Object, value: Option<Sibling>) -> Object {
        let dot = Dot { history: VALUE, counter: Ballot::of(object).0.max(1) };
        let first = Sibling { dot, ..value.unwrap_or_else(|| tombstone(WallTime(0))) };
        let mut shown = Object::default();
        shown.replace(|_| false, [first].into_iter().chain(object.siblings().get(1).cloned()));
        shown
    }

    pub fn apply(&mut self, write: &Write) -> Applied {
        self.apply_with_output(write).0
    }

    /// Also returns the output of a program. For a repeated write, the output is empty if the key has not kept it.
    pub fn apply_with_output(&mut self, write: &Write) -> (Applied, Bytes) {
        let (claim, until) = (write.claim(), self.current.value.until());
        let recalled = self.recalled.iter().find(|(hash, _)| *hash == claim.request_hash());
        let recalled = recalled.map_or(Recollection::CannotTell, |(_, answer)| *answer);
        if let Some(outcome) = self.receipts.judge_with(&claim, &self.moment, recalled) {
            let applied = Applied { outcome: outcome.unwrap_or_else(Outcome::from), repeated: true, until };
            return (applied, self.outputs.of(claim.request_hash()));
        }
        if self.intent.is_some() {
            return (Applied { outcome: Outcome::Blocked, repeated: false, until }, Bytes::new());
        }
        let mut output = Bytes::new();
        let outcome = match self.value_after(write, &mut output) {
            Ok((value, number)) => {
                if let Some(value) = value {
                    let written = self.time_of(&value);
                    self.current = sibling(write.request, value, written);
                }
                Outcome::Done { version: Version::of(&self.current), number }
            }
            Err(refusal) => refusal,
        };
        // A refused write leaves a receipt if another attempt could still take effect. Otherwise the refusal is only a read.
        if matches!(outcome, Outcome::Done { .. }) || write.attempt != Attempt::First {
            self.receipts.add(&claim, outcome);
            self.added.push(claim.request_hash());
            self.outputs.add(claim.request_hash(), &output);
            self.has_changed = true;
        }
        let until = self.current.value.until();
        self.expire();
        (Applied { outcome, repeated: false, until }, output)
    }

    /// Whether the state differs from the object that it was opened from.
    pub fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Whether tombstone GC may remove the object, provided that it is chosen (R27, R47, R64).
    pub fn may_be_collected(&self) -> bool {
        self.current.is_tombstone()
            && !self.has_changed
            && self.receipts.are_obsolete(&self.moment)
            && (self.intent.is_none() || fault::is_on(Fault::CollectIntent))
            && (self.mark.is_none() || fault::is_on(Fault::CollectMark))
            && self.decisions.are_obsolete(&self.moment)
    }

    /// The object to propose under a ballot.
    pub fn into_object(mut self, ballot: Ballot) -> Object {
        let is_item = self.bucket_type.properties().holds_items();
        self.receipts.trim(&self.moment, |hash| !is_item || (self.has_chosen_base && !self.added.contains(&hash)));
        self.outputs.trim(|request_hash| self.receipts.has(request_hash));
        self.decisions.trim(&self.moment);
        let dot = |history| Dot { history, counter: ballot.0 };
        let involvement = self.involvement();
        let value = Value::live(self.encode_bookkeeping(involvement)).expiring_at(Value::NEVER_LIVE);
        let receipts = Sibling {
            dot: dot(RECEIPTS),
            value,
            value_hash: involvement.tag(),
            ..tombstone(self.current.stamp.wall())
        };
        let mut object = Object::default();
        object.replace(|_| false, [Sibling { dot: dot(VALUE), ..self.current }, receipts].into_iter());
        object
    }

    fn encode_bookkeeping(&self, involvement: Involvement) -> Bytes {
        if involvement == Involvement::None && self.outputs.is_empty() {
            return codec::encode(&(RECEIPTS_FORMAT, &self.receipts)).into();
        }
        let full = (&self.receipts, &self.intent, &self.decisions, &self.outputs);
        if self.mark.is_none() && self.decisions.cuts().all(|cut| cut.is_none()) {
            return codec::encode(&(FULL_FORMAT, full)).into();
        }
        codec::encode(&(CUT_FORMAT, full, &self.mark, Vec::from_iter(self.decisions.cuts()))).into()
    }

    /// The tombstone of a lock is dated after the last token. So the next token is higher, even if a slower clock grants it.
    fn time_of(&self, value: &Value) -> WallTime {
        let deletes_lock = self.bucket_type.properties().holds_locks() && *value == Value::Tombstone;
        if !deletes_lock {
            return self.moment.now;
        }
        self.moment.now.max(self.current.stamp.wall()).max(Lock::of(&self.current).time_after_token())
    }

    /// A value with an intent does not expire, because the transaction has checked that value (R47).
    pub(super) fn expire(&mut self) {
        if self.intent.is_some() && !fault::is_on(Fault::ExpireUnderIntent) {
            return;
        }
        if let Some(until) = self.current.value.until().filter(|until| *until <= self.moment.now) {
            (self.current, self.has_changed) = (tombstone(until), true);
        }
    }

    fn value_after(&self, write: &Write, output: &mut Bytes) -> Result<Changed, Outcome> {
        if !write.precondition.allows(Version::of(&self.current)) {
            return Err(Outcome::ConditionNotMet);
        }
        self.changed_value(&write.change, output)
    }

    /// The error is the reason to refuse the change. A program sets `output`, even if it is refused.
    pub(super) fn changed_value(&self, change: &Change, output: &mut Bytes) -> Result<Changed, Outcome> {
        match change {
            Change::Set(_) if self.bucket_type.properties().holds_locks() && self.is_locked() => Err(Outcome::LockHeld),
            Change::Set(value) => Ok((Some(value.clone()), None)),
            Change::SetKeepingExpiry(value) => {
                let (bytes, metadata) = (value.bytes().cloned(), value.metadata().cloned());
                let until = self.expiry_or(value.until());
                Ok((Some(Value::new(bytes.unwrap_or_default(), until, metadata.unwrap_or_default())), None))
            }
            Change::Apply { operation, until } => {
                self.operate(operation, *until).map(|(value, number)| (Some(value), number))
            }
            Change::Run(program) => {
                let result;
                Evaluation { result, output: *output } = (self.interpreter)(&program.code, self.current.value.bytes());
                result.map(|value| (value, None))
            }
        }
    }

    fn operate(&self, operation: &Operation, until: Option<WallTime>) -> Result<(Value, Option<i64>), Outcome> {
        let lock = match operation {
            Operation::Add { by, min, max } => {
                let bounds = min.unwrap_or(i64::MIN)..=max.unwrap_or(i64::MAX);
                let sum = self.number().ok_or(Outcome::NotANumber)?.checked_add(*by);
                let sum = sum.filter(|sum| bounds.contains(sum)).ok_or(Outcome::OutOfBounds)?;
                return Ok((self.value_of_sum(sum, until), Some(sum)));
            }
            Operation::Acquire { .. } if self.is_locked() => return Err(Outcome::LockHeld),
            Operation::Acquire { holder, duration } => {
                Lock::of(&self.current).grant(holder, *duration, self.moment.now.max(self.current.stamp.wall()))
            }
            Operation::Renew { token } => Lock::of(&self.current).renew(*token).ok_or(Outcome::LockLost)?,
            Operation::Release { token } => Lock::of(&self.current).release(*token).ok_or(Outcome::LockLost)?,
        };
        let json = serde_json::to_string(&lock).expect("a lock has only text and numbers");
        Ok((text_value("application/json", json, None), Some(lock.token.cast_signed())))
    }

    fn number(&self) -> Option<i64> {
        self.current.value.bytes().map_or(Some(0), |bytes| str::from_utf8(bytes.trim_ascii()).ok()?.parse().ok())
    }

    fn value_of_sum(&self, sum: i64, of_new_key: Option<WallTime>) -> Value {
        let until = self.expiry_or(of_new_key);
        match self.current.value.metadata().filter(|metadata| !metadata.is_empty()) {
            Some(metadata) => Value::new(sum.to_string().into(), until, metadata.clone()),
            None => text_value("text/plain", sum.to_string(), until),
        }
    }

    fn is_locked(&self) -> bool {
        Lock::of(&self.current).holder.is_some() && self.moment.lapsed != Some(Version::of(&self.current))
    }

    fn expiry_or(&self, of_new_key: Option<WallTime>) -> Option<WallTime> {
        if self.current.is_tombstone() { of_new_key } else { self.current.value.until() }
    }
}

/// The sibling gets its dot with the ballot.
pub(super) fn sibling(request: RequestId, value: Value, written: WallTime) -> Sibling {
    let dot = Dot { history: VALUE, counter: 0 };
    Sibling { dot, stamp: Hlc::from_millis(written.0), request, value_hash: value.hash(), value }
}

fn tombstone(since: WallTime) -> Sibling {
    sibling(RequestId(0), Value::Tombstone, since)
}

fn text_value(content_type: &str, text: String, until: Option<WallTime>) -> Value {
    Value::new(text.into(), until, Metadata::new([("content-type", content_type)]).expect("this metadata is valid"))
}

pub(super) fn decode_bookkeeping(sibling: &Sibling) -> Result<Bookkeeping, DecodeError> {
    const WHAT: &str = "the receipts of a strict key";
    match sibling.value.bytes().and_then(|bytes| bytes.split_first()) {
        Some((&RECEIPTS_FORMAT, body)) => {
            Ok(Bookkeeping { receipts: codec::decode(body, body.len(), WHAT)?, ..Bookkeeping::default() })
        }
        Some((&FULL_FORMAT, body)) => codec::decode(body, body.len(), WHAT),
        Some((&CUT_FORMAT, body)) => {
            let (mut full, mark, cuts): (Bookkeeping, _, _) = codec::decode(body, body.len(), WHAT)?;
            full.decisions.set_cuts(cuts);
            Ok(Bookkeeping { mark, ..full })
        }
        Some(_) | None => Err(DecodeError::invalid(WHAT, "their format is unknown")),
    }
}
