//! Throttles background transfers. Handoff, streaming, rebuild and anti-entropy share one rate in bytes per second, a
//! part of the writers' queues, and a memory budget.
//!
//! The rate drops and the steps shrink while requests need this node ([`starling_core::pacing`]).

use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::name::ObjectKey;
use starling_core::pacing::{LocalWork, Pacing, WINDOW};
use starling_storage::StoreError;
use starling_storage::store::pages::Lookup;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};

use super::LocalStore;
use crate::runtime::lock;
use crate::runtime::memory::Share;

/// The approximate maximum size of a page of objects.
const PAGE_BYTES: usize = 1 << 20;
/// The most changes of background work that wait for the writers at once.
const BATCH_RECORDS: usize = 1024;
/// The longest delay of a peer's page request while client requests have priority.
const MAX_PAGE_DELAY: Duration = Duration::from_secs(1);

pub struct TransferPace {
    pacing: Mutex<Pacing>,
    began: Instant,
    /// When the next object may be sent.
    next: AsyncMutex<Instant>,
    /// A batch of the largest size that is allowed at the moment takes all permits. Smaller batches can share a sync.
    batches: Semaphore,
}

impl TransferPace {
    pub fn new(most_bytes_a_second: u64) -> TransferPace {
        let (pacing, now) = (Mutex::new(Pacing::new(most_bytes_a_second as f64)), Instant::now());
        TransferPace { pacing, began: now, next: AsyncMutex::new(now), batches: Semaphore::new(BATCH_RECORDS) }
    }

    /// Waits until that many bytes may be sent or stored.
    pub async fn wait_for(&self, bytes: usize) {
        let mut next = self.next.lock().await;
        let now = Instant::now();
        // Even a timer that is already due can take a millisecond.
        if *next > now {
            tokio::time::sleep_until((*next).into()).await;
        }
        let (mut pacing, elapsed) = (lock(&self.pacing), self.began.elapsed());
        pacing.note_moved(elapsed, bytes);
        *next = now.max(*next) + Duration::from_secs_f64(bytes as f64 / pacing.rate(elapsed));
    }

    /// Delays a page for a peer while this node's requests are slowed down. The page does not count against this node's
    /// rate limit, because the peer applies its own.
    pub async fn yield_to_requests(&self, bytes: usize) {
        let delay = {
            let (mut pacing, elapsed) = (lock(&self.pacing), self.began.elapsed());
            pacing.note_moved(elapsed, bytes);
            pacing.delay_for(elapsed, bytes)
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay.min(MAX_PAGE_DELAY)).await;
        }
    }

    /// The size of the next page that counts against this node's rate. At a low rate pages are small, so that the rate
    /// also holds over short periods.
    pub fn page_bytes(&self) -> usize {
        let of_window = lock(&self.pacing).rate(self.began.elapsed()) * WINDOW.as_secs_f64();
        self.step(PAGE_BYTES).min(of_window.ceil() as usize)
    }

    /// The size of a page for a peer that has asked for `bytes`.
    pub fn page_bytes_for_peer(&self, bytes: usize) -> usize {
        self.step(PAGE_BYTES).min(bytes)
    }

    /// The bytes per second that a transfer can be expected to reach while it does not give way to requests.
    pub fn capacity(&self) -> u64 {
        lock(&self.pacing).capacity() as u64
    }

    /// Records how long some work for a request took. The delays are only a sample, so a request never waits for the lock.
    pub fn note_request(&self, work: LocalWork, began: Instant) {
        let now = Instant::now();
        if let Ok(mut pacing) = self.pacing.try_lock() {
            pacing.note(now.saturating_duration_since(self.began), work, now.saturating_duration_since(began));
        }
    }

    fn step(&self, most: usize) -> usize {
        lock(&self.pacing).step(self.began.elapsed(), most)
    }
}

impl LocalStore {
    /// Submits changes of background work in batches, and returns all results. A request finds room in the queue of its
    /// writer, and waits behind one batch at most.
    pub async fn in_batches<I, T, F: Future<Output = Vec<T>>>(
        &self,
        mut changes: Vec<I>,
        submit: impl Fn(Vec<I>) -> F,
    ) -> Vec<T> {
        let mut results = Vec::with_capacity(changes.len());
        while !changes.is_empty() {
            let most = self.pace.step(BATCH_RECORDS.min(self.room_for_pages()));
            let batch: Vec<I> = changes.drain(..most.min(changes.len())).collect();
            // The semaphore is never closed.
            let _permits = self.pace.batches.acquire_many((batch.len() * BATCH_RECORDS / most) as u32).await;
            results.extend(submit(batch).await);
        }
        results
    }

    /// Like [`LocalStore::read_to_send`], for as many of the keys as fit into one page.
    ///
    /// # Errors
    /// The store cannot read the first object.
    pub async fn read_page_to_send(&self, keys: &[ObjectKey]) -> Result<(Lookup, Share), StoreError> {
        let bytes = self.pace.page_bytes();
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
