//! Waiting for flushes and compactions.
//!
//! RocksDB slows writes down, and then stops them, while its background work is behind. It would wait without a limit,
//! and on a full disk that work never ends. So commits tell it not to wait, and wait here.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rocksdb::properties::{ACTUAL_DELAYED_WRITE_RATE, IS_WRITE_STOPPED};

use super::Db;
use crate::engine::EngineError;

/// After this time a commit is refused. Requests have ended long before.
const MAX_STALL: Duration = Duration::from_secs(30);
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_secs(2);

pub(super) struct WriteStall {
    pub limit: Duration,
    /// RocksDB delays each write by the size of the one before.
    last_bytes: AtomicU64,
}

impl WriteStall {
    pub fn new() -> WriteStall {
        WriteStall { limit: MAX_STALL, last_bytes: AtomicU64::new(0) }
    }

    pub fn note_written(&self, bytes: usize) {
        self.last_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Waits until the next attempt of a commit may succeed.
    ///
    /// # Errors
    /// [`EngineError::Stalled`] if the commit has waited long enough.
    pub fn pause(&self, db: &Db, began: Instant) -> Result<(), EngineError> {
        if began.elapsed() >= self.limit {
            tracing::warn!(waited = ?self.limit, "the store takes no writes, because flushes or compactions are behind");
            return Err(EngineError::Stalled);
        }
        let property = |name| db.property_int_value(name).ok().flatten().unwrap_or(0);
        let bytes_a_second = if property(IS_WRITE_STOPPED) == 0 { property(ACTUAL_DELAYED_WRITE_RATE) } else { 0 };
        // Twice, because RocksDB charges the failed attempt too.
        let micros = (2_000_000 * self.last_bytes.load(Ordering::Relaxed)).checked_div(bytes_a_second);
        thread::sleep(Duration::from_micros(micros.unwrap_or(0)).clamp(MIN_PAUSE, MAX_PAUSE));
        Ok(())
    }
}
