//! Trims this node's change log by size and by age.

use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_storage::store::Retention;

use super::Feed;

/// The pause between two passes, unless the retention is very short. The log can outgrow its size by that much writing.
const INTERVAL: Duration = Duration::from_secs(10);
/// After a start, nothing is trimmed by age for this long. Otherwise a node that was down for long would delete its last
/// changes before any consumer could read them, and all cursors would expire.
const GRACE: Duration = Duration::from_secs(10 * 60);

impl Feed {
    pub async fn trim_log(self: Arc<Self>) {
        let (configured, started) = (self.cluster.config.feed_retention, Instant::now());
        loop {
            let is_in_grace = started.elapsed() < GRACE.min(configured.age);
            let retention = if is_in_grace { Retention { age: Duration::MAX, ..configured } } else { configured };
            match self.cluster.store.change(move |store| store.trim_log(retention)).await {
                Ok(size) => {
                    self.metrics.log_bytes.set(size.bytes as f64);
                    self.metrics.log_age.set(size.age.as_secs_f64());
                    if size.exceeds_retention {
                        continue;
                    }
                }
                Err(error) => tracing::debug!(%error, "cannot trim the change log"),
            }
            tokio::time::sleep(INTERVAL.min(configured.age)).await;
        }
    }
}
