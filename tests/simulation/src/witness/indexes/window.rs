//! Works out which matches a page of a query covers. It compares tags and not encoded terms, so that it notices a bug in
//! the product's encoding or bounds.

use std::ops::{Bound, RangeBounds as _};

use bytes::Bytes;
use starling_core::index::{CursorCodec, Scalar, Term, TermRange};
use starling_core::range::Direction;

use crate::workload::tags::{self, Tag};

/// A tag and a key.
pub type Position = (Tag, Bytes);

#[derive(Debug)]
pub struct Window {
    tags: (Bound<Tag>, Bound<Tag>),
    direction: Direction,
    after: Option<Position>,
    through: Option<Position>,
}

impl Window {
    /// `next` is the cursor of the page.
    pub fn of(range: &TermRange, next: Option<&Bytes>) -> Window {
        let tag = |scalar: &Scalar| scalar.to_string().parse::<Tag>().expect("clients ask for integers");
        let tags = match tags::in_term(&range.equal) {
            Some(only) => (Bound::Included(only), Bound::Included(only)),
            None => {
                (range.from.as_ref().map(tag).map_or(Bound::Unbounded, Bound::Included), range.to.as_ref().map(tag))
            }
        };
        Window {
            tags,
            direction: range.direction,
            after: range.after.as_ref().map(position),
            through: next.map(position),
        }
    }

    pub fn contains(&self, at: &Position) -> bool {
        self.tags.contains(&at.0)
            && self.after.as_ref().is_none_or(|after| self.precedes(after, at))
            && self.through.as_ref().is_none_or(|last| !self.precedes(last, at))
    }

    /// Whether the matches and the cursor are within the bounds, and the matches are in order.
    pub fn allows(&self, shown: &[Position]) -> bool {
        shown.iter().chain(&self.through).all(|at| self.contains(at))
            && shown.is_sorted_by(|one, other| self.precedes(one, other))
    }

    fn precedes(&self, one: &Position, other: &Position) -> bool {
        match self.direction {
            Direction::Ascending => one < other,
            Direction::Descending => one > other,
        }
    }
}

fn position(cursor: &Bytes) -> Position {
    let (term, key) = Term::split_entry(&cursor.slice(CursorCodec::TAG_BYTES..)).expect("a cursor ends with an entry");
    (tags::in_term(&term.scalars()).expect("a cursor has a term that a client has written"), key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(term: &Term, key: &[u8]) -> Bytes {
        CursorCodec::default().encode(&term.entry(key))
    }

    fn at(tag: Tag, key: &'static str) -> Position {
        (tag, Bytes::from(key))
    }

    #[test]
    fn a_reverse_page_covers_the_matches_between_its_cursors() {
        let after = Some(cursor(&tags::term(1), b"b"));
        let range = TermRange { direction: Direction::Descending, after, ..TermRange::default() };
        let window = Window::of(&range, Some(&cursor(&tags::term(-1), b"b")));
        assert!(window.allows(&[at(1, "a"), at(0, "c"), at(-1, "b")]));
        assert!(!window.contains(&at(1, "b")));
        assert!(!window.contains(&at(-1, "a")));
    }

    #[test]
    fn a_page_of_a_group_covers_only_that_group() {
        let (first, second) = (tags::in_term(&["g0".into()]).unwrap(), tags::in_term(&["g1".into()]).unwrap());
        let range = TermRange { equal: vec!["g1".into()], ..TermRange::default() };
        let window = Window::of(&range, Some(&cursor(&Term::of(&range.equal), b"g1/b")));
        assert!(window.allows(&[at(second, "g1/a"), at(second, "g1/b")]));
        assert!(!window.contains(&at(first, "g0/a")));
    }

    #[test]
    fn a_page_that_breaks_its_order_or_bounds_is_wrong() {
        let range = TermRange { to: Bound::Excluded(2_i64.into()), ..TermRange::default() };
        let window = Window::of(&range, None);
        assert!(window.allows(&[at(0, "b"), at(1, "a")]));
        for second in [at(0, "a"), at(0, "b"), at(2, "a")] {
            assert!(!window.allows(&[at(0, "b"), second]));
        }
    }
}
