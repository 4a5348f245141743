//! Notices that the clients write faster than the backup reads their changes, before a cursor expires.

use std::time::{Duration, Instant};

use starling_admin::units::age;

use super::Backup;

/// The speed is measured over a window of this length. The window starts again whenever the feeds catch up.
const WINDOW: Duration = Duration::from_secs(10);
const WARN_EVERY: Duration = Duration::from_secs(10 * 60);
/// The backup warns below this speed. A speed closer to 1 may be noise.
const SLOW: f64 = 0.95;

#[derive(Default)]
pub(super) struct Pace {
    /// The start of the window, and the lag at that time.
    behind: Option<(Instant, Duration)>,
    warned: Option<Instant>,
}

impl Pace {
    /// `lag` is the age of the oldest unread change, and zero if the feeds have caught up.
    pub fn note(&mut self, now: Instant, lag: Duration, backup: &Backup) {
        if let Some(speed) = self.measure(now, lag).filter(|speed| *speed < SLOW)
            && self.warned.is_none_or(|at| now - at >= WARN_EVERY)
        {
            self.warned = Some(now);
            let workers = backup.scope.all_partitions().len() as f64 / backup.scope.partitions().len() as f64;
            backup.progress.warn(warning(speed, lag, workers, backup.progress.rate().is_some()));
        }
    }

    /// At the end of a window: how many seconds of the logs were read in each second.
    fn measure(&mut self, now: Instant, lag: Duration) -> Option<f64> {
        if lag.is_zero() {
            self.behind = None;
            return None;
        }
        let (since, first_lag) = *self.behind.get_or_insert((now, lag));
        let window = Some(now - since).filter(|window| *window >= WINDOW)?;
        self.behind = Some((now, lag));
        // A feed that stands still is waiting for a key, so it gets no speed. More workers would not help that feed.
        Some((window + first_lag).saturating_sub(lag).div_duration_f64(window)).filter(|speed| *speed > 0.005)
    }
}

fn warning(speed: f64, lag: Duration, workers: f64, has_rate: bool) -> String {
    let needed = (workers / speed).ceil();
    let rate =
        if has_rate { format!(", or at least {:.0} times the --rate", speed.recip().ceil()) } else { String::new() };
    format!(
        "the backup reads changes at {:.0} % of the speed at which clients make them, and is {} behind: to keep up, it \
         needs {needed} workers with --partitions{rate}. One worker has to keep up with all changes of a table",
        100.0 * speed,
        age(lag)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn speeds(lags: [u64; 3]) -> [Option<f64>; 3] {
        let (mut pace, mut now) = (Pace::default(), Instant::now());
        lags.map(|lag| {
            now += WINDOW;
            pace.measure(now, Duration::from_secs(lag))
        })
    }

    #[test]
    fn only_a_lag_that_grows_for_a_whole_window_is_too_slow() {
        assert_eq!(speeds([1, 7, 7]), [None, Some(0.4), Some(1.0)]);
        assert_eq!(speeds([3600, 3000, 0]), [None, Some(61.0), None], "a backup that catches up after a pause");
        assert_eq!(speeds([1, 0, 7]), [None; 3]);
        assert_eq!(speeds([1, 11, 21]), [None; 3], "a feed that waits for a key");
    }

    #[test]
    fn the_warning_counts_the_workers_that_exist() {
        let text = warning(0.4, Duration::from_secs(7), 2.0, true);
        assert!(text.contains("at 40 %") && text.contains("needs 5 workers") && text.contains("3 times the"), "{text}");
    }
}
