//! Makes the short timers of requests cheap.
//!
//! tokio's multi-threaded runtime wakes its driver with a system call for each new timer that is due before the driver's
//! next planned wake-up. A request cancels its timer when it ends, so the driver often plans a long sleep, and each request
//! of the next batch pays for that system call. A [`LeadTimer`] is due before the requests' timers, so they need not wake
//! the driver. The lead timer expires when requests stop, so an idle process is not woken.

use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::time::{Sleep, sleep_until};

/// A timer for which no task waits.
#[derive(Debug, Default)]
pub struct LeadTimer(Mutex<Option<Pin<Box<Sleep>>>>);

impl LeadTimer {
    /// Call this for each request. `shortest` is the shortest timeout that a request sets.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn renew(&self, now: Instant, shortest: Duration) {
        let mut timer = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(now.into())));
        if timer.deadline() < (now + shortest / 2).into() {
            timer.as_mut().reset((now + shortest).into());
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn writes_of_this_thread() -> u64 {
        let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counts.lines().find_map(|line| line.strip_prefix("syscw: ")).unwrap().parse().unwrap()
    }

    /// Counts on the only worker, so that the driver cannot change its plan meanwhile.
    async fn system_calls_of_ten_timers() -> u64 {
        let count = async {
            // The driver plans its next wake-up here.
            tokio::time::sleep(Duration::from_millis(1)).await;
            let before = writes_of_this_thread();
            (0..10).for_each(|_| assert!(tokio::time::sleep(HOUR).now_or_never().is_none()));
            writes_of_this_thread() - before
        };
        tokio::spawn(count).await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn timers_that_are_due_after_the_lead_timer_make_no_system_call() {
        assert_eq!(system_calls_of_ten_timers().await, 10, "tokio has changed: the lead timer may be unnecessary");
        let lead = LeadTimer::default();
        lead.renew(Instant::now(), HOUR);
        assert_eq!(system_calls_of_ten_timers().await, 0);
    }
}
