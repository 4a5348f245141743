//! A circuit breaker for one connection to a peer (Nygard, "Release It!", 2007). A peer can be alive by gossip and
//! still not answer, because its disk hangs or the network is cut one way. Requests must not wait for it each time.
//!
//! The breaker opens after [`FAILURES`] unanswered calls in a row. While it is open, fallbacks replace the peer at
//! once, and one call in each [`PROBE_INTERVAL`] tests the peer. The first answer closes the breaker.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::runtime::lock;

const FAILURES: u32 = 8;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub struct CircuitBreaker(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Unanswered calls since the last answer.
    failures: u32,
    /// When the last probe was sent.
    probed: Option<Instant>,
}

impl CircuitBreaker {
    pub fn is_open(&self) -> bool {
        lock(&self.0).failures >= FAILURES
    }

    /// Whether a call may be made now.
    pub fn admits(&self, now: Instant) -> bool {
        let mut state = lock(&self.0);
        let is_probe_due = state.probed.is_none_or(|probed| now.saturating_duration_since(probed) >= PROBE_INTERVAL);
        match (state.failures >= FAILURES, is_probe_due) {
            (false, _) => true,
            (true, true) => {
                state.probed = Some(now);
                true
            }
            (true, false) => false,
        }
    }

    /// Any answer counts, even a refusal.
    pub fn note_answer(&self) {
        *lock(&self.0) = State::default();
    }

    /// Returns whether this failure has opened the breaker.
    pub fn note_silence(&self) -> bool {
        let mut state = lock(&self.0);
        state.failures = state.failures.saturating_add(1);
        state.failures == FAILURES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_opens_after_many_failures_in_a_row_and_closes_with_the_first_answer() {
        let (breaker, now) = (CircuitBreaker::default(), Instant::now());
        for _ in 1..FAILURES {
            assert!(!breaker.note_silence());
        }
        breaker.note_answer();
        let opened = (0..FAILURES).map(|_| breaker.note_silence()).filter(|opened| *opened);
        assert_eq!(opened.count(), 1);
        assert!(breaker.is_open());
        assert!(breaker.admits(now) && !breaker.admits(now), "one call finds out");
        assert!(!breaker.note_silence(), "it is open already");
        assert!(breaker.admits(now + PROBE_INTERVAL) && !breaker.admits(now + PROBE_INTERVAL));
        breaker.note_answer();
        assert!(!breaker.is_open() && breaker.admits(now));
    }
}
