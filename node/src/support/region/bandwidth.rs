//! Keeps the calls of a link within its bandwidth limit. Each call is sent at full speed. The next call then waits for
//! as long as those bytes would have taken at the limit.
//!
//! Calls that clients wait for do not queue behind the background calls. The background calls wait longer instead.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use starling_core::region::Priority;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How soon a waiting call notices that an operator has changed the limit.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct BandwidthLimiter {
    /// The time and the size of the last call of each priority.
    last: [Mutex<Option<(Instant, u64)>>; 2],
    /// The bytes of the awaited calls since the last background call.
    awaited: AtomicU64,
}

impl BandwidthLimiter {
    /// `rate` returns the present limit in bytes per second.
    pub async fn wait_for_turn(&self, priority: Priority, mut bytes: u64, rate: impl Fn() -> Option<u64>) {
        let mut last = self.last[priority as usize].lock().await;
        while let Some(((at, sent), rate)) = last.zip(rate()) {
            let left = Duration::from_secs_f64(sent as f64 / rate as f64).saturating_sub(at.elapsed());
            if left.is_zero() {
                break;
            }
            tokio::time::sleep(left.min(CHECK_INTERVAL)).await;
        }
        match priority {
            Priority::Background => bytes += self.awaited.swap(0, Ordering::Relaxed),
            Priority::Awaited => drop(self.awaited.fetch_add(bytes, Ordering::Relaxed)),
        }
        *last = Some((Instant::now(), bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_awaited_call_passes_at_the_cost_of_the_background() {
        use Priority::{Awaited, Background};
        let (limiter, began) = (BandwidthLimiter::default(), Instant::now());
        for (priority, sent_after) in [(Background, 0), (Awaited, 0), (Background, 1), (Background, 3)] {
            limiter.wait_for_turn(priority, 100, || Some(100)).await;
            assert_eq!(began.elapsed().as_secs(), sent_after);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_are_paced_until_the_limit_is_removed() {
        let (limiter, began) = (BandwidthLimiter::default(), Instant::now());
        let rate = || (began.elapsed() < Duration::from_secs(5)).then_some(100);
        for (bytes, sent_after) in [(200, 0), (1 << 20, 2), (1, 5)] {
            limiter.wait_for_turn(Priority::Background, bytes, rate).await;
            assert_eq!(began.elapsed().as_secs(), sent_after);
        }
    }
}
