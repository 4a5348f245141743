//! Which keys a range covers.

use std::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::END_OF_GROUP;
use crate::key_parts::{InvalidParts, LATER_SEPARATOR, Parts, encode_group};
use crate::name::{BucketName, BucketType, MAX_KEY_BYTES, ObjectKey};

/// A range as a client states it. `prefix`, `from` and `to` are sort keys, and a key must meet all of them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupRange {
    pub group: Bytes,
    pub prefix: Bytes,
    /// The inclusive lower bound, in either direction.
    pub from: Bytes,
    /// The exclusive upper bound, in either direction.
    pub to: Option<Bytes>,
    pub direction: Direction,
    /// The cursor: the range continues after this whole key.
    pub after: Option<Bytes>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Direction {
    #[default]
    Ascending,
    Descending,
}

/// The keys with `from <= key < until`, and the order in which they are read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub from: Bytes,
    pub until: Bytes,
    pub direction: Direction,
}

/// The messages leave out the bounds, because keys must stay out of logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRange {
    #[error("a range needs a bucket of the type {}", BucketType::choices(|row| row.has_ranges()))]
    BucketType,
    #[error(
        "a group ends before the first `/` of its keys: give the rest as a prefix or a bound. For keys from make_key, give the group as a part"
    )]
    SlashInGroup,
    #[error(
        "the group with a bound, a prefix or a cursor is longer than a key, which has at most {MAX_KEY_BYTES} bytes"
    )]
    Length,
    #[error("the lower bound is above the upper bound: swap them, also in a reverse range")]
    SwappedBounds,
    #[error("the cursor belongs to another group")]
    ForeignCursor,
    #[error("the bounds of a delete must not begin with the group: give only the sort key")]
    WholeKeyAsBound,
}

impl GroupRange {
    /// Reads the group, the bounds and the prefix as the text of [`Parts`], and encodes them as `make_key` does.
    ///
    /// # Errors
    /// [`InvalidParts`].
    pub fn of_typed_parts(self) -> Result<GroupRange, InvalidParts> {
        let parse = |text: &[u8]| str::from_utf8(text).map_err(|_| InvalidParts::Syntax)?.parse::<Parts>();
        let range = GroupRange {
            group: parse(&self.group)?.group()?.into(),
            from: parse(&self.from)?.sort_key().into(),
            to: self.to.map(|to| parse(&to)).transpose()?.map(|to| to.sort_key().into()),
            prefix: Bytes::new(),
            ..self
        };
        if self.prefix.is_empty() { Ok(range) } else { range.within_parts(&parse(&self.prefix)?) }
    }

    /// Narrows the range to the sort keys that are these parts, or begin with them. Call it after the bounds are set.
    ///
    /// # Errors
    /// A bound would have no effect, or would exclude everything. Such a bound is probably meant for the part after the
    /// prefix.
    pub fn within_parts(self, parts: &Parts) -> Result<GroupRange, InvalidParts> {
        let prefix = Bytes::from(parts.sort_key());
        if self.to.iter().chain([&self.from]).any(|bound| !bound.starts_with(&prefix) && !prefix.starts_with(bound)) {
            return Err(InvalidParts::BoundOutsidePrefix);
        }
        if self.to.as_ref().is_some_and(|to| *to < self.from) {
            return Ok(self);
        }
        // No encoded part has a character that sorts before the separator, so only the exact sort key is below the longer keys.
        let end = Bytes::from(after_prefix(parts.sort_key_prefix().as_bytes()).unwrap_or_default());
        let to = self.to.map_or(end.clone(), |to| to.min(end));
        Ok(GroupRange { prefix, to: Some(to.max(self.from.clone())), ..self })
    }

    /// The [key that stands for the group](super::group_key), and the keys that are left to read.
    ///
    /// # Errors
    /// [`InvalidRange`].
    pub fn resolve(&self, bucket: &BucketName) -> Result<(ObjectKey, Span), InvalidRange> {
        if !bucket.properties().has_ranges() {
            return Err(InvalidRange::BucketType);
        }
        if self.group.contains(&END_OF_GROUP) {
            return Err(InvalidRange::SlashInGroup);
        }
        if self.to.as_ref().is_some_and(|to| *to < self.from) {
            return Err(InvalidRange::SwappedBounds);
        }
        let group = ObjectKey::new(bucket.clone(), self.key_of(&[])?).map_err(|_| InvalidRange::Length)?;
        let prefix = self.key_of(&self.prefix)?;
        let mut until = Bytes::from(after_prefix(&prefix).expect("the prefix contains a `/`"));
        if let Some(to) = &self.to {
            until = until.min(self.key_of(to)?);
        }
        let span = Span { from: prefix.max(self.key_of(&self.from)?), until, direction: self.direction };
        match &self.after {
            None => Ok((group, span)),
            Some(last) if last.len() > MAX_KEY_BYTES => Err(InvalidRange::Length),
            Some(last) if !last.starts_with(group.key()) => Err(InvalidRange::ForeignCursor),
            Some(last) => Ok((group, span.after(last))),
        }
    }

    /// Refuses a bound that looks like a whole key. Such a bound often lies beyond all sort keys, so the delete would take
    /// the whole group.
    ///
    /// # Errors
    /// [`InvalidRange`].
    pub fn check_deletable(&self) -> Result<(), InvalidRange> {
        let start = self.key_of(&[])?;
        let has_whole_key = self.to.iter().chain([&self.from]).any(|bound| bound.starts_with(&start));
        if has_whole_key { Err(InvalidRange::WholeKeyAsBound) } else { Ok(()) }
    }

    /// Like [`GroupRange::check_deletable`], for bounds that were given as parts.
    ///
    /// # Errors
    /// [`InvalidRange`].
    pub fn check_deletable_parts(&self) -> Result<(), InvalidRange> {
        let begins_with_group = |bound: &Bytes| {
            let parts = str::from_utf8(bound).ok().and_then(|bound| bound.split_once(LATER_SEPARATOR));
            parts.is_some_and(|(first, _)| encode_group(first) == self.group)
        };
        // With a prefix, the bounds begin with that prefix.
        let has_whole_key = self.prefix.is_empty() && self.to.iter().chain([&self.from]).any(begins_with_group);
        if has_whole_key { Err(InvalidRange::WholeKeyAsBound) } else { self.check_deletable() }
    }

    fn key_of(&self, sort_key: &[u8]) -> Result<Bytes, InvalidRange> {
        if self.group.len() + sort_key.len() >= MAX_KEY_BYTES {
            return Err(InvalidRange::Length);
        }
        Ok([&self.group[..], &[END_OF_GROUP], sort_key].concat().into())
    }
}

impl Span {
    pub fn is_empty(&self) -> bool {
        self.until <= self.from
    }

    /// The keys that are read after the key `last`.
    pub fn after(self, last: &Bytes) -> Span {
        match self.direction {
            Direction::Ascending => Span { from: self.from.max(next_after(last).into()), ..self },
            Direction::Descending => Span { until: self.until.min(last.clone()), ..self },
        }
    }
}

impl Direction {
    /// `Less` if the key `one` is read first.
    pub fn order(self, one: &[u8], other: &[u8]) -> Ordering {
        match self {
            Direction::Ascending => one.cmp(other),
            Direction::Descending => other.cmp(one),
        }
    }
}

/// The smallest key that is greater than `key`.
pub fn next_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The smallest key above all keys with this prefix; none if there is no such key.
pub fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut above = prefix[..=last].to_vec();
    above[last] += 1;
    Some(above)
}
