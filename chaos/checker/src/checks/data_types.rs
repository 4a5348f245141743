//! `AdditionLost` and `RemovalUndone`, for counters, sets and maps. Each addition is an item ([`crate::items`]).
//!
//! A removal with a context removes exactly the items that it names and that the context's read has shown. A removal without
//! a context may remove any item that it names and that its node can have read. If that read was strict, the removal has to
//! remove the items that a strict quorum held before it. A key has few items, so each item is checked on its own.

use crate::assertion::Assertion::{AdditionLost, RemovalUndone};
use crate::checks::deletes::may_read_until;
use crate::final_state::DiskFate;
use crate::history::Entry;
use crate::key_index::{ContextSource, IndexedRead, IndexedWrite, KeyIndex, Strictness, WriteIndex};
use crate::operation::{Change, ValueId};
use crate::report::Report;

/// An addition that may have been applied, and the removals that concern it.
struct Addition<'a> {
    index: &'a KeyIndex<'a>,
    write: WriteIndex,
    value: ValueId,
    /// The removals that name the item, and that are known to have seen it.
    removals: Vec<WriteIndex>,
    /// From this time on, a removal may have removed the item.
    removable_from: Option<u64>,
}

/// Where an item is looked for.
#[derive(Clone, Copy)]
enum View<'a> {
    StrictRead(&'a IndexedRead<'a>, Strictness),
    /// The writes that any replica holds in the end.
    FinalState(&'a [WriteIndex]),
}

pub fn check(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    let additions: Vec<Addition> = (0..index.writes.len()).filter_map(|write| Addition::of(index, write)).collect();
    let remaining = index.replicas.iter().filter(|replica| !index.end.is_gone(replica.node));
    let held: Vec<WriteIndex> = remaining.flat_map(|replica| index.held_by(replica)).collect();
    let reads = index.reads.iter().filter_map(|read| Some(View::StrictRead(read, Strictness::of_read(read.quorum())?)));
    let views: Vec<View> = reads.chain((!index.replicas.is_empty()).then_some(View::FinalState(&held))).collect();
    for addition in &additions {
        addition.check_kept(&views, report);
        addition.check_removed(&views, report);
    }
    let sloppy = index.reads.iter().filter(|read| !read.quorum().has_majority() && !read.quorum().is_of_reply());
    report.missed(sloppy.filter(|read| additions.iter().any(|addition| addition.is_missed_by(read))).count() as u64);
}

impl<'a> Addition<'a> {
    fn of(index: &'a KeyIndex<'a>, write: WriteIndex) -> Option<Addition<'a>> {
        let added = &index.writes[write];
        let value = added.write.change.value().filter(|_| !added.write.is_failed())?;
        let has_seen = |source: &ContextSource| match *source {
            ContextSource::Read(read) => index.shown_by(&index.reads[read]).contains(&write),
            ContextSource::Write(_) => false,
        };
        let mut addition = Addition { index, write, value, removals: Vec::new(), removable_from: None };
        for (at, removal) in index.writes.iter().enumerate().filter(|(_, removal)| names(removal, value)) {
            let must_have_read =
                |strictness| added.entry.ended_before(removal.entry) && index.is_strictly_durable(write, strictness);
            let is_seen = match index.context_of(at) {
                Some(context) => index.sources(context).iter().any(has_seen),
                None => removal.write.strict_read.and_then(Strictness::of_read).is_some_and(must_have_read),
            };
            let may_be_read =
                may_read_until(removal.entry, removal.write).is_some_and(|until| added.entry.invoked <= until);
            if is_seen || may_be_read {
                addition.removable_from.get_or_insert(removal.entry.invoked);
            }
            addition.removals.extend(is_seen.then_some(at));
        }
        Some(addition)
    }

    /// Reports only the first view that lacks the item.
    fn check_kept(&self, views: &[View<'_>], report: &mut Report<'_>) {
        let added = &self.index.writes[self.write];
        for view in views.iter().filter(|view| !self.may_be_removed_by(view.ended())) {
            let is_missing = !view.shows(self.index, self.write);
            if view.must_contain(self.index, self.write) {
                report.tested(AdditionLost, 1);
                if is_missing {
                    let culprits: Vec<&Entry> = [added.entry].into_iter().chain(view.entry()).collect();
                    let (view, value, added) = (view.name(), self.value, added.entry.number);
                    let what = || format!("{view} lacks {value}, which {added} added and no removal has seen");
                    return report.violated(self.index, AdditionLost, &culprits, what);
                }
            } else if is_missing && added.write.is_acknowledged() && matches!(view, View::FinalState(_)) {
                report.tested(AdditionLost, 1);
                report.excused(AdditionLost);
            }
        }
    }

    /// Reports only the first view in which the item has returned.
    fn check_removed(&self, views: &[View<'_>], report: &mut Report<'_>) {
        let added = &self.index.writes[self.write];
        for view in views {
            let Some(removal) = self.removals.iter().find(|at| view.must_contain(self.index, **at)) else { continue };
            report.tested(RemovalUndone, 1);
            if !view.shows(self.index, self.write) {
                continue;
            }
            if added.write.attempts > 1
                || added.may_return
                || (self.index.has_tombstone_gc && self.may_be_on_old_copy(view))
            {
                return report.excused(RemovalUndone);
            }
            let removal = self.index.writes[*removal].entry;
            let culprits: Vec<&Entry> = [added.entry, removal].into_iter().chain(view.entry()).collect();
            let what =
                || format!("{} shows {}, which {} had seen and removed", view.name(), self.value, removal.number);
            return report.violated(self.index, RemovalUndone, &culprits, what);
        }
    }

    fn is_missed_by(&self, read: &IndexedRead<'_>) -> bool {
        self.index.writes[self.write].entry.ended_before(read.entry)
            && !self.may_be_removed_by(read.entry.ended)
            && !self.index.shown_by(read).contains(&self.write)
            && self.index.is_durable(self.write)
    }

    fn may_be_removed_by(&self, time: u64) -> bool {
        // The final state counts as later than every operation, but it was read at a known time.
        let read_at = if time == u64::MAX { self.index.end.at } else { time };
        let expiry = self.index.writes[self.write].expiry;
        self.removable_from.is_some_and(|from| from <= time) || expiry.is_some_and(|expiry| expiry.earliest <= read_at)
    }

    /// Whether a disk was rolled back to a state that may hold the item. After tombstone GC, nothing removes such an item.
    fn may_be_on_old_copy(&self, view: &View<'_>) -> bool {
        let added = self.index.writes[self.write].entry.invoked;
        let mut earlier = self.index.end.lost_disks.iter().filter(|lost| lost.at <= view.ended());
        earlier.any(|lost| matches!(lost.fate, DiskFate::RolledBack(to) if added <= to))
    }
}

impl View<'_> {
    /// Whether the view is promised to contain the effect of a write.
    fn must_contain(&self, index: &KeyIndex<'_>, write: WriteIndex) -> bool {
        match self {
            View::StrictRead(read, strictness) => {
                index.writes[write].entry.ended_before(read.entry) && index.is_strictly_durable(write, *strictness)
            }
            View::FinalState(_) => index.is_durable(write),
        }
    }

    fn shows(&self, index: &KeyIndex<'_>, write: WriteIndex) -> bool {
        match self {
            View::StrictRead(read, _) => index.shown_by(read).contains(&write),
            View::FinalState(held) => held.contains(&write),
        }
    }

    fn entry(&self) -> Option<&Entry> {
        match self {
            View::StrictRead(read, _) => Some(read.entry),
            View::FinalState(_) => None,
        }
    }

    fn ended(&self) -> u64 {
        self.entry().map_or(u64::MAX, |read| read.ended)
    }

    fn name(&self) -> String {
        self.entry().map_or_else(|| "the final state".to_owned(), |read| format!("strict read {}", read.number))
    }
}

/// Whether the write may have been applied, and removes the item if it has seen the item.
fn names(removal: &IndexedWrite<'_>, item: ValueId) -> bool {
    !removal.write.is_failed()
        && match removal.write.change {
            Change::Put { .. } => false,
            Change::Delete { .. } => true,
            Change::Remove { items, .. } => items.contains(item),
        }
}
