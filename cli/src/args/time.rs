//! Times in the past, as people type them.

mod pasted;

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{self, AmbiguousOffset, Offset, TimeZone};
use starling_core::wall::WallTime;

use crate::args::parse_duration;
use crate::report::backup::in_zone;

/// A time that was rounded up to the second can lie this far in the future.
const ROUNDING_MS: i64 = 1000;
const EXPECTED: &str = "expected a time such as '2026-12-26 09:00', '2026-12-26 09:00 +01:00', 2026-12-26T09:00:00Z, \
                        09:00, 'yesterday 18:30', '2h ago' or now";
const UNCLEAR_ZONE: &str =
    "that time zone is unknown or ambiguous: use an offset such as +01:00, or a name such as Europe/Berlin";

/// The zone is unknown if `TZ` cannot be resolved. A machine without any zone, such as a container, uses UTC.
pub fn local_zone() -> TimeZone {
    let zone = TimeZone::system();
    if zone.is_unknown() && std::env::var_os("TZ").is_none() { TimeZone::UTC } else { zone }
}

/// A time without a zone is in the zone `local`. A time of day without a date is the last such moment.
pub fn parse_time(text: &str, now: WallTime, local: &TimeZone) -> Result<WallTime, String> {
    if let Some(duration) = text.trim().strip_suffix(" ago") {
        return parse_duration(duration).map(|duration| now.before(duration));
    }
    let text = text.trim().to_ascii_lowercase();
    if text == "now" {
        return Ok(now);
    }
    let present = now;
    let now = i64::try_from(now.0).ok().and_then(|now| Timestamp::from_millisecond(now).ok());
    let now = now.ok_or("the clock of this machine is wrong")?;
    let text = pasted::rewrite(&text).unwrap_or(text);
    let (day, rest) = split_day(&text);
    if rest.is_empty() && !day.is_empty() {
        return Err(format!("a day is not a moment: add the time of day, as in '{day} 09:00'"));
    }
    let (time, zone) = split_time(rest).ok_or(EXPECTED)?;
    let zone = parse_zone(zone, now, local).ok_or(UNCLEAR_ZONE)?;
    if zone.is_unknown() {
        return Err("TZ names no time zone that this machine knows: correct it, or add `UTC` or an offset".to_owned());
    }
    let is_future = |at: Timestamp| at.as_millisecond() > now.as_millisecond() + ROUNDING_MS;
    let on = |date: Date| zone.to_ambiguous_timestamp(date.to_datetime(time));
    let today = zone.to_datetime(now).date();
    let date = match day {
        "" if on(today).earlier().is_ok_and(is_future) => today.yesterday(),
        "" | "today" => Ok(today),
        "yesterday" => today.yesterday(),
        date => date.parse::<Date>(),
    };
    let found = on(date.map_err(|_| format!("there is no date {day}"))?);
    let at = match found.offset() {
        AmbiguousOffset::Unambiguous { .. } => found.unambiguous().map_err(|_| EXPECTED)?,
        AmbiguousOffset::Gap { before, after } => {
            return Err(format!("daylight saving time skipped that time: add the offset {before} or {after}"));
        }
        AmbiguousOffset::Fold { before, after } => {
            return Err(format!(
                "that time came twice, because daylight saving time ended: add the offset {before} for the first time, or \
                 {after} for the second time"
            ));
        }
    };
    if is_future(at) {
        let present = in_zone(present, zone.clone());
        return Err(format!("that time is in the future, as it is now {present}: check the date and the time zone"));
    }
    u64::try_from(at.as_millisecond()).map(WallTime).map_err(|_| "that time is before 1970: check the year".to_owned())
}

/// The day is empty if the text does not begin with a day.
fn split_day(text: &str) -> (&str, &str) {
    let word = ["today", "yesterday"].into_iter().find(|word| text.starts_with(word));
    let date = text.get(..10).filter(|date| date.split('-').map(str::len).eq([4, 2, 2]));
    let (day, rest) = text.split_at(word.or(date).map_or(0, str::len));
    (day, rest.strip_prefix('t').unwrap_or(rest).trim_start())
}

/// Returns the time of day, and the text after it.
fn split_time(text: &str) -> Option<(Time, &str)> {
    let end = text.find(|letter: char| !matches!(letter, '0'..='9' | ':' | '.')).unwrap_or(text.len());
    let (time, after) = (&text[..end], text[end..].trim_start());
    let (hour, minutes) = time.split_once(':').unwrap_or((time, "00"));
    let (hour, after) = match (hour.parse::<u8>().ok()?, after.split_once(' ').unwrap_or((after, ""))) {
        (hour @ 1..=12, ("am", after)) => (hour % 12, after),
        (hour @ 1..=12, ("pm", after)) => (hour % 12 + 12, after),
        (_, ("am" | "pm", _)) => return None,
        (hour, _) => time.contains(':').then_some((hour, after))?,
    };
    Some((format!("{hour:02}:{minutes}").parse().ok()?, after.trim_start()))
}

fn parse_zone(text: &str, now: Timestamp, local: &TimeZone) -> Option<TimeZone> {
    match text {
        "" => Some(local.clone()),
        "z" | "utc" | "gmt" => Some(TimeZone::UTC),
        _ if text.starts_with(['+', '-']) || text.contains('/') => DateTimeParser::new().parse_time_zone(text).ok(),
        _ => {
            let all = tz::db().available().filter_map(|name| TimeZone::get(name.as_str()).ok());
            only_offset(text, now, [local.clone()]).or_else(|| only_offset(text, now, all)).map(Offset::to_time_zone)
        }
    }
}

/// What an abbreviation has meant in these zones during the last year. Some, such as `CST`, have several meanings.
fn only_offset(abbreviation: &str, now: Timestamp, zones: impl IntoIterator<Item = TimeZone>) -> Option<Offset> {
    let mut offsets = BTreeSet::new();
    for zone in zones {
        for days in [0, 90, 180, 270] {
            let then = zone.to_offset_info(now.checked_sub(Duration::from_secs(days * 86_400)).ok()?);
            offsets.extend(then.abbreviation().eq_ignore_ascii_case(abbreviation).then(|| then.offset()));
        }
    }
    offsets.pop_first().filter(|_| offsets.is_empty())
}

#[cfg(test)]
mod tests {
    use starling_admin::units::{moment, parse_moment};

    use super::*;

    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    /// At noon in Berlin.
    fn parsed(text: &str) -> Result<String, String> {
        parse_time(text, parse_moment("2026-12-27T11:00:00Z").unwrap(), &berlin()).map(moment)
    }

    #[test]
    fn times_are_accepted_as_people_type_them() {
        for (text, expected) in [
            ("2026-12-26 09:00", "2026-12-26T08:00:00.000Z"),
            ("2026-07-01 9:00:30", "2026-07-01T07:00:30.000Z"),
            ("2026-12-26T09:00:00Z", "2026-12-26T09:00:00.000Z"),
            ("2026-12-26T09:00:00.123456-05:00", "2026-12-26T14:00:00.123Z"),
            ("2026-12-26 09:00 +05:30", "2026-12-26T03:30:00.000Z"),
            ("2026-12-26 09:00 UTC", "2026-12-26T09:00:00.000Z"),
            ("Yesterday 18:30", "2026-12-26T17:30:00.000Z"),
            ("today 00:15", "2026-12-26T23:15:00.000Z"),
            ("1h 30m ago", "2026-12-27T09:30:00.000Z"),
            (" now ", "2026-12-27T11:00:00.000Z"),
        ] {
            assert_eq!(parsed(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn times_are_accepted_as_other_programs_print_them() {
        for text in [
            "@1798275600",
            "20261226T090000Z",
            "Sat, 26 Dec 2026 09:00:00 GMT",
            "26 Dec 2026 04:00:00 -0500",
            "Sat Dec 26 10:00:00 CET 2026",
            "Sat Dec 26 12:00:00 +03 2026",
            "Sat Dec 26 06:00:00 PM JST 2026",
            "Sat 2026-12-26 10:00:00 CET",
            "December 26, 2026 10 am",
            "2026-12-26 04:00 America/New_York",
            "yesterday 10am",
            "2026-12-26 12am -09:00",
            "2026-12-26 12pm +03:00",
        ] {
            assert_eq!(parsed(text).as_deref(), Ok("2026-12-26T09:00:00.000Z"), "{text}");
        }
    }

    #[test]
    fn a_time_of_day_is_the_last_such_moment() {
        assert_eq!(parsed("09:00").unwrap(), "2026-12-27T08:00:00.000Z");
        assert_eq!(parsed("12:01").unwrap(), "2026-12-26T11:01:00.000Z");
        assert_eq!(parsed("11:30 UTC").unwrap(), "2026-12-26T11:30:00.000Z");
    }

    #[test]
    fn an_unclear_time_is_refused_with_the_reason() {
        for (text, reason) in [
            ("2026-12-26", "as in '2026-12-26 09:00'"),
            ("yesterday", "add the time of day"),
            ("today 12:01", "in the future, as it is now 2026-12-27 12:00:00 +01:00"),
            ("2026-10-25 02:30", "+02 for the first time, or +01 for the second"),
            ("2026-03-29 02:30", "skipped"),
            ("2026-02-30 09:00", "there is no date 2026-02-30"),
            ("1969-12-26 09:00", "before 1970"),
            ("09:00 CST", "ambiguous"),
            ("09:00 Europe/Nowhere", "unknown"),
            ("long ago", "expected a duration"),
        ] {
            assert!(parsed(text).unwrap_err().contains(reason), "{text}: {:?}", parsed(text));
        }
        for text in [
            "",
            "9",
            "25:00",
            "13pm",
            "monday 09:00",
            "Fri, 26 Dec 2026 09:00:00 GMT",
            "Dec 26 09:00",
            "@1798275600000",
            "26.12.2026 09:00",
            "ééééé:é",
        ] {
            assert_eq!(parsed(text).unwrap_err(), EXPECTED, "{text}");
        }
        assert_eq!(parsed("2026-10-25 02:30 +02").unwrap(), "2026-10-25T00:30:00.000Z");
    }

    #[test]
    fn an_unknown_zone_refuses_only_local_times() {
        let now = parse_moment("2026-12-27T11:00:00Z").unwrap();
        assert!(parse_time("09:00", now, &TimeZone::unknown()).unwrap_err().contains("TZ"));
        for text in ["09:00 UTC", "09:00 +01:00", "2h ago"] {
            assert!(parse_time(text, now, &TimeZone::unknown()).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_time_that_a_report_shows_is_accepted() {
        let at = parse_moment("2026-10-25T00:30:07Z").unwrap();
        for (zone, shown) in [(berlin(), "2026-10-25 02:30:07 +02:00"), (TimeZone::UTC, "2026-10-25 00:30:07 UTC")] {
            assert_eq!(in_zone(at, zone), shown);
            assert_eq!(parsed(shown), Ok(moment(at)));
        }
        assert!(
            parsed("2026-12-27 12:00:01").is_ok(),
            "the time of a point that was closed just now may be rounded up"
        );
    }
}
