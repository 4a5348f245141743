//! Detects a mismatch between a query and the indexed terms: the query's values or bounds have a different type or
//! format, so the query would return the wrong keys.
//!
//! The query alone proves no mismatch. So an open check names a [`Probe`]: a small query whose terms decide the check.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::times::{self, TimeQuestion};
use super::{Number, Scalar, Source, TermRange};
use crate::key_parts::time::is_start_of_time;
use crate::range::Direction;

/// How many terms are searched for numbers of different widths.
const SAMPLED_NUMBERS: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MismatchCheck {
    Proven(Mismatch),
    Open(Box<Probe>),
}

/// The messages leave out the bounds, because values must stay out of logs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error(
        "the indexed field has text, but the query has a number or a boolean, which matches no text. Give it as text: \
         \"7\" in a client or over HTTP, or --text in the CLI. To compare numbers by size, store them as numbers: \
         `starling import --field NAME=number`"
    )]
    FieldHasText,
    #[error(
        "the indexed field has numbers or booleans, but the query has text, which matches neither. Give 7 in place of \
         \"7\", and leave out --text in the CLI"
    )]
    FieldHasNoText,
    #[error(
        "the indexed field has numbers as text, and text sorts \"10\" before \"9\". Store them as numbers: \
         `starling import --field NAME=number`. If you mean the order of text, add an empty prefix: --prefix '' in the CLI"
    )]
    NumbersAsText,
    /// Holds an example of the indexed format.
    #[error(
        "the time in the query has a different format than the times in the index. Times are compared as text, so the \
         query would return the wrong keys. Write the time in this format: {0}"
    )]
    TimeForm(String),
    #[error(
        "the query has only a date, a month or a year, but the times in the index are more precise, so the query would \
         miss them. To find a whole day, give the date as the prefix: --prefix 2026-03-10. To include the last day of a \
         range, give the next day as the exclusive bound `to`"
    )]
    WholePeriod,
}

/// Run this query, and [judge](Probe::judge) its first page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub range: TermRange,
    pub limit: usize,
    question: Question,
    field: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Question {
    /// Does the field have the other JSON type? If so, the next probe looks for the query's own type.
    HasOtherType(Box<TermRange>, Mismatch),
    LacksOwnType(Mismatch),
    /// Do the numbers in these texts differ in width from each other, or from these widths?
    HasOtherWidths(BTreeSet<usize>),
    Time(TimeQuestion),
}

/// A value or a bound of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Condition {
    /// The values of the fields before its own field.
    pub equal: Vec<Scalar>,
    pub role: Role,
    pub value: Scalar,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Equal,
    Prefix,
    /// Splits the terms before its value, as an inclusive lower bound and an exclusive upper bound do.
    Before,
    /// An inclusive upper bound.
    After,
}

impl TermRange {
    /// The checks that the query's first page leaves open. That page has `count` matches, and their `terms` unless
    /// it only counts them.
    pub fn mismatch_checks(&self, source: &Source, count: usize, terms: &[Vec<Scalar>]) -> Vec<MismatchCheck> {
        // The name of a Riak field states its type.
        let is_json = matches!(source, Source::Fields(_));
        let conditions = self.conditions(count);
        let of_types = conditions.iter().filter(|_| is_json && count == 0).filter_map(Condition::check_of_type);
        let mut checks: Vec<MismatchCheck> = of_types.collect();
        checks.dedup();
        checks.extend(self.check_of_order(terms).filter(|_| is_json));
        let first = terms.first().and_then(|term| term.get(self.equal.len()));
        checks.extend(conditions.iter().filter_map(|condition| times::check(condition, first)));
        checks
    }

    /// The conditions to check. Values and the prefix are checked only if the page is empty.
    fn conditions(&self, count: usize) -> Vec<Condition> {
        let last = self.equal.len();
        let equal = self.equal.iter().enumerate().map(|(field, value)| (field, Role::Equal, value.clone()));
        let prefix = self.prefix.clone().map(|prefix| (last, Role::Prefix, Scalar::Text(prefix)));
        let from = self.from.clone().map(|from| (last, Role::Before, from));
        let to = match self.to.clone() {
            Bound::Included(to) => Some((last, Role::After, to)),
            Bound::Excluded(to) => Some((last, Role::Before, to)),
            Bound::Unbounded => None,
        };
        let all = equal.chain(prefix).filter(|_| count == 0).chain(from).chain(to);
        all.map(|(field, role, value)| Condition { equal: self.equal[..field].to_vec(), role, value }).collect()
    }

    /// For a query whose bounds or direction rely on the order of texts that may be numbers. A prefix says that the caller
    /// thinks of text.
    fn check_of_order(&self, terms: &[Vec<Scalar>]) -> Option<MismatchCheck> {
        let field = self.equal.len();
        let bounds: BTreeSet<usize> = self.bounds().iter().map(width_of).collect::<Option<_>>()?;
        let found: BTreeSet<usize> = terms.iter().filter_map(|term| width_of(term.get(field)?)).collect();
        let relies_on_order = if bounds.is_empty() {
            self.direction == Direction::Descending && !found.is_empty()
        } else {
            terms.is_empty() || !found.is_empty()
        };
        let range = TermRange { equal: self.equal.clone(), ..texts_like_numbers() };
        let probe =
            Probe { range, limit: SAMPLED_NUMBERS, question: Question::HasOtherWidths(&bounds | &found), field };
        (relies_on_order && self.prefix.is_none()).then(|| MismatchCheck::Open(Box::new(probe)))
    }
}

impl Condition {
    /// Asks for the first term of this condition's field in the range.
    pub fn probe(&self, range: TermRange, question: Question) -> MismatchCheck {
        let range = TermRange { equal: self.equal.clone(), ..range };
        MismatchCheck::Open(Box::new(Probe { range, limit: 1, question, field: self.equal.len() }))
    }

    fn check_of_type(&self) -> Option<MismatchCheck> {
        let from = |lowest: Scalar| TermRange { from: Some(lowest), ..TermRange::default() };
        let numbers = || from(Scalar::Number(Number::practical_minimum()));
        let booleans = || from(false.into());
        let (other, own, mismatch) = match &self.value {
            Scalar::Null => return None,
            Scalar::Bool(flag) => (TermRange::only(flag.to_string()), booleans(), Mismatch::FieldHasText),
            Scalar::Number(_) => (texts_like_numbers(), numbers(), Mismatch::FieldHasText),
            Scalar::Text(text) => {
                let other = match Scalar::from_json(text) {
                    Ok(Scalar::Bool(_)) => booleans(),
                    Ok(Scalar::Number(_)) => numbers(),
                    _ if is_start_of_time(text) || times::is_time(text) => numbers(),
                    _ => return None,
                };
                (other, from("".into()), Mismatch::FieldHasNoText)
            }
        };
        let own = TermRange { equal: self.equal.clone(), ..own };
        Some(self.probe(other, Question::HasOtherType(Box::new(own), mismatch)))
    }
}

impl Probe {
    /// `terms` is the probe's first page. Do not pass an empty page that is not the last. None if there is no mismatch.
    pub fn judge(self, terms: &[Vec<Scalar>]) -> Option<MismatchCheck> {
        let found: Vec<&Scalar> = terms.iter().filter_map(|term| term.get(self.field)).collect();
        match self.question {
            Question::HasOtherType(own, mismatch) => {
                let question = Question::LacksOwnType(mismatch);
                let next = Probe { range: *own, limit: 1, question, field: self.field };
                (!found.is_empty()).then(|| MismatchCheck::Open(Box::new(next)))
            }
            Question::LacksOwnType(mismatch) => found.is_empty().then_some(MismatchCheck::Proven(mismatch)),
            Question::HasOtherWidths(known) => {
                let widths: BTreeSet<usize> = found.into_iter().map(width_of).collect::<Option<_>>()?;
                let is_proven = !widths.is_empty() && (&widths | &known).len() > 1;
                is_proven.then_some(MismatchCheck::Proven(Mismatch::NumbersAsText))
            }
            Question::Time(question) => question.judge(found.first()?),
        }
    }
}

/// The texts that begin with a digit or a minus.
fn texts_like_numbers() -> TermRange {
    TermRange { from: Some("-".into()), to: Bound::Excluded(":".into()), ..TermRange::default() }
}

/// The digits before the point of a number that is written as text. Only numbers of one width sort by their size. A negative
/// number has the width 0.
fn width_of(scalar: &Scalar) -> Option<usize> {
    let Scalar::Text(text) = scalar else { return None };
    let magnitude = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let is_number = !whole.is_empty() && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    is_number.then_some(if text.starts_with('-') { 0 } else { whole.len() })
}
