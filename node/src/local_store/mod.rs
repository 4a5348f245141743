//! Async access to the node's own store. Reads and changes that block run on blocking threads.

mod acceptor;
mod change_log;
mod digests;
mod indexes;
pub(crate) mod listing;
pub(crate) mod pacer;
mod read_batches;
pub(crate) mod unfinished;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use starling_core::get::ReplicaState;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::range::{Omit, SparsePage};
use starling_core::replica::Record;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Epoch, Ring};
use starling_core::settings::BucketSettings;
use starling_core::tombstone_gc::{GcFence, GcRole};
use starling_core::tree::Fingerprint;
use starling_core::wall::WallTime;
use starling_proto::bulk::MAX_BULK_BYTES;
use starling_proto::index::ReadIndex;
use starling_proto::range::ReadRange;
use starling_storage::{Store, StoreError};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use self::indexes::OwnEntries;
use self::read_batches::ReadBatches;
use crate::local_store::pacer::Pacer;
use crate::runtime::environment::{Environment, Unfinished};
use crate::runtime::memory::{ByteBudget, MemoryBudgets};

/// Maximum number of concurrent disk reads. In production, each occupies a thread. Further reads wait until their
/// deadline.
const MAX_DISK_READS: usize = 32;
/// Maximum number of large values that are parsed at once. Further values wait until their deadline.
const MAX_PARSES: usize = 4;

/// A node's copy of a key, and whether the copy counts in a read quorum.
pub type ReplicaCopy = (ReplicaState, Option<Object>);

/// A handle; clones share the store. Methods that do not block are called directly on the [`Store`].
#[derive(Clone)]
pub struct LocalStore {
    store: Arc<Store>,
    environment: Environment,
    disk_reads: Arc<Semaphore>,
    /// Limits the disk reads that load whole objects by their keys.
    object_reads: Arc<Semaphore>,
    parses: Arc<Semaphore>,
    background_sends: ByteBudget,
    batches: Arc<Batches>,
    pub pacer: Arc<Pacer>,
}

struct Batches {
    records: Arc<ReadBatches<ObjectKey, Option<Record>>>,
    leaves: Arc<ReadBatches<ObjectKey, Option<Fingerprint>>>,
    ranges: Arc<ReadBatches<(ReadRange, Omit, WallTime), SparsePage>>,
    entries: Arc<ReadBatches<ReadIndex, Option<OwnEntries>>>,
}

impl Batches {
    fn new() -> Batches {
        let range = |store: &Store, (read, omit, now): &(ReadRange, Omit, WallTime)| {
            store.read_range(&read.group, &read.span, read.limit, read.detail, *omit, *now)
        };
        Batches {
            records: Arc::new(ReadBatches::new(Store::record)),
            leaves: Arc::new(ReadBatches::new(Store::fingerprint)),
            ranges: Arc::new(ReadBatches::new(range)),
            entries: Arc::new(ReadBatches::new(indexes::read_entries)),
        }
    }
}

impl Deref for LocalStore {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.store
    }
}

impl LocalStore {
    pub fn new(store: Arc<Store>, environment: Environment, pacer: Pacer, memory: &MemoryBudgets) -> LocalStore {
        if let Ok(runtime) = Handle::try_current() {
            store.answer_on(runtime);
        }
        let disk_reads = Arc::new(Semaphore::new(MAX_DISK_READS));
        let object_reads = Arc::new(Semaphore::new(memory.object_reads));
        let parses = Arc::new(Semaphore::new(MAX_PARSES.min(memory.threads)));
        let background_sends = ByteBudget::new(memory.background_sends);
        let batches = Arc::new(Batches::new());
        LocalStore {
            store,
            environment,
            disk_reads,
            object_reads,
            parses,
            background_sends,
            batches,
            pacer: Arc::new(pacer),
        }
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.store.identity().node
    }

    /// The time of day by this node's clock.
    pub fn wall(&self) -> WallTime {
        self.environment.wall.now()
    }

    /// Runs a read that may block.
    ///
    /// # Errors
    /// Returns the error of `read`.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        // The semaphore is never closed. The wait is bounded: admission control limits the number of requests, and each
        // has a deadline.
        let permit = Arc::clone(&self.disk_reads).acquire_owned().await;
        let permit = permit.map_err(|_| StoreError::Refused(Refusal::Stopping))?;
        let store = Arc::clone(&self.store);
        let read = move || {
            let result = read(&store);
            // Release the permit only after the read, because the disk stays busy even if the caller has given up.
            drop(permit);
            result
        };
        self.environment.block(read).await.unwrap_or_else(|panic| Err(StoreError::Damaged(panic.to_string())))
    }

    /// Parses large values on a blocking thread. This has its own limit, so that it cannot starve the disk reads.
    pub(crate) async fn parse<T: Send + 'static>(
        &self,
        parse: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Unfinished> {
        let permit = Arc::clone(&self.parses).acquire_owned().await;
        let parse = move || {
            let _permit = permit;
            parse()
        };
        self.environment.block(parse).await
    }

    /// As [`LocalStore::read`], for objects of unknown size. With little memory, few of these reads run at once.
    pub(crate) async fn read_objects<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let permit = Arc::clone(&self.object_reads).acquire_owned().await;
        self.read(move |store| {
            let _permit = permit;
            read(store)
        })
        .await
    }

    /// Like [`LocalStore::read`], but only in the given epoch: a read that began under an old ring must not succeed
    /// under a new ring.
    ///
    /// # Errors
    ///
    /// The error of `read`, or [`Refusal::OtherLayout`] if the node is in another epoch when the read ends.
    pub async fn read_in<T: Send + 'static>(
        &self,
        epoch: Epoch,
        read: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let found = self.read(read).await?;
        self.check_epoch(epoch)?;
        Ok(found)
    }

    pub(crate) fn check_epoch(&self, epoch: Epoch) -> Result<(), StoreError> {
        if self.store.has_epoch(epoch) { Ok(()) } else { Err(StoreError::Refused(Refusal::OtherLayout)) }
    }

    /// Reads this node's copy of a key for a request, and says whether the copy counts in a read quorum.
    ///
    /// # Errors
    /// As for [`LocalStore::read_in`].
    pub async fn read_copy(&self, epoch: Epoch, key: ObjectKey) -> Result<ReplicaCopy, StoreError> {
        let standing = self.state_of_copy(self.store.ring().as_deref(), &key);
        let object = self.read_record(&key).await?.map(|record| record.object);
        let object = object.filter(|object| !self.store.will_delete(epoch, &key, object));
        self.check_epoch(epoch)?;
        Ok((standing, object))
    }

    /// [`LocalStore::read_copy`] for the first keys: at least one, and no more than fit into a bulk reply.
    ///
    /// # Errors
    /// As for [`LocalStore::read_in`].
    pub async fn read_copies(
        &self,
        epoch: Epoch,
        keys: Vec<ObjectKey>,
    ) -> Result<Vec<Result<ReplicaCopy, StoreError>>, StoreError> {
        // Take the states before the read. A rebuild that ends in between must not vouch for an older copy (R8).
        let ring = self.store.ring();
        let states: Vec<ReplicaState> = keys.iter().map(|key| self.state_of_copy(ring.as_deref(), key)).collect();
        let read = move |store: &Store| {
            let found = store.get_many(&keys, MAX_BULK_BYTES)?.into_iter().zip(states).zip(&keys);
            let copies = found.map(|((found, state), key)| {
                found.map(|object| (state, object.filter(|object| !store.will_delete(epoch, key, object))))
            });
            Ok(copies.collect())
        };
        let copies = self.read_objects(read).await?;
        self.check_epoch(epoch)?;
        Ok(copies)
    }

    async fn read_record(&self, key: &ObjectKey) -> Result<Option<Record>, StoreError> {
        if let Some(record) = self.store.get_in_memory(key)? {
            return Ok(record);
        }
        let began = Instant::now();
        let record = Box::pin(self.batches.records.get(self, key.clone())).await?;
        self.pacer.note_request(began);
        Ok(record)
    }

    fn state_of_copy(&self, ring: Option<&Ring>, key: &ObjectKey) -> ReplicaState {
        let is_read_from =
            |ring: &Ring| ring.read().is_primary_of(key, self.id()) || ring.primaries(key).is_read_from(self.id());
        match ring {
            Some(ring) if is_read_from(ring) && !self.may_lack_writes(ring, key) => ReplicaState::Complete,
            Some(_) | None => ReplicaState::Rebuilding,
        }
    }

    /// Runs a change of the node's own state that may block.
    ///
    /// # Errors
    /// Returns the error of `change`.
    pub async fn change<T: Send + 'static, E: From<StoreError> + Send + 'static>(
        &self,
        change: impl FnOnce(&Store) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let store = Arc::clone(&self.store);
        let changed = self.environment.block(move || change(&store)).await;
        changed.unwrap_or_else(|panic| Err(StoreError::Damaged(panic.to_string()).into()))
    }

    /// Closes the store. Nothing may use it after that.
    pub async fn close(&self) {
        let store = Arc::clone(&self.store);
        drop(self.environment.block(move || store.close()).await);
    }

    /// Whether this node is a primary of the key and may lack writes of it (R8).
    pub fn may_lack_writes(&self, ring: &Ring, key: &ObjectKey) -> bool {
        self.store.is_rebuilding(ring.read().partition_of(key))
    }

    pub fn gc_role(&self, ring: &Ring, key: &ObjectKey) -> GcRole {
        match ring.primaries(key).contains(self.id()) {
            true if self.may_lack_writes(ring, key) => GcRole::RebuildingPrimary,
            true => GcRole::Primary,
            false => GcRole::Other,
        }
    }

    pub fn bucket_settings(&self, key: &ObjectKey) -> BucketSettings {
        self.store.settings().in_effect(key.bucket())
    }

    /// How many rounds of tombstone GC have ended in the key's partition. When an object is sent with this number, get
    /// the number before reading the object (R11).
    ///
    /// # Errors
    /// [`Refusal::NotAMember`] without a ring.
    pub fn gc_rounds_over(&self, epoch: Epoch, key: &ObjectKey) -> Result<GcFence, StoreError> {
        let layout = self.store.layout().ok_or(StoreError::Refused(Refusal::NotAMember))?;
        Ok(self.store.rounds_over(epoch, layout.partition_of(key)))
    }
}

/// Converts an error of the local store to the failure that a remote replica would report.
pub fn store_failure(error: StoreError) -> Failure {
    match error {
        StoreError::Refused(refusal) => Failure::Refused(refusal),
        StoreError::Unknown => Failure::SyncFailed,
        StoreError::Write(_) | StoreError::Damaged(_) => {
            tracing::warn!(%error, "the local store failed");
            Failure::Refused(Refusal::Damaged)
        }
    }
}
