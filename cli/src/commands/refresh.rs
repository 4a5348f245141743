//! Repeated reports: `--watch` and `node top`.

use std::time::Duration;

use serde::Serialize;

use crate::output::{Failure, Out, Report};

pub const EVERY: Duration = Duration::from_secs(1);
/// The watch ends after this many failures in a row.
const MOST_FAILURES: u32 = 30;

/// Prints reports until `is_last` holds. On a terminal each report replaces the previous one.
///
/// # Errors
/// Returns the last failure if there are too many in a row.
pub async fn watch<R: Report + Serialize>(
    every: Duration,
    out: &Out,
    mut look: impl AsyncFnMut() -> Result<R, Failure>,
    mut is_last: impl FnMut(&R) -> bool,
) -> Result<(), Failure> {
    let (mut last, mut failures): (Option<R>, u32) = (None, 0);
    if out.shows_progress() {
        out.note("ctrl-C ends this");
    }
    loop {
        match look().await {
            Ok(report) => {
                failures = 0;
                if out.can_redraw() {
                    out.redraw(last.as_ref(), &report)?;
                } else {
                    out.print(&report)?;
                }
                if is_last(&report) {
                    return Ok(());
                }
                last = Some(report);
            }
            Err(failure) => {
                failures += 1;
                if failures > MOST_FAILURES {
                    return Err(failure);
                }
            }
        }
        tokio::time::sleep(every).await;
    }
}
