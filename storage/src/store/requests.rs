//! Changes of records: each is sent to the writer of its shard, and answered when it is durable.
//!
//! Two rules apply to all changes. If the caller drops the future before the writer takes the job, nothing is done.
//! After [`StoreError::Unknown`] the change may have survived; after any other error nothing has changed.

use std::collections::BTreeMap;
use std::time::Instant;

use starling_core::clock::Clock;
use starling_core::coordinate::Mutation;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::replica::{Confirmed, Minted};
use starling_core::report::{Refusal, Role};
use starling_core::ring::Epoch;
use starling_core::tombstone_gc::GcFence;
use tokio::sync::{mpsc, oneshot};

use super::Store;
use crate::error::StoreError;
use crate::shared::lock;
use crate::writer::{Change, Job};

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
        let partition = self.serving_layout()?.partition_of(&key);
        self.learn_rounds_over(epoch, &BTreeMap::from([(partition, gc_fence)]));
        self.submit(epoch, key, |reply| Change::Merge { gc_fence, object, role, reply }).await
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

    /// [`Store::merge`] for many objects of one partition, as their primary. The objects share syncs. Returns the result of
    /// each object.
    pub async fn merge_many(
        &self,
        epoch: Epoch,
        gc_fence: GcFence,
        objects: Vec<(ObjectKey, Object)>,
    ) -> Vec<Result<(), StoreError>> {
        if let Some(((key, _), layout)) = objects.first().zip(self.layout()) {
            self.learn_rounds_over(epoch, &BTreeMap::from([(layout.partition_of(key), gc_fence)]));
        }
        self.submit_all(epoch, objects, |object, reply| Change::Merge { gc_fence, object, role: Role::Primary, reply })
            .await
    }

    /// [`Store::copy`] for many objects, which share syncs. Returns the result of each object.
    pub async fn copy_many(&self, epoch: Epoch, objects: Vec<(ObjectKey, Object)>) -> Vec<Result<(), StoreError>> {
        self.submit_all(epoch, objects, |object, reply| Change::Copy { object, reply }).await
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
        self.enqueue(epoch, key, change)?.await.unwrap_or(Err(StoreError::Unknown))
    }

    async fn submit_all<I, T>(
        &self,
        epoch: Epoch,
        items: Vec<(ObjectKey, I)>,
        change: impl Fn(I, oneshot::Sender<Result<T, StoreError>>) -> Change,
    ) -> Vec<Result<T, StoreError>> {
        let enqueue = |(key, item)| self.enqueue(epoch, key, |reply| change(item, reply));
        let answers: Vec<_> = items.into_iter().map(enqueue).collect();
        let mut results = Vec::with_capacity(answers.len());
        for answer in answers {
            results.push(async { answer?.await.unwrap_or(Err(StoreError::Unknown)) }.await);
        }
        results
    }

    fn enqueue<T>(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        change: impl FnOnce(oneshot::Sender<Result<T, StoreError>>) -> Change,
    ) -> Result<oneshot::Receiver<Result<T, StoreError>>, StoreError> {
        let (reply, answer) = oneshot::channel();
        let layout = self.serving_layout()?;
        let shard = usize::from(layout.partition_of(&key).0) % self.shared.batches.len();
        let queue = lock(&self.queues).get(shard).cloned().ok_or(StoreError::Refused(Refusal::Stopping))?;
        queue.try_send(Job { epoch, key, change: change(reply) }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => StoreError::Refused(Refusal::Overloaded),
            mpsc::error::TrySendError::Closed(_) => StoreError::Refused(Refusal::Stopping),
        })?;
        Ok(answer)
    }
}
