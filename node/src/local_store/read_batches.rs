//! Reads of records that are not cached go to a blocking thread together.
//!
//! The way to a thread and back costs several times more than a read from the kernel's page cache. Answers that are ready
//! together also share one message. Reads of a slow disk have to run in parallel instead, so the size of a batch follows
//! the time that reads take.
//!
//! A batch takes no key after its reads have begun, so each caller sees all commits from before its call. No task owns
//! a batch: any of its callers drives it, and it ends when all have gone.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, WeakShared};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_storage::StoreError;

use super::LocalStore;

/// The reads of a batch should take this long together.
const BATCH_TIME: Duration = Duration::from_micros(500);
const MAX_BATCH_KEYS: usize = 32;

type Found = Result<Option<Object>, StoreError>;
type Reads = BoxFuture<'static, Result<Arc<[Found]>, StoreError>>;
/// None once the reads have begun.
type Keys = Arc<Mutex<Option<Vec<ObjectKey>>>>;

pub(super) struct ReadBatches {
    latest: Mutex<Option<Batch>>,
    max_keys: AtomicUsize,
}

struct Batch {
    keys: Keys,
    reads: WeakShared<Reads>,
}

impl ReadBatches {
    pub fn new() -> ReadBatches {
        ReadBatches { latest: Mutex::default(), max_keys: AtomicUsize::new(1) }
    }

    pub async fn get(&self, store: &LocalStore, key: &ObjectKey) -> Found {
        let (reads, position) = self.join_or_begin(store, key);
        // Requests that have arrived with this one join meanwhile.
        tokio::task::yield_now().await;
        reads.await?[position].clone()
    }

    fn join_or_begin(&self, store: &LocalStore, key: &ObjectKey) -> (Shared<Reads>, usize) {
        let (mut latest, max_keys) = (lock(&self.latest), self.max_keys.load(Ordering::Relaxed));
        if let Some(joined) = latest.as_ref().and_then(|batch| batch.join(key, max_keys)) {
            return joined;
        }
        let keys = Arc::new(Mutex::new(Some(vec![key.clone()])));
        let reads = read_all(store.clone(), Arc::clone(&keys)).boxed().shared();
        *latest = reads.downgrade().map(|reads| Batch { keys, reads });
        (reads, 0)
    }

    /// The size at most doubles, because one fast read says little about the next ones.
    fn resize(&self, reads: usize, took: Duration) {
        let fitting = BATCH_TIME.as_nanos() * reads as u128 / took.as_nanos().max(1);
        let limit = (2 * self.max_keys.load(Ordering::Relaxed)).min(MAX_BATCH_KEYS);
        self.max_keys.store(usize::try_from(fitting).unwrap_or(limit).clamp(1, limit), Ordering::Relaxed);
    }
}

impl Batch {
    /// The reads, and the position of the key's result. None if the batch is full, has begun, or was given up.
    fn join(&self, key: &ObjectKey, max_keys: usize) -> Option<(Shared<Reads>, usize)> {
        let (reads, mut keys) = (self.reads.upgrade()?, lock(&self.keys));
        let keys = keys.as_mut().filter(|keys| keys.len() < max_keys)?;
        keys.push(key.clone());
        Some((reads, keys.len() - 1))
    }
}

async fn read_all(store: LocalStore, keys: Keys) -> Result<Arc<[Found]>, StoreError> {
    let batches = Arc::clone(&store.batches);
    let reads = store.read(move |store| {
        let (keys, began) = (lock(&keys).take().unwrap_or_default(), Instant::now());
        let found = keys.iter().map(|key| store.get(key)).collect();
        batches.resize(keys.len(), began.elapsed());
        Ok(found)
    });
    reads.await
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_grow_while_reads_are_fast_and_shrink_at_once_when_they_are_slow() {
        let batches = ReadBatches::new();
        let sizes = [10, 10, 10, 10, 10, 10, 100, 5_000, 10].map(|micros| {
            batches.resize(2, 2 * Duration::from_micros(micros));
            batches.max_keys.load(Ordering::Relaxed)
        });
        assert_eq!(sizes, [2, 4, 8, 16, 32, 32, 5, 1, 2]);
    }
}
