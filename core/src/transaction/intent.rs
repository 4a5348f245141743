//! What an attempt leaves on the keys that it has prepared.

use serde::{Deserialize, Serialize};

use crate::cut::CutId;
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::name::ObjectKey;
use crate::object::Sibling;
use crate::strict::Ballot;
use crate::wall::WallTime;

/// Identifies one attempt of one coordinator. Ids are ordered by date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptId {
    pub date: WallTime,
    /// Random for each coordination.
    pub nonce: u64,
}

/// The attempt that an intent belongs to, and the key that decides this attempt.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Owner {
    pub attempt: AttemptId,
    pub home: ObjectKey,
    /// A waiting request asks this node whether the attempt is still running.
    pub coordinator: NodeId,
    /// Whether any action of the transaction is a put or an addition. A full disk then refuses the intent (R51).
    pub adds_values: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Intent {
    pub owner: Owner,
    /// The ballot of the round that has stored the intent.
    pub ballot: Ballot,
    /// The new value or tombstone. None for a check.
    pub write: Option<Sibling>,
}

/// What a key has to do with the intent of an attempt that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Fate {
    /// The intent with this ballot is committed.
    Apply(Ballot),
    Discard,
    /// Like [`Fate::Apply`], for a transaction after this cut.
    ApplyAfter(Ballot, CutId),
}

impl AttemptId {
    /// The nonce of a commit that comes from a [backup](super::SavedName). The backup may lack the writes of that
    /// commit.
    pub(super) const RESTORED: u64 = u64::from_be_bytes(*b"restored");
}

impl Fate {
    pub fn applying(ballot: Ballot, cut: Option<CutId>) -> Fate {
        cut.map_or(Fate::Apply(ballot), |cut| Fate::ApplyAfter(ballot, cut))
    }

    pub fn cut(self) -> Option<CutId> {
        if let Fate::ApplyAfter(_, cut) = self { Some(cut) } else { None }
    }
}

impl Intent {
    /// The key's new value, if the fate commits this intent. A delayed copy of a prepare can store a second intent
    /// after the first intent was applied. The second intent has a higher ballot, and is never applied (R44).
    pub fn committed_write(self, fate: Fate) -> Option<Sibling> {
        let (Fate::Apply(ballot) | Fate::ApplyAfter(ballot, _)) = fate else { return None };
        self.write.filter(|_| ballot == self.ballot || fault::is_on(Fault::ApplyLatePrepare))
    }
}
