//! Doubts about the parts of a bound: the group as a part, a number as text, or several parts in one text.

use super::{Doubt, GroupRange, Mistake, has_time};
use crate::key_parts::{
    FIRST_SEPARATOR, LATER_SEPARATOR, decode_integer, decode_text, encode_group, encode_integer, encode_text,
    plain_integer,
};

/// A longer number with leading zeros is probably the start of an encoded integer.
const MAX_PADDED_DIGITS: usize = 10;

/// The number of parts in a sort key, and which of the first 64 are integers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    parts: usize,
    integers: u64,
}

impl Shape {
    fn of(sort_key: &[u8], most_parts: usize) -> Shape {
        let text = String::from_utf8_lossy(sort_key);
        let parts = || text.split(LATER_SEPARATOR).take(most_parts);
        let integers = parts().zip(0..u64::BITS).map(|(part, at)| u64::from(decode_integer(part).is_some()) << at);
        Shape { parts: parts().count(), integers: integers.sum() }
    }

    /// Whether a bound of this shape can be meant for this sort key. A key without an integer or a time may be written
    /// by hand, and then has no shape.
    pub(super) fn fits(self, sort_key: &[u8]) -> bool {
        !(has_integer(sort_key) || has_time(sort_key)) || Shape::of(sort_key, self.parts) == self
    }
}

impl GroupRange {
    /// `first` is the sort key of the range's first key.
    pub(super) fn doubts_of_parts(&self, bound: &[u8], first: Option<&[u8]>) -> impl Iterator<Item = Doubt> + use<> {
        let of_text = str::from_utf8(bound).ok().map(|bound| {
            let numbers = self.numbers_as_text(bound).filter(|_| first.is_none_or(has_integer));
            let may_have_parts = first.is_none_or(|first| first.contains(&(LATER_SEPARATOR as u8)));
            [self.group_as_part(bound, first), numbers, self.joined_parts(bound).filter(|_| may_have_parts)]
        });
        self.whole_key(bound, first).into_iter().chain(of_text.into_iter().flatten().flatten())
    }

    /// Finds a whole key that is given as a bound. The key may be in its stored form, or decoded as the dashboard shows
    /// it. Either form may also be encoded as a part.
    fn whole_key(&self, bound: &[u8], first: Option<&[u8]>) -> Option<Doubt> {
        bound.contains(&(FIRST_SEPARATOR as u8)).then_some(())?;
        let mut spellings = vec![self.group.to_vec()];
        if let Ok(group) = str::from_utf8(&self.group) {
            let decoded = decode_integer(group).map(|integer| integer.to_string()).or_else(|| decode_text(group));
            let encoded = decoded.as_deref().into_iter().chain([group]).map(encode_text);
            spellings.extend(encoded.chain(decoded.clone()).map(String::into_bytes));
        }
        spellings.iter_mut().for_each(|group| group.push(FIRST_SEPARATOR as u8));
        let start = spellings.into_iter().find(|start| bound.starts_with(start))?;
        first.is_none_or(|first| !first.starts_with(&start)).then(|| Doubt {
            mistake: Mistake::WholeKey,
            evidence: self.with_prefix(""),
            alibi: Some(self.with_prefix(start)),
        })
    }

    /// A sort key may begin with the value of its group by chance, as message 7 of chat 7 does. So such a bound is a
    /// mistake only if its shape also differs from the shape of the keys.
    fn group_as_part(&self, bound: &str, first: Option<&[u8]>) -> Option<Doubt> {
        bound.split(LATER_SEPARATOR).next().filter(|part| !part.is_empty() && encode_group(part) == self.group)?;
        let shape = Shape::of(bound.as_bytes(), usize::MAX);
        first.is_none_or(|first| !shape.fits(first)).then(|| Doubt {
            mistake: Mistake::WholeKeyAsParts(shape),
            evidence: self.with_prefix(""),
            alibi: Some(self.with_prefix(bound.to_owned())),
        })
    }

    fn numbers_as_text(&self, bound: &str) -> Option<Doubt> {
        let mut before = String::new();
        for part in bound.split(LATER_SEPARATOR) {
            let digits = if part.len() <= MAX_PADDED_DIGITS { part.trim_start_matches('0') } else { part };
            if let Some(integer) = plain_integer(digits).filter(|_| decode_integer(part).is_none()) {
                // Only the keys at or above the intended integer are on the wrong side of the bound.
                let from = format!("{before}{}", encode_integer(integer)).into();
                let evidence = GroupRange { from, ..self.with_prefix(format!("{before}0")) };
                let alibi = if digits == part { self.plain_numbers(&before) } else { self.with_prefix(before + part) };
                return Some(Doubt { mistake: Mistake::UnencodedInteger, evidence, alibi: Some(alibi) });
            }
            before = format!("{before}{part}{LATER_SEPARATOR}");
        }
        None
    }

    fn joined_parts(&self, bound: &str) -> Option<Doubt> {
        let end = bound.find([',', FIRST_SEPARATOR])?;
        let part = &bound[..end];
        let encoded = plain_integer(part).map_or_else(|| part.to_owned(), encode_integer);
        let evidence = self.with_prefix(format!("{encoded}{LATER_SEPARATOR}"));
        Some(Doubt { mistake: Mistake::JoinedParts, evidence, alibi: Some(self.with_prefix(bound[..=end].to_owned())) })
    }
}

fn has_integer(sort_key: &[u8]) -> bool {
    Shape::of(sort_key, usize::MAX).integers != 0
}
