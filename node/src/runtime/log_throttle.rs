//! Rate-limits a log message, so that it cannot fill the disk. Allows one line per interval, and counts the suppressed
//! lines.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::runtime::lock;

#[derive(Debug)]
pub struct LogThrottle {
    interval: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last: Option<Instant>,
    left_out: u64,
}

impl LogThrottle {
    pub fn new(interval: Duration) -> LogThrottle {
        LogThrottle { interval, state: Mutex::default() }
    }

    /// If a line may be logged now, returns how many lines were suppressed since the last one.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        let mut state = lock(&self.state);
        if state.last.is_some_and(|last| now.saturating_duration_since(last) < self.interval) {
            state.left_out += 1;
            return None;
        }
        state.last = Some(now);
        Some(std::mem::take(&mut state.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);

    #[test]
    fn one_line_is_logged_in_each_interval_and_the_others_are_counted() {
        let (throttle, now) = (LogThrottle::new(INTERVAL), Instant::now());
        assert_eq!(throttle.admit(now), Some(0));
        assert_eq!([throttle.admit(now), throttle.admit(now)], [None, None]);
        assert_eq!(throttle.admit(now + INTERVAL), Some(2));
        assert_eq!(throttle.admit(now + INTERVAL), None);
    }
}
