//! Converts the end of a lease to `CLOCK_BOOTTIME`. That clock counts a suspend of the machine, and `Instant` does not.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

const READING_INTERVAL: Duration = Duration::from_secs(1);

pub struct LeaseClock {
    pub duration: Duration,
    /// Readings of both clocks: the last reading before the current lease began, and all readings since.
    readings: VecDeque<(Duration, Instant)>,
}

impl LeaseClock {
    /// Takes readings during the wait for the lock, so that a suspend in that time does not count against the first lease.
    pub async fn start<T>(duration: Duration, acquire: impl Future<Output = T>) -> (LeaseClock, T) {
        let (mut clock, mut acquire) = (LeaseClock { duration, readings: [read_clocks()].into() }, Box::pin(acquire));
        loop {
            if let Ok(acquired) = tokio::time::timeout(READING_INTERVAL, &mut acquire).await {
                return (clock, acquired);
            }
            clock.end(Instant::now());
        }
    }

    /// The boot time at which the lease ends. Call this regularly, because each call takes a reading.
    pub fn end(&mut self, valid_until: Instant) -> Duration {
        self.convert(valid_until, read_clocks())
    }

    fn convert(&mut self, valid_until: Instant, now: (Duration, Instant)) -> Duration {
        self.readings.push_back(now);
        while self.readings.get(1).is_some_and(|&(_, instant)| instant + self.duration <= valid_until) {
            self.readings.pop_front();
        }
        let (boot_time, instant) = self.readings[0];
        boot_time + valid_until.saturating_duration_since(instant)
    }
}

pub fn boot_time() -> Duration {
    let time = clock_gettime(ClockId::Boottime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The boot time is read first, so a pause in between can only shorten a lease.
fn read_clocks() -> (Duration, Instant) {
    (boot_time(), Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspend_counts_against_each_lease_that_was_requested_before_it() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let mut clock = LeaseClock { duration: seconds(60), readings: [(seconds(1000), start)].into() };
        let mut end = |requested: u64, awake: u64, suspended: u64| {
            let now = (seconds(1000 + awake + suspended), start + seconds(awake));
            clock.convert(start + seconds(requested + 60), now).as_secs()
        };
        assert_eq!(end(0, 19, 0), 1060);
        assert_eq!(end(0, 21, 7), 1060);
        assert_eq!(end(20, 22, 7), 1080, "only the reply came after the suspend");
        assert_eq!(end(40, 41, 7), 1107);
        assert_eq!(clock.readings.len(), 2);
    }
}
