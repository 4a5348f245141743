//! Conditional writes.
//!
//! Of the writes that are conditional on one state of a key, at most one is acknowledged (R65):
//!
//! 1. The node that receives the write checks the condition on a read with quorum `r` ([`Condition::before_write`]).
//! 2. The first reachable primary coordinates all conditional writes of a key, and checks each on its own copy. A write
//!    that fails either check is not stored. In a healthy cluster, all losers end here.
//! 3. Nodes can disagree on which primary is first, so two coordinators can each let a write through. Therefore each
//!    primary stores the write, and then gives a *verdict*: whether its copy shows a rival ([`ConditionClaim::is_unopposed_in`]).
//! 4. The write is acknowledged only if a majority of the primaries sees no rival. Two majorities share a primary, and
//!    that primary has both writes when it gives the later of its two verdicts.
//!
//! A write that loses in step 4 stays stored, as a sibling. A write whose quorum needs no majority of the primaries skips
//! steps 3 and 4.
//!
//! A retry is not checked again if the key remembers the request ([`crate::request`]), but it gets new verdicts.

use serde::{Deserialize, Serialize};

use crate::clock::Clock;
#[doc(hidden)]
pub use crate::compat::Asked;
use crate::ids::RequestId;
use crate::kind::ValueKind;
use crate::object::{CausalContext, Object, Sibling};
use crate::request::ValueHash;
use crate::wall::WallTime;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The key has no value: it was never written, was deleted, or has expired.
    Absent,
    /// The key was not written or deleted since the writer read it.
    Unchanged,
}

/// The write was not carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("the condition is not met: the key {}", match .condition {
    Condition::Absent => "has a value",
    Condition::Unchanged => "was written since it was read",
})]
pub struct ConditionNotMet {
    pub condition: Condition,
}

/// What identifies a write, so that a retry is recognised (R7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestIdentity {
    pub request: RequestId,
    pub value_hash: ValueHash,
}

impl RequestIdentity {
    /// Whether `found` shows an earlier attempt of this write (R7). A retry must not be checked against `found`: the
    /// earlier attempt could make its condition fail, and a delete would get a context that covers later values.
    pub fn is_repeated_in(self, found: &Object, kind: ValueKind) -> bool {
        found.traces_of(self.request).any(|trace| match kind {
            // Entries have hashes of their own, which the coordinator compares.
            ValueKind::Typed(_) => true,
            ValueKind::Siblings | ValueKind::LastWriteWins | ValueKind::Strict => trace.value_hash == self.value_hash,
        })
    }
}

/// What a primary needs for its verdict on a conditional write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionClaim {
    request: RequestId,
    /// The writes that the condition has taken into account.
    checked: Clock,
}

impl ConditionClaim {
    /// For a write that the coordinator has just checked, and added to `object`.
    pub fn of_checked(request: RequestId, object: &Object) -> ConditionClaim {
        let mut checked = object.clock().clone();
        let own = object.siblings().iter().filter(|sibling| sibling.request == request);
        own.for_each(|sibling| checked.remove_from(&sibling.dot));
        ConditionClaim { request, checked }
    }

    /// For the retry of a write that is stored already. The coordinator's copy may have got a rival since, so only the
    /// writer's context counts as checked.
    pub fn of_repeated(request: RequestId, seen: Clock) -> ConditionClaim {
        ConditionClaim { request, checked: seen }
    }

    /// Whether a copy that has stored the write shows no rival. A tombstone is a rival too, because it may have replaced one.
    ///
    /// The write's successors can overtake it. They are no rivals if they are in the write's own history, because one
    /// coordinator has then checked them one after another. So the copies of a key need not travel in order.
    pub fn is_unopposed_in(&self, copy: &Object) -> bool {
        let is_known = |sibling: &Sibling| sibling.request == self.request || self.checked.covers(&sibling.dot);
        let unchecked = copy.clock().entries().filter(|(history, counter)| *counter > self.checked.counter(history));
        // The copy has the write, whose dot is unchecked. So a single unchecked history is the write's own.
        let has_only_successors = unchecked.count() == 1;
        copy.siblings().iter().all(is_known) || has_only_successors
    }
}

impl Condition {
    /// Checks the condition on `found`, the result of the read before the write. Returns the condition that the
    /// coordinator then has to check on its own copy. Returns `None` for a retry of a write that was already carried
    /// out, because the earlier attempt would make the check fail.
    ///
    /// # Errors
    /// [`ConditionNotMet`]
    pub fn before_write(
        self,
        asked: RequestIdentity,
        found: &Object,
        seen: &CausalContext,
        kind: impl Into<ValueKind>,
        now: WallTime,
    ) -> Result<Option<Condition>, ConditionNotMet> {
        let kind = kind.into();
        // Typed keys do not support conditions. Keep the condition even on a retry, so that the coordinator refuses it.
        let is_repeated = !matches!(kind, ValueKind::Typed(_)) && asked.is_repeated_in(found, kind);
        if is_repeated { Ok(None) } else { self.check(found, seen, kind, now).map(|()| Some(self)) }
    }

    /// Checks the condition on a copy of the key. `seen` is what the writer has read.
    ///
    /// # Errors
    /// [`ConditionNotMet`]
    pub fn check(
        self,
        copy: &Object,
        seen: &CausalContext,
        kind: impl Into<ValueKind>,
        now: WallTime,
    ) -> Result<(), ConditionNotMet> {
        let met = match self {
            Condition::Absent => copy.present(kind, now).is_empty(),
            // The clocks are not compared, because a receipt advances the clock without a write (R38).
            Condition::Unchanged => copy.siblings().iter().all(|sibling| seen.clock.covers(&sibling.dot)),
        };
        if met { Ok(()) } else { Err(ConditionNotMet { condition: self }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::{Dot, History};
    use crate::datatype::DataType;
    use crate::hlc::Hlc;
    use crate::ids::{Birth, DirectoryId};
    use crate::metadata::Metadata;
    use crate::object::Value;

    /// `before` with a write of this history that replaces all that `before` has.
    fn after(before: &Object, history: u64, request: u128, value: Value) -> Object {
        let history = History { directory: DirectoryId(history), birth: Birth(1) };
        let dot = Dot { history, counter: before.clock().counter(&history) + 1 };
        let sibling =
            Sibling { dot, stamp: Hlc::default(), request: RequestId(request), value_hash: value.hash(), value };
        let mut object = before.clone();
        object.supersede(&before.seen(), sibling);
        object
    }

    fn put(before: &Object, history: u64, request: u128) -> Object {
        after(before, history, request, Value::live("v".into()))
    }

    fn merged(one: &Object, other: &Object) -> Object {
        let mut merged = one.clone();
        merged.merge(other);
        merged
    }

    #[test]
    fn a_write_of_another_coordinator_is_a_rival_even_after_its_delete_or_a_resolution() {
        let read = put(&Object::default(), 1, 1);
        let own = put(&read, 1, 2);
        let rival = put(&read, 2, 3);
        let deleted = after(&rival, 2, 4, Value::Tombstone);
        let resolved = put(&merged(&own, &rival), 1, 5);
        for claim in [
            ConditionClaim::of_checked(RequestId(2), &own),
            ConditionClaim::of_repeated(RequestId(2), read.clock().clone()),
        ] {
            let verdicts = [&read, &rival, &deleted, &resolved].map(|held| claim.is_unopposed_in(&merged(held, &own)));
            assert_eq!(verdicts, [true, false, false, false]);
        }
    }

    #[test]
    fn a_successor_from_the_same_coordinator_and_another_attempt_are_no_rivals() {
        let read = put(&Object::default(), 3, 1);
        let own = put(&read, 1, 2);
        let claim = ConditionClaim::of_checked(RequestId(2), &own);
        assert!(claim.is_unopposed_in(&put(&own, 1, 3)));
        assert!(claim.is_unopposed_in(&merged(&own, &put(&read, 2, 2))));
    }

    #[test]
    fn a_repeated_delete_is_recognised_after_a_later_write_has_replaced_its_tombstone() {
        let (mut found, history) = (Object::default(), History { directory: DirectoryId(1), birth: Birth(1) });
        let later = Value::new("later".into(), None, Metadata::default());
        for (counter, value) in [(1, Value::Tombstone), (2, later)] {
            let (dot, request) = (Dot { history, counter }, RequestId(counter.into()));
            found.supersede(
                &found.seen(),
                Sibling { dot, stamp: Hlc::default(), request, value_hash: value.hash(), value },
            );
        }
        let deletes =
            [1, 2, 3].map(|id| RequestIdentity { request: RequestId(id), value_hash: Value::Tombstone.hash() });
        let repeated = |kind| deletes.map(|delete| delete.is_repeated_in(&found, kind));
        assert_eq!(repeated(ValueKind::Siblings), [true, false, false]);
        assert_eq!(repeated(ValueKind::Typed(DataType::Set)), [true, true, false]);
    }
}
