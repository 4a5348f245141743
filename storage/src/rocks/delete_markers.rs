//! Finds the keys in which ranges and index queries skip many of RocksDB's delete markers. `reclaimer.rs` compacts them.
//!
//! An iterator skips markers within one step, so the limits of a page do not bound that work. `garbage.rs` counts bytes,
//! and overlooks the markers of a small group in a large store. RocksDB's own deletion trigger would compact keys that
//! nobody reads, and would not check the free space.

use std::sync::Mutex;

use bytes::Bytes;
use rocksdb::perf::set_perf_stats;
use rocksdb::{PerfContext, PerfMetric, PerfStatsLevel};
use starling_core::range::{Direction, Span};

use crate::engine::Space;
use crate::shared::lock;

/// Skipping fewer markers is not worth a compaction.
pub(super) const MIN_MARKERS: u64 = 10_000;

/// The keys that one read has passed.
pub(super) struct MarkerRun {
    pub space: Space,
    pub from: Vec<u8>,
    pub until: Vec<u8>,
    markers: u64,
}

/// The run with the most markers. Later reads find the other runs again.
#[derive(Default)]
pub(super) struct LongestRun(Mutex<Option<MarkerRun>>);

impl LongestRun {
    /// Notes a read of `span` that has stopped at the key `reached`, or else at the end of the span.
    pub fn note(&self, space: Space, span: &Span, reached: Option<&[u8]>, markers: u64) {
        if markers < MIN_MARKERS {
            return;
        }
        let reached_or = |end: &Bytes| reached.map_or_else(|| end.to_vec(), <[u8]>::to_vec);
        let (from, until) = match span.direction {
            Direction::Ascending => (span.from.to_vec(), reached_or(&span.until)),
            Direction::Descending => (reached_or(&span.from), span.until.to_vec()),
        };
        let mut longest = lock(&self.0);
        if longest.as_ref().is_none_or(|run| run.markers < markers) {
            *longest = Some(MarkerRun { space, from, until, markers });
        }
    }

    pub fn take(&self) -> Option<MarkerRun> {
        lock(&self.0).take()
    }
}

/// The number of markers that the iterators of this thread have skipped so far.
pub(super) fn skipped_markers() -> u64 {
    set_perf_stats(PerfStatsLevel::EnableCount);
    PerfContext::default().metric(PerfMetric::InternalDeleteSkippedCount)
}
