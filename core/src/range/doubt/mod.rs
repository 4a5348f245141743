//! Recognises a group or a bound that has another form than the keys that it is meant for.
//!
//! Groups and bounds are bytes, but `make_key` escapes its parts. So the group `Globex Inc` would silently miss the keys of
//! `make_key("Globex Inc", 1)`. The form of a range alone proves no mistake, because keys can also be written by hand. So a
//! [`Doubt`] names the stored keys that decide it.

mod parts;

use bytes::Bytes;

use self::parts::Shape;
use super::{END_OF_GROUP, GroupRange, after_prefix};
use crate::key_parts::time::{Reading, is_start_of_time, is_time, read_time};
use crate::key_parts::{
    FIRST_SEPARATOR, LATER_SEPARATOR, decode_integer, decode_text, encode_group, encode_integer, encode_text,
    is_escaped, plain_integer,
};

/// The range is refused if `evidence` has a first key that [shows](Doubt::is_shown_by) the mistake, and `alibi` has no keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Doubt {
    pub mistake: Mistake,
    pub evidence: GroupRange,
    pub alibi: Option<GroupRange>,
}

/// The messages leave out the bounds, because keys must stay out of logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Mistake {
    #[error(
        "this group has no keys, but make_key has written keys under its encoded name. Give the group as a part: \
         range((\"Globex Inc\",)) in Python, range([\"Globex Inc\"]) in JavaScript, range_of(\"Globex Inc\") in Rust, \
         --parts in the CLI, or parts=true over HTTP. An integer part must be a number, and not text"
    )]
    UnencodedGroup,
    #[error(
        "this group has no keys, but make_key has written keys under its encoded name, which is their `$group`. Query \
         for make_key(\"Globex Inc\"), which is Globex%20Inc"
    )]
    UnencodedGroupTerm,
    #[error(
        "no key has this prefix, but make_key has written keys with its encoded form. Give the prefix as parts: \
         (\"Globex Inc\",) in Python, [\"Globex Inc\"] in JavaScript, or key_prefix((\"Globex Inc\",)) in Rust. The CLI \
         and HTTP take the encoded form: Globex%20Inc/, or an integer with 20 digits"
    )]
    UnencodedPrefix,
    #[error(
        "this group has no keys, but keys were written under its name without make_key's encoding. Give the group as \
         plain text and not as a part, or write the keys with make_key or `starling import --parts`"
    )]
    EncodedGroup,
    #[error(
        "make_key has encoded the sort keys of this group, but a bound or the prefix is not encoded. Give it as parts: \
         from_=(\"New York\", 9) in Python, from: [\"New York\", 9] in JavaScript, from_parts((\"New York\", 9)) in Rust, \
         --parts in the CLI, or parts=true over HTTP"
    )]
    UnencodedText,
    #[error(
        "make_key has written integers in the sort keys of this group, but a bound or the prefix is text. Give it as a \
         number: from_=9 in Python, from: 9 in JavaScript, from_parts((9,)) in Rust, --parts in the CLI, or parts=true \
         over HTTP"
    )]
    UnencodedInteger,
    #[error(
        "a bound or the prefix is an integer part, but a key of this group has its number as text, or has a time. Give \
         it as plain text or as a time, or write the keys with make_key or `starling import --parts`"
    )]
    EncodedInteger,
    #[error(
        "the sort keys of this group have times in make_key's form, but a bound or the prefix has another form, and would \
         select other keys. Give it as a datetime in Python, a Date in JavaScript or a SystemTime in Rust, or write it in \
         UTC with six decimals: 2026-03-10T10:00:00.000000Z"
    )]
    UnencodedTime,
    #[error("a prefix of parts matches only whole parts: select a day or a month with a lower and an upper bound")]
    StartOfTime,
    #[error(
        "a bound or the prefix is a whole key, but a range takes sort keys: leave out the group and its `/`, or use the \
         sort key of an entry"
    )]
    WholeKey,
    #[error("a bound or the prefix begins with the group, but a range takes only the later parts: leave out the first")]
    WholeKeyAsParts(Shape),
    #[error(
        "the sort keys of this group have several parts, but a bound or the prefix joins them into one text. Give each \
         part: from_=(\"open\", 9) in Python, from: [\"open\", 9] in JavaScript, or [\"open\",9] in the CLI and over HTTP"
    )]
    JoinedParts,
}

impl Doubt {
    pub fn is_shown_by(&self, key: &[u8]) -> bool {
        let sort_key = &key[self.evidence.group.len() + 1..];
        match self.mistake {
            // The prefix of the evidence ends with the integer's first digit.
            Mistake::UnencodedInteger => begins_with_integer(&sort_key[self.evidence.prefix.len() - 1..]),
            Mistake::WholeKeyAsParts(of_bound) => !of_bound.fits(sort_key),
            Mistake::EncodedInteger => !begins_with_integer(sort_key),
            Mistake::UnencodedTime | Mistake::StartOfTime => has_time(sort_key),
            _ => true,
        }
    }
}

/// How `make_key` would write the prefix of a listing. None if the prefix's group is not a plain integer, and the
/// prefix needs no further escapes.
pub fn encoded_prefix(prefix: &[u8]) -> Option<String> {
    let text = str::from_utf8(prefix).ok()?;
    if let Some((group, rest)) = text.split_once(FIRST_SEPARATOR)
        && let Some(integer) = plain_integer(group).filter(|_| decode_integer(group).is_none())
    {
        return Some(format!("{}{FIRST_SEPARATOR}{rest}", encode_integer(integer)));
    }
    let parts: Vec<String> = text.split(LATER_SEPARATOR).map(encode_text).collect();
    text.contains(needs_escape).then(|| parts.join(&LATER_SEPARATOR.to_string()))
}

impl GroupRange {
    /// The doubts that the range's own first key does not remove. So only empty and mistaken ranges cost further reads.
    pub fn doubts(&self, first_key: Option<&[u8]>) -> Vec<Doubt> {
        let first = first_key.and_then(|key| key.get(self.group.len() + 1..));
        let bounds = self.to.iter().chain([&self.from, &self.prefix]);
        let of_bounds =
            bounds.flat_map(|bound| self.doubts_of_parts(bound, first).chain(self.doubt_of_bound(bound, first)));
        let if_empty = [self.doubt_of_group(), self.doubt_of_whole_parts()].into_iter().flatten();
        if_empty.filter(|_| first.is_none()).chain(of_bounds).collect()
    }

    fn doubt_of_group(&self) -> Option<Doubt> {
        let group = str::from_utf8(&self.group).ok()?;
        let (mistake, meant) = match (plain_integer(group), decode_integer(group), decode_text(group)) {
            (_, Some(integer), _) => (Mistake::EncodedGroup, integer.to_string()),
            (Some(integer), None, _) => (Mistake::UnencodedGroup, encode_integer(integer)),
            (None, None, Some(text)) => (Mistake::EncodedGroup, text),
            (None, None, None) => (Mistake::UnencodedGroup, encode_group(&encode_text(group))),
        };
        // The keys of another group that `make_key` can have written prove nothing.
        let is_other_group = mistake == Mistake::EncodedGroup
            && plain_integer(&meant).is_none()
            && (meant.contains(char::from(END_OF_GROUP)) || decode_text(&meant).is_some());
        (meant != group && !is_other_group).then(|| Doubt {
            mistake,
            evidence: keys_of(meant, ""),
            alibi: Some(self.with_prefix("")),
        })
    }

    /// For a range from [`GroupRange::within_parts`].
    fn doubt_of_whole_parts(&self) -> Option<Doubt> {
        let prefix = str::from_utf8(&self.prefix).ok()?;
        let end = after_prefix(format!("{prefix}{LATER_SEPARATOR}").as_bytes())?;
        (self.to.as_deref() == Some(&end) && is_start_of_time(prefix.rsplit(LATER_SEPARATOR).next()?)).then(|| Doubt {
            mistake: Mistake::StartOfTime,
            evidence: self.with_prefix(self.prefix.clone()),
            alibi: None,
        })
    }

    /// `first` is the sort key of the range's first key.
    fn doubt_of_bound(&self, bound: &[u8], first: Option<&[u8]>) -> Option<Doubt> {
        if begins_with_integer(bound) && bound.starts_with(b"0") {
            let evidence = self.plain_numbers("");
            let doubt = Doubt { mistake: Mistake::EncodedInteger, evidence, alibi: Some(self.with_prefix("0")) };
            return first.is_none_or(|first| !begins_with_integer(first)).then_some(doubt);
        }
        let bound = str::from_utf8(bound).ok()?;
        if let Some(evidence) = self.keys_misplaced_by_time(bound) {
            return first.is_none_or(has_time).then_some(Doubt {
                mistake: Mistake::UnencodedTime,
                evidence,
                alibi: None,
            });
        }
        // Only the keys that share the text up to its first escape are ordered differently.
        let end = bound.find(needs_escape)?;
        let written = bound[..=end].to_owned();
        let evidence = self.with_prefix([&bound[..end], &encode_text(&bound[end..=end])].concat());
        let doubt = Doubt { mistake: Mistake::UnencodedText, evidence, alibi: Some(self.with_prefix(written)) };
        first.is_none_or(is_encoded).then_some(doubt)
    }

    /// The keys that may be on the wrong side of a bound, because it has a time in another form than `make_key`'s.
    fn keys_misplaced_by_time(&self, bound: &str) -> Option<GroupRange> {
        let mut start = 0;
        for part in bound.split(LATER_SEPARATOR) {
            let (before, after) = (&bound[..start], &bound[start + part.len()..]);
            match read_time(&decode_text(part).unwrap_or_else(|| part.to_owned())) {
                Some(Reading::InUtc(time)) if !time.starts_with(part) => {
                    let (written, meant) = (bound.to_owned(), [before, &time, after].concat());
                    let (from, to) = if written < meant { (written, meant) } else { (meant, written) };
                    return Some(GroupRange { from: from.into(), to: Some(to.into()), ..self.with_prefix("") });
                }
                Some(Reading::WithOffset) => return Some(self.with_prefix([before, &part[..2]].concat())),
                _ => start += part.len() + 1,
            }
        }
        None
    }

    /// The keys that have a plain number after the parts in `before`. A plain number without leading zeros sorts above
    /// every encoded integer that begins with a zero.
    fn plain_numbers(&self, before: &str) -> GroupRange {
        GroupRange { from: format!("{before}1").into(), to: Some(format!("{before}:").into()), ..self.with_prefix("") }
    }

    fn with_prefix(&self, prefix: impl Into<Bytes>) -> GroupRange {
        keys_of(self.group.clone(), prefix)
    }
}

fn keys_of(group: impl Into<Bytes>, prefix: impl Into<Bytes>) -> GroupRange {
    GroupRange { group: group.into(), prefix: prefix.into(), ..GroupRange::default() }
}

fn begins_with_integer(sort_key: &[u8]) -> bool {
    str::from_utf8(sort_key).ok().and_then(|text| decode_integer(text.split(LATER_SEPARATOR).next()?)).is_some()
}

fn has_time(sort_key: &[u8]) -> bool {
    str::from_utf8(sort_key).is_ok_and(|text| text.split(LATER_SEPARATOR).any(is_time))
}

/// An encoded key also has `%` and the separator.
fn needs_escape(character: char) -> bool {
    is_escaped(character) && !matches!(character, '%' | LATER_SEPARATOR)
}

fn is_encoded(sort_key: &[u8]) -> bool {
    str::from_utf8(sort_key).is_ok_and(|text| text.split(LATER_SEPARATOR).all(|part| decode_text(part).is_some()))
}

#[cfg(test)]
mod tests;
