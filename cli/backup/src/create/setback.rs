//! Why a point falls short of a complete backup, and how long it waits before it does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use starling_client::proto::feed::{FEED_OFF, NO_MAJORITY};
use starling_client::proto::strict::PARTITION_CLOSED;
use starling_client::{Error, ErrorKind};

/// How long a bucket may fail before the point goes on without it. The next point tries the bucket again.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);
/// A node that lacks a majority may only be cut off. So this many nodes in a row have to lack it before that counts.
const NODES_TO_ASK: u32 = 8;

#[derive(Debug, Clone, thiserror::Error)]
pub enum Setback {
    #[error(transparent)]
    Cluster(#[from] Error),
    #[error("members that are down or cut off may have acknowledged further writes")]
    HiddenWrites,
    #[error("the user lacks the permission `list` for some buckets")]
    MayNotList,
    #[error("its feed waits for a write to reach a majority of the replicas")]
    FeedWaits,
    #[error(
        "its feed has another gap after a new scan; if the backup is slower than the writes, raise --rate or add workers"
    )]
    FeedGap,
}

impl Setback {
    /// Whether the next point may succeed without the help of an operator.
    pub fn is_temporary(&self) -> bool {
        match self {
            Setback::Cluster(error) if error.code() == Some(PARTITION_CLOSED) => false,
            // The node that has turned the feed on may be cut off.
            Setback::Cluster(error) => error.kind().is_temporary() || error.code() == Some(FEED_OFF),
            Setback::MayNotList => false,
            Setback::HiddenWrites | Setback::FeedWaits | Setback::FeedGap => true,
        }
    }

    pub(super) fn is_denial(&self) -> bool {
        matches!(self, Setback::Cluster(error) if error.kind() == ErrorKind::Denied)
    }

    fn lacks_majority(&self) -> bool {
        matches!(self, Setback::Cluster(error) if error.code() == Some(NO_MAJORITY))
    }
}

/// Rides out brief setbacks. All requests of a point share one patience. Once it is used up, failed requests are repeated
/// without a pause. So a fault of many buckets holds up the others no longer than a fault of one bucket.
#[derive(Default)]
pub(super) struct Patience {
    failing_since: Option<Instant>,
    failures: u32,
    /// How many of the latest answers have lacked a majority.
    without_majority: u32,
    is_used_up: Arc<AtomicBool>,
}

impl Patience {
    /// A patience for a concurrent request. It counts its own failures, but is used up together with this patience.
    pub fn fork(&self) -> Patience {
        Patience { is_used_up: Arc::clone(&self.is_used_up), ..Patience::default() }
    }

    /// Like [`Patience::retries`], but also takes the outcome of a successful request, which is None.
    pub async fn repeats(&mut self, setback: Option<&Setback>) -> bool {
        let Some(setback) = setback else {
            self.end_request();
            return false;
        };
        self.retries(setback).await
    }

    /// Pauses, and returns whether to try again.
    pub async fn retries(&mut self, setback: &Setback) -> bool {
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        self.failures += 1;
        self.without_majority = if setback.lacks_majority() { self.without_majority + 1 } else { 0 };
        if (1..NODES_TO_ASK).contains(&self.without_majority) {
            return true;
        }
        let is_used_up = self.is_used_up.load(Ordering::Relaxed);
        let is_over = self.failures > 1 && (is_used_up || since.elapsed() > PATIENCE);
        if is_over || !setback.is_temporary() {
            self.is_used_up.fetch_or(is_over, Ordering::Relaxed);
            self.end_request();
            return false;
        }
        if !is_used_up {
            tokio::time::sleep(PAUSE).await;
        }
        true
    }

    pub fn end_request(&mut self) {
        (self.failing_since, self.failures, self.without_majority) = (None, 0, 0);
    }
}
