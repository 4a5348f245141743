//! The values whose terms an index cannot hold. Each has an entry with the term [`Term::UNINDEXED`] instead. The nodes
//! send these *markers* with every step of a query. The coordinator reads the marked keys, and adds the entries that they
//! would have to the step's candidates.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{EntryPage, Source, Term};
use crate::name::ObjectKey;
use crate::object::Sibling;
use crate::range::{Direction, Span, after_prefix};

/// The most marked keys that a query reads.
pub const MAX_UNINDEXED: usize = 100;
/// A step of a query stops parsing marked values after this many bytes. Decompressed bytes count too.
pub const MAX_UNINDEXED_BYTES: usize = 128 << 20;

/// The terms of a value cannot be computed, because of its size or its compression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Unreadable;

/// Why a query could lack matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unchecked {
    #[error(
        "over {MAX_UNINDEXED} values are too large for the index, or have a compression that it cannot read, so the query \
         could lack matches. {REMEDY}"
    )]
    TooMany,
    #[error(
        "the values that are too large for the index have over {} MiB together, so the query could lack matches. {REMEDY}",
        MAX_UNINDEXED_BYTES >> 20
    )]
    TooManyBytes,
    #[error(
        "a value is too large to be checked, or has another compression than gzip or deflate, so the query could lack a \
         match. {REMEDY}"
    )]
    Unreadable,
}

const REMEDY: &str = "`starling query --left-out` lists the values without an entry. To skip them, allow an incomplete \
                      result: allow_incomplete=true, or --allow-incomplete in the CLI, or allowIncomplete in JavaScript";

/// The entries that the marked keys would have in the span of a step.
#[derive(Debug)]
pub struct UnindexedEntries {
    span: Span,
    limit: usize,
    /// Has one entry beyond the limit, if there are further entries.
    entries: BTreeSet<Bytes>,
    read_bytes: usize,
}

impl UnindexedEntries {
    /// Where an index has its markers.
    pub fn markers() -> Span {
        span_of(&Term::UNINDEXED)
    }

    /// Where an index has the entries of the values that it leaves out. They include all marked values.
    pub fn left_out() -> Span {
        span_of(&Term::LEFT_OUT)
    }

    /// The markers that stand for a page of [left-out](UnindexedEntries::left_out) entries.
    pub fn markers_for(left_out: &EntryPage) -> EntryPage {
        let marker = |entry| Term::split_entry(entry).map(|(_, key)| Term::UNINDEXED.entry(&key));
        EntryPage { entries: left_out.entries.iter().filter_map(marker).collect(), has_more: left_out.has_more }
    }

    pub fn new(span: Span, limit: usize) -> UnindexedEntries {
        UnindexedEntries { span, limit: limit.max(1), entries: BTreeSet::new(), read_bytes: 0 }
    }

    /// Adds the entries of one sibling. Returns whether it has any in the span.
    ///
    /// # Errors
    /// [`Unchecked::TooManyBytes`] or [`Unchecked::Unreadable`].
    pub fn add(&mut self, source: &Source, key: &ObjectKey, sibling: &Sibling) -> Result<bool, Unchecked> {
        if self.read_bytes >= MAX_UNINDEXED_BYTES {
            return Err(Unchecked::TooManyBytes);
        }
        let all = source.all_terms(key, &sibling.value, &mut self.read_bytes);
        let mut has_any = false;
        for terms in all.map_err(|Unreadable| Unchecked::Unreadable)? {
            let entries = terms.entries_in(key.key(), &self.span, self.limit + 1);
            has_any |= !entries.is_empty();
            self.entries.extend(entries);
            while self.entries.len() > self.limit + 1 {
                self.drop_last();
            }
        }
        Ok(has_any)
    }

    pub fn into_page(mut self) -> EntryPage {
        let has_more = self.entries.len() > self.limit;
        if has_more {
            self.drop_last();
        }
        let entries = match self.span.direction {
            Direction::Ascending => self.entries.into_iter().collect(),
            Direction::Descending => self.entries.into_iter().rev().collect(),
        };
        EntryPage { entries, has_more }
    }

    fn drop_last(&mut self) {
        match self.span.direction {
            Direction::Ascending => self.entries.pop_last(),
            Direction::Descending => self.entries.pop_first(),
        };
    }
}

fn span_of(term: &Term) -> Span {
    let from = term.entry(&[]);
    let until = after_prefix(&from).expect("a term ends with a zero").into();
    Span { from, until, direction: Direction::Ascending }
}
