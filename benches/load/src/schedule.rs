//! When operations start, and from which moment their latency is measured.
//!
//! In an open loop, operation `k` is due `k` intervals after the start of the run. The clients share this queue: a free
//! client takes the next operation and waits until it is due. If all clients are busy at that time, the operation
//! starts late, and its latency includes the delay. Otherwise a store that stalls would receive fewer operations
//! meanwhile, and most of its stall would not be measured ("coordinated omission").
//!
//! For the same reason, the clients *drain* the queue after the end of the run.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::coop;
use tokio::time::Instant;

/// Timers of tokio fire up to this much late. Clients wake up earlier by the same time, because a late timer would look like a
/// slow store.
const TIMER_DELAY: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Pace {
    /// Each client starts its next operation when the last one has ended.
    Closed,
    /// Operations start at this rate, whether or not earlier ones have ended. Each client has at most one in flight. Latencies
    /// count from the intended start, so waiting for a free client is part of them.
    ///
    /// Operations that are still queued at the end of the run may start during the [drain](crate::DRAIN). The rest count
    /// as [unstarted](crate::Measured::unstarted).
    Open { per_second: f64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    WarmUp,
    Measuring,
}

/// The schedule of a run, shared by all clients.
pub struct Schedule {
    pace: Pace,
    start: Instant,
    warmed_up: Instant,
    /// Changes when the run is stopped early.
    end: watch::Sender<Instant>,
    /// In an open loop, the number of operations that clients have taken from the schedule.
    taken: AtomicU64,
    /// How long after the end a queued operation may start.
    drain: Duration,
    /// No further operation starts.
    is_cancelled: AtomicBool,
    /// How long after the end the last operation has started.
    overrun_micros: AtomicU64,
    unstarted: AtomicU64,
}

/// The start of an operation.
pub struct Start {
    pub latency_from: Instant,
    /// Operations of the warm-up are not measured.
    pub is_measured: bool,
}

impl Schedule {
    /// The schedule starts now.
    pub fn new(pace: Pace, warm_up: Duration, duration: Duration, drain: Duration) -> Schedule {
        let start = Instant::now();
        let warmed_up = start + warm_up;
        Schedule {
            pace,
            start,
            warmed_up,
            end: watch::Sender::new(warmed_up + duration),
            taken: AtomicU64::new(0),
            drain,
            is_cancelled: AtomicBool::new(false),
            overrun_micros: AtomicU64::new(0),
            unstarted: AtomicU64::new(0),
        }
    }

    /// Waits until a free client has to start its next operation. Returns `None` at the end of the run.
    pub async fn next(&self) -> Option<Start> {
        // Yield now and then, because a store that answers without waiting would keep other tasks from running.
        coop::consume_budget().await;
        let due = match self.pace {
            Pace::Closed => Instant::now(),
            Pace::Open { per_second } => self.wait_for_next_due(per_second).await,
        };
        let (now, end) = (Instant::now(), self.end());
        if due >= end {
            return None;
        }
        let is_measured = due >= self.warmed_up;
        if let (Pace::Open { per_second }, Some(overrun)) = (self.pace, now.checked_duration_since(end)) {
            if overrun >= self.drain || self.is_cancelled.load(Ordering::Relaxed) {
                self.unstarted.fetch_add(u64::from(is_measured) + self.empty_queue(per_second), Ordering::Relaxed);
                return None;
            }
            self.overrun_micros.fetch_max(overrun.as_micros() as u64, Ordering::Relaxed);
        }
        Some(Start { latency_from: due.min(now), is_measured })
    }

    /// Takes all queued operations in one step, because there may be billions. Returns how many of these
    /// operations were due after the warm-up.
    fn empty_queue(&self, per_second: f64) -> u64 {
        let [of_warm_up, all] = [self.warmed_up, self.end()].map(|time| self.due_before(time, per_second));
        all.saturating_sub(self.taken.fetch_max(all, Ordering::Relaxed).max(of_warm_up))
    }

    fn due_before(&self, time: Instant, per_second: f64) -> u64 {
        ((time - self.start).as_secs_f64() * per_second).ceil() as u64
    }

    /// Returns the end of the run if no operation is due before it.
    async fn wait_for_next_due(&self, per_second: f64) -> Instant {
        // Drop the queue of the warm-up, which could otherwise take up the whole measurement.
        if Instant::now() >= self.warmed_up {
            self.taken.fetch_max(self.due_before(self.warmed_up, per_second), Ordering::Relaxed);
        }
        let number = self.taken.fetch_add(1, Ordering::Relaxed);
        let run = self.end() - self.start;
        let after = Duration::try_from_secs_f64(number as f64 / per_second).map_or(run, |after| after.min(run));
        self.wait_until(self.start + after.saturating_sub(TIMER_DELAY)).await;
        self.start + after
    }

    /// Returns early if the run is stopped.
    async fn wait_until(&self, time: Instant) {
        if Instant::now() >= time {
            return;
        }
        let mut end = self.end.subscribe();
        tokio::select! {
            () = tokio::time::sleep_until(time) => {}
            _ = end.wait_for(|end| *end <= Instant::now()) => {}
        }
    }

    /// Returns early if the run is stopped.
    pub async fn warmed_up(&self) {
        self.wait_until(self.warmed_up).await;
    }

    pub fn stop(&self) {
        let now = Instant::now();
        self.end.send_if_modified(|end| {
            let is_early = now < *end;
            *end = now.min(*end);
            is_early
        });
    }

    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        self.stop();
    }

    pub fn unstarted(&self) -> u64 {
        self.unstarted.load(Ordering::Relaxed)
    }

    /// The current phase, and how long it has lasted.
    pub fn phase(&self) -> (Phase, Duration) {
        let now = Instant::now().min(self.end());
        if now < self.warmed_up { (Phase::WarmUp, now - self.start) } else { (Phase::Measuring, now - self.warmed_up) }
    }

    /// The length of the measurement. It includes the drain, or a slow store would seem to have kept the rate.
    pub fn measured_time(&self) -> Duration {
        let overrun = Duration::from_micros(self.overrun_micros.load(Ordering::Relaxed));
        (self.end() + overrun).saturating_duration_since(self.warmed_up)
    }

    fn end(&self) -> Instant {
        *self.end.borrow()
    }
}
