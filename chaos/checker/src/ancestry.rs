//! Which write covers which: the transitive relation that the crate documentation describes.
//!
//! [`Covered`] finds everything that a set of writes covers, in one walk over the history. [`Ancestry`] answers whether one
//! write covers another; it searches only writes that were invoked later, because a write must be read before it can be
//! covered. Neither recurses, because a chain of writes can be as long as the history.

use std::collections::BTreeMap;

use crate::key_index::{ContextSource, KeyIndex, WriteIndex};

/// How many writes [`Ancestry`] caches answers for. A small cache is enough, because most writes are queried only for a
/// short time.
const CACHED_WRITES: usize = 512;

/// A set of covered writes. For each, it stores the first write that was found to cover it.
pub(crate) struct Covered {
    covered_by: Vec<Option<u32>>,
    visited_contexts: Vec<bool>,
    pending: Vec<WriteIndex>,
}

impl Covered {
    pub fn new(index: &KeyIndex<'_>) -> Covered {
        let (writes, contexts) = (index.writes.len(), index.contexts());
        Covered { covered_by: vec![None; writes], visited_contexts: vec![false; contexts], pending: Vec::new() }
    }

    /// The write that was first found to cover this one.
    pub fn by(&self, write: WriteIndex) -> Option<WriteIndex> {
        self.covered_by[write].map(|by| by as usize)
    }

    /// Adds the write and everything that it covers.
    pub fn add(&mut self, index: &KeyIndex<'_>, write: WriteIndex) {
        self.visit(write, write);
        self.visit_pending(index, write);
    }

    /// Adds everything that the write covers, but not the write itself.
    pub fn add_ancestors(&mut self, index: &KeyIndex<'_>, write: WriteIndex) {
        self.visit_context(index, write, write);
        self.visit_pending(index, write);
    }

    /// Adds one write as covered by `by`, without the writes that it covers.
    pub fn add_alone(&mut self, write: WriteIndex, by: WriteIndex) {
        if self.covered_by[write].is_none() {
            self.covered_by[write] = u32::try_from(by).ok();
        }
    }

    fn visit(&mut self, write: WriteIndex, by: WriteIndex) {
        if self.covered_by[write].is_none() {
            self.add_alone(write, by);
            self.pending.push(write);
        }
    }

    fn visit_pending(&mut self, index: &KeyIndex<'_>, by: WriteIndex) {
        while let Some(write) = self.pending.pop() {
            self.visit_context(index, write, by);
        }
    }

    fn visit_context(&mut self, index: &KeyIndex<'_>, write: WriteIndex, by: WriteIndex) {
        let Some(context) = index.context_of(write) else { return };
        if std::mem::replace(&mut self.visited_contexts[context], true) {
            return;
        }
        for_each_covered(index, context, |covered| self.visit(covered, by));
    }
}

/// Answers whether one write covers another, and caches the answers for recently queried writes.
#[derive(Default)]
pub(crate) struct Ancestry {
    cache: BTreeMap<WriteIndex, Answers>,
    queries: u64,
}

/// The cached answers about one earlier write.
#[derive(Default)]
struct Answers {
    last_query: u64,
    /// One answer for each later write, starting at the first write that can cover the earlier write.
    known: Vec<Answer>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Answer {
    #[default]
    Unknown,
    Covers,
    DoesNot,
}

impl Ancestry {
    /// Whether `later` covers `earlier`, directly or through other writes.
    pub fn covers(&mut self, index: &KeyIndex<'_>, later: WriteIndex, earlier: WriteIndex) -> bool {
        let first = first_that_can_cover(index, earlier);
        if later < first || index.context_of(later).is_none() {
            return false;
        }
        self.queries += 1;
        let answers = self.cache.entry(earlier).or_default();
        answers.last_query = self.queries;
        let covers = answers.search(index, later, earlier, first);
        if self.cache.len() > CACHED_WRITES {
            self.evict_older_half();
        }
        covers
    }

    fn evict_older_half(&mut self) {
        let mut ages: Vec<u64> = self.cache.values().map(|answers| answers.last_query).collect();
        let middle = ages.len() / 2;
        let (_, &mut median, _) = ages.select_nth_unstable(middle);
        self.cache.retain(|_, answers| answers.last_query >= median);
    }
}

impl Answers {
    fn search(&mut self, index: &KeyIndex<'_>, later: WriteIndex, earlier: WriteIndex, first: usize) -> bool {
        match self.get(later - first) {
            Answer::Covers => return true,
            Answer::DoesNot => return false,
            Answer::Unknown => self.set(later - first, Answer::DoesNot),
        }
        // Mark every visited write `DoesNot` for now, which is correct if the search fails. If the search succeeds,
        // some of them may cover `earlier`, so the marks are removed again.
        let mut visited = vec![later];
        let mut next = 0;
        let mut found = false;
        while let Some(&write) = visited.get(next).filter(|_| !found) {
            next += 1;
            let Some(context) = index.context_of(write) else { continue };
            for_each_covered(index, context, |covered| {
                if covered == earlier {
                    found = true;
                } else if covered >= first {
                    match self.get(covered - first) {
                        Answer::Covers => found = true,
                        Answer::DoesNot => {}
                        Answer::Unknown => {
                            self.set(covered - first, Answer::DoesNot);
                            visited.push(covered);
                        }
                    }
                }
            });
        }
        if found {
            visited.iter().for_each(|write| self.set(write - first, Answer::Unknown));
            self.set(later - first, Answer::Covers);
        }
        found
    }

    fn get(&self, at: usize) -> Answer {
        self.known.get(at).copied().unwrap_or_default()
    }

    fn set(&mut self, at: usize, answer: Answer) {
        if self.known.len() <= at {
            self.known.resize(at + 1, Answer::Unknown);
        }
        self.known[at] = answer;
    }
}

/// The first write that can cover `write`. A covering write cannot have been invoked earlier, because its client had to
/// read `write` first.
fn first_that_can_cover(index: &KeyIndex<'_>, write: WriteIndex) -> WriteIndex {
    let invoked = index.writes[write].entry.invoked;
    let mut first = write;
    while first > 0 && index.writes[first - 1].entry.invoked == invoked {
        first -= 1;
    }
    first
}

/// Visits the writes that a context covers directly.
fn for_each_covered(index: &KeyIndex<'_>, context: usize, mut visit: impl FnMut(WriteIndex)) {
    for source in index.sources(context) {
        match source {
            ContextSource::Read(read) => index.shown_by(&index.reads[*read]).iter().for_each(|write| visit(*write)),
            ContextSource::Write(write) => visit(*write),
        }
    }
}
