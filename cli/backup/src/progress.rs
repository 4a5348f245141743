//! How far a backup or a restore is, and its rate limit.

use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A handle; clones share the figures.
#[derive(Clone, Default)]
pub struct Progress(Arc<Mutex<State>>);

/// The figures of the present step, such as the scan of all buckets or the check of all files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProgressReport {
    pub step: &'static str,
    pub keys: u64,
    /// Before compression.
    pub bytes: u64,
    /// The step has done `done` of `total` equal parts. The total is 0 if it is unknown.
    pub done: u64,
    pub total: u64,
}

#[derive(Default)]
struct State {
    report: ProgressReport,
    bytes_per_second: Option<NonZeroU64>,
    /// When the bytes so far are within the rate.
    paid_until: Option<Instant>,
}

impl Progress {
    /// Limits the keys and values that are read or written in a second, before compression.
    pub fn with_rate(bytes_per_second: Option<NonZeroU64>) -> Progress {
        Progress(Arc::new(Mutex::new(State { bytes_per_second, ..State::default() })))
    }

    pub fn report(&self) -> ProgressReport {
        self.state().report
    }

    pub(crate) fn begin(&self, step: &'static str, total: u64) {
        self.state().report = ProgressReport { step, total, ..ProgressReport::default() };
    }

    pub(crate) fn advance(&self, parts: u64) {
        self.state().report.done += parts;
    }

    /// Counts keys, and waits until the rate allows them.
    pub(crate) async fn pass(&self, keys: usize, bytes: usize) {
        let until = {
            let mut state = self.state();
            state.report.keys += keys as u64;
            state.report.bytes += bytes as u64;
            let Some(rate) = state.bytes_per_second else { return };
            let start = state.paid_until.map_or(Instant::now(), |until| until.max(Instant::now()));
            state.paid_until = Some(start + Duration::from_secs_f64(bytes as f64 / rate.get() as f64));
            start
        };
        tokio::time::sleep_until(until).await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
