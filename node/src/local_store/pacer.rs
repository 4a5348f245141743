//! Paces all background work of this node ([`starling_core::pacing`]).
//!
//! A job calls [`Pacer::begin_step`] before each step. A step usually includes the wait for a peer. If the peer rests too,
//! the step excludes the wait, because the two shares would multiply.
//!
//! Transfers also share one rate limit in bytes per second, a part of the writers' queues, and a memory budget.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::name::ObjectKey;
use starling_core::pacing::{Pacing, Urgency, WINDOW};
use starling_storage::StoreError;
use starling_storage::store::pages::Lookup;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};

use super::LocalStore;
use crate::runtime::lock;
use crate::runtime::memory::Share;

/// The approximate maximum size of a page of objects.
pub const PAGE_BYTES: usize = 1 << 20;
/// The most changes of background work that wait for the writers at once.
const BATCH_RECORDS: usize = 1024;
/// The largest batch while the node serves requests, because a write waits for the batch ahead of it.
const BUSY_BATCH_RECORDS: usize = 256;

pub struct Pacer {
    pacing: Mutex<Pacing>,
    began: Instant,
    /// The rate limit of transfers.
    bytes_per_second: u64,
    /// When the next object may be sent.
    next: AsyncMutex<Instant>,
    /// A batch of the largest size that is allowed at the moment takes all permits. Smaller batches can share a sync.
    batches: Semaphore,
}

/// A step of background work. Dropping it ends the step.
#[must_use]
pub struct Step<'a> {
    pacer: &'a Pacer,
    urgency: Urgency,
    began: Instant,
}

impl Pacer {
    pub fn new(bytes_per_second: u64, latency_budget: Duration) -> Pacer {
        let now = Instant::now();
        Pacer {
            pacing: Mutex::new(Pacing::new(latency_budget)),
            began: now,
            bytes_per_second,
            next: AsyncMutex::new(now),
            batches: Semaphore::new(BATCH_RECORDS),
        }
    }

    /// Rests for up to a second if requests are slow, and then begins a step.
    pub async fn begin_step(&self, urgency: Urgency) -> Step<'_> {
        let rest = lock(&self.pacing).rest(self.began.elapsed(), urgency);
        if let Some(rest) = rest {
            tokio::time::sleep(rest).await;
        }
        Step { pacer: self, urgency, began: Instant::now() }
    }

    /// Waits until the rate limit allows that many bytes to be sent or stored. Do not call this within a step.
    pub async fn wait_for(&self, bytes: usize) {
        let mut next = self.next.lock().await;
        let now = Instant::now();
        // Even a timer that is already due can take a millisecond.
        if *next > now {
            tokio::time::sleep_until((*next).into()).await;
        }
        self.note_moved(bytes);
        *next = now.max(*next) + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
    }

    /// Counts bytes towards the [capacity](Pacer::capacity), but not towards the rate limit.
    pub fn note_moved(&self, bytes: usize) {
        lock(&self.pacing).note_moved(self.began.elapsed(), bytes);
    }

    /// The size of the next page that counts against this node's rate limit. With a low limit pages are small, so that the
    /// limit also holds over short periods.
    pub fn page_bytes(&self) -> usize {
        let of_window = self.bytes_per_second as f64 * WINDOW.as_secs_f64();
        PAGE_BYTES.min(of_window.ceil() as usize)
    }

    /// The bytes per second that a transfer can be expected to reach without rests.
    pub fn capacity(&self) -> u64 {
        lock(&self.pacing).throughput().min(self.bytes_per_second)
    }

    /// Records how long a local read or write for a request took. The times are only a sample, so a request never waits
    /// for the lock.
    pub fn note_request(&self, began: Instant) {
        let now = Instant::now();
        if let Ok(mut pacing) = self.pacing.try_lock() {
            pacing.note_request(now.saturating_duration_since(self.began), now.saturating_duration_since(began));
        }
    }

    fn batch_records(&self) -> usize {
        if lock(&self.pacing).is_idle(self.began.elapsed()) { BATCH_RECORDS } else { BUSY_BATCH_RECORDS }
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        lock(&self.pacer.pacing).note_step(self.pacer.began.elapsed(), self.urgency, self.began.elapsed());
    }
}

impl LocalStore {
    /// Submits changes of background work in batches, and returns all results. Each batch is a step. A request finds
    /// room in the queue of its writer, and waits behind one batch at most.
    pub async fn in_batches<I, T, F: Future<Output = Vec<T>>>(
        &self,
        urgency: Urgency,
        mut changes: Vec<I>,
        submit: impl Fn(Vec<I>) -> F,
    ) -> Vec<T> {
        let mut results = Vec::with_capacity(changes.len());
        while !changes.is_empty() {
            let _step = self.pacer.begin_step(urgency).await;
            let most = self.pacer.batch_records().min(self.room_for_pages());
            let batch: Vec<I> = changes.drain(..most.min(changes.len())).collect();
            // The semaphore is never closed.
            let _permits = self.pacer.batches.acquire_many((batch.len() * BATCH_RECORDS / most) as u32).await;
            results.extend(submit(batch).await);
        }
        results
    }

    /// Reads as many of the keys as fit into one page, once the memory budget has room for the page. Keep the returned
    /// share until the page is sent.
    ///
    /// # Errors
    /// The store cannot read the first object.
    pub async fn read_page_to_send(&self, keys: &[ObjectKey]) -> Result<(Lookup, Share), StoreError> {
        let bytes = self.pacer.page_bytes();
        let read = |keys: Vec<ObjectKey>| self.read_objects(move |store| store.look_up(keys, bytes));
        let mut share = self.background_sends.take(bytes).await;
        let page = read(keys.to_vec()).await?;
        let needed = page.bytes;
        if self.background_sends.try_grow(&mut share, needed) {
            return Ok((page, share));
        }
        // The first object is larger than a page. Free it while waiting for memory, and read it again afterwards.
        drop((page, share));
        let share = self.background_sends.take(needed).await;
        Ok((read(keys.to_vec()).await?, share))
    }
}
