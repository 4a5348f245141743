//! The progress bar of an import.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use starling_admin::units::{age, count};

/// The number of redraws per second.
const REDRAWS: u8 = 10;
pub const REDRAW_EVERY: Duration = Duration::from_millis(1000 / REDRAWS as u64);

pub struct Progress {
    bar: ProgressBar,
    size: u64,
    furthest: Position,
}

/// The end of a record in the file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    pub record: u64,
    /// In bytes.
    pub end: u64,
}

/// A bar on standard error, followed by its percentage and its message.
pub fn bar(length: u64, is_shown: bool) -> ProgressBar {
    let target = if is_shown { ProgressDrawTarget::stderr_with_hz(REDRAWS) } else { ProgressDrawTarget::hidden() };
    let bar = ProgressBar::with_draw_target(Some(length), target);
    let style = ProgressStyle::with_template("{bar:24} {percent:>3}%  {msg}");
    if let Ok(style) = style {
        bar.set_style(style.progress_chars("█▌ "));
    }
    bar
}

impl Progress {
    pub fn new(bytes: u64, is_shown: bool) -> Progress {
        Progress { bar: bar(bytes, is_shown), size: bytes, furthest: Position::default() }
    }

    /// Records finish out of order, and the bar only moves forward.
    pub fn advance(&mut self, to: Position) {
        if to.end > self.furthest.end {
            self.furthest = to;
        }
    }

    pub fn show(&self, records: u64, failed: u64, elapsed: Duration) {
        if self.bar.is_hidden() || records == 0 {
            return;
        }
        self.bar.set_position(self.furthest.end);
        let rate = records as f64 / elapsed.as_secs_f64().max(0.1);
        let failed = if failed > 0 { format!(", {} failed", count(failed)) } else { String::new() };
        let left = age(self.furthest.time_left(self.size, rate));
        self.bar.set_message(format!("{} records, {}/s{failed}  {left} left", count(records), count(rate as u64)));
    }

    pub fn clear(&self) {
        self.bar.finish_and_clear();
    }
}

impl Position {
    /// Estimates the time left at `rate` records per second. It uses the average length of all records so far,
    /// including those of earlier runs.
    fn time_left(self, size: u64, rate: f64) -> Duration {
        let records = size.saturating_sub(self.end) as f64 * self.record as f64 / self.end.max(1) as f64;
        Duration::try_from_secs_f64(records / rate).unwrap_or(Duration::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_rate_of_this_run() {
        let half = Position { record: 500, end: 5_000 };
        assert_eq!(half.time_left(10_000, 50.0), Duration::from_secs(10));
        assert_eq!(half.time_left(5_000, 50.0), Duration::ZERO);
        assert_eq!(half.time_left(10_000, 0.0), Duration::MAX);
    }
}
