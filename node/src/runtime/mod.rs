//! What every other layer runs on: the clock, the network, tasks, memory budgets, logs, counters and the state of jobs.

pub mod chaos;
pub(crate) mod connection_limit;
pub mod counters;
pub mod environment;
#[cfg(feature = "http")]
pub(crate) mod http_client;
pub mod jobs;
pub(crate) mod latency;
pub(crate) mod log_throttle;
pub mod logging;
pub mod memory;
pub(crate) mod stalls;
pub(crate) mod tasks;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex even if it is poisoned, so that the panic of one task does not spread to the other tasks.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
