//! Checks that no region has a version older than a tombstone, and that no region can get such a version again (R32).
//!
//! Before a GC round, its leader asks every region, including its own, what the region holds of each key:
//!
//! - If all primaries **cover** the tombstone, the region never ships an older version again (R30). An older version that
//!   arrives there merges with the tombstone, or is stopped by the fence of the round that has removed the tombstone.
//! - If every member holds **nothing**, an older version may still be on its way to that region.
//! - Any other answer is an objection.
//!
//! After all answers, the leader asks again. A region that held nothing first raises its GC fence, which stops all objects
//! that are on their way. Each region must give the same answer in the same epoch. Otherwise a region could have got the
//! older version, passed it on, and then got the tombstone.
//!
//! The result holds for good, so an ordinary round can follow at any time. That round involves only one region.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::clock::Clock;
use crate::fault::{self, Fault};
use crate::ids::ClusterId;
use crate::name::ObjectKey;
use crate::object::Object;
use crate::ring::Epoch;
use crate::token::Partition;
use crate::tombstone_gc::GcRole;

/// What a node or a region holds of a key, compared with some clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holding {
    /// The version of that clock, or a later version.
    Covers,
    Nothing,
    /// Another version, or an unknown one.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    pub partition: Partition,
    pub tombstones: Vec<(ObjectKey, Clock)>,
    /// Whether each member raises the partition's GC fence before it reads the keys.
    pub raises_fence: bool,
}

/// A region's answer to a [`Question`]. All its members have answered in a settled ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    pub epoch: Epoch,
    /// See [`crate::ring::Ring::linked_clusters`]. A cluster that the leader does not ask could hold anything.
    pub regions: BTreeSet<ClusterId>,
    /// In the order of the tombstones.
    pub holdings: Vec<Holding>,
}

/// The leader's state. It asks [`Survey::questions`] and passes all answers to [`Survey::hear`], until no question is left.
#[derive(Debug, Clone)]
pub struct Survey {
    partition: Partition,
    regions: BTreeSet<ClusterId>,
    tombstones: Vec<(ObjectKey, Clock)>,
    /// The positions of the tombstones to which no region has objected.
    left: Vec<usize>,
    first: BTreeMap<ClusterId, Findings>,
    passes_left: u8,
}

impl Holding {
    pub fn of_copy(held: Option<&Clock>, asked: &Clock) -> Holding {
        match held {
            Some(held) if held.covers_all(asked) => Holding::Covers,
            Some(_) => Holding::Other,
            None => Holding::Nothing,
        }
    }

    /// The answer to an offer, from the copies of those among the key's `primaries` that have answered.
    pub fn of_majority(copies: &[Holding], primaries: usize) -> Holding {
        let count = |holding| copies.iter().filter(|copy| **copy == holding).count();
        if count(Holding::Covers) > primaries / 2 {
            Holding::Covers
        } else if copies.len() > primaries / 2 && count(Holding::Other) == 0 {
            Holding::Nothing
        } else {
            Holding::Other
        }
    }

    /// The answer to a survey, from the copies of all members.
    pub fn of_region(members: &[(GcRole, Holding)]) -> Holding {
        let primaries = members.iter().filter(|(role, _)| *role != GcRole::Other).count();
        let needed = if fault::is_on(Fault::SurveyOfQuorum) { primaries / 2 + 1 } else { primaries };
        if members.iter().filter(|member| **member == (GcRole::Primary, Holding::Covers)).count() >= needed {
            return Holding::Covers;
        }
        let is_empty =
            |(role, held): &(GcRole, Holding)| *role != GcRole::RebuildingPrimary && *held == Holding::Nothing;
        if members.iter().all(is_empty) { Holding::Nothing } else { Holding::Other }
    }
}

impl Survey {
    /// Whether a survey can show that a deleted or expired object is safe to remove.
    ///
    /// A [hidden retry](Object::is_hidden_retry) without a TTL is a live value in any region that drops its receipt (R38),
    /// and that region would ship the value back. A survey compares only clocks, so it cannot rule that out. The leader
    /// first [drops the retry](Object::without_hidden_retries), and a later survey asks for the new clock.
    pub fn can_clear(object: &Object) -> bool {
        !object.siblings().iter().any(|sibling| sibling.value.is_permanent())
    }

    /// `regions` includes the leader's own region.
    pub fn new(partition: Partition, regions: BTreeSet<ClusterId>, tombstones: Vec<(ObjectKey, Clock)>) -> Survey {
        let passes = if fault::is_on(Fault::SurveyOnce) { 1 } else { 2 };
        let passes_left = if fault::is_on(Fault::GcWithoutSurvey) { 0 } else { passes };
        let left = (0..tombstones.len()).collect();
        Survey { partition, regions, tombstones, left, first: BTreeMap::new(), passes_left }
    }

    /// The question of the next pass for each region. None when the survey is over.
    pub fn questions(&self) -> Option<Vec<(ClusterId, Question)>> {
        let question = |region: &ClusterId| {
            let held_nothing = |first: &Findings| self.left.iter().any(|at| first.holding(*at) == Holding::Nothing);
            let raises_fence =
                self.first.get(region).is_some_and(held_nothing) && !fault::is_on(Fault::SurveyWithoutFence);
            (*region, Question { partition: self.partition, tombstones: self.tombstones.clone(), raises_fence })
        };
        (self.passes_left > 0 && !self.left.is_empty()).then(|| self.regions.iter().map(question).collect())
    }

    /// Ends a pass. A region without an answer objects to all keys.
    pub fn hear(&mut self, answers: &BTreeMap<ClusterId, Findings>) {
        for region in &self.regions {
            let Some(now) = answers.get(region).filter(|findings| findings.regions == self.regions) else {
                return self.left.clear();
            };
            let first = self.first.entry(*region).or_insert_with(|| now.clone());
            let is_unchanged = |at| first.epoch == now.epoch && first.holding(at) == now.holding(at);
            self.left.retain(|at| is_unchanged(*at) && now.holding(*at) != Holding::Other);
        }
        self.passes_left = self.passes_left.saturating_sub(1);
    }

    /// The keys whose tombstones a round may remove. Empty until the survey is over.
    pub fn cleared(&self) -> BTreeSet<ObjectKey> {
        self.left.iter().filter(|_| self.passes_left == 0).map(|at| self.tombstones[*at].0.clone()).collect()
    }
}

impl Findings {
    fn holding(&self, at: usize) -> Holding {
        self.holdings.get(at).copied().unwrap_or(Holding::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::{Dot, History};
    use crate::hlc::Hlc;
    use crate::ids::{Birth, DirectoryId, RequestId};
    use crate::object::{CausalContext, Sibling, Value};
    use crate::wall::WallTime;

    fn sibling(counter: u64, request: u128, value: Value) -> Sibling {
        let dot = Dot { history: History { directory: DirectoryId(1), birth: Birth(1) }, counter };
        Sibling { dot, stamp: Hlc(counter), request: RequestId(request), value_hash: value.hash(), value }
    }

    #[test]
    fn a_survey_cannot_clear_a_key_that_only_a_receipt_keeps_deleted() {
        let figs = Value::live("figs".into());
        for (value, expires) in [(figs.clone(), false), (figs.expiring_at(WallTime(50)), true)] {
            let mut object = Object::default();
            object.add_receipt(sibling(1, 17, value.clone()).trace());
            object.supersede(&CausalContext::default(), sibling(2, 17, value));
            object.supersede(&CausalContext::default(), sibling(3, 18, Value::Tombstone));
            assert!(object.gc_reason().is_some());
            assert_eq!(Survey::can_clear(&object.outline()), expires);

            let mut shipped = object.clone();
            shipped.drop_receipts();
            assert_eq!(shipped.gc_reason().is_some(), expires);

            object.supersede(&object.seen(), sibling(4, 19, Value::Tombstone));
            assert!(Survey::can_clear(&object), "a second delete replaces the hidden retry");
        }
    }
}
