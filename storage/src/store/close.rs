//! Closing a store. A clean stop lets the next run continue this run's counters (R3), and load its tree sums.

use std::time::{Duration, Instant};

use starling_core::dot_generator::TrustedCounters;
use starling_core::fault::{self, Fault};

use super::Store;
use crate::engine::Batch;
use crate::error::StoreError;
use crate::meta::{self, OwnRun};
use crate::shared::lock;

/// The time limit for saving the sums. Soon after a crash, saving them means reading all leaves. A stop gives up after
/// this time, and the next run computes the sums.
const SAVE_LIMIT: Duration = Duration::from_secs(3);
const SUMS_PER_BATCH: usize = 1 << 16;

#[derive(Debug, thiserror::Error)]
enum Unclean {
    #[error("writes were sent to other replicas, and not stored here")]
    LostDots,
    #[error("saving the sums of the hash trees takes too long")]
    NoTime,
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Store {
    /// Refuses new changes, and waits until all writers have ended. If the caller drives the writers, it has to call
    /// this before [`Store::close`], and keep driving them meanwhile.
    pub async fn drain(&self) {
        lock(&self.queues).clear();
        self.running.closed().await;
    }

    /// Refuses new changes, applies the queued changes, and marks the stop as clean if no dot was lost. Blocks until
    /// this is done. If the caller drives the writers, the stop is clean only after [`Store::drain`].
    pub fn close(&self) {
        self.stop_threads();
        if !self.running.is_closed() || self.check_health().is_err() || self.is_read_only() {
            return;
        }
        if let Err(reason) = self.stop_cleanly() {
            tracing::warn!(%reason, "the next start is like one after a crash; do not downgrade before a further clean stop");
        }
    }

    fn stop_cleanly(&self) -> Result<(), Unclean> {
        self.save_witnessed()?;
        let is_batch_abandoned = self.shared.batches.iter().any(|batch| batch.borrow().is_some());
        if is_batch_abandoned || !self.shared.ended_histories.is_empty() {
            return Err(Unclean::LostDots);
        }
        let saved = self.save_sums().and(self.save_requests().map_err(Unclean::from));
        let run = OwnRun { stopped_cleanly: true, clean_since: self.first_trusted_run(), ..self.shared.run };
        self.write_meta(|batch| meta::write_run(batch, &run))?;
        saved
    }

    /// A run that no peers have confirmed may have begun on a snapshot. So it ends all earlier histories, as a crash does.
    fn first_trusted_run(&self) -> u64 {
        match *lock(&self.shared.trusted) {
            TrustedCounters::Since(run) => run,
            TrustedCounters::OfThisRun if fault::is_on(Fault::TrustEndedHistories) => self.shared.run.clean_since,
            TrustedCounters::OfThisRun => self.shared.run.counter,
        }
    }

    fn save_sums(&self) -> Result<(), Unclean> {
        // Without a layout no record has changed since the sums were first saved.
        let (sums, layout) = (&self.shared.sums, self.layout());
        let (began, mut batch) = (Instant::now(), Batch::default());
        for partition in layout.iter().flat_map(|layout| layout.partitions().all()) {
            if began.elapsed() > SAVE_LIMIT {
                return Err(Unclean::NoTime);
            }
            sums.save(&*self.shared.engine, partition, &mut batch).map_err(StoreError::from)?;
            if batch.changes().len() >= SUMS_PER_BATCH {
                self.shared.commit(std::mem::take(&mut batch))?;
            }
        }
        meta::write_sums_saved(&mut batch);
        Ok(self.shared.commit(batch)?)
    }

    fn stop_threads(&self) {
        lock(&self.queues).clear();
        for thread in std::mem::take(&mut *lock(&self.threads)) {
            // A writer that panics has stopped the store already.
            drop(thread.join());
        }
    }
}

impl Drop for Store {
    /// Waits for the writers, so that no writer outlives the lock of the directory. This stop does not count as clean.
    /// The queued jobs have no callers any more, so the wait takes only as long as the current batch.
    fn drop(&mut self) {
        self.stop_threads();
    }
}
