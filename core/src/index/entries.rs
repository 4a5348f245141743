//! How the entries of one node change, and how the entries of several nodes merge.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Source, Term};
use crate::fault::{self, Fault};
use crate::name::ObjectKey;
use crate::object::Object;
use crate::paging::Horizon;
use crate::range::Direction;
use crate::strict::Ballot;

/// What one batch does to the entries of one key in one index.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryChanges {
    pub added: Vec<Term>,
    pub removed: Vec<Term>,
    /// The replaced terms of a strict key, each with the last ballot that had the term. The new state may never be chosen, so
    /// these entries stay until a higher ballot is known to be chosen (R42).
    pub retained: BTreeMap<Term, Ballot>,
}

impl EntryChanges {
    /// `earlier` has the stored object, and then the states of a strict key that this batch has both accepted and replaced.
    /// `now` is none if the record is removed.
    pub fn new(source: &Source, key: &ObjectKey, earlier: &[Object], now: Option<&Object>) -> EntryChanges {
        let terms = |object: Option<&Object>| object.map(|object| source.terms_of(key, object)).unwrap_or_default();
        let (before, after) = (terms(earlier.first()), terms(now));
        let added = after.difference(&before).cloned().collect();
        if now.is_none() || !key.bucket().properties().uses_paxos() || fault::is_on(Fault::DropReplacedEntries) {
            let removed = before.difference(&after).cloned().collect();
            return EntryChanges { added, removed, retained: BTreeMap::new() };
        }
        let of_states = [before].into_iter().chain(earlier.iter().skip(1).map(Some).map(terms)).zip(earlier);
        let replaced = of_states.flat_map(|(terms, state)| terms.into_iter().map(|term| (term, Ballot::of(state))));
        EntryChanges {
            added,
            removed: Vec::new(),
            retained: replaced.filter(|(term, _)| !after.contains(term)).collect(),
        }
    }
}

/// The terms to retain if a ring change or a rebuild brings a `copy` of a strict key that is older than the `held` state. The copy
/// may be the chosen state, and the held state undecided (R42).
pub fn terms_of_older_copy(source: &Source, key: &ObjectKey, copy: &Object, held: &Object) -> BTreeSet<Term> {
    let is_older = key.bucket().properties().uses_paxos() && Ballot::of(copy) < Ballot::of(held);
    if !is_older || fault::is_on(Fault::DropReplacedEntries) {
        return BTreeSet::new();
    }
    &source.terms_of(key, copy) - &source.terms_of(key, held)
}

/// Decides which retained entries of a strict key a node no longer needs (R42).
#[derive(Debug, Clone)]
pub struct Release {
    below: Ballot,
    still_needed: BTreeSet<Term>,
}

impl Release {
    /// Read the markers first, then the `chosen` state, and then the node's `own` record.
    pub fn new(source: &Source, key: &ObjectKey, chosen: &Object, own: Option<&Object>) -> Release {
        // If the key exists nowhere, tombstone GC has removed it.
        let below = if chosen.is_unwritten() && own.is_none() { Ballot(u64::MAX) } else { Ballot::of(chosen) };
        // A running query may have asked the voters of the chosen state before they had that state.
        let still_needed = own.map(|own| &source.terms_of(key, chosen) - &source.terms_of(key, own));
        Release { below, still_needed: still_needed.unwrap_or_default() }
    }

    /// The terms of the chosen state that the node's own record lacks. A build has to retain them.
    pub fn into_still_needed(self) -> BTreeSet<Term> {
        self.still_needed
    }

    /// `ballot` is the last ballot that had the term on this node.
    pub fn allows(&self, term: &Term, ballot: Ballot) -> bool {
        ballot < self.below && !self.still_needed.contains(term)
    }
}

/// The first entries in a span.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EntryPage {
    /// In the order of the query.
    pub entries: Vec<Bytes>,
    /// The span may have further entries. Never set without entries.
    pub has_more: bool,
}

impl EntryPage {
    /// Merges the pages of several nodes, up to their [`Horizon`].
    pub fn merge<'a>(pages: impl Iterator<Item = &'a EntryPage> + Clone, direction: Direction) -> EntryPage {
        let horizon = Horizon::of(pages.clone().map(|page| (page.entries.last(), page.has_more)), direction);
        let all: BTreeSet<&Bytes> =
            pages.flat_map(|page| &page.entries).filter(|entry| horizon.includes(entry)).collect();
        let entries = match direction {
            Direction::Ascending => all.into_iter().cloned().collect(),
            Direction::Descending => all.into_iter().rev().cloned().collect(),
        };
        EntryPage { entries, has_more: horizon.last().is_some() }
    }

    pub fn contains(&self, entry: &[u8], direction: Direction) -> bool {
        self.entries.binary_search_by(|other| direction.order(other, entry)).is_ok()
    }

    pub fn weight(&self) -> usize {
        self.entries.iter().map(Bytes::len).sum()
    }
}
