//! The usual latency of calls, to recognise slow ones.
//!
//! Keeps a smoothed mean and mean deviation, as TCP does for its retransmission timer (RFC 6298). A call is slow when
//! it takes longer than the mean plus four deviations.

use std::sync::Mutex;
use std::time::Duration;

use crate::runtime::lock;

/// The threshold before the first measurement.
const FIRST_GUESS: Duration = Duration::from_millis(250);
/// The threshold is never higher than this.
const MAX: Duration = Duration::from_millis(750);

#[derive(Debug, Default)]
pub struct Latency(Mutex<Option<Smoothed>>);

#[derive(Debug, Clone, Copy)]
struct Smoothed {
    mean: f64,
    deviation: f64,
}

impl Latency {
    /// The threshold is never lower than this: a sync on a busy disk, or a busy scheduler, is not a failure.
    pub const LEAST: Duration = Duration::from_millis(50);

    pub fn note(&self, took: Duration) {
        let took = took.as_secs_f64();
        let mut smoothed = lock(&self.0);
        *smoothed = Some(match *smoothed {
            None => Smoothed { mean: took, deviation: took / 2.0 },
            Some(Smoothed { mean, deviation }) => Smoothed {
                mean: mean + (took - mean) / 8.0,
                deviation: deviation + ((took - mean).abs() - deviation) / 4.0,
            },
        });
    }

    /// The usual time of a call; zero before the first measurement.
    pub fn mean(&self) -> Duration {
        let smoothed = lock(&self.0);
        smoothed.as_ref().map_or(Duration::ZERO, |smoothed| Duration::from_secs_f64(smoothed.mean.max(0.0)))
    }

    /// A call is slow after this time.
    pub fn slow_after(&self) -> Duration {
        self.measured().unwrap_or(FIRST_GUESS)
    }

    /// Like [`Latency::slow_after`], but returns `None` before the first measurement.
    pub fn measured(&self) -> Option<Duration> {
        let Smoothed { mean, deviation } = (*lock(&self.0))?;
        Some(Duration::from_secs_f64(mean + 4.0 * deviation).clamp(Latency::LEAST, MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threshold_follows_the_usual_latency() {
        let latency = Latency::default();
        assert_eq!(latency.slow_after(), FIRST_GUESS);
        for _ in 0..100 {
            latency.note(Duration::from_millis(1));
        }
        assert_eq!(latency.slow_after(), Latency::LEAST);
        for _ in 0..100 {
            latency.note(Duration::from_millis(100));
        }
        assert!(latency.slow_after() > Duration::from_millis(100));
        assert!(latency.slow_after() <= MAX);
    }
}
