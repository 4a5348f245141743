//! Which entries a query covers.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::term::{MAX_CUT_BYTES, encode, tags_of, text_prefix};
use super::{MAX_TERM_BYTES, Scalar, Source, Term};
use crate::name::{BucketName, MAX_KEY_BYTES, ObjectKey};
use crate::range::{Direction, Doubt, GroupRange, Mistake, Span, after_prefix};

/// A query as a client states it. `prefix`, `from` and `to` apply to the field after the `equal` fields. They match only
/// values of their own JSON type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermRange {
    /// The values of the leading fields.
    pub equal: Vec<Scalar>,
    pub prefix: Option<String>,
    /// The inclusive lower bound, in either direction.
    pub from: Option<Scalar>,
    pub to: Bound<Scalar>,
    /// Asks for the values that the index leaves out. There must be no other condition.
    pub left_out: bool,
    pub direction: Direction,
    /// Where the query continues. A request has a cursor here. [`TermRange::span`] needs the
    /// [decoded](super::CursorCodec::decode) entry.
    pub after: Option<Bytes>,
}

/// The messages leave out the bounds, because values must stay out of logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuery {
    #[error("the query has conditions on {given} fields, but the index has only {fields}")]
    TooManyFields { given: usize, fields: usize },
    #[error("the values of a query have at most {MAX_TERM_BYTES} bytes together")]
    Length,
    #[error("the bounds and the prefix of a query must have the same JSON type")]
    MixedTypes,
    #[error("the lower bound is above the upper bound: swap them, also in a reverse query")]
    SwappedBounds,
    #[error(
        "the cursor belongs to another query: use the same bucket, index and conditions, or start again \
         if the index has other fields now"
    )]
    ForeignCursor,
    #[error("a query for the values that are left out takes no other condition")]
    LeftOutWithCondition,
    #[error(
        "the value of `$group` must be text without a `/`, and must be shorter than a key. For keys from make_key, query \
         for make_key(group)"
    )]
    Group,
}

impl Default for TermRange {
    fn default() -> TermRange {
        let (equal, to, direction) = (Vec::new(), Bound::Unbounded, Direction::Ascending);
        TermRange { equal, prefix: None, from: None, to, left_out: false, direction, after: None }
    }
}

impl TermRange {
    /// The entries that are left to read.
    ///
    /// # Errors
    /// [`InvalidQuery`].
    pub fn span(&self, source: &Source) -> Result<Span, InvalidQuery> {
        let bounds = self.bounds();
        let (given, fields) = (self.equal.len() + usize::from(!bounds.is_empty()), source.width());
        let start: Vec<u8> = match self.left_out {
            true if given > 0 => return Err(InvalidQuery::LeftOutWithCondition),
            true => Term::LEFT_OUT.as_bytes().to_vec(),
            false if given > fields => return Err(InvalidQuery::TooManyFields { given, fields }),
            false => self.equal.iter().flat_map(encode).collect(),
        };
        if start.len() + bounds.iter().map(|bound| encode(bound).len()).max().unwrap_or(0) >= MAX_TERM_BYTES {
            return Err(InvalidQuery::Length);
        }
        let (from, until) = if self.left_out || self.equal.len() == fields {
            (start.clone(), above(&start))
        } else {
            let (from, until) = self.next_field(&bounds)?;
            ([&start[..], &from].concat(), [&start[..], &until].concat())
        };
        let span = Span { from: from.into(), until: until.into(), direction: self.direction };
        match &self.after {
            None => Ok(span),
            Some(last) if last.starts_with(&start) && self.is_entry(last, fields) => Ok(span.after(last)),
            Some(_) => Err(InvalidQuery::ForeignCursor),
        }
    }

    /// If all results belong to one group, the [key that stands for that group](crate::range::group_key).
    ///
    /// # Errors
    /// [`InvalidQuery::Group`].
    pub fn group(&self, bucket: &BucketName, source: &Source) -> Result<Option<ObjectKey>, InvalidQuery> {
        let Some(first) = self.equal.first().filter(|_| source.begins_with_group()) else { return Ok(None) };
        let Scalar::Text(group) = first else { return Err(InvalidQuery::Group) };
        let range = GroupRange { group: group.clone().into(), ..GroupRange::default() };
        range.resolve(bucket).map(|(key, _)| Some(key)).map_err(|_| InvalidQuery::Group)
    }

    /// For a query that has found nothing: its `$group` may lack the encoding of `make_key`.
    pub fn doubt(&self, source: &Source) -> Option<Doubt> {
        let Scalar::Text(group) = self.equal.first().filter(|_| source.begins_with_group())? else { return None };
        let doubts = GroupRange { group: group.clone().into(), ..GroupRange::default() }.doubts(None);
        let doubt = doubts.into_iter().find(|doubt| doubt.mistake == Mistake::UnencodedGroup)?;
        Some(Doubt { mistake: Mistake::UnencodedGroupTerm, ..doubt })
    }

    /// The range of one value of the next field.
    pub(super) fn only(text: String) -> TermRange {
        TermRange { from: Some(text.as_str().into()), to: Bound::Included(text.into()), ..TermRange::default() }
    }

    pub(super) fn bounds(&self) -> Vec<Scalar> {
        self.from.iter().chain(self.upper_bound()).cloned().chain(self.prefix.clone().map(Scalar::Text)).collect()
    }

    fn upper_bound(&self) -> Option<&Scalar> {
        match &self.to {
            Bound::Included(to) | Bound::Excluded(to) => Some(to),
            Bound::Unbounded => None,
        }
    }

    /// The inclusive start and the exclusive end of the field after the `equal` fields.
    fn next_field(&self, bounds: &[Scalar]) -> Result<(Vec<u8>, Vec<u8>), InvalidQuery> {
        let (first, last) = tags_of(bounds.first());
        if bounds.iter().any(|bound| tags_of(Some(bound)) != (first, last)) {
            return Err(InvalidQuery::MixedTypes);
        }
        let from = self.from.as_ref().map_or_else(|| vec![first], encode);
        if self.upper_bound().is_some_and(|to| encode(to) < from) {
            return Err(InvalidQuery::SwappedBounds);
        }
        let until = match &self.to {
            Bound::Included(to) => above(&encode(to)),
            Bound::Excluded(to) => encode(to),
            Bound::Unbounded => above(&[last]),
        };
        let Some(prefix) = self.prefix.as_deref().map(text_prefix) else { return Ok((from, until)) };
        let until = until.min(above(&prefix));
        Ok((from.max(prefix), until))
    }

    fn is_entry(&self, cursor: &Bytes, fields: usize) -> bool {
        let fits =
            |term: Term| self.left_out || term.is_long() || term == Term::UNINDEXED || term.scalars().len() == fields;
        cursor.len() <= MAX_CUT_BYTES + MAX_KEY_BYTES && Term::split_entry(cursor).is_some_and(|(term, _)| fits(term))
    }
}

fn above(prefix: &[u8]) -> Vec<u8> {
    after_prefix(prefix).expect("no tag is the highest byte")
}
