//! Converts the end of a lease to `CLOCK_BOOTTIME`. Unlike `Instant`, that clock advances during a system suspend.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use starling_client::LockGuard;

/// The end of the lease on `CLOCK_BOOTTIME`. Reads the clocks before the guard, so a suspend between the reads can only
/// shorten the lease.
pub fn lease_end(guard: &LockGuard) -> Duration {
    let (boot_time, now) = (boot_time(), Instant::now());
    boot_time + guard.valid_until().saturating_duration_since(now)
}

pub fn boot_time() -> Duration {
    let time = clock_gettime(ClockId::Boottime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
