//! The replica: stores the copies that coordinators and handoff send.

use std::sync::Arc;
use std::time::Instant;

use starling_core::condition::ConditionClaim;
use starling_core::cut::CutId;
use starling_core::get::ReplicaState;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::{Failure, Refusal, Role};
use starling_core::ring::{Epoch, Ring};
use starling_core::strict::Declined;
use starling_core::tombstone_gc::GcFence;
use starling_proto::peer::{self, Offer};
use starling_proto::strict::StrictAccept;
use starling_storage::store::Merge;
use starling_storage::{Store, StoreError};

use crate::local_store::LocalStore;
use crate::runtime::counters::Counters;
use crate::runtime::memory::ByteBudget;

pub struct Replica {
    store: LocalStore,
    counters: Arc<Counters>,
    /// The memory budget for copies that wait for the store.
    waiting: ByteBudget,
}

impl Replica {
    pub fn new(store: &LocalStore, counters: &Arc<Counters>, max_waiting_bytes: usize) -> Replica {
        Replica { store: store.clone(), counters: Arc::clone(counters), waiting: ByteBudget::new(max_waiting_bytes) }
    }

    /// Merges an object into this node's copy. Returns when it is durable.
    ///
    /// # Errors
    /// Errors of the store, or [`Refusal::Overloaded`] if too many bytes are waiting to be stored.
    pub async fn store(
        &self,
        epoch: Epoch,
        gc_fence: GcFence,
        key: ObjectKey,
        object: Object,
        role: Role,
    ) -> Result<(), StoreError> {
        let _share = self.waiting.try_take(object.weight()).ok_or(StoreError::Refused(Refusal::Overloaded))?;
        let began = Instant::now();
        self.store.merge(epoch, gc_fence, key, object, role).await?;
        self.store.pacer.note_request(began);
        if matches!(role, Role::Fallback { .. }) {
            self.counters.hints_taken.add(1);
        }
        Ok(())
    }

    /// The verdict on a conditional write, after this node has `stored` it (R65). None if the copy may lack a rival.
    ///
    /// The copy may have changed since the write was stored. That is safe, because a rival never disappears from it.
    pub async fn judge(&self, epoch: Epoch, key: ObjectKey, stored: &Object, claim: &ConditionClaim) -> Option<bool> {
        let (state, copy) = self.store.read_copy(epoch, key).await.ok()?;
        let copy = copy.filter(|copy| state == ReplicaState::Complete && copy.clock().covers_all(stored.clock()))?;
        Some(claim.is_unopposed_in(&copy))
    }

    /// [`Replica::store`] for many objects. Returns the result of each object when all are durable.
    ///
    /// The pacer does not learn how long this takes, because a bulk is slower than a request on any disk.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if too many bytes are waiting to be stored.
    pub async fn store_many(&self, copies: Vec<peer::Store>) -> Result<Vec<Result<(), StoreError>>, StoreError> {
        let bytes = copies.iter().map(|copy| copy.key.key().len() + copy.object.weight()).sum();
        let _share = self.waiting.try_take(bytes).ok_or(StoreError::Refused(Refusal::Overloaded))?;
        let is_hint: Vec<bool> = copies.iter().map(|copy| matches!(copy.role, Role::Fallback { .. })).collect();
        let merge = |peer::Store { epoch, key, object, role, gc_fence }| Merge { epoch, gc_fence, key, object, role };
        let stored = self.store.merge_all(copies.into_iter().map(merge).collect()).await;
        let hints = stored.iter().zip(is_hint).filter(|(stored, is_hint)| *is_hint && stored.is_ok());
        self.counters.hints_taken.add(hints.count() as u64);
        Ok(stored)
    }

    /// Accepts a proposal for a strict key. Returns when it is durable.
    ///
    /// # Errors
    /// [`Declined`], also if too many bytes are waiting to be stored.
    pub async fn accept(&self, ring: &Ring, accept: StrictAccept) -> Result<Option<CutId>, Declined> {
        let _share = self.waiting.try_take(accept.object.weight()).ok_or(Failure::Refused(Refusal::Overloaded))?;
        let began = Instant::now();
        let cut = self.store.strict_accept(ring, accept).await?;
        self.store.pacer.note_request(began);
        Ok(cut)
    }

    /// For each offered hint, whether this node lacks any of the writes in the hinted copy.
    ///
    /// # Errors
    /// Errors of the store. A damaged local copy is not an error: the object then counts as wanted.
    pub async fn wanted(&self, offer: Offer) -> Result<Vec<bool>, StoreError> {
        let Offer { epoch, hints } = offer;
        let wanted = move |store: &Store| {
            let is_wanted = |(key, clock)| match store.get(&key) {
                Ok(own) => Ok(!own.is_some_and(|object| object.clock().covers_all(&clock))),
                Err(StoreError::Damaged(_)) => Ok(true),
                Err(error) => Err(error),
            };
            hints.into_iter().map(is_wanted).collect::<Result<Vec<bool>, StoreError>>()
        };
        self.store.read_in(epoch, wanted).await
    }
}
