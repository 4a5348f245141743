//! Waiting for flushes and compactions.
//!
//! RocksDB stops writes while its background work is far behind. It would wait without a limit, and on a full disk that
//! work never ends. So commits tell RocksDB not to wait, and wait in this module instead. RocksDB cannot throttle a
//! commit that does not wait, so this module does the throttling too.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::engine::EngineError;

/// A commit that has waited this long is refused. The requests in it have timed out long before.
const MAX_STALL: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(1);
/// With this many SST files in level 0, a writer commits at most [`SLOW_RATE`] bytes per second.
const MANY_NEW_TABLES: u64 = 8;
const SLOW_RATE: f64 = (16 << 20) as f64;
/// The SST files are counted again after this many committed bytes.
const CHECK_BYTES: usize = 64 << 10;

pub(super) struct WriteStall {
    pub limit: Duration,
    /// Bytes that were committed since the SST files were last counted.
    unchecked: AtomicUsize,
}

impl WriteStall {
    pub fn new() -> WriteStall {
        WriteStall { limit: MAX_STALL, unchecked: AtomicUsize::new(0) }
    }

    /// How long to wait after a commit of that many bytes, so that compactions catch up before writes are stopped.
    pub fn slowdown(&self, bytes: usize, new_tables: impl FnOnce() -> u64) -> Option<Duration> {
        if self.unchecked.fetch_add(bytes, Ordering::Relaxed) + bytes < CHECK_BYTES {
            return None;
        }
        let bytes = self.unchecked.swap(0, Ordering::Relaxed);
        (new_tables() >= MANY_NEW_TABLES).then(|| Duration::from_secs_f64(bytes as f64 / SLOW_RATE))
    }

    /// Waits before the next attempt of a commit that was stopped.
    ///
    /// # Errors
    /// [`EngineError::Stalled`] if the commit has waited long enough.
    pub fn pause(&self, began: Instant) -> Result<(), EngineError> {
        if began.elapsed() >= self.limit {
            tracing::warn!(waited = ?self.limit, "the store takes no writes, because flushes or compactions are behind");
            return Err(EngineError::Stalled);
        }
        thread::sleep(PAUSE);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_of_any_size_are_slowed_to_one_rate_while_many_tables_wait() {
        let waited = |bytes: usize, tables| {
            let stall = WriteStall::new();
            (0..(16 << 20) / bytes).filter_map(|_| stall.slowdown(bytes, || tables)).sum::<Duration>().as_millis()
        };
        assert_eq!([waited(1 << 10, 7), waited(1 << 10, 8), waited(1 << 20, 8)], [0, 1000, 1000]);
    }
}
