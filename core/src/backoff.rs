//! Exponential back-off. Callers add jitter, because this crate has no random numbers.

use std::time::Duration;

/// A pause that doubles after each failure, up to a maximum. To reset it after a success, assign its initial value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    pause: Duration,
    max: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { pause: first, max }
    }

    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Returns the current pause, and doubles the next one.
    pub fn advance(&mut self) -> Duration {
        let pause = self.pause;
        self.pause = pause.saturating_mul(2).min(self.max);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.advance().as_secs()), [1, 2, 4, 5, 5]);
    }
}
