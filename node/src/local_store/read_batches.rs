//! Batches reads of uncached records, leaves, ranges or index entries, so that they share one trip to a blocking thread.
//!
//! A round trip to a thread costs several times more than a read from the kernel's page cache, and answers that are
//! ready together share one message. On a slow disk, reads must run in parallel instead, so the batch size adapts to
//! the measured read time.
//!
//! No read joins a batch after its reads have begun, so each caller sees every commit that preceded its call. The first
//! caller owns the batch's task. If that caller gives up, or the batch takes too long, the other callers do their own
//! reads.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use starling_storage::{Store, StoreError};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::LocalStore;
use crate::runtime::lock;

/// The target duration of a whole batch.
const BATCH_TIME: Duration = Duration::from_micros(500);
/// After this time a batch begins no further read.
const MAX_BATCH_TIME: Duration = Duration::from_millis(2);
const MAX_BATCH_READS: usize = 32;

type Found<T> = Result<T, StoreError>;
/// The reads of a batch. `None` once they have started.
type Batch<R, T> = Mutex<Option<Vec<Read<R, T>>>>;

/// Batches reads that take an `R`, and return a `T`.
pub(super) struct ReadBatches<R, T> {
    read: fn(&Store, &R) -> Found<T>,
    latest: Mutex<Weak<Batch<R, T>>>,
    max_reads: AtomicUsize,
}

struct Read<R, T> {
    request: R,
    reply: oneshot::Sender<Found<T>>,
}

impl<R: Clone + Send + 'static, T: Send + 'static> ReadBatches<R, T> {
    pub fn new(read: fn(&Store, &R) -> Found<T>) -> ReadBatches<R, T> {
        ReadBatches { read, latest: Mutex::default(), max_reads: AtomicUsize::new(1) }
    }

    pub async fn get(self: &Arc<Self>, store: &LocalStore, request: R) -> Found<T> {
        let (reply, found) = oneshot::channel();
        let begun = self.join_or_begin(Read { request: request.clone(), reply });
        let _task =
            begun.map(|batch| AbortOnDropHandle::new(tokio::spawn(answer(store.clone(), Arc::clone(self), batch))));
        let read = self.read;
        match found.await {
            Ok(found) => found,
            Err(_left_out) => store.read_objects(move |store| read(store, &request)).await,
        }
    }

    /// Adds the read to the open batch, or starts a new batch and returns it.
    fn join_or_begin(&self, read: Read<R, T>) -> Option<Arc<Batch<R, T>>> {
        let (mut latest, max_reads) = (lock(&self.latest), self.max_reads.load(Ordering::Relaxed));
        if let Some(batch) = latest.upgrade()
            && let Some(reads) = lock(&batch).as_mut().filter(|reads| reads.len() < max_reads)
        {
            reads.push(read);
            return None;
        }
        let batch = Arc::new(Mutex::new(Some(vec![read])));
        *latest = Arc::downgrade(&batch);
        Some(batch)
    }

    /// Performs the reads, and blocks on the disk. Skips reads whose caller has given up, and stops at
    /// `MAX_BATCH_TIME`.
    fn read_some(
        &self,
        reads: Vec<Read<R, T>>,
        get: impl Fn(&R) -> Found<T>,
    ) -> Vec<(oneshot::Sender<Found<T>>, Found<T>)> {
        let (mut done, began) = (Vec::with_capacity(reads.len()), Instant::now());
        for Read { request, reply } in reads.into_iter().filter(|read| !read.reply.is_closed()) {
            done.push((reply, get(&request)));
            if began.elapsed() >= MAX_BATCH_TIME {
                break;
            }
        }
        self.resize(done.len(), began.elapsed());
        done
    }

    /// Adapts the batch size to the measured time. The size at most doubles, because one fast read says little about
    /// the next reads.
    fn resize(&self, reads: usize, took: Duration) {
        let fitting = BATCH_TIME.as_nanos() * reads as u128 / took.as_nanos().max(1);
        let limit = (2 * self.max_reads.load(Ordering::Relaxed)).min(MAX_BATCH_READS);
        self.max_reads.store(usize::try_from(fitting).unwrap_or(limit).clamp(1, limit), Ordering::Relaxed);
    }
}

async fn answer<R: Clone + Send + 'static, T: Send + 'static>(
    store: LocalStore,
    batches: Arc<ReadBatches<R, T>>,
    batch: Arc<Batch<R, T>>,
) {
    // Yield, so that requests that arrived together with the first request can join the batch.
    tokio::task::yield_now().await;
    let read = move |store: &Store| {
        let reads = lock(&batch).take().unwrap_or_default();
        Ok(batches.read_some(reads, |request| (batches.read)(store, request)))
    };
    for (reply, found) in store.read_objects(read).await.unwrap_or_default() {
        // The caller may have gone.
        drop(reply.send(found));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Caller = oneshot::Receiver<Found<()>>;

    fn batches() -> ReadBatches<(), ()> {
        ReadBatches::new(|_, ()| Ok(()))
    }

    fn reads(count: usize) -> (Vec<Read<(), ()>>, Vec<Caller>) {
        (0..count).map(|_| oneshot::channel()).map(|(reply, found)| (Read { request: (), reply }, found)).unzip()
    }

    #[test]
    fn batches_grow_while_reads_are_fast_and_shrink_at_once_when_they_are_slow() {
        let batches = batches();
        let sizes = [10, 10, 10, 10, 10, 10, 100, 5_000, 10].map(|micros| {
            batches.resize(2, 2 * Duration::from_micros(micros));
            batches.max_reads.load(Ordering::Relaxed)
        });
        assert_eq!(sizes, [2, 4, 8, 16, 32, 32, 5, 1, 2]);
    }

    #[test]
    fn a_batch_ends_after_a_slow_read() {
        let (batches, (reads, _callers)) = (batches(), reads(3));
        let done = batches.read_some(reads, |()| {
            std::thread::sleep(MAX_BATCH_TIME);
            Ok(())
        });
        assert_eq!((done.len(), batches.max_reads.into_inner()), (1, 1));
    }

    #[test]
    fn nothing_is_read_for_callers_that_have_gone() {
        let (reads, callers) = reads(3);
        drop(callers);
        assert!(batches().read_some(reads, |()| Ok(())).is_empty());
    }
}
