//! Recognises a group or a bound that has another form than the keys that it is meant for.
//!
//! Groups and bounds are bytes, but `make_key` escapes its parts. So the group `Globex Inc` would silently miss the keys of
//! `make_key("Globex Inc", 1)`. The form of a range alone proves no mistake, because keys can also be written by hand. So a
//! [`Doubt`] names the stored keys that decide it.

use bytes::Bytes;

use super::{END_OF_GROUP, GroupRange};
use crate::key_parts::{
    LATER_SEPARATOR, decode_integer, decode_text, encode_group, encode_integer, encode_text, is_escaped, plain_integer,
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
         --parts in the CLI, or parts=true over HTTP"
    )]
    UnencodedGroup,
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
        "a bound or the prefix is an integer part, but the sort keys of this group have numbers that make_key has not \
         written. Give it as plain text, or write the keys with make_key or `starling import --parts`"
    )]
    EncodedInteger,
    #[error(
        "a bound or the prefix is a whole key, but a range takes sort keys: leave out the group and its `/`, or use the \
         sort key of an entry"
    )]
    WholeKey,
}

impl Doubt {
    pub fn is_shown_by(&self, key: &[u8]) -> bool {
        let is_encoded = begins_with_integer(&key[self.evidence.group.len() + 1..]);
        match self.mistake {
            Mistake::UnencodedInteger => is_encoded,
            Mistake::EncodedInteger => !is_encoded,
            Mistake::UnencodedGroup | Mistake::EncodedGroup | Mistake::UnencodedText | Mistake::WholeKey => true,
        }
    }
}

impl GroupRange {
    /// The doubts that the range's own first key does not remove. So only empty and mistaken ranges cost further reads.
    pub fn doubts(&self, first_key: Option<&[u8]>) -> Vec<Doubt> {
        let first = first_key.and_then(|key| key.get(self.group.len() + 1..));
        let bounds = self.to.iter().chain([&self.from, &self.prefix]);
        let of_bounds = bounds.filter_map(|bound| self.doubt_of_bound(bound, first));
        self.doubt_of_group().filter(|_| first.is_none()).into_iter().chain(of_bounds).collect()
    }

    fn doubt_of_group(&self) -> Option<Doubt> {
        let group = str::from_utf8(&self.group).ok()?;
        let (mistake, meant) = match (plain_integer(group), decode_integer(group), decode_text(group)) {
            (_, Some(integer), _) => (Mistake::EncodedGroup, integer.to_string()),
            (Some(integer), None, _) => (Mistake::UnencodedGroup, encode_integer(integer)),
            (None, None, Some(text)) => (Mistake::EncodedGroup, text),
            (None, None, None) => (Mistake::UnencodedGroup, encode_group(&encode_text(group))),
        };
        // A handwritten key `AC/DC/1980` is in the group `AC`.
        let evidence = match meant.split_once(char::from(END_OF_GROUP)) {
            Some((group, rest)) => keys_of(group.to_owned(), format!("{rest}/")),
            None => keys_of(meant.clone(), ""),
        };
        (meant != group).then(|| Doubt { mistake, evidence, alibi: Some(self.with_prefix("")) })
    }

    /// `first` is the sort key of the range's first key.
    fn doubt_of_bound(&self, bound: &[u8], first: Option<&[u8]>) -> Option<Doubt> {
        let start = Bytes::from([&self.group[..], &[END_OF_GROUP]].concat());
        if bound.starts_with(&start) {
            let alibi = Some(self.with_prefix(start.clone()));
            let doubt = Doubt { mistake: Mistake::WholeKey, evidence: self.with_prefix(""), alibi };
            return first.is_none_or(|first| !first.starts_with(&start)).then_some(doubt);
        }
        if begins_with_integer(bound) && bound.starts_with(b"0") {
            // Handwritten numbers without leading zeros sort above every encoded integer that begins with a zero.
            let evidence = GroupRange { from: "1".into(), to: Some(":".into()), ..self.with_prefix("") };
            let doubt = Doubt { mistake: Mistake::EncodedInteger, evidence, alibi: Some(self.with_prefix("0")) };
            return first.is_none_or(|first| !begins_with_integer(first)).then_some(doubt);
        }
        let bound = str::from_utf8(bound).ok()?;
        // Zeros can be the start of an encoded integer.
        if plain_integer(bound).is_some_and(|integer| integer != 0) && decode_integer(bound).is_none() {
            let doubt = Doubt { mistake: Mistake::UnencodedInteger, evidence: self.with_prefix("0"), alibi: None };
            return first.is_none_or(begins_with_integer).then_some(doubt);
        }
        // Only the keys that share the text up to its first escape are ordered differently.
        let end = bound.find(|character| is_escaped(character) && !matches!(character, '%' | LATER_SEPARATOR))?;
        let written = bound[..=end].to_owned();
        let evidence = self.with_prefix([&bound[..end], &encode_text(&bound[end..=end])].concat());
        let doubt = Doubt { mistake: Mistake::UnencodedText, evidence, alibi: Some(self.with_prefix(written)) };
        first.is_none_or(is_encoded).then_some(doubt)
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

fn is_encoded(sort_key: &[u8]) -> bool {
    str::from_utf8(sort_key).is_ok_and(|text| text.split(LATER_SEPARATOR).all(|part| decode_text(part).is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges a range as a node with these keys does.
    fn mistake(keys: &[&str], range: GroupRange) -> Option<Mistake> {
        let bucket = "b".parse::<crate::name::BucketName>().unwrap().with_type(crate::name::BucketType::Ordered);
        let first = |range: &GroupRange| {
            let (_, span) = range.resolve(&bucket).unwrap();
            keys.iter().map(|key| key.as_bytes()).filter(|key| span.from <= *key && *key < span.until).min()
        };
        let is_proven = |doubt: &Doubt| {
            first(&doubt.evidence).is_some_and(|key| doubt.is_shown_by(key))
                && doubt.alibi.as_ref().and_then(first).is_none()
        };
        range.doubts(first(&range)).into_iter().find(is_proven).map(|doubt| doubt.mistake)
    }

    fn to(bound: &'static str) -> GroupRange {
        GroupRange { to: Some(bound.into()), ..keys_of("g", "") }
    }

    #[test]
    fn a_group_is_refused_only_if_all_its_keys_have_the_other_form() {
        for (written, made) in
            [("Globex Inc", "Globex%20Inc"), ("#a", "%23a"), ("100%", "100%25"), ("7", "00000000000000000007")]
        {
            let (by_hand, by_parts) = (format!("{written}/1"), format!("{made}/1"));
            assert_eq!(mistake(&[&by_parts], keys_of(written, "")), Some(Mistake::UnencodedGroup), "{written}");
            assert_eq!(mistake(&[&by_hand], keys_of(made, "")), Some(Mistake::EncodedGroup), "{written}");
            for group in [written, made] {
                assert_eq!(mistake(&[], keys_of(group, "")), None);
                assert_eq!(mistake(&[&by_hand, &by_parts], keys_of(group, "x")), None);
            }
        }
        assert_eq!(mistake(&["AC/DC/1980"], keys_of("AC%2FDC", "")), Some(Mistake::EncodedGroup));
        assert_eq!(mistake(&["AC/1999"], keys_of("AC%2FDC", "")), None);
    }

    #[test]
    fn a_bound_is_refused_only_if_the_keys_have_another_form() {
        assert_eq!(mistake(&["g/00000000000000000200#a"], to("100")), Some(Mistake::UnencodedInteger));
        assert_eq!(mistake(&["g/00000000000000000009"], keys_of("g", "9")), Some(Mistake::UnencodedInteger));
        assert_eq!(mistake(&["g/New%20York"], keys_of("g", "New Y")), Some(Mistake::UnencodedText));
        assert_eq!(mistake(&["g/Bern", "g/New%20Jersey"], to("New York")), Some(Mistake::UnencodedText));
        assert_eq!(mistake(&["g/1"], to("00000000000000000009")), Some(Mistake::EncodedInteger));
        assert_eq!(mistake(&["g/1"], to("g/1")), Some(Mistake::WholeKey));
        assert_eq!(mistake(&["g/1"], keys_of("g", "g/")), Some(Mistake::WholeKey));
        assert_eq!(mistake(&["g/099", "g/100"], to("100")), None);
        assert_eq!(mistake(&["g/099"], keys_of("g", "1")), None);
        assert_eq!(mistake(&["g/New York", "g/New%20York"], keys_of("g", "New Z")), None);
        assert_eq!(mistake(&["g/1", "g/g/2"], to("g/1")), None);
    }

    #[test]
    fn usual_ranges_need_no_further_reads() {
        for (range, first) in [
            (keys_of("acme", "2026-12"), None),
            (to("00000000000000000009"), Some("g/00000000000000000001")),
            (to("New%20York#x"), None),
            (to("1767225600"), Some("g/1767225599")),
            (to("2026-12-30 10:00"), Some("g/2026-12-30 09:00")),
            (keys_of("Globex Inc", ""), Some("Globex Inc/1")),
        ] {
            assert_eq!(range.doubts(first.map(str::as_bytes)), [], "{range:?}");
        }
    }
}
