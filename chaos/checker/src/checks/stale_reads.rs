//! `StaleRead`: a strict read shows every strict write that was acknowledged before it, or something that covers this write.
//!
//! The quorums of the read and the write overlap in a primary, so the read merges a copy whose clock contains the
//! write. In this copy the write is live or superseded, possibly through several steps. The newest superseding write is
//! either a value, which the read shows, or a tombstone, which the read hides.

use crate::ancestry::Ancestry;
use crate::assertion::Assertion::StaleRead;
use crate::checks::completions::Completions;
use crate::checks::deletes::{PossiblyDeleted, may_delete_anything};
use crate::key_index::{IndexedRead, KeyIndex, Strictness, WriteIndex};
use crate::report::Report;

pub fn check(index: &KeyIndex<'_>, ancestry: &mut Ancestry, report: &mut Report<'_>) {
    let deleted = PossiblyDeleted::new(index);
    for strictness in index.strictnesses() {
        Pass { index, ancestry, deleted: &deleted, required: Vec::new() }.check_strict_reads(strictness, report);
    }
    report.missed(Pass { index, ancestry, deleted: &deleted, required: Vec::new() }.count_missed());
}

/// One walk over the reads in order of invocation.
struct Pass<'a> {
    index: &'a KeyIndex<'a>,
    ancestry: &'a mut Ancestry,
    deleted: &'a PossiblyDeleted,
    /// The acknowledged writes that the next read must show, directly or through a write that covers them. Covered
    /// writes are left out of the list, because a read that satisfies the covering write satisfies them too.
    required: Vec<WriteIndex>,
}

impl Pass<'_> {
    fn check_strict_reads(&mut self, strictness: Strictness, report: &mut Report<'_>) {
        let index = self.index;
        let puts: Vec<WriteIndex> =
            (0..index.writes.len()).filter(|at| !index.writes[*at].write.change.is_delete()).collect();
        let lost = puts.iter().filter(|put| index.lost_strict_durability(**put, strictness));
        lost.for_each(|_| report.excused(StaleRead));
        let strict = puts.into_iter().filter(|put| index.is_strictly_durable(*put, strictness));
        let writes = strict.map(|at| (index.writes[at].entry, at));
        let mut completions = Completions::new(writes.collect());
        for read in index.reads_of(strictness) {
            completions.newly_ended_before(read.entry).for_each(|(_, write)| self.require(write));
            (0..self.drop_deleted(read)).for_each(|_| report.excused(StaleRead));
            let just_ended = completions.ended_at_invocation(read.entry).map(|(_, write)| write);
            let required: Vec<WriteIndex> = self.required.iter().copied().chain(just_ended).collect();
            for write in required {
                report.tested(StaleRead, 1);
                if !self.is_satisfied(read, write) {
                    self.report_violation(read, write, report);
                }
            }
        }
    }

    /// Counts reads without a majority of the primaries that missed an acknowledged write. This breaks no promise, but helps users to choose
    /// their quorums.
    fn count_missed(mut self) -> u64 {
        let index = self.index;
        let durable =
            (0..index.writes.len()).filter(|at| !index.writes[*at].write.change.is_delete() && index.is_durable(*at));
        let mut completions = Completions::new(durable.map(|at| (index.writes[at].entry, at)).collect());
        let mut missed = 0;
        for read in index.reads.iter().filter(|read| !read.quorum().has_majority()) {
            completions.newly_ended_before(read.entry).for_each(|(_, write)| self.require(write));
            self.drop_deleted(read);
            let required = self.required.clone();
            missed += u64::from(!required.into_iter().all(|write| self.is_satisfied(read, write)));
        }
        missed
    }

    fn require(&mut self, write: WriteIndex) {
        let Pass { index, ancestry, required, .. } = self;
        if required.iter().any(|known| ancestry.covers(index, *known, write)) {
            return;
        }
        required.retain(|known| !ancestry.covers(index, write, *known));
        required.push(write);
    }

    /// Drops the writes that may have been removed before this read, because no later read must show them. Returns how many were
    /// dropped only because of a blind delete whose end is unknown.
    fn drop_deleted(&mut self, read: &IndexedRead<'_>) -> usize {
        let Pass { index, deleted, required, .. } = self;
        let mut excused = 0;
        required.retain(|write| {
            let Some((delete, from)) = deleted.by(*write).zip(deleted.from(index, *write)) else { return true };
            let may_be_gone = from <= read.entry.invoked;
            excused += usize::from(may_be_gone && may_delete_anything(&index.writes[delete]));
            !may_be_gone
        });
        excused
    }

    fn is_satisfied(&mut self, read: &IndexedRead<'_>, write: WriteIndex) -> bool {
        let Pass { index, ancestry, deleted, .. } = self;
        let shown = index.shown_by(read);
        shown.contains(&write)
            || deleted.from(index, write).is_some_and(|from| from <= read.entry.ended)
            || shown.iter().any(|shown| ancestry.covers(index, *shown, write))
    }

    /// Reports a missed write, and stops requiring it. Otherwise a lost write would be reported again for every later
    /// read.
    fn report_violation(&mut self, read: &IndexedRead<'_>, write: WriteIndex, report: &mut Report<'_>) {
        self.required.retain(|known| *known != write);
        let view = &self.index.writes[write];
        report.violated(self.index, StaleRead, &[view.entry, read.entry], || {
            let (wrote, quorum) = (view.entry.number, view.write.quorum);
            let (number, pr) = (read.entry.number, read.quorum().primaries);
            let quorums = format!("pw={} and pr={pr} of {}", quorum.primaries, quorum.copies);
            format!("read {number} shows neither write {wrote}, acknowledged before, nor what replaced it ({quorums})")
        });
    }
}
