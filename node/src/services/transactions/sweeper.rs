//! Finishes the transactions that their coordinators have left behind, and that no request meets (R52).
//!
//! Each primary sweeps its own records, because the other primaries may be down or may lack the intent.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::fault::{self, Fault};
use starling_core::report::Refusal;
use starling_core::strict::{Ballot, Register};
use starling_core::table_fence::Fence;
use starling_core::transaction::Obstacle;
use starling_proto::data::RequestError;
use starling_storage::StoreError;

use super::Transactions;
use crate::local_store::unfinished::{PAGE, Unfinished};
use crate::runtime::jobs::Job;
use crate::runtime::lock;
use crate::services::coordinator::{Absence, is_refused_for};

/// Younger attempts are left to their coordinators. This is also the shortest pause between two passes.
const MIN_AGE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(20);
/// The pause after a pass, as a multiple of the time spent reading the index. Under load, those reads are slow, because
/// they skip many deleted entries.
const PAUSE_PER_READ: u32 = 100;
/// The sweeper normally finishes an abandoned transaction much sooner.
const STUCK: Duration = Duration::from_secs(30);
const KEYS_AT_ONCE: usize = 16;

/// The keys that the last pass has failed to finish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Backlog {
    pub keys: usize,
    /// The age of their oldest attempt.
    pub oldest: Duration,
}

impl Transactions {
    pub fn backlog(&self) -> Backlog {
        *lock(&self.backlog)
    }

    /// Sweeps until the node stops.
    pub async fn sweep(self: Arc<Self>) {
        let passes = async {
            let mut reading = Duration::ZERO;
            loop {
                tokio::time::sleep((PAUSE_PER_READ * reading).clamp(MIN_AGE, MAX_PAUSE)).await;
                if self.cluster.store.has_seen_transactions() && !fault::is_on(Fault::NeverSweep) {
                    reading = self
                        .pass()
                        .await
                        .inspect_err(|error| tracing::debug!(%error, "cannot sweep"))
                        .unwrap_or_default();
                }
            }
        };
        self.cluster.tasks.stopping.run_until_cancelled(Box::pin(join(passes, self.close_cuts()))).await;
    }

    /// Returns the time spent reading the index.
    async fn pass(&self) -> Result<Duration, StoreError> {
        let (mut backlog, mut reading, mut after) = (Backlog::default(), Duration::ZERO, None);
        loop {
            let began = Instant::now();
            let page = self.cluster.store.unfinished(after).await?;
            reading += began.elapsed();
            after = page.get(PAGE - 1).map(|last| last.key.clone());
            if let Some(cut) = page.iter().filter_map(|copy| copy.cut).max()
                && cut > self.cluster.store.cut().id
            {
                self.catch_up_with(cut).await;
            }
            let mut sweeps = stream::iter(page).map(|copy| self.sweep_key(copy).boxed()).buffer_unordered(KEYS_AT_ONCE);
            while let Some(stuck) = sweeps.next().await {
                backlog.keys += usize::from(stuck.is_some());
                backlog.oldest = backlog.oldest.max(stuck.unwrap_or_default());
                // Each stuck key can take a whole timeout, so a growing backlog is reported before the pass ends.
                if backlog.keys > self.backlog().keys {
                    self.report(backlog);
                }
            }
            if after.is_none() {
                self.report(backlog);
                return Ok(reading);
            }
        }
    }

    fn report(&self, backlog: Backlog) {
        *lock(&self.backlog) = backlog;
        let Backlog { keys, oldest } = backlog;
        let cause = (oldest >= STUCK).then(|| {
            format!(
                "it cannot finish the transactions on {keys} of its keys, and the oldest began {} s ago: requests for keys \
                 with their intents may fail",
                oldest.as_secs()
            )
        });
        self.cluster.jobs.report_obstacle(Job::TransactionSweep, cause);
    }

    /// Returns the age of the key's oldest attempt if the work fails.
    async fn sweep_key(&self, copy: Unfinished) -> Option<Duration> {
        if let Some(cut) = copy.cut.filter(|_| copy.obstacles.is_empty()) {
            self.sweep_mark(&copy.key, cut).await;
        }
        let age = copy.obstacles.iter().map(|obstacle| self.age_of(obstacle)).max().filter(|age| *age >= MIN_AGE)?;
        // Handoff gives any other copy to the primaries.
        self.cluster.store.ring().filter(|ring| ring.primaries(&copy.key).contains(self.cluster.id()))?;
        if self.cluster.store.fence_of(&copy.key) != Fence::Open {
            return None;
        }
        let error = self.finish(&copy).await.err()?;
        tracing::debug!(key = ?copy.key, %error, "cannot finish a transaction");
        Some(age)
    }

    async fn finish(&self, Unfinished { key, ballot, obstacles, .. }: &Unfinished) -> Result<(), RequestError> {
        let request = self.request()?;
        // This node's copy may hold a commit that is never chosen.
        let read = self.coordinator.read_chosen(&request, key, Absence::Unfenced).await;
        // Full disks refuse the write-back of an intent that only this node has. Even such an intent is safe to abort.
        if let (Err(error), Some(intent @ Obstacle::Intent(_))) = (&read, obstacles.first())
            && is_refused_for(error, Refusal::DiskFull)
        {
            return self.coordinator.remove_if_abandoned(&request, key, intent.clone()).await;
        }
        let (chosen, _) = read?;
        let obstacles = Register::obstacles_of(&chosen).map_err(|error| RequestError::Internal(error.to_string()))?;
        if obstacles.is_empty() && Ballot::of(&chosen) != *ballot {
            return Arc::clone(&self.coordinator).write_back(request, key.clone()).await.map(drop);
        }
        let mut result = Ok(());
        for obstacle in obstacles.into_iter().filter(|obstacle| self.age_of(obstacle) >= MIN_AGE) {
            result = result.and(self.coordinator.remove_if_abandoned(&request, key, obstacle).await);
        }
        result
    }

    /// An attempt that a wrong clock has dated far ahead counts as old too.
    fn age_of(&self, obstacle: &Obstacle) -> Duration {
        Duration::from_millis(self.cluster.expiry_time().now.0.abs_diff(obstacle.attempt().date.0))
    }
}
