//! Finds keys that a range will not group or sort as people expect. Keys sort by their bytes.

use std::collections::BTreeMap;

use starling_core::key_parts::{decode_integer, plain_integer};

use crate::record::Content;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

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

/// What the keys of an import have shown.
#[derive(Debug, Clone, Default)]
pub struct Surprises {
    /// The number of records whose key has no `/`.
    pub without_group: u64,
    /// By the position of the field among the key's fields.
    pub of_fields: BTreeMap<usize, Surprise>,
    /// The positions of the fields whose values are all integers without the encoding of `make_key`.
    pub integers_as_text: Vec<usize>,
}

#[derive(Default)]
pub struct KeyOrder {
    without_group: u64,
    fields: Vec<Field>,
}

/// What the values of one field of the key have shown so far.
#[derive(Default)]
struct Field {
    surprise: Option<Surprise>,
    /// The first and the previous value. A later value is compared with both.
    earlier: Option<[String; 2]>,
    values: u64,
    unsorted_dates: u64,
    has_non_integer: bool,
}

impl KeyOrder {
    pub fn add(&mut self, content: &Content) {
        self.without_group += u64::from(!content.key.contains(&b'/'));
        self.fields.resize_with(content.key_fields.len(), Field::default);
        for (field, value) in self.fields.iter_mut().zip(&content.key_fields) {
            field.has_non_integer =
                field.has_non_integer || plain_integer(value).is_none() || decode_integer(value).is_some();
        }
        match content.key_fields.as_slice() {
            [] => {}
            [whole] => whole.split_once('/').into_iter().for_each(|(_, sort_key)| self.fields[0].add_sorted(sort_key)),
            [group, later @ ..] => {
                if group.contains('/') {
                    self.fields[0].surprise = Some(Surprise::SlashInGroup);
                }
                self.fields[1..].iter_mut().zip(later).for_each(|(field, value)| field.add_sorted(value));
            }
        }
    }

    pub fn surprises(&self) -> Surprises {
        let fields = || self.fields.iter().enumerate();
        Surprises {
            without_group: self.without_group,
            of_fields: fields().filter_map(|(position, field)| Some((position, field.verdict()?))).collect(),
            integers_as_text: fields().filter(|(_, field)| !field.has_non_integer).map(|(at, _)| at).collect(),
        }
    }
}

impl Field {
    fn add_sorted(&mut self, value: &str) {
        self.values += 1;
        self.unsorted_dates += u64::from(is_unsorted_date(value));
        if self.surprise.is_none() {
            let [first, previous] = self.earlier.get_or_insert_with(|| [value; 2].map(str::to_owned));
            self.surprise = surprise(first, value).or_else(|| surprise(previous, value));
            value.clone_into(previous);
        }
    }

    /// A field has dates if more than a tenth of its values are dates. A few random ids, such as `12dec34f`, only look so.
    fn verdict(&self) -> Option<Surprise> {
        if self.unsorted_dates * 10 > self.values { Some(Surprise::Dates) } else { self.surprise }
    }
}

fn surprise(first: &str, value: &str) -> Option<Surprise> {
    if decode_integer(first).is_some() && decode_integer(value).is_some() {
        return None;
    }
    if first != value && is_month_name(first) && is_month_name(value) {
        return Some(Surprise::Dates);
    }
    if let (Some(first), Some(value)) = (time_form(first), time_form(value)) {
        return (first != value).then_some(Surprise::Times);
    }
    let is_negative = value.strip_prefix('-').and_then(whole_digits).is_some();
    let differs = match (whole_digits(first), whole_digits(value)) {
        (Some(first), Some(value)) => first != value,
        // Ids of a fixed width, such as hashes, share their letters by chance.
        _ => first.len() != value.len() && shape(first).eq(shape(value)),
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

/// Each run of digits, as the text before it and whether it has any digits.
fn shape(text: &str) -> impl Iterator<Item = (&str, bool)> {
    runs(text).map(|(before, digits)| (before, digits > 0))
}

/// The length and the offset of a time in ISO 8601. Only times with the same form sort as text.
fn time_form(text: &str) -> Option<(usize, &str)> {
    let is_iso = runs(text).take(3).eq([("", 4), ("-", 2), ("-", 2)]) && text.get(13..14) == Some(":");
    let clock = text.get(11..).filter(|_| is_iso)?;
    let clock = clock.split(['#', '/']).next()?;
    Some((clock.len(), &clock[clock.find(['Z', '+', '-']).unwrap_or(clock.len())..]))
}

fn is_month_name(text: &str) -> bool {
    MONTHS.iter().any(|month| text.eq_ignore_ascii_case(month) || text.eq_ignore_ascii_case(&month[..3]))
}

fn is_unsorted_date(text: &str) -> bool {
    let text = text.replace("%20", " ").to_ascii_lowercase();
    let is_month =
        |word: &str| MONTHS.iter().any(|month| word.trim_start_matches([' ', '-', '.']).starts_with(&month[..3]));
    match runs(&text).take(3).collect::<Vec<_>>()[..] {
        _ if text.contains(':') && (text.ends_with(" am") || text.ends_with(" pm")) => true,
        [("", 1 | 2), ("/", 4)] => true,
        [("", 1 | 2), (one @ ("/" | "." | "-"), 1 | 2), (other, 2 | 4)] => one == other,
        [("", 1 | 2), (month, 2 | 4), ..] => is_month(month),
        [(month, 1 | 2), (_, 4), ..] | [(month, 4)] => is_month(month),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field_type::Typed;
    use crate::key::KeyForm;

    fn verdict(values: &[&str]) -> Option<Surprise> {
        let mut field = Field::default();
        values.iter().for_each(|value| field.add_sorted(value));
        field.verdict()
    }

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
            ("November", "December", Surprise::Dates),
            ("12/2025", "01/2026", Surprise::Dates),
            ("2026-11-30 11:00 AM", "2026-11-30 01:00 PM", Surprise::Dates),
            ("2026-9-30", "2026-10-01", Surprise::Dates),
            ("2026-11-30T10:00:05Z", "2026-11-30T10:00:05.5Z", Surprise::Times),
            ("2026-10-25T02:30:00+02:00", "2026-10-25T02:10:00+01:00", Surprise::Times),
        ] {
            assert_eq!(verdict(&[first, value]), Some(expected), "{first} {value}");
        }
    }

    #[test]
    fn numbers_are_found_after_a_first_value_that_is_none() {
        assert_eq!(verdict(&["x", "9", "10"]), Some(Surprise::Numbers));
    }

    #[test]
    fn random_ids_are_neither_numbers_nor_dates() {
        let hashes = (0..50_000_u32).map(|number| xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes()) as u32);
        let ids: Vec<String> = hashes.map(|hash| format!("{hash:08x}")).collect();
        assert!(ids.iter().any(|id| is_unsorted_date(id)));
        assert_eq!(verdict(&Vec::from_iter(ids.iter().map(String::as_str))), None);
    }

    #[test]
    fn an_untyped_part_is_noted_only_if_all_its_values_are_integers() {
        let mut order = KeyOrder::default();
        for parts in [["7", "1", "2"], ["8", "x", "3"]] {
            let key = KeyForm::Parts.key(parts.into_iter().map(|part| Ok(("f", Typed::Text(part.to_owned())))));
            order.add(&Content::of_fields(key.unwrap(), bytes::Bytes::new()));
        }
        assert_eq!(order.surprises().integers_as_text, [0, 2]);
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
            ("ann", "ann2"),
            ("3f2a9c1e-77b0-4c1d", "a81b03d2-1e4f-49aa"),
        ] {
            assert_eq!(verdict(&[first, value]), None, "{first} {value}");
        }
    }
}
