//! Finds keys that a range will not group or sort as people expect. Keys sort by their bytes.

use std::collections::BTreeMap;

use starling_core::key_parts::decode_integer;

use crate::record::Content;

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Surprise {
    /// The group ends at the first `/`.
    SlashInGroup,
    /// 10 sorts before 9, and -1 before -2.
    Numbers,
    /// The date does not begin with its year, or has no fixed width.
    Dates,
    /// Times in ISO 8601 differ in their precision or their offset.
    Times,
}

/// What the keys so far have shown.
#[derive(Debug, Clone, Default)]
pub struct Surprises {
    /// The number of records whose key has no `/`.
    pub without_group: u64,
    /// By the position of the field among the key's fields.
    pub of_fields: BTreeMap<usize, Surprise>,
    /// The first value of each field. Later values are compared with it.
    first: BTreeMap<usize, String>,
}

impl Surprises {
    pub(crate) fn add(&mut self, content: &Content) {
        self.without_group += u64::from(!content.key.contains(&b'/'));
        match content.key_fields.as_slice() {
            [] => {}
            [whole] => whole.split_once('/').into_iter().for_each(|(_, sort_key)| self.add_sorted(0, sort_key)),
            [group, later @ ..] => {
                if group.contains('/') {
                    self.of_fields.insert(0, Surprise::SlashInGroup);
                }
                (1..).zip(later).for_each(|(position, value)| self.add_sorted(position, value));
            }
        }
    }

    fn add_sorted(&mut self, position: usize, value: &str) {
        if !self.of_fields.contains_key(&position) {
            let first = self.first.entry(position).or_insert_with(|| value.to_owned());
            self.of_fields.extend(surprise(first, value).map(|surprise| (position, surprise)));
        }
    }
}

fn surprise(first: &str, value: &str) -> Option<Surprise> {
    if decode_integer(first).is_some() && decode_integer(value).is_some() {
        return None;
    }
    if let (Some(first), Some(value)) = (time_form(first), time_form(value)) {
        return (first != value).then_some(Surprise::Times);
    }
    if is_unsorted_date(value) {
        return Some(Surprise::Dates);
    }
    let is_negative = value.strip_prefix('-').and_then(whole_digits).is_some();
    let differs = match (whole_digits(first), whole_digits(value)) {
        (Some(first), Some(value)) => first != value,
        _ => runs(first).map(|(text, _)| text).eq(runs(value).map(|(text, _)| text)) && !runs(first).eq(runs(value)),
    };
    let begins_with_year = runs(value).next() == Some(("", 4)) && runs(value).count() >= 3;
    (is_negative || differs).then_some(if begins_with_year { Surprise::Dates } else { Surprise::Numbers })
}

/// The number of digits before the decimal separator. None unless the text is a number.
fn whole_digits(text: &str) -> Option<usize> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    (!whole.is_empty() && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()))
        .then_some(whole.len())
}

/// Each run of digits, as the text before it and its length.
fn runs(mut rest: &str) -> impl Iterator<Item = (&str, usize)> {
    std::iter::from_fn(move || {
        let (text, digits) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        let length = digits.bytes().take_while(u8::is_ascii_digit).count();
        rest = &digits[length..];
        (text.len() + length > 0).then_some((text, length))
    })
}

/// The length and the offset of a time in ISO 8601. Only times with the same form sort as text.
fn time_form(text: &str) -> Option<(usize, &str)> {
    let is_iso = runs(text).take(3).eq([("", 4), ("-", 2), ("-", 2)]) && text.get(13..14) == Some(":");
    let clock = text.get(11..).filter(|_| is_iso)?;
    let clock = clock.split(['#', '/']).next()?;
    Some((clock.len(), &clock[clock.find(['Z', '+', '-']).unwrap_or(clock.len())..]))
}

fn is_unsorted_date(text: &str) -> bool {
    let text = text.replace("%20", " ").to_ascii_lowercase();
    let is_month = |word: &str| MONTHS.iter().any(|month| word.trim_start_matches([' ', '-', '.']).starts_with(month));
    match runs(&text).take(3).collect::<Vec<_>>()[..] {
        [("", 1 | 2), (one @ ("/" | "." | "-"), 1 | 2), (other, 2 | 4)] => one == other,
        [("", 1 | 2), (month, 2 | 4), ..] => is_month(month),
        [(month, 1 | 2), (_, 4), ..] | [(month, 4)] => is_month(month),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_whose_text_sorts_in_another_order_are_found() {
        for (first, value, expected) in [
            ("9", "10", Surprise::Numbers),
            ("9.5", "10", Surprise::Numbers),
            ("-1", "-2", Surprise::Numbers),
            ("item-9", "item-10", Surprise::Numbers),
            ("30/11/2026", "15/12/2026", Surprise::Dates),
            ("1.2.26 10:00", "1.3.26 10:00", Surprise::Dates),
            ("30-Nov-26", "15-Dec-26", Surprise::Dates),
            ("Nov%2030,%202026", "Dec%2015,%202026", Surprise::Dates),
            ("2026-9-30", "2026-10-01", Surprise::Dates),
            ("2026-11-30T10:00:05Z", "2026-11-30T10:00:05.5Z", Surprise::Times),
            ("2026-10-25T02:30:00+02:00", "2026-10-25T02:10:00+01:00", Surprise::Times),
        ] {
            assert_eq!(surprise(first, value), Some(expected), "{first} {value}");
        }
    }

    #[test]
    fn values_that_sort_as_text_are_no_surprise() {
        for (first, value) in [
            ("009", "010"),
            ("1.5", "1.25"),
            ("00000000000000000009", "-9999999999999999999"),
            ("2026-11-30", "2026-12-15"),
            ("2026-11-30 10:00:05", "2026-12-15 09:00:00"),
            ("ann", "bob"),
            ("3f2a9c1e-77b0-4c1d", "a81b03d2-1e4f-49aa"),
        ] {
            assert_eq!(surprise(first, value), None, "{first} {value}");
        }
    }
}
