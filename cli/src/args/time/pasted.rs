//! Rewrites the times that other programs print to the form `2026-12-26 09:00 zone`. All text is in lower case.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};

const MONTHS: &str = "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

/// None if the text has none of these forms.
pub fn rewrite(text: &str) -> Option<String> {
    unix_time(text).or_else(|| compact(text)).or_else(|| with_names(text))
}

/// `@1798275600`, as `date -d` takes it.
fn unix_time(text: &str) -> Option<String> {
    let at = Timestamp::from_second(text.strip_prefix('@')?.parse().ok()?).ok()?;
    Some(at.to_string().to_ascii_lowercase())
}

/// `20261226t090000z`, as in the name of a generation.
fn compact(text: &str) -> Option<String> {
    let digits = text.strip_suffix('z').filter(|digits| digits.len() == 15 && digits.find('t') == Some(8))?;
    let at: DateTime = digits.parse().ok()?;
    Some(format!("{} {} utc", at.date(), at.time()))
}

/// HTTP, `date` and systemd name the month or the weekday, in various orders.
fn with_names(text: &str) -> Option<String> {
    let mut words: Vec<&str> = text.split([' ', ',']).filter(|word| !word.is_empty()).collect();
    let weekday = take(&mut words, |word| number_in(WEEKDAYS, word));
    let date = match take(&mut words, |word| number_in(MONTHS, word)) {
        Some(month) => {
            let day = take(&mut words, |word| digits(word).filter(|day| day.len() <= 2)?.parse().ok())?;
            let year = take(&mut words, |word| digits(word).filter(|year| year.len() == 4)?.parse().ok())?;
            Date::new(year, month, day).ok()?
        }
        None => take(&mut words, |word| word.parse::<Date>().ok().filter(|_| weekday.is_some() && word.len() == 10))?,
    };
    let is_consistent = weekday.is_none_or(|weekday| weekday == date.weekday().to_monday_one_offset());
    is_consistent.then(|| format!("{date} {}", words.join(" ")))
}

/// Removes the first word that `parse` accepts.
fn take<T>(words: &mut Vec<&str>, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
    let (index, value) = words.iter().enumerate().find_map(|(index, word)| Some((index, parse(word)?)))?;
    words.remove(index);
    Some(value)
}

/// Counts from 1. Three letters of a name are enough.
fn number_in(names: &str, word: &str) -> Option<i8> {
    names.split(' ').zip(1..).find(|(name, _)| word.len() >= 3 && name.starts_with(word)).map(|(_, number)| number)
}

fn digits(word: &str) -> Option<&str> {
    word.bytes().all(|byte| byte.is_ascii_digit()).then_some(word)
}
