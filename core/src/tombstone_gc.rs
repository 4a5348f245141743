//! Tombstone GC: deletes tombstones (R11) and expired objects (R12) for good.
//!
//! If one replica deletes a tombstone while another node still has an older version of the key, the deleted value comes
//! back. So the age of a tombstone is not enough: all members have to agree. The first primary of a partition leads a
//! *round* over many of its keys ([`GcLeader`]):
//!
//! 1. **Asking.** The leader asks every member about each key ([`agrees`]). A primary agrees if it has exactly this
//!    tombstone and is not rebuilding. Any other member agrees if it has no record of the key. Members can answer at
//!    very different times, so an agreement is durable and binding ([`GcPromise`]): until the round is over, a member
//!    without a record acts as if it had the tombstone, and merges every older version that it receives with the
//!    tombstone ([`GcPromise::guard`]).
//! 2. **Marking.** If all members agree, the primaries mark the tombstone, unless it has changed since. A marked
//!    tombstone has no leaf in the hash tree, so anti-entropy does not see a difference between primaries that have
//!    marked it and primaries that have not yet.
//! 3. **Ending.** Every member records that the round is over. Each primary then deletes the keys that passed the
//!    marking stage on all primaries. If no key is left, the round is only cancelled.
//!
//! # Fences
//!
//! At the end of a round no member has an older version of the key. But a message with an older version can still be in
//! flight: its sender may have read that version before it agreed, and then paused for any length of time. So each
//! message with objects carries a fence ([`GcFence`]): the last round of the partition that its sender knew to be over
//! before it read the objects. A receiver that knows a later round rejects the message. A finished round has bound all
//! members, so a sender that already knew of the round cannot have read an older version.
//!
//! A cancelled round raises no fence. Otherwise repeatedly cancelled rounds would keep rejecting messages. The replicas
//! would then never converge, and no later round could succeed.
//!
//! # Abandoned rounds
//!
//! A member on an undetected old copy of its directory may hold a promise to a round that has ended. A leader on such a
//! copy may have forgotten its round. In both cases no end will arrive, and marked tombstones would stay hidden from
//! anti-entropy. So a member that has held a promise for a whole GC interval asks the leader to abandon the round. The
//! leader agrees only if it leads no round in the partition, and never uses the round's number again.
//!
//! The member then unmarks its tombstones. The member cannot know whether the round has deleted anything, so it always
//! raises its fence first. That is safe even if the round deleted nothing, because later rounds have higher numbers.
//!
//! # Changes of the ring
//!
//! A round belongs to an epoch and ends with it, because nodes reject requests of other epochs. Round numbers start
//! again in the next epoch. Tombstones that are marked but not deleted when the epoch ends are unmarked and stay. It
//! does no harm if other members have already deleted these tombstones, because all members had agreed.
//!
//! A node that has left may hold copies until it has handed them off, and no round can bind it. So there are no rounds
//! until that node is known to be empty, or declared dead ([`crate::ring::Ring::allows_tombstone_gc`]).
//!
//! # Expired objects
//!
//! An object whose last value expired some time ago is deleted in the same way ([`is_gone`]). A clock can be wrong, so
//! each primary checks its own clock when it is asked, and again in the marking stage. A primary whose clock was
//! set recently does not agree.
//!
//! A round carries these objects without their values, which could be large. So a member without a record cannot merge
//! an older version with the guard, and accepts only objects that supersede the guard ([`takes_in`]). Primaries need no
//! such guard: a primary that lacks the object does not agree, and the key leaves the round.
//!
//! # Skipping the mark
//!
//! A mark rewrites the record with its values, so a stream of expiring appends would write each value twice.
//! Expired objects of the bucket type `ordered` therefore skip the mark ([`skips_mark`]). In the marking stage, a
//! primary checks only that it still has its promise, and that the object is expired by its wall clock. In the ending
//! stage, the primary deletes the object if it is unchanged and has no hints. So one primary may keep a newly written
//! key that the other primaries delete. Marking has the same outcome if a write arrives just after the mark.
//!
//! An unmarked object stays in the hash tree until it is deleted. The leader deletes last, so it hides the object from
//! anti-entropy once it has decided to delete it. Other primaries do not hide the object, so anti-entropy can copy it
//! back from a primary that is slow to end the round. A later round then removes the object.
//!
//! # Left out
//!
//! Histories are never removed from clocks.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::coordinate::Mutation;
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::name::ObjectKey;
use crate::object::{GcReason, Object};
use crate::report::Refusal;
use crate::ring::Epoch;
use crate::token::Partition;
use crate::wall::WallTime;

/// A fence: the number of the last round that may have deleted anything, for one partition in one epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct GcFence(pub u64);

/// The fences that a node knows in one epoch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GcFences {
    of: Option<Epoch>,
    over: BTreeMap<Partition, GcFence>,
}

impl GcFences {
    pub fn over(&self, epoch: Epoch, partition: Partition) -> GcFence {
        let known = if self.of == Some(epoch) { self.over.get(&partition) } else { None };
        known.copied().unwrap_or_default()
    }

    /// The fences of all partitions in which a round is over in that epoch.
    pub fn all(&self, epoch: Epoch) -> BTreeMap<Partition, GcFence> {
        if self.of == Some(epoch) { self.over.clone() } else { BTreeMap::new() }
    }

    /// Whether an object may be merged if its sender knew the fence `over` when it read the object. False if this node
    /// knows a later round.
    pub fn admit(&self, epoch: Epoch, partition: Partition, over: GcFence) -> bool {
        over >= self.over(epoch, partition) || fault::is_on(Fault::ForgetRoundsOver)
    }

    /// Raises a fence, and forgets the fences of earlier epochs. Returns false if the fence was already known.
    pub fn learn(&mut self, epoch: Epoch, partition: Partition, over: GcFence) -> bool {
        if self.of < Some(epoch) {
            *self = GcFences { of: Some(epoch), over: BTreeMap::new() };
        }
        let is_news = self.of == Some(epoch) && over > self.over(epoch, partition);
        if is_news {
            self.over.insert(partition, over);
        }
        is_news
    }
}

/// The identity of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RoundId {
    pub epoch: Epoch,
    pub partition: Partition,
    /// Counts the rounds of this partition and epoch, starting at 1. A number is never reused.
    pub number: u64,
}

impl RoundId {
    /// The id of the leader's next round. `over` is the fence that the leader knows, and `last` is the number of the
    /// last round that it has ended or cancelled.
    pub fn next(epoch: Epoch, partition: Partition, over: GcFence, last: u64) -> RoundId {
        RoundId { epoch, partition, number: over.0.max(last) + 1 }
    }

    /// The fence that the end of this round raises.
    pub fn over(self) -> GcFence {
        GcFence(self.number)
    }
}

/// A round and its objects as they were at the start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    pub id: RoundId,
    /// Tombstones and expired objects, without values ([`Object::outline`]).
    pub tombstones: BTreeMap<ObjectKey, Object>,
}

/// The durable agreement of a member to a round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcPromise {
    pub round: Round,
    /// Set only at the leader: the keys that it has decided to delete. The decision never changes.
    pub ending: Option<BTreeSet<ObjectKey>>,
}

impl GcPromise {
    pub fn by(round: Round) -> GcPromise {
        GcPromise { round, ending: None }
    }

    /// The guard of a key: a member without a record has to act as if it held this object. None if the promise is not
    /// valid in `epoch`.
    pub fn guard(&self, epoch: Epoch, key: &ObjectKey) -> Option<&Object> {
        let binds = self.round.id.epoch == epoch && !fault::is_on(Fault::ForgetBindingAnswer);
        self.round.tombstones.get(key).filter(|_| binds)
    }

    /// Whether the leader has decided that every member deletes the object `held`. The leader deletes its own record
    /// last, but already answers reads as if the record were gone. Otherwise read repair would send the tombstone to
    /// members that refuse to store it again.
    pub fn will_delete(&self, epoch: Epoch, key: &ObjectKey, held: &Object) -> bool {
        let is_decided = self.ending.as_ref().is_some_and(|ending| ending.contains(key));
        let is_same = || self.round.tombstones.get(key).is_some_and(|tombstone| holds_exactly(held, tombstone));
        self.round.id.epoch == epoch && is_decided && is_same()
    }
}

/// The role of a member for a key of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GcRole {
    Primary,
    /// A primary that is rebuilding its data and may lack a version of the key (R8).
    RebuildingPrimary,
    Other,
}

/// Whether a primary may mark the object that it holds. The object must be unchanged, and its values must still be
/// expired by the primary's own clock.
pub fn may_mark(held: &Object, tombstone: &Object, expired: ExpiryCutoff) -> bool {
    holds_exactly(held, tombstone) && believes_gone(held, expired)
}

/// Whether the primaries delete this object without marking it first.
pub fn skips_mark(key: &ObjectKey, tombstone: &Object) -> bool {
    let properties = key.bucket().properties();
    properties.has_ranges() && !properties.uses_paxos() && !tombstone.is_tombstone()
}

/// Whether a member agrees to the deletion of a tombstone or an expired object. A primary has to hold exactly this
/// object. Any other member must hold no record of the key.
pub fn agrees(standing: GcRole, held: &Object, tombstone: &Object, expired: ExpiryCutoff) -> bool {
    match standing {
        GcRole::Primary => {
            let holds_it = holds_exactly(held, tombstone) || fault::is_on(Fault::GcWhilePrimaryLacks);
            holds_it && believes_gone(tombstone, expired)
        }
        GcRole::RebuildingPrimary => false,
        GcRole::Other => held.is_unwritten(),
    }
}

/// How far a node trusts its clock with expired values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryCutoff {
    /// Values that expired before this time are gone for good. The time is the node's clock minus a margin for errors.
    By(WallTime),
    /// The clock cannot be trusted, so nothing counts as expired.
    Unknown,
}

impl ExpiryCutoff {
    pub fn by(self) -> Option<WallTime> {
        match self {
            ExpiryCutoff::By(then) => Some(then),
            ExpiryCutoff::Unknown => None,
        }
    }
}

/// Whether the object has no value for any reader, now or later.
pub fn is_gone(object: &Object, expired: ExpiryCutoff) -> bool {
    match object.gc_reason() {
        Some(GcReason::Deleted { .. }) => true,
        Some(GcReason::Expires { at }) => expired.by().is_some_and(|expired| at <= expired),
        None => false,
    }
}

/// Whether a primary takes the object for gone, by its own clock.
pub fn believes_gone(object: &Object, expired: ExpiryCutoff) -> bool {
    is_gone(object, expired) || fault::is_on(Fault::ExpireByOneClock)
}

/// Whether a guard applies to a node without a record. The guard of an expired object lacks the values, and applies
/// only to nodes that are not primaries.
pub fn is_guarded(guard: &Object, is_primary: bool) -> bool {
    guard.is_tombstone() || !is_primary
}

/// The object to store when a node that has only `guard` and no record receives `coming`. None if the node has to
/// reject `coming`.
pub fn takes_in(guard: &Object, coming: &Object) -> Option<Object> {
    if guard.is_tombstone() || fault::is_on(Fault::MergeWithoutValues) {
        let mut merged = guard.clone();
        merged.merge(coming);
        return Some(merged);
    }
    coming.clock().covers_all(guard.clock()).then(|| coming.clone())
}

/// Whether a node that has only `guard` and no record can coordinate a write. It cannot if the write would leave some
/// of the guard's values as siblings, because the node does not have these values.
pub fn can_write(guard: &Object, write: &Mutation) -> bool {
    let covers = write.kind.superseded(guard, write.seen.clone()).clock.covers_all(guard.clock());
    let is_repeated = write.receipt_only || guard.traces_of(write.request).next().is_some();
    guard.is_tombstone() || (covers && !is_repeated) || fault::is_on(Fault::MergeWithoutValues)
}

/// Whether a replica holds exactly this object. Equal clocks mean equal objects.
pub fn holds_exactly(held: &Object, tombstone: &Object) -> bool {
    held.clock() == tombstone.clock()
}

/// The stages of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// Members are asked to agree.
    Asking,
    /// Primaries are asked to mark the objects.
    Marking,
    /// Members are told that the round is over, and delete the objects.
    Ending,
    Over,
}

/// The leader's state of a round. The round can continue after a crash, because asking and marking can be repeated, and
/// the keys to delete are durable before any member is told ([`GcPromise::ending`]).
#[derive(Debug, Clone)]
pub struct GcLeader {
    id: RoundId,
    leader: NodeId,
    members: BTreeSet<NodeId>,
    /// For each key, the primaries that have to mark it.
    primaries: BTreeMap<ObjectKey, BTreeSet<NodeId>>,
    stage: Stage,
    /// Keys to which no member has objected.
    left: BTreeSet<ObjectKey>,
    /// Members that have finished the current stage.
    heard: BTreeSet<NodeId>,
}

impl GcLeader {
    /// Starts or continues a round. `bound` is the leader's own promise.
    pub fn new(
        bound: &GcPromise,
        leader: NodeId,
        members: BTreeSet<NodeId>,
        primaries: impl Fn(&ObjectKey) -> BTreeSet<NodeId>,
    ) -> GcLeader {
        let keys: BTreeSet<ObjectKey> = bound.round.tombstones.keys().cloned().collect();
        let asked = |nodes: BTreeSet<NodeId>| {
            if fault::is_on(Fault::GcByAge) { BTreeSet::from([leader]) } else { nodes }
        };
        let primaries = keys.iter().map(|key| (key.clone(), asked(primaries(key)))).collect();
        let (stage, left) = match &bound.ending {
            Some(ending) => (Stage::Ending, ending.clone()),
            None => (Stage::Asking, keys),
        };
        GcLeader { id: bound.round.id, leader, members: asked(members), primaries, stage, left, heard: BTreeSet::new() }
    }

    pub fn id(&self) -> RoundId {
        self.id
    }

    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// The keys of the current stage.
    pub fn keys(&self) -> &BTreeSet<ObjectKey> {
        &self.left
    }

    /// The members that have not finished the current stage. The leader ends the round on its own node last, because it
    /// then forgets the round.
    pub fn waits_for(&self) -> BTreeSet<NodeId> {
        let asked = match self.stage {
            Stage::Asking | Stage::Ending => self.members.clone(),
            Stage::Marking => self.left.iter().flat_map(|key| &self.primaries[key]).copied().collect(),
            Stage::Over => BTreeSet::new(),
        };
        let mut left: BTreeSet<NodeId> = asked.difference(&self.heard).copied().collect();
        if self.stage == Stage::Ending && left.len() > 1 {
            left.remove(&self.leader);
        }
        left
    }

    /// Records that member `by` has completed the stage for the keys in `with`.
    pub fn heard(&mut self, stage: Stage, by: NodeId, with: &BTreeSet<ObjectKey>) {
        if stage != self.stage || !self.waits_for().contains(&by) {
            return;
        }
        self.heard.insert(by);
        let disagrees = |key: &ObjectKey| match stage {
            Stage::Asking => !with.contains(key),
            Stage::Marking => self.primaries[key].contains(&by) && !with.contains(key),
            Stage::Ending | Stage::Over => false,
        };
        self.left.retain(|key| !disagrees(key));
        if self.waits_for().is_empty() {
            self.next_stage();
        }
    }

    /// Records that a member has refused what the stage asks for. Returns false if the member has to be asked again.
    pub fn refused(&mut self, stage: Stage, by: NodeId, refusal: Refusal) -> bool {
        match (stage, refusal) {
            // The member has no room for this round. Waiting for it could deadlock.
            (Stage::Asking, Refusal::Overloaded) => self.call_off(),
            // This leader runs on an undetected old copy of its directory, and has used the number of an earlier round.
            (Stage::Asking, Refusal::Reaped) => self.call_off(),
            // The member runs on an old copy of its directory and has lost its promise, so nothing may be deleted.
            (Stage::Marking, Refusal::Reaped) => self.heard(stage, by, &BTreeSet::new()),
            _ => return false,
        }
        true
    }

    /// Cancels the round if no member was asked to mark anything yet.
    pub fn call_off(&mut self) {
        if self.stage == Stage::Asking {
            self.left.clear();
            self.next_stage();
        }
    }

    fn next_stage(&mut self) {
        self.heard.clear();
        self.stage = match self.stage {
            Stage::Asking if !self.left.is_empty() => Stage::Marking,
            Stage::Asking | Stage::Marking => Stage::Ending,
            Stage::Ending | Stage::Over => Stage::Over,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn promise() -> (GcPromise, ObjectKey) {
        let key = ObjectKey::new("b".parse().unwrap(), "k").unwrap();
        let id = RoundId { epoch: Epoch(1), partition: Partition(0), number: 1 };
        (GcPromise::by(Round { id, tombstones: [(key.clone(), Object::default())].into() }), key)
    }

    fn new_round() -> (GcLeader, BTreeSet<ObjectKey>) {
        let (bound, key) = promise();
        let both = || BTreeSet::from([LEADER, OTHER]);
        (GcLeader::new(&bound, LEADER, both(), |_| both()), [key].into())
    }

    #[test]
    fn a_fence_never_falls() {
        let (epoch, partition, mut fences) = (Epoch(1), Partition(0), GcFences::default());
        assert!(fences.learn(epoch, partition, GcFence(5)));
        assert!(!fences.learn(epoch, partition, GcFence(5)), "it is known");
        assert!(!fences.learn(epoch, partition, GcFence(3)), "a later round is known");
        assert_eq!(fences.over(epoch, partition), GcFence(5));
    }

    #[test]
    fn a_node_knows_the_fences_of_all_partitions_in_its_latest_epoch_only() {
        let mut fences = GcFences::default();
        fences.learn(Epoch(1), Partition(0), GcFence(5));
        fences.learn(Epoch(2), Partition(0), GcFence(1));
        fences.learn(Epoch(2), Partition(1), GcFence(2));
        assert!(!fences.learn(Epoch(1), Partition(0), GcFence(6)), "late news");
        assert_eq!(fences.all(Epoch(1)), BTreeMap::new());
        assert_eq!(fences.all(Epoch(2)), [(Partition(0), GcFence(1)), (Partition(1), GcFence(2))].into());
    }

    #[test]
    fn a_promise_binds_only_in_the_epoch_of_its_round() {
        let (promise, key) = promise();
        assert_eq!(promise.guard(Epoch(1), &key), Some(&Object::default()));
        assert_eq!(promise.guard(Epoch(2), &key), None);
    }

    #[test]
    fn a_leader_will_delete_exactly_what_its_round_has_decided_on() {
        let (undecided, key) = promise();
        assert!(!undecided.will_delete(Epoch(1), &key, &Object::default()));
        let spared = GcPromise { ending: Some(BTreeSet::new()), ..undecided.clone() };
        assert!(!spared.will_delete(Epoch(1), &key, &Object::default()));
        let decided = GcPromise { ending: Some([key.clone()].into()), ..undecided };
        assert!(decided.will_delete(Epoch(1), &key, &Object::default()));
        assert!(!decided.will_delete(Epoch(2), &key, &Object::default()), "rounds end with their epoch");
    }

    #[test]
    fn a_round_that_cannot_bind_every_member_is_cancelled() {
        for refusal in [Refusal::Overloaded, Refusal::Reaped] {
            let (mut round, _) = new_round();
            assert!(round.refused(Stage::Asking, OTHER, refusal));
            assert_eq!((round.stage(), round.keys().len()), (Stage::Ending, 0), "{refusal:?}");
        }
    }

    #[test]
    fn a_key_stays_if_a_member_has_lost_its_promise() {
        let (mut round, keys) = new_round();
        [LEADER, OTHER].into_iter().for_each(|member| round.heard(Stage::Asking, member, &keys));
        assert!(round.refused(Stage::Marking, OTHER, Refusal::Reaped));
        assert!(round.keys().is_empty());
    }

    #[test]
    fn a_member_that_refuses_for_another_reason_is_asked_again() {
        let (mut round, keys) = new_round();
        assert!(!round.refused(Stage::Asking, OTHER, Refusal::DiskFull));
        [LEADER, OTHER].into_iter().for_each(|member| round.heard(Stage::Asking, member, &keys));
        assert!(!round.refused(Stage::Marking, OTHER, Refusal::Overloaded));
        assert_eq!((round.stage(), round.keys()), (Stage::Marking, &keys));
        assert!(round.waits_for().contains(&OTHER));
    }
}
