//! What this node has promised to rounds of tombstone GC ([`starling_core::tombstone_gc`], R11).
//!
//! A round begins in this order:
//!
//! 1. [`Store::promise_gc`] makes the promise durable and shows it to the writers.
//! 2. The step `Agree` looks at each key. [`Store::collect`] runs all steps on the writers, so no other change of the
//!    record can interleave. A member that is no primary needs no such step if it has no record in the partition, once the
//!    batches from before its promise have ended.
//! 3. The step `Mark` marks what all members have agreed to delete. Expired objects of the type `ordered`
//!    [skip this step](starling_core::tombstone_gc::skips_mark).
//!
//! It ends in this order:
//!
//! 1. [`Store::note_round_over`] records durably that the round is over. From then on the writers refuse objects that
//!    were read before the round ended.
//! 2. The step `Delete` deletes what the round has marked. The step `DeleteUnchanged` deletes an object that has
//!    skipped the mark, unless the key was written during the round.
//! 3. [`Store::end_gc_promise`] ends the promise.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use starling_core::hlc::Hlc;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::Refusal;
use starling_core::ring::Epoch;
use starling_core::table_fence::Fence;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcFences, GcPromise, Round, RoundId, skips_mark};
use starling_core::tree::Fingerprint;
use starling_core::wall::WallTime;
use tokio::sync::watch;

use super::Store;
use crate::engine::{Engine, EngineError, Space};
use crate::error::StoreError;
use crate::gc_index;
use crate::meta;
use crate::receipt_log;
use crate::shared::lock;

/// The maximum number of promises at a time. There is at most one for each partition.
const MAX_PROMISES: usize = 256;

/// What the writers have to know about rounds. The state is replaced atomically, because a writer that no longer sees a
/// promise must also see that the round is over.
#[derive(Debug, Clone, Default)]
pub(crate) struct GcState {
    pub(super) promises: BTreeMap<Partition, Arc<GcPromise>>,
    pub fences: Arc<GcFences>,
    /// The last round of each partition whose promise has ended.
    ended: BTreeMap<Partition, RoundId>,
}

impl GcState {
    pub fn read(engine: &dyn Engine, epoch: Option<Epoch>) -> Result<GcState, EngineError> {
        let promises = meta::read_gc_promises(engine)?.into_iter();
        let ended = meta::read_ended_rounds(engine)?.into_iter();
        let mut fences = GcFences::default();
        for (of, partition, over) in meta::read_rounds_over(engine)? {
            if Some(of) == epoch {
                fences.learn(of, partition, over);
            }
        }
        Ok(GcState {
            promises: promises.map(|promise| (promise.round.id.partition, Arc::new(promise))).collect(),
            fences: Arc::new(fences),
            ended: ended.map(|id| (id.partition, id)).collect(),
        })
    }

    /// The guard of a key: if this node has no record of the key, it has to act as if it held this tombstone.
    pub fn guard(&self, epoch: Epoch, partition: Partition, key: &ObjectKey) -> Option<&Object> {
        self.promises.get(&partition)?.guard(epoch, key)
    }

    /// The number of the last round of this epoch whose promise has ended; 0 if there is no such round.
    fn last_ended(&self, epoch: Epoch, partition: Partition) -> u64 {
        self.ended.get(&partition).filter(|id| id.epoch == epoch).map_or(0, |id| id.number)
    }

    fn promise_to(&self, id: RoundId) -> Option<&Arc<GcPromise>> {
        self.promises.get(&id.partition).filter(|promise| promise.round.id == id)
    }
}

impl Store {
    /// This node's GC fence for a partition. Call it before reading an object that will be sent.
    pub fn rounds_over(&self, epoch: Epoch, partition: Partition) -> GcFence {
        self.shared.gc.load().fences.over(epoch, partition)
    }

    /// The GC fences of all partitions.
    pub fn fences(&self) -> Arc<GcFences> {
        Arc::clone(&self.shared.gc.load().fences)
    }

    /// Changes when this node learns that a round is over.
    pub fn rounds_over_news(&self) -> watch::Receiver<()> {
        self.shared.rounds_over.subscribe()
    }

    /// Learns from another node which rounds are over. From now on, objects that were read before these rounds ended
    /// are refused. Returns true if a fence was raised.
    pub fn learn_rounds_over(&self, epoch: Epoch, over: &BTreeMap<Partition, GcFence>) -> bool {
        let present = self.shared.gc.load();
        if over.iter().all(|(partition, over)| *over <= present.fences.over(epoch, *partition)) {
            return false;
        }
        if !self.is_in(epoch) {
            return false;
        }
        self.change_gc(|gc| {
            let fences = Arc::make_mut(&mut gc.fences);
            for (partition, over) in over {
                fences.learn(epoch, *partition, *over);
            }
        });
        self.shared.rounds_over.send_replace(());
        true
    }

    /// The id of the next round of a partition, for the node that leads it.
    pub fn next_round(&self, epoch: Epoch, partition: Partition) -> RoundId {
        let gc = self.shared.gc.load();
        RoundId::next(epoch, partition, gc.fences.over(epoch, partition), gc.last_ended(epoch, partition))
    }

    /// All promises. A promise of an earlier epoch no longer binds this node, but the records that its round has marked
    /// are still marked.
    pub fn gc_promises(&self) -> Vec<Arc<GcPromise>> {
        self.shared.gc.load().promises.values().cloned().collect()
    }

    /// Whether a round that this node leads will delete the object that this node holds for the key
    /// ([`GcPromise::will_delete`]).
    pub fn will_delete(&self, epoch: Epoch, key: &ObjectKey, held: &Object) -> bool {
        let gc = self.shared.gc.load();
        if gc.promises.is_empty() {
            return false;
        }
        let promise = self.layout().and_then(|layout| gc.promises.get(&layout.partition_of(key)));
        promise.is_some_and(|promise| promise.will_delete(epoch, key, held))
    }

    /// As [`Store::will_delete`], for objects that are still in the hash tree. Anti-entropy must not copy such an object
    /// to the members that have already deleted it. The items of a purged table count too.
    pub fn will_delete_unmarked(&self, epoch: Epoch, key: &ObjectKey, held: Fingerprint) -> bool {
        if self.fence_of(key) == Fence::Purged {
            return true;
        }
        let gc = self.shared.gc.load();
        let Some(promise) = self.layout().and_then(|layout| gc.promises.get(&layout.partition_of(key))) else {
            return false;
        };
        promise.round.tombstones.get(key).is_some_and(|object| {
            skips_mark(key, object)
                && Fingerprint::of(object.clock()) == held
                && promise.will_delete(epoch, key, object)
        })
    }

    /// A promise to an earlier round of the same partition and epoch, if this node still has one. A leader ends a round
    /// before it begins the next. So this node has missed the end of that round, which means that its directory is an
    /// old copy. The caller has to unmark what the earlier round has marked.
    pub fn missed_gc_promise(&self, by: RoundId) -> Option<Arc<GcPromise>> {
        let gc = self.shared.gc.load();
        let promise = gc.promises.get(&by.partition)?;
        let of = promise.round.id;
        (of.epoch == by.epoch && of.number < by.number).then(|| Arc::clone(promise))
    }

    /// The partitions in which a round may have deleted tombstones in that epoch or later. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn partitions_collected_since(&self, epoch: Epoch) -> Result<BTreeSet<Partition>, StoreError> {
        let over = meta::read_rounds_over(&*self.shared.engine)?.into_iter().filter(|(of, ..)| *of >= epoch);
        let over = over.map(|(_, partition, _)| partition);
        // Rounds with an open promise count too, because they may have ended without this node hearing of it.
        let promised = self.gc_promises().into_iter().map(|promise| promise.round.id).filter(|id| id.epoch >= epoch);
        Ok(over.chain(promised.map(|id| id.partition)).collect())
    }

    /// Promises to take part in a round. Blocks on the disk.
    ///
    /// # Errors
    /// - [`Refusal::OtherLayout`] if the round belongs to another epoch
    /// - [`Refusal::Reaped`] if the round has ended, or if another round had the same number
    /// - [`Refusal::Overloaded`] if there is a promise for the partition already, or if there are too many in all
    /// - [`StoreError::Unknown`] if the promise could not be made durable
    pub fn promise_gc(&self, round: &Round) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let id = round.id;
        if !self.is_in(id.epoch) {
            return Err(StoreError::Refused(Refusal::OtherLayout));
        }
        let gc = self.shared.gc.load_full();
        if let Some(promise) = gc.promise_to(id) {
            // Compare the whole round, because a leader on an old copy of its directory reuses round numbers.
            let is_same_round = promise.round == *round;
            return if is_same_round { Ok(()) } else { Err(StoreError::Refused(Refusal::Reaped)) };
        }
        let over = gc.fences.over(id.epoch, id.partition);
        if over.0.max(gc.last_ended(id.epoch, id.partition)) >= id.number {
            return Err(StoreError::Refused(Refusal::Reaped));
        }
        // A promise of an earlier epoch counts too: what its round has marked has to be unmarked first.
        if gc.promises.contains_key(&id.partition) || gc.promises.len() >= MAX_PROMISES {
            return Err(StoreError::Refused(Refusal::Overloaded));
        }
        self.retire_ballots(round)?;
        self.put_promise(GcPromise::by(round.clone()))
    }

    /// Records the leader's decision on which keys a round deletes. Only the first decision counts. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the decision could not be made durable; [`Refusal::Reaped`] without a promise to the round.
    pub fn decide_ending(&self, id: RoundId, keys: &BTreeSet<ObjectKey>) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let gc = self.shared.gc.load_full();
        let promise = gc.promise_to(id).ok_or(StoreError::Refused(Refusal::Reaped))?;
        if promise.ending.is_some() {
            return Ok(());
        }
        self.put_promise(GcPromise { ending: Some(keys.clone()), round: promise.round.clone() })
    }

    /// Notes that a round is over. From now on, even after a restart, objects that were read before the round ended are
    /// refused. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable, or if this node is in another epoch.
    pub fn note_round_over(&self, id: RoundId) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.raise_fence(id)
    }

    /// Raises the fence of a partition that this node leads, by using up the number of a round (R32). Blocks on the disk.
    ///
    /// # Errors
    /// [`Refusal::BeingReaped`] during a round, because a higher fence would claim that this round is over.
    pub fn skip_round(&self, epoch: Epoch, partition: Partition) -> Result<GcFence, StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        if self.shared.gc.load().promises.contains_key(&partition) {
            return Err(StoreError::Refused(Refusal::BeingReaped));
        }
        let id = self.next_round(epoch, partition);
        self.raise_fence(id).map(|()| id.over())
    }

    fn raise_fence(&self, id: RoundId) -> Result<(), StoreError> {
        self.check_health()?;
        if !self.is_in(id.epoch) {
            return Err(StoreError::Refused(Refusal::OtherLayout));
        }
        let over = self.rounds_over(id.epoch, id.partition).max(id.over());
        self.write_meta(|batch| meta::write_rounds_over(batch, id.epoch, id.partition, over))?;
        self.change_gc(|gc| {
            Arc::make_mut(&mut gc.fences).learn(id.epoch, id.partition, id.over());
        });
        self.shared.rounds_over.send_replace(());
        Ok(())
    }

    /// Ends the promise to a round for good. If there is no promise yet, this prevents a later promise, because a round
    /// can be cancelled before this node has heard of it. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn end_gc_promise(&self, id: RoundId) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.end_round(id)
    }

    /// Makes sure that this node, as the leader, never begins a round with this number or a lower one, and returns true.
    /// Returns false and does nothing if this node is leading a round in the partition. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the round's number could not be made durable.
    pub fn abandon_round(&self, id: RoundId) -> Result<bool, StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        if self.shared.gc.load().promises.contains_key(&id.partition) {
            return Ok(false);
        }
        self.end_round(id).map(|()| true)
    }

    fn end_round(&self, id: RoundId) -> Result<(), StoreError> {
        self.check_health()?;
        let gc = self.shared.gc.load_full();
        let has_promise = gc.promise_to(id).is_some();
        let is_last = gc.ended.get(&id.partition).is_none_or(|last| *last < id);
        if !has_promise && !is_last {
            return Ok(());
        }
        self.write_meta(|batch| {
            if has_promise {
                meta::delete_gc_promise(batch, id.partition);
            }
            if is_last {
                meta::write_ended_round(batch, id);
            }
        })?;
        self.change_gc(|gc| {
            gc.promises.retain(|_, promise| promise.round.id != id);
            let last = gc.ended.entry(id.partition).or_insert(id);
            *last = id.max(*last);
        });
        Ok(())
    }

    /// Up to `limit` tombstones of a partition that come after `after`, each with the timestamp of its last write.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn tombstones(
        &self,
        partition: Partition,
        after: Option<&ObjectKey>,
        limit: usize,
    ) -> Result<Vec<(ObjectKey, Hlc)>, StoreError> {
        self.check_health()?;
        Ok(gc_index::tombstones(&*self.shared.engine, partition, after, limit)?)
    }

    /// Up to `limit` objects of a partition that come after `after` and whose last value has expired by the time `by`,
    /// sorted by expiry time. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn expired(
        &self,
        partition: Partition,
        by: WallTime,
        after: Option<&(WallTime, ObjectKey)>,
        limit: usize,
    ) -> Result<Vec<(WallTime, ObjectKey)>, StoreError> {
        self.check_health()?;
        Ok(gc_index::expired(&*self.shared.engine, partition, by, after, limit)?)
    }

    /// Deletes the oldest dropped receipts that are dated before this time, and returns their number.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or the commit fails.
    pub fn trim_receipt_log(&self, before: WallTime) -> Result<usize, StoreError> {
        self.check_health()?;
        let old = receipt_log::oldest_keys(&*self.shared.engine, before)?;
        let count = old.len();
        if count > 0 {
            self.write_meta(|batch| old.into_iter().for_each(|key| batch.delete(Space::Meta, key)))?;
        }
        Ok(count)
    }

    fn is_in(&self, epoch: Epoch) -> bool {
        self.ring().is_some_and(|ring| ring.epoch() == epoch)
    }

    fn put_promise(&self, promise: GcPromise) -> Result<(), StoreError> {
        self.write_meta(|batch| meta::write_gc_promise(batch, &promise))?;
        let promise = Arc::new(promise);
        self.change_gc(|gc| {
            gc.promises.insert(promise.round.id.partition, Arc::clone(&promise));
        });
        Ok(())
    }

    /// Changes the state with a compare-and-swap. [`Store::learn_rounds_over`] takes no lock, and its concurrent
    /// changes must not be lost.
    fn change_gc(&self, change: impl Fn(&mut GcState)) {
        self.shared.gc.rcu(|present| {
            let mut next = GcState::clone(present);
            change(&mut next);
            next
        });
    }
}
