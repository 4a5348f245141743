//! Changes of records: each is sent to the writer of its shard, and answered when it is durable.
//!
//! Two rules apply to all changes. If the caller drops the future before the writer takes the job, nothing is done.
//! After [`StoreError::Unknown`] the change may have survived; after any other error nothing has changed.

use std::collections::BTreeMap;
use std::time::Instant;

use starling_core::clock::Clock;
use starling_core::coordinate::Mutation;
use starling_core::ids::{Birth, NodeId};
use starling_core::index::IndexId;
use starling_core::layout::Layout;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::replica::{Confirmed, GcStep, Minted};
use starling_core::report::{Refusal, Role};
use starling_core::ring::Epoch;
use starling_core::tombstone_gc::GcFence;
use tokio::sync::oneshot;

use super::Store;
use crate::error::StoreError;
use crate::index_entries::IndexWork;
use crate::shared::lock;
use crate::writer::{Arrival, BulkKind, Change, Job};

/// The arguments of [`Store::merge`], for one object of a bulk.
#[derive(Debug)]
pub struct Merge {
    pub epoch: Epoch,
    pub gc_fence: GcFence,
    pub key: ObjectKey,
    pub object: Object,
    pub role: Role,
}

type Answer<T> = oneshot::Receiver<Result<T, StoreError>>;

impl Store {
    /// Applies a client's write to this node's copy. The write is refused if the writer reaches it only after the
    /// deadline.
    ///
    /// # Errors
    /// [`StoreError`]; after [`StoreError::Unknown`] the write may have survived.
    pub async fn coordinate(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        write: Mutation,
        deadline: Option<Instant>,
    ) -> Result<Minted, StoreError> {
        self.submit(epoch, key, |reply| Change::Coordinate { write, deadline, early: None, reply }).await
    }

    /// Like [`Store::coordinate`]. If the result may be sent to other replicas before the sync, `early` receives the
    /// result before the sync.
    ///
    /// # Errors
    /// As for [`Store::coordinate`]. The call can still fail after `early` has received the result.
    pub async fn coordinate_early(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        write: Mutation,
        deadline: Option<Instant>,
        early: oneshot::Sender<Minted>,
    ) -> Result<Minted, StoreError> {
        self.submit(epoch, key, |reply| Change::Coordinate { write, deadline, early: Some(early), reply }).await
    }

    /// [`Store::coordinate_early`] for many keys, as one bulk. The first future returns the results that may be sent
    /// before the sync, and the second future returns all results after the sync. Both keep the order of the writes.
    pub fn coordinate_many(
        &self,
        epoch: Epoch,
        writes: Vec<(ObjectKey, Mutation)>,
        deadline: Option<Instant>,
    ) -> (
        impl Future<Output = Vec<Option<Minted>>> + use<>,
        impl Future<Output = Vec<Result<Minted, StoreError>>> + use<>,
    ) {
        let mut unsynced = Vec::with_capacity(writes.len());
        let synced = self.enqueue_bulk(BulkKind::NewWrites, writes, |(key, write), reply| {
            let (early, minted) = oneshot::channel();
            unsynced.push(minted);
            Job { epoch, key, change: Change::Coordinate { write, deadline, early: Some(early), reply } }
        });
        (receive_all(unsynced, |minted| minted), receive_all(synced, or_unknown))
    }

    /// Merges an object that another replica has sent, or that was read elsewhere. `over` is the GC fence of the
    /// partition that the sender knew before it read the object.
    ///
    /// # Errors
    /// [`StoreError`]; after [`StoreError::Unknown`] the object may have survived.
    pub async fn merge(
        &self,
        epoch: Epoch,
        gc_fence: GcFence,
        key: ObjectKey,
        object: Object,
        role: Role,
    ) -> Result<(), StoreError> {
        self.learn_fence(&*self.serving_layout()?, epoch, &key, gc_fence);
        let arrival = Arrival::Replicated;
        self.submit(epoch, key, |reply| Change::Merge { gc_fence, object, role, arrival, reply }).await
    }

    /// Notes that the primary `by` has stored everything up to `clock`. If `clock` covers this node's copy, the hint
    /// for that primary is removed. The last confirmation also removes the copy (R9, R10).
    ///
    /// # Errors
    /// [`StoreError`]; after [`StoreError::Unknown`] the hint may be gone.
    pub async fn confirm(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        by: NodeId,
        clock: Clock,
    ) -> Result<Confirmed, StoreError> {
        self.submit(epoch, key, |reply| Change::Confirm { by, clock, reply }).await
    }

    /// Merges an object that this node copies from an old primary, because it becomes a primary itself.
    ///
    /// # Errors
    /// [`StoreError`]; after [`StoreError::Unknown`] the object may have survived.
    pub async fn copy(&self, epoch: Epoch, key: ObjectKey, object: Object) -> Result<(), StoreError> {
        self.submit(epoch, key, |reply| Change::Copy { object, reply }).await
    }

    /// [`Store::merge`] for many objects, as one bulk. Returns the result of each object.
    pub async fn merge_all(&self, merges: Vec<Merge>) -> Vec<Result<(), StoreError>> {
        self.merge_bulk(merges, Arrival::Replicated).await
    }

    async fn merge_bulk(&self, merges: Vec<Merge>, arrival: Arrival) -> Vec<Result<(), StoreError>> {
        if let Some(layout) = self.layout() {
            merges.iter().for_each(|merge| self.learn_fence(&layout, merge.epoch, &merge.key, merge.gc_fence));
        }
        let job = |Merge { epoch, gc_fence, key, object, role }, reply| Job {
            epoch,
            key,
            change: Change::Merge { gc_fence, object, role, arrival, reply },
        };
        receive_all(self.enqueue_bulk(BulkKind::Copies, merges, job), or_unknown).await
    }

    /// [`Store::merge_all`] for objects of one partition, as their primary.
    pub async fn merge_many(
        &self,
        epoch: Epoch,
        gc_fence: GcFence,
        objects: Vec<(ObjectKey, Object)>,
        arrival: Arrival,
    ) -> Vec<Result<(), StoreError>> {
        let merge = |(key, object)| Merge { epoch, gc_fence, key, object, role: Role::Primary };
        self.merge_bulk(objects.into_iter().map(merge).collect(), arrival).await
    }

    /// [`Store::copy`] for many objects, as one bulk. Returns the result of each object.
    pub async fn copy_many(&self, epoch: Epoch, objects: Vec<(ObjectKey, Object)>) -> Vec<Result<(), StoreError>> {
        let job = |(key, object), reply| Job { epoch, key, change: Change::Copy { object, reply } };
        receive_all(self.enqueue_bulk(BulkKind::Copies, objects, job), or_unknown).await
    }

    /// Changes the entries of many keys in a secondary index, as one bulk. Returns the result of each key.
    pub async fn index_many(
        &self,
        epoch: Epoch,
        id: IndexId,
        work: Vec<(ObjectKey, IndexWork)>,
    ) -> Vec<Result<(), StoreError>> {
        let job = |(key, work), reply| Job { epoch, key, change: Change::Index { id, work, reply } };
        receive_all(self.enqueue_bulk(BulkKind::Copies, work, job), or_unknown).await
    }

    /// Deletes the records of a [purged](starling_core::table_fence::Fence::Purged) table, as one bulk. Other keys stay.
    pub async fn purge_many(&self, epoch: Epoch, keys: Vec<ObjectKey>) -> Vec<Result<(), StoreError>> {
        let job = |key, reply| Job { epoch, key, change: Change::Purge { reply } };
        receive_all(self.enqueue_bulk(BulkKind::Copies, keys, job), or_unknown).await
    }

    /// Carries out a step of tombstone GC, and returns whether it is done for the key. Call [`Store::promise_gc`] first.
    ///
    /// `Agree` returns whether this node agrees to the deletion. `Mark` returns false if the record has changed. `Delete`
    /// and `Unmark` return false if the record lacks the round's mark. The round of `Unmark` may be of an earlier epoch.
    ///
    /// # Errors
    /// [`StoreError`]; after [`StoreError::Unknown`] the step may be done. Every step can be repeated.
    pub async fn collect(&self, epoch: Epoch, key: ObjectKey, step: GcStep) -> Result<bool, StoreError> {
        self.submit(epoch, key, |reply| Change::Collect { step, reply }).await
    }

    /// [`Store::collect`] for many keys, as one bulk. Returns the result of each key.
    pub async fn collect_many(&self, epoch: Epoch, steps: Vec<(ObjectKey, GcStep)>) -> Vec<Result<bool, StoreError>> {
        let job = |(key, step), reply| Job { epoch, key, change: Change::Collect { step, reply } };
        receive_all(self.enqueue_bulk(BulkKind::Copies, steps, job), or_unknown).await
    }

    /// Drops the [hidden retries](Object::without_hidden_retries) of a record that still has the clock `seen`. Returns whether
    /// the record has changed.
    ///
    /// # Errors
    /// [`StoreError`]; after [`StoreError::Unknown`] the record may have changed.
    pub async fn drop_hidden_retries(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        seen: Clock,
        fresh_birth: Birth,
    ) -> Result<bool, StoreError> {
        self.submit(epoch, key, |reply| Change::DropHiddenRetries { seen, fresh_birth, reply }).await
    }

    /// Points the hints of a copy at the primaries of the current ring. Returns whether the copy has hints afterwards.
    ///
    /// # Errors
    /// [`StoreError`]; after [`StoreError::Unknown`] the hints may have changed.
    pub async fn retarget_hints(&self, epoch: Epoch, key: ObjectKey) -> Result<bool, StoreError> {
        self.submit(epoch, key, |reply| Change::RetargetHints { reply }).await
    }

    pub(super) async fn submit<T>(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        change: impl FnOnce(oneshot::Sender<Result<T, StoreError>>) -> Change,
    ) -> Result<T, StoreError> {
        or_unknown(self.enqueue(epoch, key, change)?.await.ok())
    }

    fn learn_fence(&self, layout: &Layout, epoch: Epoch, key: &ObjectKey, gc_fence: GcFence) {
        let partition = layout.partition_of(key);
        if gc_fence > self.shared.gc.load().fences.over(epoch, partition) {
            self.learn_rounds_over(epoch, &BTreeMap::from([(partition, gc_fence)]));
        }
    }

    fn enqueue<T>(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        change: impl FnOnce(oneshot::Sender<Result<T, StoreError>>) -> Change,
    ) -> Result<Answer<T>, StoreError> {
        let (reply, answer) = oneshot::channel();
        let shard = self.shard_of(&*self.serving_layout()?, &key);
        let queue = lock(&self.queues).get(shard).cloned().ok_or(StoreError::Refused(Refusal::Stopping))?;
        queue.send(Job { epoch, key, change: change(reply) }).map_err(StoreError::Refused)?;
        Ok(answer)
    }

    /// Gives each writer its part of the jobs as one bulk. A job that is refused is answered at once.
    fn enqueue_bulk<I, T>(
        &self,
        kind: BulkKind,
        items: Vec<I>,
        mut job_of: impl FnMut(I, oneshot::Sender<Result<T, StoreError>>) -> Job,
    ) -> Vec<Answer<T>> {
        let queues = lock(&self.queues).clone();
        let layout = self.shared.check_health().and_then(|()| self.layout().ok_or(Refusal::NotAMember));
        let layout = layout.and_then(|layout| if queues.is_empty() { Err(Refusal::Stopping) } else { Ok(layout) });
        let mut bulks: Vec<Vec<Job>> = queues.iter().map(|_| Vec::with_capacity(items.len() / queues.len())).collect();
        let mut answers = Vec::with_capacity(items.len());
        for item in items {
            let (reply, answer) = oneshot::channel();
            answers.push(answer);
            let job = job_of(item, reply);
            match &layout {
                Ok(layout) => bulks[self.shard_of(layout, &job.key)].push(job),
                Err(refusal) => job.refuse(*refusal),
            }
        }
        queues.iter().zip(bulks).for_each(|(queue, jobs)| queue.send_bulk(jobs, kind));
        answers
    }

    fn shard_of(&self, layout: &Layout, key: &ObjectKey) -> usize {
        self.shared.shard_of(layout.partition_of(key))
    }
}

/// Waits for the last answer first. A writer answers in order, so the caller wakes once, and not for each answer.
async fn receive_all<T, R>(answers: Vec<oneshot::Receiver<T>>, result_of: fn(Option<T>) -> R) -> Vec<R> {
    let mut results = Vec::with_capacity(answers.len());
    for answer in answers.into_iter().rev() {
        results.push(result_of(answer.await.ok()));
    }
    results.reverse();
    results
}

/// A writer that has dropped a job without an answer may have applied it.
fn or_unknown<T>(answer: Option<Result<T, StoreError>>) -> Result<T, StoreError> {
    answer.unwrap_or(Err(StoreError::Unknown))
}
