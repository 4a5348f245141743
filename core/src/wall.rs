//! Wall clocks: the time that they show, and whether it can be trusted.
//!
//! Values expire by the wall clock (R12). If a clock was set forward by mistake, all values with a TTL look expired. So
//! a node does not agree to delete an expired value if its clock was set recently ([`ClockStepDetector`]).

use std::time::Duration;

use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use crate::compat::Apart;

/// The time that some wall clock shows, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct WallTime(pub u64);

impl WallTime {
    /// Saturates at the greatest time.
    pub fn after(self, duration: Duration) -> WallTime {
        WallTime(self.0.saturating_add(millis(duration)))
    }

    /// Saturates at the Unix epoch.
    pub fn before(self, duration: Duration) -> WallTime {
        WallTime(self.0.saturating_sub(millis(duration)))
    }

    /// The time from `self` to `then`; zero if `then` is earlier.
    pub fn until(self, then: WallTime) -> Duration {
        Duration::from_millis(then.0.saturating_sub(self.0))
    }
}

/// The TTL of a value: from 1 ms to 100 years.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lifetime(Duration);

/// A TTL that is too short or too long.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a time to live is from 1 millisecond to 100 years")]
pub struct InvalidLifetime;

impl Lifetime {
    /// The precision of wall clocks.
    pub const LEAST: Duration = Duration::from_millis(1);
    /// 100 years of 365.25 days, which is the length of a year when a duration is parsed.
    pub const MOST: Duration = Duration::from_secs(36_525 * 24 * 60 * 60);

    pub fn get(self) -> Duration {
        self.0
    }
}

impl TryFrom<Duration> for Lifetime {
    type Error = InvalidLifetime;

    fn try_from(duration: Duration) -> Result<Self, InvalidLifetime> {
        if (Lifetime::LEAST..=Lifetime::MOST).contains(&duration) {
            Ok(Lifetime(duration))
        } else {
            Err(InvalidLifetime)
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// How far this node's clock is from the clocks of its peers. At least one of the two fields is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClockSkew {
    pub ahead: Duration,
    pub behind: Duration,
}

impl ClockSkew {
    /// Compares this node's clock with the median of all known clocks, including its own. `offsets` says how many
    /// milliseconds each peer's clock is ahead of this node's clock. Returns none if fewer than half of the `peers` are
    /// known, because the known clocks would not be a majority. If there are only two clocks, the slower clock is
    /// considered right.
    pub fn of(offsets: impl IntoIterator<Item = i64>, peers: usize) -> Option<ClockSkew> {
        const OWN: i64 = 0;
        let mut offsets: Vec<i64> = offsets.into_iter().collect();
        if offsets.is_empty() || offsets.len() * 2 < peers {
            return None;
        }
        offsets.push(OWN);
        offsets.sort_unstable();
        let median = offsets[(offsets.len() - 1) / 2];
        let millis = |millis: i64| Duration::from_millis(millis.max(0).unsigned_abs());
        Some(ClockSkew { ahead: millis(median.saturating_neg()), behind: millis(median) })
    }
}

/// Detects that the wall clock was set, by comparing it with the monotonic clock.
#[derive(Debug, Clone)]
pub struct ClockStepDetector {
    /// The error of the wall clock that callers tolerate.
    margin: Duration,
    /// Wall-clock time minus monotonic time, in milliseconds, when the clock was first read or last found to be set.
    offset: Option<i128>,
    /// When the clock was first read, or last found to be set.
    watched_since: Option<Duration>,
    was_set: bool,
}

impl ClockStepDetector {
    pub fn new(margin: Duration) -> ClockStepDetector {
        ClockStepDetector { margin, offset: None, watched_since: None, was_set: false }
    }

    /// Reads the clock. `passed` is the time since any fixed moment, by a monotonic clock.
    pub fn look(&mut self, passed: Duration, wall: WallTime) {
        let offset = i128::from(wall.0) - i128::try_from(passed.as_millis()).unwrap_or(i128::MAX);
        let known = *self.offset.get_or_insert(offset);
        self.watched_since.get_or_insert(passed);
        if (offset - known).unsigned_abs() > self.tolerance().as_millis() {
            (self.offset, self.watched_since, self.was_set) = (Some(offset), Some(passed), true);
        }
    }

    /// Whether the clock can be trusted. It is not trusted while it is more than `most` ahead of the clocks of its
    /// peers (`others`).
    ///
    /// A clock that was set is trusted again after `margin`, which leaves time to notice a mistake. A clock that was
    /// never set is trusted at once if the clocks of peers are known. Otherwise it also has to wait for `margin`.
    /// `age` is the duration that the caller measures. If it is shorter than `margin`, it replaces `margin` here.
    pub fn is_steady(&self, age: Duration, passed: Duration, others: Option<ClockSkew>, most: Duration) -> bool {
        let Some(since) = self.watched_since else { return false };
        let is_watched = passed.saturating_sub(since) >= self.margin.min(age);
        match others {
            Some(others) => others.ahead <= most && (is_watched || !self.was_set),
            None => is_watched,
        }
    }

    /// A deviation up to this size counts as drift or as a small correction. For a margin of one day, the tolerance is
    /// one hour.
    pub fn tolerance(&self) -> Duration {
        self.margin / 24
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    const HOUR: Duration = Duration::from_secs(60 * 60);
    const MOST: Duration = Duration::from_secs(10);

    /// The clocks of others show the same time.
    const NO_SKEW: Option<ClockSkew> = Some(ClockSkew { ahead: Duration::ZERO, behind: Duration::ZERO });

    #[test]
    fn a_clock_that_was_set_is_not_trusted_for_a_day() {
        let (mut watch, noon) = (ClockStepDetector::new(DAY), WallTime(43_200_000));
        watch.look(Duration::ZERO, noon);
        watch.look(HOUR, noon.after(HOUR));
        assert!(watch.is_steady(DAY, HOUR, NO_SKEW, MOST));
        assert!(!watch.is_steady(DAY, HOUR, None, MOST), "the machine may have started with a wrong clock");
        assert!(watch.is_steady(DAY, DAY, None, MOST) && watch.is_steady(HOUR, HOUR, None, MOST));
        let ahead = Some(ClockSkew { ahead: HOUR, behind: Duration::ZERO });
        assert!(!watch.is_steady(DAY, DAY, ahead, MOST), "however long it was watched");
        assert!(watch.is_steady(DAY, DAY, ahead, HOUR), "this much is allowed");

        watch.look(HOUR * 2, noon.after(HOUR * 2 + DAY * 365));
        assert!(!watch.is_steady(DAY, HOUR * 2, NO_SKEW, MOST));
        // The clock is corrected. It was wrong until now.
        watch.look(HOUR * 20, noon.after(HOUR * 20));
        assert!(!watch.is_steady(DAY, HOUR * 26, NO_SKEW, MOST));
        watch.look(HOUR * 44, noon.after(HOUR * 44));
        assert!(watch.is_steady(DAY, HOUR * 44, NO_SKEW, MOST));
    }

    #[test]
    fn small_corrections_do_not_make_a_clock_untrusted() {
        let (mut watch, noon) = (ClockStepDetector::new(DAY), WallTime(43_200_000));
        for hour in 0..1000 {
            let passed = HOUR * hour;
            watch.look(passed, noon.after(passed + Duration::from_secs(u64::from(hour % 60))));
            assert!(watch.is_steady(DAY, passed, NO_SKEW, MOST));
        }
    }

    #[test]
    fn a_clock_counts_as_set_if_it_jumps_by_more_than_an_hour() {
        let is_steady_after = |jump: Duration| {
            let mut watch = ClockStepDetector::new(DAY);
            watch.look(Duration::ZERO, WallTime(0));
            watch.look(HOUR, WallTime(0).after(HOUR + jump));
            watch.is_steady(DAY, HOUR, NO_SKEW, MOST)
        };
        assert!(is_steady_after(HOUR));
        assert!(!is_steady_after(HOUR + Duration::from_millis(1)));
    }

    #[test]
    fn a_time_to_live_outside_its_limits_is_rejected() {
        for allowed in [Lifetime::LEAST, Lifetime::MOST] {
            assert_eq!(Lifetime::try_from(allowed).unwrap().get(), allowed);
        }
        assert!(Lifetime::try_from(Duration::from_micros(999)).is_err());
        assert!(Lifetime::try_from(Lifetime::MOST + Duration::from_nanos(1)).is_err());
    }

    #[test]
    fn wall_times_saturate() {
        assert_eq!(WallTime(5).before(DAY), WallTime(0));
        assert_eq!(WallTime(u64::MAX).after(DAY), WallTime(u64::MAX));
        assert_eq!(WallTime(5).until(WallTime(12)), Duration::from_millis(7));
        assert_eq!(WallTime(12).until(WallTime(5)), Duration::ZERO);
    }

    #[test]
    fn skew_is_measured_from_the_median_of_all_clocks() {
        let second = Duration::from_secs(1);
        let of = |offsets: &[i64], peers| ClockSkew::of(offsets.iter().copied(), peers);
        let (ahead, behind) =
            (ClockSkew { ahead: second, ..ClockSkew::default() }, ClockSkew { behind: second, ..ClockSkew::default() });
        assert_eq!(of(&[0, 1_000], 2), Some(ClockSkew::default()), "another is ahead");
        assert_eq!(of(&[0, -1_000], 2), Some(ClockSkew::default()), "another is behind");
        assert_eq!(of(&[-1_000, -1_000], 2), Some(ahead));
        assert_eq!(of(&[1_000, 1_000, 1_000], 3), Some(behind));
        assert_eq!(
            (of(&[1_000], 1), of(&[-1_000], 1)),
            (Some(ClockSkew::default()), Some(ahead)),
            "of two clocks the one that is behind is right"
        );
        assert_eq!((of(&[], 0), of(&[0], 3)), (None, None), "too few to tell");
        assert_eq!(of(&[0], 2), Some(ClockSkew::default()), "half of the peers are enough");
    }
}
