//! Reads times, in a common format or in a format of `strptime`. No error contains a value.
//!
//! A time is a `DateTime` in UTC, because jiff's `Timestamp` ends before 9999-12-31, the usual date for "no end".

use std::fmt;
use std::str::FromStr;

use jiff::SignedDuration;
use jiff::civil::{self, Date, DateTime};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

/// Ends the reason why a record is malformed. The other records of that file may fit the format with a wrong date.
pub const DAY_AND_MONTH_SWAPPED: &str = "fits its format only with the day and the month swapped";
const UNFIT: &str = "is not a time in the given format";
const UNUSUAL: &str = "is not a time such as 2026-11-30T10:00:00Z: name its format, as in the type `time:%d/%m/%y`";
const OUT_OF_RANGE: &str = "is not in the years 1 to 9999";
const NAMED_ZONE: &str = "names a time zone other than UTC: write its offset instead";
pub const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
/// Each of jiff's directives reads only some offsets: `+0100`, or `+01:00` and `+01`.
const OFFSETS: [&str; 3] = ["%z", "%:::z", "Z"];
/// Other names are ambiguous, such as CST, or have several offsets in a year.
const NAMES_OF_UTC: [&str; 3] = ["UTC", "GMT", "Z"];
/// The date formats that are unambiguous.
const PLAIN_DATES: [&str; 8] =
    ["%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d", "%d %b %Y", "%d %B %Y", "%d-%b-%Y", "%b %d, %Y", "%B %d, %Y"];
const DAY_FIRST_DATES: [&str; 3] = ["%d/%m/%Y", "%d.%m.%Y", "%d-%m-%Y"];
const MONTH_FIRST_DATES: [&str; 3] = ["%m/%d/%Y", "%m.%d.%Y", "%m-%d-%Y"];
/// The times of day that ISO 8601 lacks. Their hours may have one digit.
const OTHER_CLOCKS: [&str; 6] =
    ["%F %R", "%F %T%.f", "%F %I:%M %p", "%F %I:%M:%S%.f %p", "%F %T%.f %Q", "%F %T%.f %:z"];

/// How to read a date such as `01/02/2026`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DateOrder {
    DayFirst,
    MonthFirst,
}

/// A format of `strptime` that gives each part of a time once. jiff would let the last of two directives win.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeFormat {
    text: String,
    /// The formats for jiff, one for each form of an offset.
    readings: Vec<String>,
    /// The same formats, with the day and the month swapped.
    swapped: Vec<String>,
}

/// What a directive reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Year,
    WeekYear,
    Month,
    Week,
    Day,
    Weekday,
    Hour,
    Meridiem,
    Minute,
    Second,
    Fraction,
    Offset,
    Zone,
    UnixTime,
}

/// A directive with its flags, or the text between two directives.
#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a str,
    directive: Option<char>,
}

impl FromStr for TimeFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<TimeFormat, String> {
        let tokens = tokens(text)?;
        check(&tokens)?;
        let swapped: Vec<Token> = tokens.iter().copied().map(Token::swapped).collect();
        Ok(TimeFormat { text: text.to_owned(), readings: readings(&tokens), swapped: readings(&swapped) })
    }
}

impl fmt::Display for TimeFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl TimeFormat {
    pub(crate) fn read(&self, text: &str) -> Result<DateTime, &'static str> {
        // jiff reads `%s` into a `Timestamp`.
        if self.text == "%s" {
            let seconds = text.parse().map_err(|_| "is not a count of seconds: a fraction needs `time:%s%.f`")?;
            return after_epoch(SignedDuration::from_secs(seconds))
                .map_err(|_| "is not in the years 1 to 9999: keep milliseconds with the type `integer`");
        }
        read_any(&self.readings, text)
            .map_err(|reason| if read_any(&self.swapped, text).is_ok() { DAY_AND_MONTH_SWAPPED } else { reason })
    }
}

/// Reads ISO 8601, or a date in a common format with a year of four digits and an optional time of day.
///
/// Without `order`, even `30/11/2026` is refused. Otherwise the success of an import would depend on the days
/// in its file.
pub fn read_usual(text: &str, order: Option<DateOrder>) -> Result<DateTime, &'static str> {
    if let Some(time) = read_iso(text) {
        return time;
    }
    let (date, clock) = split_date(&PLAIN_DATES, text).map_or_else(|| split_ordered_date(text, order), Ok)?;
    let text = format!("{date}{clock}");
    let other_clock =
        || read_any(&OTHER_CLOCKS, &text).map_err(|reason| if reason == UNFIT { UNUSUAL } else { reason });
    read_iso(&text).unwrap_or_else(other_clock)
}

pub fn after_epoch(duration: SignedDuration) -> Result<DateTime, &'static str> {
    shifted(EPOCH, duration)
}

/// The text that `make_key` writes, which sorts by time.
pub fn sortable(time: DateTime) -> String {
    format!("{}.{:06}Z", time.strftime("%Y-%m-%dT%H:%M:%S"), time.subsec_nanosecond() / 1000)
}

/// None unless the text is in ISO 8601.
fn read_iso(text: &str) -> Option<Result<DateTime, &'static str>> {
    // Digits alone may be a date or a count of seconds.
    let pieces = Pieces::parse(text).ok().filter(|_| text.get(4..5) == Some("-"))?;
    if pieces.offset().is_none() && pieces.time_zone_annotation().is_some() {
        return Some(Err(NAMED_ZONE));
    }
    Some(in_utc(pieces.date().to_datetime(pieces.time().unwrap_or_default()), pieces.to_numeric_offset()))
}

/// The date at the start of the text, and the rest, which is empty or begins with a space.
fn split_date<'a>(formats: &[&str], text: &'a str) -> Option<(Date, &'a str)> {
    formats.iter().find_map(|format| {
        let (parsed, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
        let date = parsed.to_date().ok().filter(|date| date.year() >= 1000)?;
        let clock = text.get(length..)?.trim_prefix(',');
        (clock.is_empty() || clock.starts_with(' ')).then_some((date, clock))
    })
}

fn split_ordered_date(text: &str, order: Option<DateOrder>) -> Result<(Date, &str), &'static str> {
    match (order, split_date(&DAY_FIRST_DATES, text), split_date(&MONTH_FIRST_DATES, text)) {
        (_, None, None) if text.parse::<f64>().is_ok() => {
            Err("is a number, and not a time: use the type `time:%s` for seconds since 1970, or `time:%Y%m%d`. If a \
             spreadsheet has written its count of days, format the column as dates")
        }
        (_, None, None) => Err(UNUSUAL),
        (None, _, _) => Err("needs the order of its day and month: use the type `time:dmy` or `time:mdy`"),
        (Some(DateOrder::DayFirst), found, _) | (Some(DateOrder::MonthFirst), _, found) => {
            found.ok_or(DAY_AND_MONTH_SWAPPED)
        }
    }
}

fn tokens(mut rest: &str) -> Result<Vec<Token<'_>>, String> {
    let mut tokens = Vec::new();
    while let Some(start) = rest.find('%') {
        let (literal, after) = rest.split_at(start);
        let is_flag = |character: char| character.is_ascii_digit() || "_-^#:.".contains(character);
        let (at, directive) = after
            .char_indices()
            .skip(1)
            .find(|(_, character)| !is_flag(*character))
            .ok_or("the format ends in the middle of a directive: a percent sign is %%")?;
        let (text, after) = after.split_at(at + directive.len_utf8());
        tokens.push(Token { text: literal, directive: None });
        tokens.push(Token { text, directive: Some(directive) });
        rest = after;
    }
    tokens.push(Token { text: rest, directive: None });
    Ok(tokens)
}

fn check(tokens: &[Token]) -> Result<(), String> {
    let mut parts = Vec::new();
    for token in tokens {
        for part in token.parts()? {
            if parts.contains(part) {
                return Err(format!("{} reads a part of the time again: {}", token.text, part.advice()));
            }
            parts.push(*part);
        }
    }
    let has_twelve_hours = tokens.iter().any(|token| matches!(token.directive, Some('I' | 'l')));
    if has_twelve_hours && !parts.contains(&Part::Meridiem) {
        return Err("the hours from 1 to 12 need AM or PM, which is %p. The hours from 0 to 23 are %H".to_owned());
    }
    check_whole(&parts).map_err(str::to_owned)
}

/// Checks that the parts make one time, with no gap between them.
fn check_whole(parts: &[Part]) -> Result<(), &'static str> {
    let has = |part| parts.contains(&part);
    if has(Part::UnixTime) {
        let fits = |part: &Part| matches!(part, Part::UnixTime | Part::Fraction | Part::Offset | Part::Zone);
        return match parts.iter().all(fits) {
            true => Ok(()),
            false => Err("%s is a whole time, in seconds since 1970: the seconds of a minute are %S"),
        };
    }
    let has_week_date = has(Part::Week) && has(Part::Weekday);
    let rules = [
        (has(Part::Year) || (has(Part::WeekYear) && has_week_date), "the format has no year, which is %Y or %y"),
        (has(Part::Month) || has_week_date, "the format has no month, which is %m. The minutes are %M"),
        (has(Part::Day) || has_week_date || !has(Part::Hour), "the format has an hour but no day, which is %d"),
        (has(Part::Hour) || !(has(Part::Minute) || has(Part::Meridiem)), "the format has no hour, which is %H or %I"),
        (has(Part::Minute) || !has(Part::Second), "the format has seconds but no minutes, which are %M"),
        (has(Part::Second) || !has(Part::Fraction), "the format has a fraction but no seconds, which are %S"),
    ];
    rules.into_iter().try_for_each(|(holds, problem)| if holds { Ok(()) } else { Err(problem) })
}

fn readings(tokens: &[Token]) -> Vec<String> {
    let reading = |offset: &&str| -> String {
        let texts = tokens.iter().map(|token| match token.directive {
            Some('z') => *offset,
            // jiff cannot parse `%Z`, but `%Q` reads the same names.
            Some('Z') => "%Q",
            _ => token.text,
        });
        texts.collect()
    };
    let mut readings: Vec<String> = OFFSETS.iter().map(reading).collect();
    readings.dedup();
    readings
}

impl Token<'_> {
    fn parts(self) -> Result<&'static [Part], String> {
        let Some(directive) = self.directive else { return Ok(&[]) };
        Ok(match directive {
            '%' | 'n' | 't' => &[],
            'Y' | 'y' => &[Part::Year],
            'G' | 'g' => &[Part::WeekYear],
            'm' | 'b' | 'B' | 'h' => &[Part::Month],
            'U' | 'V' | 'W' => &[Part::Week],
            'd' | 'e' => &[Part::Day],
            'j' => &[Part::Month, Part::Day],
            'D' | 'F' => &[Part::Year, Part::Month, Part::Day],
            'a' | 'A' | 'u' | 'w' => &[Part::Weekday],
            'H' | 'k' | 'I' | 'l' => &[Part::Hour],
            'p' | 'P' => &[Part::Meridiem],
            'M' => &[Part::Minute],
            'S' => &[Part::Second],
            'R' => &[Part::Hour, Part::Minute],
            'T' => &[Part::Hour, Part::Minute, Part::Second],
            'f' | 'N' => &[Part::Fraction],
            'z' => &[Part::Offset],
            'Z' | 'Q' => &[Part::Zone],
            's' => &[Part::UnixTime],
            _ => return Err(format!("{} cannot be read: name each part, as in %Y-%m-%d %H:%M:%S", self.text)),
        })
    }

    fn swapped(self) -> Self {
        match self.directive {
            Some('d' | 'e') => Token { text: "%m", directive: Some('m') },
            Some('m') => Token { text: "%d", directive: Some('d') },
            _ => self,
        }
    }
}

impl Part {
    /// The likely slip, if a format has this part twice.
    fn advice(self) -> &'static str {
        match self {
            Part::Month | Part::Minute => "the month is %m, and the minutes are %M",
            Part::Year | Part::Day => "the year is %Y, and the day is %d. %D and %F are whole dates",
            Part::WeekYear
            | Part::Week
            | Part::Weekday
            | Part::Hour
            | Part::Meridiem
            | Part::Second
            | Part::Fraction
            | Part::Offset
            | Part::Zone
            | Part::UnixTime => "name each part once",
        }
    }
}

fn read_any(formats: &[impl AsRef<[u8]>], text: &str) -> Result<DateTime, &'static str> {
    let mut parsed = formats.iter().find_map(|format| BrokenDownTime::parse(format, text).ok()).ok_or(UNFIT)?;
    if let Some(time) = parsed.timestamp() {
        return after_epoch(time.as_duration());
    }
    if parsed.offset().is_none() && parsed.iana_time_zone().is_some_and(|name| !NAMES_OF_UTC.contains(&name)) {
        return Err(NAMED_ZONE);
    }
    if parsed.month().is_some() && parsed.day().is_none() {
        parsed.set_day(Some(1)).map_err(|_| UNFIT)?;
    }
    let time = parsed.to_datetime().map_err(|_| UNFIT)?;
    // `%Y` would read the 26 in `30/11/26` as the year 26. But 0001-01-01 is a usual date for "no start".
    let is_open_start = time.year() == 1 && text.contains("0001");
    if time.year() < 1000 && !is_open_start {
        return Err("has a year before 1000: two digits need %y");
    }
    in_utc(time, parsed.offset())
}

/// A time without an offset is in UTC.
fn in_utc(time: DateTime, offset: Option<Offset>) -> Result<DateTime, &'static str> {
    let ahead = offset.map_or(0, Offset::seconds);
    shifted(time, SignedDuration::from_secs(-i64::from(ahead)))
}

fn shifted(time: DateTime, duration: SignedDuration) -> Result<DateTime, &'static str> {
    time.checked_add(duration).ok().filter(|time| time.year() >= 1).ok_or(OUT_OF_RANGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(format: &str, text: &str) -> Result<String, &'static str> {
        format.parse::<TimeFormat>().unwrap().read(text).map(|time| time.to_string())
    }

    #[test]
    fn a_format_with_a_slip_is_refused_and_the_right_directive_is_named() {
        for (format, advice) in [
            ("%Y-%m-%d %H:%m", "the minutes are %M"),
            ("%F %H:%-m", "the minutes are %M"),
            ("%Y-%M-%d %H:%M", "the month is %m"),
            ("%Y-%M-%d", "no month"),
            ("%Y-%m-%D", "the day is %d"),
            ("%Y-%m-%d %H:%M:%s", "are %S"),
            ("%F %I:%M", "%p"),
            ("%F %H:%S", "no minutes"),
            ("%G-%m-%d", "no year"),
            ("%d/%m", "no year"),
            ("%Y-%m %R", "no day"),
            ("%C%y-%m-%d", "%C cannot be read"),
            ("%c", "%c cannot be read"),
            ("%F %é", "%é cannot be read"),
            ("%F %", "%%"),
        ] {
            let refused = format.parse::<TimeFormat>().unwrap_err();
            assert!(refused.contains(advice), "{format}: {refused}");
        }
    }

    #[test]
    fn the_usual_formats_are_read() {
        for (format, text, expected) in [
            ("%Y%m%d%H%M%S", "20261130100507", "2026-11-30T10:05:07"),
            ("%F %T%.f", "2026-11-30 10:05:07.5", "2026-11-30T10:05:07.5"),
            ("%a, %-d %b %Y 100%%m", "Mon, 30 Nov 2026 100%m", "2026-11-30T00:00:00"),
            ("%Y-%j", "2026-334", "2026-11-30T00:00:00"),
            ("%G-W%V-%u", "2026-W49-1", "2026-11-30T00:00:00"),
            ("%s%.f %z", "1798275600.5 +0100", "2026-12-26T09:00:00.5"),
        ] {
            assert_eq!(read(format, text).as_deref(), Ok(expected), "{format}");
        }
    }

    #[test]
    fn an_offset_has_any_usual_form_and_only_utc_has_a_name() {
        let expected = Ok("2026-11-30T09:05:00".to_owned());
        for time in ["10:05+0100", "10:05+01:00", "10:05+01", "09:05Z", "03:35-05:30"] {
            for format in ["%F %R%z", "%F %R%:z"] {
                assert_eq!(read(format, &format!("2026-11-30 {time}")), expected, "{format} {time}");
            }
        }
        assert_eq!(read("%F %R %Z", "2026-11-30 09:05 GMT"), expected);
        assert_eq!(read("%F %R %z %Z", "2026-11-30 10:05 +0100 CET"), expected);
        assert!(read("%F %R %Z", "2026-11-30 03:05 CST").unwrap_err().contains("write its offset"));
    }

    #[test]
    fn the_first_and_the_last_day_are_times() {
        let last = "9999-12-31T23:59:59";
        assert_eq!(read_usual("9999-12-31T23:59:59Z", None).unwrap().to_string(), last);
        assert_eq!(read("%d/%m/%Y %T", "31/12/9999 23:59:59").unwrap(), last);
        assert_eq!(read("%s", "253402300799").unwrap(), last);
        assert_eq!(read("%d/%m/%Y", "01/01/0001").unwrap(), "0001-01-01T00:00:00");
        assert!(read("%d/%m/%Y", "01/01/01").unwrap_err().contains("%y"));
        assert_eq!(read_usual("9999-12-31T23:59:59-01:00", None), Err(OUT_OF_RANGE));
        assert!(read("%s", &i64::MIN.to_string()).unwrap_err().starts_with(OUT_OF_RANGE));
    }

    #[test]
    fn a_swapped_day_and_month_are_named() {
        assert_eq!(read("%d/%m/%Y", "11/30/2026"), Err(DAY_AND_MONTH_SWAPPED));
        assert_eq!(read("%d/%m/%Y", "31/31/2026"), Err(UNFIT));
    }
}
