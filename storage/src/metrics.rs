//! The metrics of the store. Writers update them without a lock.

use std::sync::atomic::AtomicU64;

use prometheus::{Histogram, HistogramOpts, IntCounter, exponential_buckets};

/// Figures since the store was opened.
pub struct StoreMetrics {
    /// Changes in each committed batch of a writer.
    pub batch_changes: Histogram,
    /// The duration of each commit, which is mostly the sync.
    pub sync_seconds: Histogram,
    /// Commits that took a second or more.
    pub write_stalls: IntCounter,
    /// Writes after which an index newly leaves out a value of the key.
    pub index_left_out: AtomicU64,
    /// Items of the change log that readers have decoded.
    pub log_items_read: AtomicU64,
}

impl Default for StoreMetrics {
    fn default() -> StoreMetrics {
        let histogram = |name, help, first, count| {
            let buckets = exponential_buckets(first, 2.0, count).expect("the bounds are positive");
            Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets)).expect("the name is valid")
        };
        StoreMetrics {
            batch_changes: histogram("starling_store_batch_changes", "Changes that share one sync", 1.0, 11),
            sync_seconds: histogram(
                "starling_store_sync_duration_seconds",
                "Time to write and sync a batch",
                125e-6,
                17,
            ),
            index_left_out: AtomicU64::new(0),
            log_items_read: AtomicU64::new(0),
            write_stalls: IntCounter::new("starling_store_write_stalls_total", "Commits that took a second or more")
                .expect("the name is valid"),
        }
    }
}
