//! Conditional writes.
//!
//! Any replica can take a write, so Starling cannot promise that only one of two concurrent writers finds its condition
//! met. This would need a total order of all writes, that is, consensus. Instead it promises:
//!
//! 1. A write is not carried out if its condition fails, either on the result of a read with quorum `r` or on the
//!    coordinator's own copy.
//! 2. The first reachable primary coordinates all conditional writes of a key, one after another. As long as all nodes
//!    agree on which primary this is, only one of several concurrent writers succeeds.
//! 3. When nodes disagree, several writers can succeed. This happens when a primary dies, comes back, is drained or is
//!    silent for long, when the network is partitioned, and while the ring changes. Their writes are then concurrent
//!    and become siblings; in a last-write-wins bucket one of them is lost.
//!
//! A retry of a write that was carried out succeeds, as long as the key remembers the request ([`crate::request`]). A
//! later retry may be told that its condition is not met.

use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use crate::compat::Asked;
use crate::ids::RequestId;
use crate::kind::ValueKind;
use crate::object::{CausalContext, Object};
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

impl Condition {
    /// Checks the condition on `found`, the result of the read before the write. Returns the condition that the
    /// coordinator then has to check on its own copy. Returns `None` for a retry of a write that was already carried
    /// out: a second check could wrongly fail, because the coordinator's copy may lack that write and contain other
    /// writes.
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
    use crate::object::{Sibling, Value};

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
