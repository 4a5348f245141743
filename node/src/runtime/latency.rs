//! The usual latency of calls, to recognise slow ones.
//!
//! Keeps a smoothed mean and mean deviation, as TCP does for its retransmission timer (RFC 6298). A call is slow when
//! it takes longer than the mean plus four deviations. The bounds of that threshold grow with the peer's distance.

use std::sync::Mutex;
use std::time::Duration;

use crate::runtime::lock;

/// The threshold before the first measurement.
const FIRST_GUESS: Duration = Duration::from_millis(250);
/// The threshold is never higher than this.
const MAX: Duration = Duration::from_millis(750);

#[derive(Debug, Default)]
pub struct Latency(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    smoothed: Option<Smoothed>,
    distance: Duration,
}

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
        let smoothed = &mut lock(&self.0).smoothed;
        *smoothed = Some(match *smoothed {
            None => Smoothed { mean: took, deviation: took / 2.0 },
            Some(Smoothed { mean, deviation }) => Smoothed {
                mean: mean + (took - mean) / 8.0,
                deviation: deviation + ((took - mean).abs() - deviation) / 4.0,
            },
        });
    }

    pub fn set_distance(&self, distance: Duration) {
        lock(&self.0).distance = distance;
    }

    /// The usual time of a call; zero before the first measurement.
    pub fn mean(&self) -> Duration {
        let smoothed = lock(&self.0).smoothed;
        smoothed.map_or(Duration::ZERO, |smoothed| Duration::from_secs_f64(smoothed.mean.max(0.0)))
    }

    /// A call is slow after this time.
    pub fn slow_after(&self) -> Duration {
        self.measured().unwrap_or_else(|| FIRST_GUESS + lock(&self.0).distance)
    }

    /// Like [`Latency::slow_after`], but returns `None` before the first measurement.
    pub fn measured(&self) -> Option<Duration> {
        let State { smoothed, distance } = *lock(&self.0);
        let Smoothed { mean, deviation } = smoothed?;
        Some(Duration::from_secs_f64(mean + 4.0 * deviation).clamp(Latency::LEAST + distance, MAX + distance))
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
        latency.set_distance(Duration::from_millis(100));
        assert_eq!(latency.slow_after(), Duration::from_millis(150));
    }
}
