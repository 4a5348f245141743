//! The terms of one value, without listing them. Arrays in several fields multiply, so a small value can have billions.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::term::{append, encode};
use super::{MAX_TERM_BYTES, Scalar, Term};
use crate::range::{Direction, Span};

/// The encoded scalars of each field. Each choice of one scalar for each field is a term.
pub(super) struct Combinations(pub Vec<BTreeSet<Vec<u8>>>);

impl Combinations {
    pub fn of_tuple(scalars: &[Scalar]) -> Combinations {
        Combinations(scalars.iter().map(|scalar| [encode(scalar)].into()).collect())
    }

    /// None if there are more than `most` terms, or if one of them is too long.
    pub fn terms(&self, most: usize) -> Option<Vec<Term>> {
        let mut starts = vec![Vec::new()];
        for scalars in &self.0 {
            let longest = starts.iter().map(Vec::len).max()? + scalars.iter().map(Vec::len).max()?;
            if longest >= MAX_TERM_BYTES || starts.len() * scalars.len() > most {
                return None;
            }
            starts = starts.iter().flat_map(|start| scalars.iter().map(|next| [&start[..], next].concat())).collect();
        }
        Some(starts.into_iter().map(Term::ending).collect())
    }

    /// The first entries that the key would have in the span, with [cut](Term::cut) terms.
    pub fn entries_in(&self, key: &[u8], span: &Span, most: usize) -> Vec<Bytes> {
        let mut search = Search { key, span, most, entries: Vec::new() };
        search.visit(Vec::new(), &self.0);
        search.entries
    }

    /// The first of these terms whose [cut](Term::cut) is `term`.
    pub fn find(&self, term: &Term) -> Option<Term> {
        let mut start = Vec::new();
        let mut whole = Vec::new();
        for scalars in &self.0 {
            let scalar = scalars.iter().find(|scalar| term.as_bytes().starts_with(&append(&start, scalar)))?;
            start = append(&start, scalar);
            whole.extend_from_slice(scalar);
        }
        (Term::ending(start) == *term).then(|| Term::ending(whole))
    }
}

struct Search<'a> {
    key: &'a [u8],
    span: &'a Span,
    most: usize,
    entries: Vec<Bytes>,
}

impl Search<'_> {
    /// Visits the terms that begin with `start`, in the order of the span.
    fn visit(&mut self, start: Vec<u8>, fields: &[BTreeSet<Vec<u8>>]) {
        let Span { from, until, direction } = self.span;
        let Some((scalars, later)) = fields.split_first().filter(|_| start.len() < MAX_TERM_BYTES) else {
            let entry = Term::ending(start).entry(self.key);
            if (from..until).contains(&&entry) && self.entries.last() != Some(&entry) {
                self.entries.push(entry);
            }
            return;
        };
        let mut scalars = scalars.iter();
        let mut next = || match direction {
            Direction::Ascending => scalars.next(),
            Direction::Descending => scalars.next_back(),
        };
        while let Some(scalar) = next().filter(|_| self.entries.len() < self.most) {
            let longer = append(&start, scalar);
            if longer[..] < until[..] && (longer[..] >= from[..] || from.starts_with(&longer)) {
                self.visit(longer, later);
            }
        }
    }
}
