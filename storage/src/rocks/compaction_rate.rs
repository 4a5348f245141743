//! Spreads flushes and compactions over time, so that they do not delay WAL syncs.
//!
//! At full speed, a compaction keeps the disk and a CPU busy for seconds, and requests queue up. A fixed limit
//! would be too high for a light load, or too low for an import. So the limit is a multiple of the bytes committed
//! per second. It rises with the backlog, and is lifted before `brake.rs` would slow commits down. A store with small
//! memtables has no limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use super::RocksEngine;
use super::brake::Backlog;
use super::rate_limiter::RateLimiter;
use super::shape::Shape;

const INTERVAL: Duration = Duration::from_millis(250);
/// Flushes and compactions may write this many bytes for each committed byte, if there is no backlog.
const AMPLIFICATION: f64 = 5.0;
/// The lowest limit in bytes per second, for each compaction that may run.
const MIN_RATE: u64 = 16 << 20;
/// A store that commits fewer bytes per second is idle.
const IDLE_RATE: f64 = 1024.0;
/// The limit doubles this many times while the backlog grows towards the brake.
const DOUBLINGS: f64 = 4.0;

/// Runs until `stopped` is disconnected. While `has_room` is false, there is no limit, because compactions free space.
pub(super) fn start(
    engine: Arc<RocksEngine>,
    stopped: mpsc::Receiver<()>,
    has_room: impl Fn() -> bool + Send + 'static,
) -> io::Result<thread::JoinHandle<()>> {
    thread::Builder::new().name("compaction-rate".to_owned()).spawn(move || {
        let Some(limiter) = &engine.rate_limiter else { return };
        let (mut committed_before, mut measured, mut commit_rate) = (0, Instant::now(), 0.0);
        while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let committed = engine.committed.load(Ordering::Relaxed);
            let latest_rate = (committed - committed_before) as f64 / measured.elapsed().as_secs_f64();
            // The rate falls gradually. Otherwise one slow sync would look like an idle store, and lift the limit.
            commit_rate = latest_rate.max(commit_rate / 2.0);
            (committed_before, measured) = (committed, Instant::now());
            let limit = limit(&engine.shape, commit_rate, engine.backlog()).filter(|_| has_room());
            limiter.set(limit.unwrap_or(RateLimiter::MAX_RATE));
        }
        // Closing the database waits for a running flush.
        limiter.set(RateLimiter::MAX_RATE);
    })
}

/// Both rates are in bytes per second. An idle store has no limit, because it has few syncs to delay.
fn limit(shape: &Shape, commit_rate: f64, backlog: Backlog) -> Option<u64> {
    let nearness = backlog.nearness_to_brake(shape);
    let without_backlog = (commit_rate * AMPLIFICATION).max((MIN_RATE * shape.compactions) as f64);
    (commit_rate >= IDLE_RATE && nearness < 1.0).then(|| (without_backlog * (nearness * DOUBLINGS).exp2()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rates are in MiB per second, and the debt is in GiB.
    fn limit_at(commits: u32, level_0: u64, debt: u64) -> Option<u64> {
        let shape = Shape { compactions: 1, ..Shape::example(128, 1000) };
        limit(&shape, f64::from(commits << 20), Backlog { level_0, debt: debt << 30 }).map(|rate| rate >> 20)
    }

    #[test]
    fn the_limit_follows_the_commits_and_an_idle_store_has_none() {
        assert_eq!([0, 1, 4, 100].map(|commits| limit_at(commits, 8, 0)), [None, Some(16), Some(20), Some(500)]);
    }

    #[test]
    fn a_backlog_raises_the_limit_and_lifts_it_before_the_brake_engages() {
        assert_eq!([9, 10, 11, 12].map(|files| limit_at(4, files, 0)), [Some(40), Some(80), Some(160), None]);
        assert_eq!([8, 16, 32].map(|debt| limit_at(4, 0, debt)), [Some(40), Some(80), None]);
    }
}
