//! Slows writers down while compactions are behind, so that RocksDB does not have to stop them.
//!
//! The *pressure* goes from 0 to 1 as level 0 fills up or the compaction debt grows. Above 0 it limits the rate of
//! commits, and equal steps of pressure cut the rate by equal factors. So the rate settles where compactions keep up. A
//! load below the limit is not delayed at all.
//!
//! A compaction empties level 0 at once. If the pressure followed, writers would alternate between full speed and a
//! crawl. So the pressure falls only slowly.

use std::time::{Duration, Instant};

use super::shape::Shape;

/// The limit in bytes per second at the lowest pressure. It halves [`HALVINGS`] times until the pressure is 1.
const TOP_RATE: f64 = (256 << 20) as f64;
const HALVINGS: f64 = 6.0;
/// The limit doubles in this time when compactions have caught up.
const DOUBLING: Duration = Duration::from_secs(1);
/// The compaction debt at which the pressure is 0 and 1, in sizes of the base level. Below the first number, the debt
/// is only the usual overflow of the levels.
const DEBT_BASE_LEVELS: (u64, u64) = (32, 128);
/// The longest delay of one commit, because its requests wait too.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// The backlog is read again after this many committed bytes.
const CHECK_BYTES: usize = 64 << 10;

/// The work that compactions have before them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Backlog {
    /// The number of SST files in level 0.
    pub level_0: u64,
    /// Estimated bytes to rewrite.
    pub debt: u64,
}

impl Backlog {
    /// 0 if compactions keep up, and 1 or more if any further backlog would engage the brake.
    pub fn nearness_to_brake(self, shape: &Shape) -> f64 {
        let brake_files = shape.level_0_limit / 2;
        let spare_files = brake_files.saturating_sub(shape.level_0_trigger).max(1);
        let of_level_0 = 1.0 - brake_files.saturating_sub(self.level_0) as f64 / spare_files as f64;
        of_level_0.max(self.debt as f64 / shape.base_level as f64 / DEBT_BASE_LEVELS.0 as f64)
    }
}

pub(super) struct Brake {
    shape: Shape,
    pressure: f64,
    /// When the backlog was read.
    checked: Instant,
    /// Bytes that were committed since then.
    unchecked: usize,
    /// When the earlier commits would have ended at the allowed rate.
    due: Instant,
}

impl Brake {
    pub fn new(shape: Shape, now: Instant) -> Brake {
        Brake { shape, pressure: 0.0, checked: now, unchecked: 0, due: now }
    }

    /// How long a writer has to wait after it has committed this many bytes.
    pub fn delay(&mut self, bytes: usize, now: Instant, backlog: impl FnOnce() -> Backlog) -> Duration {
        self.unchecked += bytes;
        if self.unchecked < CHECK_BYTES {
            return Duration::ZERO;
        }
        let relief = now.saturating_duration_since(self.checked).div_duration_f64(DOUBLING) / HALVINGS;
        self.pressure = self.pressure_of(backlog()).max(self.pressure - relief);
        let rate = if self.pressure > 0.0 { TOP_RATE / (self.pressure * HALVINGS).exp2() } else { f64::INFINITY };
        self.due = (self.due + Duration::from_secs_f64(self.unchecked as f64 / rate)).clamp(now, now + MAX_DELAY);
        (self.checked, self.unchecked) = (now, 0);
        self.due - now
    }

    fn pressure_of(&self, backlog: Backlog) -> f64 {
        let between = |value: u64, low: u64, high: u64| value.saturating_sub(low) as f64 / (high - low) as f64;
        let Shape { level_0_limit, base_level, .. } = self.shape;
        // One more file never cuts the rate by more than half, even if level 0 may have only a few files.
        let half = level_0_limit / 2;
        let of_level_0 = between(backlog.level_0, half, level_0_limit.max(half + HALVINGS as u64));
        let of_debt = between(backlog.debt / base_level, DEBT_BASE_LEVELS.0, DEBT_BASE_LEVELS.1);
        of_level_0.max(of_debt).min(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const CALM: Backlog = Backlog { level_0: 12, debt: 8 << 30 };

    /// A writer that commits `offered` MiB per second unless it is delayed.
    struct Writer {
        brake: Brake,
        now: Instant,
        offered: f64,
        commit: usize,
    }

    impl Writer {
        fn new(offered: f64, commit: usize) -> Writer {
            let now = Instant::now();
            Writer { brake: Brake::new(Shape::example(32, 1000), now), now, offered, commit }
        }

        /// Returns the time that the commit took, in seconds.
        fn commit(&mut self, backlog: Backlog) -> f64 {
            let work = Duration::from_secs_f64(self.commit as f64 / MIB as f64 / self.offered);
            let took = work + self.brake.delay(self.commit, self.now + work, || backlog);
            self.now += took;
            took.as_secs_f64()
        }

        /// MiB per second during the next second.
        fn rate(&mut self, mut commit: impl FnMut(&mut Writer) -> f64) -> f64 {
            let (mut seconds, mut bytes) = (0.0, 0);
            while seconds < 1.0 {
                (seconds, bytes) = (seconds + commit(self), bytes + self.commit);
            }
            bytes as f64 / MIB as f64 / seconds
        }
    }

    fn rate(offered: f64, commit: usize, backlog: Backlog) -> f64 {
        Writer::new(offered, commit).rate(|writer| writer.commit(backlog)).round()
    }

    #[test]
    fn the_limit_falls_with_level_0_and_with_the_debt_for_commits_of_any_size() {
        for commit in [4 << 10, MIB] {
            let by_files = [12, 14, 18, 24, 40].map(|level_0| rate(500.0, commit, Backlog { level_0, ..CALM }));
            assert_eq!(by_files, [500.0, 128.0, 32.0, 4.0, 4.0]);
            let by_debt = [8, 20, 32, 999].map(|gib: u64| rate(500.0, commit, Backlog { debt: gib << 30, ..CALM }));
            assert_eq!(by_debt, [500.0, 32.0, 4.0, 4.0]);
        }
    }

    #[test]
    fn a_load_below_the_limit_is_not_delayed() {
        let mut writer = Writer::new(30.0, MIB);
        assert!((0..100).all(|_| writer.commit(Backlog { level_0: 18, ..CALM }) < 1.0 / 29.99));
    }

    #[test]
    fn a_huge_commit_waits_only_for_a_second() {
        let Writer { mut brake, now, .. } = Writer::new(1.0, 0);
        assert_eq!(brake.delay(64 * MIB, now, || Backlog { level_0: 24, ..CALM }), MAX_DELAY);
    }

    /// Each compaction takes all files of level 0, and rewrites them and the base level at 100 MiB per second.
    #[test]
    fn under_overload_writes_never_stop_and_no_second_has_less_than_half_of_the_previous_one() {
        let (mut level_0, mut compacting, mut seconds_left) = (0.0_f64, 0.0, 0.0);
        let mut commit = |writer: &mut Writer| {
            let took = writer.commit(Backlog { level_0: level_0 as u64, debt: 0 });
            (level_0, seconds_left) = (level_0 + 1.0 / 32.0, seconds_left - took);
            if seconds_left <= 0.0 {
                level_0 -= compacting;
                compacting = if level_0 >= 8.0 { level_0.floor() } else { 0.0 };
                seconds_left = if compacting > 0.0 { (compacting + 8.0) * 32.0 / 100.0 } else { 0.0 };
            }
            assert!(level_0 < 24.0);
            took
        };
        let mut writer = Writer::new(80.0, MIB);
        let rates: Vec<f64> = (0..120).map(|_| writer.rate(&mut commit)).collect();
        assert!(rates.iter().any(|rate| *rate < 40.0), "the load is too high for the compactions: {rates:?}");
        assert!(rates.windows(2).all(|pair| pair[1] >= pair[0] / 2.0), "{rates:?}");
    }
}
