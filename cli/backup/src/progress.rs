//! How far a backup or a restore is, and its rate limit.

use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const SLICES_PER_SECOND: u64 = 10;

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
    warning: Option<String>,
}

impl Progress {
    /// Limits the keys and values that are read or written in a second, before compression.
    pub fn with_rate(bytes_per_second: Option<NonZeroU64>) -> Progress {
        Progress(Arc::new(Mutex::new(State { bytes_per_second, ..State::default() })))
    }

    pub fn report(&self) -> ProgressReport {
        self.state().report
    }

    /// For people: a problem that the running step has found since the last call.
    pub fn take_warning(&self) -> Option<String> {
        self.state().warning.take()
    }

    pub(crate) fn warn(&self, warning: String) {
        self.state().warning = Some(warning);
    }

    /// In bytes per second.
    pub(crate) fn rate(&self) -> Option<NonZeroU64> {
        self.state().bytes_per_second
    }

    pub(crate) fn begin(&self, step: &'static str, total: u64) {
        self.state().report = ProgressReport { step, total, ..ProgressReport::default() };
    }

    pub(crate) fn advance(&self, parts: u64) {
        self.state().report.done += parts;
    }

    /// Counts keys, and waits until the rate allows them. A large page is paid for in slices, so that concurrent callers get
    /// equal shares of the rate, however small their pages are.
    pub(crate) async fn pass(&self, keys: usize, bytes: usize) {
        self.state().report.keys += keys as u64;
        let mut left = bytes as u64;
        while let Some(until) = self.pay(&mut left) {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Subtracts one slice from `bytes`, and returns the time at which the rate allows that slice. None if there is no
    /// need to wait.
    fn pay(&self, bytes: &mut u64) -> Option<Instant> {
        let mut state = self.state();
        let slice = state.bytes_per_second.map_or(*bytes, |rate| rate.get().div_ceil(SLICES_PER_SECOND).min(*bytes));
        *bytes -= slice;
        state.report.bytes += slice;
        let rate = state.bytes_per_second.filter(|_| slice > 0)?;
        let start = state.paid_until.map_or(Instant::now(), |until| until.max(Instant::now()));
        state.paid_until = Some(start + Duration::from_secs_f64(slice as f64 / rate.get() as f64));
        Some(start)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
