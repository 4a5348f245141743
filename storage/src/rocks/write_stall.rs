//! Waiting for flushes and compactions.
//!
//! RocksDB stops writes while its background work is far behind. It would wait without a limit, and on a full disk that
//! work never ends. So commits tell RocksDB not to wait, and wait in this module instead. `brake.rs` makes such stops
//! rare.

use std::thread;
use std::time::{Duration, Instant};

use crate::engine::EngineError;

/// A commit that has waited this long is refused. The requests in it have timed out long before.
const MAX_STALL: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(1);

pub(super) struct WriteStall {
    pub limit: Duration,
}

impl WriteStall {
    pub fn new() -> WriteStall {
        WriteStall { limit: MAX_STALL }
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
