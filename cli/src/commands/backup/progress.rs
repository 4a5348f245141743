//! The progress bar of a backup, a verification or a restore.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use starling_admin::units::{age, plural, size};
use starling_backup::{Progress, ProgressReport};

use crate::commands::import::progress::{REDRAW_EVERY, bar};
use crate::output::Out;

/// Shorter work gets no bar. Otherwise the bar would flash for each point of `--follow`.
const SHOWN_AFTER: Duration = Duration::from_secs(1);

/// Draws the bar on a terminal until the work ends.
pub async fn with_bar<T>(work: impl Future<Output = T>, progress: &Progress, out: &Out) -> T {
    let bar = bar(1, out.shows_progress());
    let result = tokio::select! {
        result = Box::pin(work) => result,
        () = draw(&bar, progress) => unreachable!("the bar is drawn until the work ends"),
    };
    bar.finish_and_clear();
    result
}

async fn draw(bar: &ProgressBar, progress: &Progress) {
    let began = Instant::now();
    let (mut step, mut step_began) = ("", began);
    loop {
        let report = progress.report();
        if report.step != step {
            (step, step_began) = (report.step, Instant::now());
        }
        if began.elapsed() >= SHOWN_AFTER {
            bar.set_length(report.total.max(1));
            bar.set_position(report.done);
            bar.set_message(message(report, step_began.elapsed()));
        }
        tokio::time::sleep(REDRAW_EVERY).await;
    }
}

/// Leaves out the figures that the step does not have.
fn message(ProgressReport { step, keys, bytes, done, total }: ProgressReport, elapsed: Duration) -> String {
    let seconds = elapsed.as_secs_f64().max(0.1);
    let left = Duration::try_from_secs_f64(seconds * total.saturating_sub(done) as f64 / done as f64).ok();
    let parts = [
        Some(step.to_owned()),
        (keys > 0).then(|| plural(keys, "key")),
        (bytes > 0).then(|| format!("{}/s", size((bytes as f64 / seconds) as u64))),
        left.map(|left| format!("{} left", age(left))),
    ];
    parts.into_iter().flatten().collect::<Vec<String>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_shows_the_rate_and_the_time_left_once_they_are_known() {
        let report = ProgressReport { step: "scanning", keys: 5000, bytes: 20 << 20, done: 1, total: 4 };
        assert_eq!(message(report, Duration::from_secs(10)), "scanning, 5,000 keys, 2.0 MiB/s, 30s left");
        assert_eq!(message(ProgressReport { keys: 0, bytes: 0, done: 0, ..report }, Duration::ZERO), "scanning");
    }
}
