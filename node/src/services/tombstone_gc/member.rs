//! What each member does in a round: it promises, marks and deletes.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use starling_core::fault::{self, Fault};
use starling_core::name::ObjectKey;
use starling_core::replica::GcStep as KeyStep;
use starling_core::report::Refusal;
use starling_core::ring::{Epoch, Ring};
use starling_core::tombstone_gc::{GcPromise, Round, RoundId, believes_gone, skips_mark};
use starling_proto::peer::GcStep;
use starling_storage::StoreError;

use super::{PARALLEL_KEYS, TombstoneGc};

/// A step with at most this many keys sends one job per key, because single jobs overtake the bulks of an import.
const MAX_SINGLE_KEYS: usize = 16;
/// Maximum number of keys in one bulk. Only the large rounds of a backlog reach this limit.
const MAX_BULK_KEYS: usize = 256;

impl TombstoneGc {
    /// Does this node's part in a round, and returns the keys for which it is done.
    ///
    /// # Errors
    /// Errors of the store. The same request can be repeated.
    pub async fn take_part(&self, ring: &Ring, request: GcStep) -> Result<BTreeSet<ObjectKey>, StoreError> {
        match request {
            GcStep::Ask(round) => self.promise(ring, round).await,
            GcStep::Mark { id, keys } => self.mark(ring, id, keys).await,
            GcStep::End { id, keys } => self.end(ring, id, keys).await,
        }
    }

    pub(super) fn promise_to(&self, id: RoundId) -> Option<Arc<GcPromise>> {
        self.cluster.store.gc_promises().into_iter().find(|promise| promise.round.id == id)
    }

    pub(super) async fn release_outdated(&self, ring: &Ring) {
        let promises = self.cluster.store.gc_promises().into_iter();
        for promise in promises.filter(|promise| promise.round.id.epoch != ring.epoch()) {
            if let Err(error) = self.release(ring, &promise).await {
                let partition = promise.round.id.partition;
                tracing::debug!(%error, %partition, "cannot undo the marks of an interrupted GC round yet");
            }
        }
    }

    /// Releases the promise to a round whose end this node has missed. Raises the fence first, because the round may
    /// have deleted tombstones, and older copies of those keys must not come back.
    pub(super) async fn release_missed(&self, ring: &Ring, promise: &GcPromise) -> Result<(), StoreError> {
        let id = promise.round.id;
        self.cluster.store.change(move |store| store.note_round_over(id)).await?;
        self.release(ring, promise).await
    }

    /// Undoes the marks of a round, and ends this node's promise.
    async fn release(&self, ring: &Ring, promise: &GcPromise) -> Result<(), StoreError> {
        let id = promise.round.id;
        self.unmark(ring, id, promise.round.tombstones.keys().cloned().collect()).await?;
        self.cluster.store.change(move |store| store.end_gc_promise(id)).await
    }

    async fn unmark(&self, ring: &Ring, id: RoundId, keys: Vec<ObjectKey>) -> Result<(), StoreError> {
        self.apply(ring.epoch(), keys, |_| KeyStep::Unmark { id }).await.map(drop)
    }

    /// Promises to take part in the round, and returns the keys that this node agrees to remove.
    async fn promise(&self, ring: &Ring, round: Round) -> Result<BTreeSet<ObjectKey>, StoreError> {
        if let Some(earlier) = self.cluster.store.missed_gc_promise(round.id) {
            self.release_missed(ring, &earlier).await?;
        }
        if !self.has_room_for(&round) {
            return Err(StoreError::Refused(Refusal::Overloaded));
        }
        let expired = self.expired();
        let round = self.cluster.store.change(move |store| store.promise_gc(&round).map(|()| round)).await?;
        if self.holds_nothing_of(ring, &round).await? {
            return Ok(round.tombstones.into_keys().collect());
        }
        let agree = |key: &ObjectKey| KeyStep::Agree {
            standing: self.cluster.store.gc_role(ring, key),
            tombstone: round.tombstones[key].clone(),
            expired: expired.of(key),
        };
        self.apply(round.id.epoch, round.tombstones.keys().cloned().collect(), agree).await
    }

    /// Whether this node is no primary of the round's keys, and has no record in their partition. Most members of a large
    /// cluster agree this way, without their writers.
    ///
    /// Call this after the promise (R11). A batch from before the promise may store an older version without the guard, so
    /// the seek waits for these batches.
    async fn holds_nothing_of(&self, ring: &Ring, round: &Round) -> Result<bool, StoreError> {
        if round.tombstones.keys().any(|key| ring.primaries(key).contains(self.cluster.id())) {
            return Ok(false);
        }
        let RoundId { epoch, partition, .. } = round.id;
        self.cluster.store.wait_for_writers().await;
        let first = self.cluster.store.read_in(epoch, move |store| store.buckets(partition, 1)).await?;
        Ok(first.is_empty() || fault::is_on(Fault::AgreeWithoutSeek))
    }

    async fn mark(
        &self,
        ring: &Ring,
        id: RoundId,
        keys: BTreeSet<ObjectKey>,
    ) -> Result<BTreeSet<ObjectKey>, StoreError> {
        let promise = self.promise_to(id).ok_or(StoreError::Refused(Refusal::Reaped))?;
        let (expired, tombstones) = (self.expired(), &promise.round.tombstones);
        let (mut to_mark, mut done) = (Vec::new(), Vec::new());
        for key in self.own_keys(ring, keys) {
            match tombstones.get(&key) {
                Some(tombstone) if !skips_mark(&key, tombstone) => to_mark.push(key),
                Some(tombstone) if believes_gone(tombstone, expired.of(&key)) => done.push(key),
                Some(_) | None => {}
            }
        }
        let mark = |key: &ObjectKey| KeyStep::Mark { id, tombstone: tombstones[key].clone(), expired: expired.of(key) };
        done.extend(self.apply(id.epoch, to_mark, mark).await?);
        Ok(BTreeSet::from_iter(done))
    }

    /// Ends the round, and deletes the keys that the leader has chosen, unless they have changed or have hints. Without
    /// keys, the round is cancelled.
    async fn end(
        &self,
        ring: &Ring,
        id: RoundId,
        keys: BTreeSet<ObjectKey>,
    ) -> Result<BTreeSet<ObjectKey>, StoreError> {
        // From now on the store refuses copies that were read before this round ended. A cancelled round needs no
        // fence.
        if !keys.is_empty() {
            self.cluster.store.change(move |store| store.note_round_over(id)).await?;
        }
        let promise = self.promise_to(id);
        let delete = |key: &ObjectKey| match promise.as_ref().and_then(|promise| promise.round.tombstones.get(key)) {
            Some(tombstone) if skips_mark(key, tombstone) => KeyStep::DeleteUnchanged { tombstone: tombstone.clone() },
            Some(_) | None => KeyStep::Delete { id },
        };
        let deleted = self.apply(id.epoch, self.own_keys(ring, keys.clone()), delete).await?;
        self.counters.tombstones_reaped.add(deleted.len() as u64);
        // A tombstone stays if this node has marked it but another member has objected.
        let promise = self.promise_to(id);
        let all = promise.iter().flat_map(|promise| promise.round.tombstones.keys()).cloned().collect();
        self.unmark(ring, id, self.own_keys(ring, &all - &keys)).await?;
        self.cluster.store.change(move |store| store.end_gc_promise(id)).await?;
        Ok(keys)
    }

    /// Carries out a step for each key, and returns the keys for which it is done.
    async fn apply(
        &self,
        epoch: Epoch,
        keys: Vec<ObjectKey>,
        step_of: impl Fn(&ObjectKey) -> KeyStep + Send + Sync,
    ) -> Result<BTreeSet<ObjectKey>, StoreError> {
        self.counters.tombstone_gc_jobs.add(keys.len() as u64);
        let (store, step_of) = (&self.cluster.store, &step_of);
        if keys.len() <= MAX_SINGLE_KEYS {
            let single = |key: ObjectKey| async move {
                let is_done = store.collect(epoch, key.clone(), step_of(&key)).await;
                key_if_done(key, is_done)
            };
            let done = stream::iter(keys).map(single).buffer_unordered(PARALLEL_KEYS);
            return done.try_filter_map(|key| std::future::ready(Ok(key))).try_collect().await;
        }
        // Several leaders may ask at once, so each gets a quarter of the room for background work.
        let bulk_keys = (keys.len().min(store.room_for_pages()) / 4).clamp(PARALLEL_KEYS, MAX_BULK_KEYS);
        let mut done = Vec::with_capacity(keys.len());
        for bulk in keys.chunks(bulk_keys) {
            let steps = bulk.iter().map(|key| (key.clone(), step_of(key))).collect();
            let results = store.collect_many(epoch, steps).await;
            for (key, is_done) in bulk.iter().zip(results) {
                done.extend(key_if_done(key.clone(), is_done)?);
            }
        }
        Ok(BTreeSet::from_iter(done))
    }

    /// The keys that this node is a primary of.
    fn own_keys(&self, ring: &Ring, keys: BTreeSet<ObjectKey>) -> Vec<ObjectKey> {
        keys.into_iter().filter(|key| ring.primaries(key).contains(self.cluster.id())).collect()
    }
}

/// Returns the key if the step is done for it. An unreadable key counts as not done, so that the other keys continue.
fn key_if_done(key: ObjectKey, done: Result<bool, StoreError>) -> Result<Option<ObjectKey>, StoreError> {
    match done {
        Ok(is_done) => Ok(is_done.then_some(key)),
        Err(StoreError::Damaged(reason)) => {
            tracing::error!(reason, "tombstone GC cannot read a tombstone");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
