//! Closing a store. A clean stop lets the next run continue this run's counters (R3), and load its tree sums.

use std::time::{Duration, Instant};

use super::Store;
use crate::engine::Batch;
use crate::error::StoreError;
use crate::meta::{self, OwnRun};
use crate::shared::lock;

/// Soon after a crash, saving the sums means reading all leaves. A stop gives up after this time, and the next run computes
/// them.
const SAVE_LIMIT: Duration = Duration::from_secs(3);
const SUMS_PER_BATCH: usize = 1 << 16;

impl Store {
    /// Refuses new changes, and waits until all writers have ended. A driven store needs this before [`Store::close`],
    /// while its writers are still driven.
    pub async fn drain(&self) {
        lock(&self.queues).clear();
        self.running.closed().await;
    }

    /// Refuses new changes, applies those that are queued, and marks the stop as clean. Blocks until then. The stop of
    /// a driven store is clean only after [`Store::drain`].
    pub fn close(&self) {
        self.stop_threads();
        if !self.running.is_closed() || self.check_health().is_err() || self.is_read_only() {
            return;
        }
        let run = OwnRun { stopped_cleanly: true, ..self.shared.run };
        // If this fails, the next start is like one after a crash, which is safe.
        drop(self.write_meta(|batch| meta::write_run(batch, &run)).and_then(|()| self.save_sums()));
    }

    fn save_sums(&self) -> Result<(), StoreError> {
        // Without a layout no record has changed since the sums were first saved.
        let (sums, layout) = (&self.shared.sums, self.layout());
        let (began, mut batch) = (Instant::now(), Batch::default());
        for partition in layout.iter().flat_map(|layout| layout.partitions().all()) {
            if began.elapsed() > SAVE_LIMIT {
                tracing::info!("no time to save the sums of the hash trees; the next start computes them");
                return Ok(());
            }
            sums.save(&*self.shared.engine, partition, &mut batch)?;
            if batch.changes().len() >= SUMS_PER_BATCH {
                self.shared.commit(std::mem::take(&mut batch))?;
            }
        }
        meta::write_has_trees(&mut batch);
        self.shared.commit(batch)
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
    /// Waits for the writers, so that none outlives the lock of the directory. The stop is not a clean one. Nobody
    /// waits for the queued jobs any more, so this takes only as long as the present batch.
    fn drop(&mut self) {
        self.stop_threads();
    }
}
