//! Recognises a query whose values or bounds have another form than the indexed terms, and would find other keys.
//!
//! The form of a query alone proves no mistake. So a doubt names a [`Probe`]: a small query whose terms decide it.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::times::{self, TimeQuestion};
use super::{Number, Scalar, Source, TermRange};
use crate::key_parts::time::is_start_of_time;
use crate::range::Direction;

/// How many terms are searched for numbers of different widths.
const SAMPLED_NUMBERS: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TermDoubt {
    Proven(TermMistake),
    Open(Box<Probe>),
}

/// The messages leave out the bounds, because values must stay out of logs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TermMistake {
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
    /// Has an example of the indexed form.
    #[error(
        "the indexed field has times in another form than the query, so the query would find other keys. Write the time \
         as {0}"
    )]
    TimeForm(String),
    #[error(
        "the query names a whole day, month or year, but the indexed field has finer times, which sort after that text. \
         To find all of a day, give the date as the prefix: --prefix 2026-03-10. To end with that day, give the next day \
         as the exclusive bound `to`"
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
    HasOtherType(Box<TermRange>, TermMistake),
    LacksOwnType(TermMistake),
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
    /// The doubts that the query's first page does not remove. That page has `count` matches, and their `terms` unless
    /// it only counts them.
    pub fn form_doubts(&self, source: &Source, count: usize, terms: &[Vec<Scalar>]) -> Vec<TermDoubt> {
        // The name of a Riak field states its type.
        let is_json = matches!(source, Source::Fields(_));
        let conditions = self.conditions(count);
        let of_types = conditions.iter().filter(|_| is_json && count == 0).filter_map(Condition::doubt_of_type);
        let mut doubts: Vec<TermDoubt> = of_types.collect();
        doubts.dedup();
        doubts.extend(self.doubt_of_order(terms).filter(|_| is_json));
        let first = terms.first().and_then(|term| term.get(self.equal.len()));
        doubts.extend(conditions.iter().filter_map(|condition| times::doubt(condition, first)));
        doubts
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
    fn doubt_of_order(&self, terms: &[Vec<Scalar>]) -> Option<TermDoubt> {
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
        (relies_on_order && self.prefix.is_none()).then(|| TermDoubt::Open(Box::new(probe)))
    }
}

impl Condition {
    /// Asks for the first term of this condition's field in the range.
    pub fn probe(&self, range: TermRange, question: Question) -> TermDoubt {
        let range = TermRange { equal: self.equal.clone(), ..range };
        TermDoubt::Open(Box::new(Probe { range, limit: 1, question, field: self.equal.len() }))
    }

    fn doubt_of_type(&self) -> Option<TermDoubt> {
        let from = |lowest: Scalar| TermRange { from: Some(lowest), ..TermRange::default() };
        let numbers = || from(Scalar::Number(Number::practical_minimum()));
        let booleans = || from(false.into());
        let (other, own, mistake) = match &self.value {
            Scalar::Null => return None,
            Scalar::Bool(flag) => (TermRange::only(flag.to_string()), booleans(), TermMistake::FieldHasText),
            Scalar::Number(_) => (texts_like_numbers(), numbers(), TermMistake::FieldHasText),
            Scalar::Text(text) => {
                let other = match Scalar::from_json(text) {
                    Ok(Scalar::Bool(_)) => booleans(),
                    Ok(Scalar::Number(_)) => numbers(),
                    _ if is_start_of_time(text) || times::is_time(text) => numbers(),
                    _ => return None,
                };
                (other, from("".into()), TermMistake::FieldHasNoText)
            }
        };
        let own = TermRange { equal: self.equal.clone(), ..own };
        Some(self.probe(other, Question::HasOtherType(Box::new(own), mistake)))
    }
}

impl Probe {
    /// `terms` is the probe's first page. Do not pass an empty page that is not the last. None if the doubt is removed.
    pub fn judge(self, terms: &[Vec<Scalar>]) -> Option<TermDoubt> {
        let found: Vec<&Scalar> = terms.iter().filter_map(|term| term.get(self.field)).collect();
        match self.question {
            Question::HasOtherType(own, mistake) => {
                let question = Question::LacksOwnType(mistake);
                let next = Probe { range: *own, limit: 1, question, field: self.field };
                (!found.is_empty()).then(|| TermDoubt::Open(Box::new(next)))
            }
            Question::LacksOwnType(mistake) => found.is_empty().then_some(TermDoubt::Proven(mistake)),
            Question::HasOtherWidths(known) => {
                let widths: BTreeSet<usize> = found.into_iter().map(width_of).collect::<Option<_>>()?;
                let is_proven = !widths.is_empty() && (&widths | &known).len() > 1;
                is_proven.then_some(TermDoubt::Proven(TermMistake::NumbersAsText))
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
