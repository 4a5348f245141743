//! The metrics of the feed.

use std::time::Duration;

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, Histogram, HistogramOpts, IntCounter};

/// Histogram buckets in seconds, from a consumer that waits to one that is a day behind.
const LAGS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.25, 1.0, 5.0, 60.0, 600.0, 3600.0, 86_400.0];

pub struct FeedMetrics {
    pub(super) events: IntCounter,
    pub(super) lag: Histogram,
    pub(super) expired: IntCounter,
    pub(super) rescans: IntCounter,
    pub(super) log_bytes: Gauge,
    pub(super) log_age: Gauge,
}

impl Default for FeedMetrics {
    fn default() -> FeedMetrics {
        let counter = |name, help| IntCounter::new(name, help).expect("the name is valid");
        let gauge = |name, help| Gauge::new(name, help).expect("the name is valid");
        let lag = HistogramOpts::new("starling_feed_lag_seconds", "Age of the oldest change in each page of a feed");
        FeedMetrics {
            events: counter("starling_feed_events_total", "Events for consumers"),
            lag: Histogram::with_opts(lag.buckets(LAGS.into())).expect("the name is valid"),
            expired: counter("starling_feed_expired_cursors_total", "Requests with a cursor that was too old"),
            rescans: counter("starling_feed_rescans_total", "Consumers that had to begin again with a scan"),
            log_bytes: gauge("starling_feed_log_bytes", "Size of the change log"),
            log_age: gauge("starling_feed_retention_seconds", "Age of the oldest change in the change log"),
        }
    }
}

impl FeedMetrics {
    /// The requests that were refused since the node's start because their cursor had expired.
    pub fn expired_cursors(&self) -> u64 {
        self.expired.get()
    }

    /// The bytes in the change log, and the age of its oldest change, when the log was last trimmed.
    pub fn log_size(&self) -> (u64, Duration) {
        (self.log_bytes.get() as u64, Duration::from_secs_f64(self.log_age.get()))
    }

    pub fn collect(&self) -> Vec<MetricFamily> {
        let all: [&dyn Collector; 6] =
            [&self.events, &self.lag, &self.expired, &self.rescans, &self.log_bytes, &self.log_age];
        all.into_iter().flat_map(Collector::collect).collect()
    }
}
