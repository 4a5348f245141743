//! Parses the durations of settings, flags and requests.

use std::str::FromStr;
use std::time::Duration;

/// A duration as people type it, such as `90s` or `1h 30m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurationText(pub Duration);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    #[error("expected a duration such as 500ms, 90s, 5m or 1h 30m")]
    Syntax,
    #[error("the unit `M` is ambiguous: write `m` for minutes, or `months`")]
    MinutesOrMonths,
}

impl FromStr for DurationText {
    type Err = InvalidDuration;

    fn from_str(text: &str) -> Result<DurationText, InvalidDuration> {
        let duration = humantime::parse_duration(text).map_err(|_| InvalidDuration::Syntax)?;
        if text.contains('M') { Err(InvalidDuration::MinutesOrMonths) } else { Ok(DurationText(duration)) }
    }
}

impl From<DurationText> for Duration {
    fn from(text: DurationText) -> Duration {
        text.0
    }
}
