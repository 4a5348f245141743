//! [Checks](super::MismatchCheck) the format of the times in a query. Times are text, so `10:00:00Z` sorts after
//! `10:00:00.000000Z`, and a date sorts before all times of its day.

use std::ops::Bound;

use super::mismatch::{Condition, Question, Role};
use super::{Mismatch, MismatchCheck, Scalar, TermRange};
use crate::key_parts::time::is_start_of_time;

/// The finest time of day. Each zero stands for a digit.
const MIDNIGHT: &str = "00:00:00.000000000";
const DATE_BYTES: usize = 10;
/// The lengths of a year, a month and a day.
const PERIODS: [usize; 3] = [4, 7, DATE_BYTES];
const UTC: [&str; 4] = ["Z", "+00", "+0000", "+00:00"];

/// What the first term of a probe has to show.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TimeQuestion {
    /// Is the term a time within the query's period?
    IsTime,
    /// In which form are the indexed times, compared with this condition?
    WhichForm(Condition),
    /// The probe covers the terms that the query would misplace. Does the term have the form of this example?
    HasForm(String),
}

/// ISO 8601, or the same with a space. A date has only its first part.
struct Time<'a> {
    date: &'a str,
    separator: &'a str,
    clock: &'a str,
    zone: &'a str,
}

/// `first` is the first term that the query has found, in the field of its bounds.
pub(super) fn check(condition: &Condition, first: Option<&Scalar>) -> Option<MismatchCheck> {
    let written = text_of(&condition.value)?;
    let prefix = |prefix: &str| TermRange { prefix: Some(prefix.to_owned()), ..TermRange::default() };
    if PERIODS.contains(&written.len()) && is_start_of_time(written) {
        let is_as_coarse = first.and_then(text_of).is_some_and(|first| first.len() == written.len());
        let finer = TermRange { from: Some(next_after(written).into()), ..prefix(written) };
        return (matches!(condition.role, Role::Equal | Role::After) && !is_as_coarse)
            .then(|| condition.probe(finer, Question::Time(TimeQuestion::IsTime)));
    }
    let time = Time::read(written)?;
    // Another form misplaces only the times of the same day. An offset can change the day.
    let nearby = prefix(if time.has_offset() { &time.date[..2] } else { time.date });
    let question = TimeQuestion::WhichForm(condition.clone());
    match first {
        Some(first) => question.judge(first),
        None => Some(condition.probe(nearby, Question::Time(question))),
    }
}

pub(super) fn is_time(text: &str) -> bool {
    Time::read(text).is_some()
}

impl TimeQuestion {
    pub fn judge(self, term: &Scalar) -> Option<MismatchCheck> {
        let stored = Time::read(text_of(term)?)?;
        match self {
            TimeQuestion::IsTime => Some(MismatchCheck::Proven(Mismatch::WholePeriod)),
            TimeQuestion::WhichForm(condition) => compare(&condition, &stored),
            TimeQuestion::HasForm(form) => {
                (stored.form() == form).then_some(MismatchCheck::Proven(Mismatch::TimeForm(form)))
            }
        }
    }
}

/// Times with offsets have no order as text, so no form of a query would be right for them.
fn compare(condition: &Condition, stored: &Time<'_>) -> Option<MismatchCheck> {
    let written = text_of(&condition.value)?;
    let time = Time::read(written)?;
    let form = stored.form();
    if stored.has_offset() || time.form() == form {
        return None;
    }
    if time.has_offset() {
        return UTC.contains(&stored.zone).then_some(MismatchCheck::Proven(Mismatch::TimeForm(form)));
    }
    let (meant, is_exact) = time.in_form_of(stored);
    let misplaced = match condition.role {
        Role::Equal if is_exact => TermRange::only(meant),
        Role::Equal => return None,
        Role::Prefix => {
            TermRange { prefix: Some([time.date, stored.separator, time.clock].concat()), ..TermRange::default() }
        }
        Role::Before if is_exact && meant.starts_with(written) => return None,
        Role::Before if is_exact => between(written.to_owned(), meant),
        Role::Before => between(written.to_owned(), next_after(&meant)),
        Role::After => between(next_after(written), next_after(&meant)),
    };
    Some(condition.probe(misplaced, Question::Time(TimeQuestion::HasForm(form))))
}

impl<'a> Time<'a> {
    fn read(text: &'a str) -> Option<Time<'a>> {
        let (date, rest) = text.split_at_checked(DATE_BYTES).filter(|(date, _)| is_start_of_time(date))?;
        let (separator, rest) = rest.split_at_checked(rest.len().min(1))?;
        let (clock, zone) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
        let fits = |(byte, form): (u8, u8)| byte == form || (form == b'0' && byte.is_ascii_digit());
        let is_clock = clock.len() <= MIDNIGHT.len() && clock.bytes().zip(MIDNIGHT.bytes()).all(fits);
        let is_zone = zone == "Z" || zone.bytes().all(|byte| b"+-:0123456789".contains(&byte));
        (matches!(separator, "" | "T" | " ") && is_clock && is_zone).then_some(Time { date, separator, clock, zone })
    }

    /// A time without a zone is taken as UTC.
    fn has_offset(&self) -> bool {
        !self.zone.is_empty() && !UTC.contains(&self.zone)
    }

    /// Rounds down. Also returns whether the result is the same instant.
    fn in_form_of(&self, other: &Time<'_>) -> (String, bool) {
        let clock = [self.clock, &MIDNIGHT[self.clock.len()..]].concat();
        let (kept, lost) = clock.split_at(other.clock.len());
        ([self.date, other.separator, kept, other.zone].concat(), MIDNIGHT.ends_with(lost))
    }

    /// A fixed time in the form of this time.
    fn form(&self) -> String {
        Time { date: "2026-03-10", separator: "T", clock: "10", zone: "" }.in_form_of(self).0
    }
}

fn text_of(scalar: &Scalar) -> Option<&str> {
    if let Scalar::Text(text) = scalar { Some(text) } else { None }
}

fn next_after(text: &str) -> String {
    format!("{text}\0")
}

fn between(one: String, other: String) -> TermRange {
    let (from, to) = if one < other { (one, other) } else { (other, one) };
    TermRange { from: Some(from.into()), to: Bound::Excluded(to.into()), ..TermRange::default() }
}
