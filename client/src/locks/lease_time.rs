//! The times of a lease. They count a suspend of this machine, because a rival can take the lock over meanwhile.

use std::time::{Duration, Instant};

/// Timers stop during a suspend, so a wait reads the clocks at least this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A deadline that counts suspended time, unlike an [`Instant`].
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaseTime {
    start: Instant,
    boot_time_at_start: Duration,
    offset: Duration,
}

impl LeaseTime {
    pub fn now() -> LeaseTime {
        LeaseTime { start: Instant::now(), boot_time_at_start: boot_time(), offset: Duration::ZERO }
    }

    pub fn plus(self, time: Duration) -> LeaseTime {
        LeaseTime { offset: self.offset + time, ..self }
    }

    /// Each suspend makes the result earlier.
    pub fn instant(self) -> Instant {
        // Both boot times are read between the two instants, so the difference is exactly zero without a suspend.
        let passed = boot_time().saturating_sub(self.boot_time_at_start);
        let suspended = passed.saturating_sub(self.start.elapsed());
        self.start + self.offset.saturating_sub(suspended)
    }

    pub fn has_passed(self) -> bool {
        self.instant() <= Instant::now()
    }

    pub async fn wait(self) {
        loop {
            let (due, check) = (self.instant().into(), tokio::time::Instant::now() + CHECK_INTERVAL);
            tokio::time::sleep_until(check.min(due)).await;
            if due <= check {
                return;
            }
        }
    }
}

/// Calls libc and not `rustix`, because the simulator replaces only the clocks of libc.
fn boot_time() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
    #[cfg(target_os = "macos")]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW;
    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is a valid `timespec`. If the call fails, the time stays zero, and no suspend is counted.
    unsafe { libc::clock_gettime(CLOCK, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
