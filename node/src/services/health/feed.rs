//! The problems of the change feed: a change log that covers too little time, and cursors that have expired.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use starling_storage::store::Retention;

use crate::runtime::lock;
use crate::services::feed::Feed;
use crate::services::health::Health;
use crate::services::health::kinds::{Kind, Problem};

const INTERVAL: Duration = Duration::from_secs(2);
/// A consumer should be able to pause for this long, for example during its own upgrade.
const ENOUGH_LOG: Duration = Duration::from_secs(60 * 60);
/// An expired cursor is reported for this long.
const EXPIRY_REPORTED: Duration = Duration::from_secs(60 * 60);

impl Health {
    /// Derives the problems of the feed from its metrics. Never returns.
    pub async fn watch_feed(self: Arc<Self>, feed: Arc<Feed>) {
        let (mut counted, mut last_expiry) = (0, None);
        loop {
            let expired = feed.metrics.expired_cursors();
            if expired > counted {
                (counted, last_expiry) = (expired, Some(Instant::now()));
            }
            let (bytes, age) = feed.metrics.log_size();
            let problems = [
                short_log(bytes, age, self.cluster.config.feed_retention),
                last_expiry.and_then(|at| recent_expiry(at.elapsed())),
            ];
            *lock(&self.of_feed) = problems.into_iter().flatten().collect();
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// A log that is trimmed by size stays just below its limit, so nine tenths of the limit count as full. An operator who has chosen
/// a short `feed_retention` gets a warning only if the log covers less than half of that time.
fn short_log(bytes: u64, age: Duration, retention: Retention) -> Option<Problem> {
    let is_full = bytes > retention.bytes - retention.bytes / 10;
    (is_full && age < ENOUGH_LOG.min(retention.age / 2)).then(|| {
        Kind::FeedLogShort.because(format!(
            "its change log has reached `feed_log_size` ({}), and covers only the last {} s",
            ByteSize(retention.bytes),
            age.as_secs()
        ))
    })
}

fn recent_expiry(ago: Duration) -> Option<Problem> {
    (ago < EXPIRY_REPORTED).then(|| {
        Kind::FeedCursorExpired.because(format!("it refused an expired cursor of a feed {} s ago", ago.as_secs()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_change_log_is_short_only_if_its_size_limits_it_to_little_time() {
        let is_short = |bytes: u64, minutes: u32, retained_minutes: u32| {
            short_log(bytes, MINUTE * minutes, Retention { age: MINUTE * retained_minutes, bytes: 1000 }).is_some()
        };
        assert!(is_short(990, 59, 4320) && is_short(990, 4, 10));
        assert!(!is_short(990, 60, 4320), "an hour is enough");
        assert!(!is_short(500, 1, 4320), "the feed was only just turned on");
        assert!(!is_short(990, 9, 10), "the operator wants a short log");
    }

    #[test]
    fn an_expired_cursor_is_reported_for_an_hour() {
        assert!(recent_expiry(MINUTE * 59).is_some() && recent_expiry(MINUTE * 60).is_none());
    }
}
