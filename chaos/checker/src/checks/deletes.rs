//! `DeleteUndone` for reads, and which writes a delete may have removed.

use crate::ancestry::Covered;
use crate::assertion::Assertion::DeleteUndone;
use crate::history::Entry;
use crate::key_index::{IndexedWrite, KeyIndex, Strictness, WriteIndex};
use crate::operation::Write;
use crate::report::Report;

/// Checks that a strict read shows nothing that an earlier strict delete covers.
pub fn check_reads(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    if !index.writes.iter().any(|view| view.write.change.is_delete()) {
        return;
    }
    for strictness in index.strictnesses() {
        let deleted = strictly_deleted(index, strictness);
        for read in index.reads_of(strictness) {
            for &old in index.shown_by(read) {
                report.tested(DeleteUndone, 1);
                let delete = deleted.by(old).map(|delete| index.writes[delete].entry);
                let Some(delete) = delete.filter(|delete| delete.ended_before(read.entry)) else { continue };
                if index.may_come_back(old) {
                    report.excused(DeleteUndone);
                    continue;
                }
                let old = index.writes[old].entry;
                let what = || {
                    let (read, old, delete) = (read.entry.number, old.number, delete.number);
                    format!(
                        "strict read {read} shows what {old} wrote, after delete {delete}, which had it in its context"
                    )
                };
                report.violated(index, DeleteUndone, &[old, delete, read.entry], what);
            }
        }
    }
}

/// The writes that are covered by a delete whose quorum overlaps every read of this strictness. Each is stored with the
/// covering delete that ended first.
fn strictly_deleted(index: &KeyIndex<'_>, strictness: Strictness) -> Covered {
    let is_delete = |at: &WriteIndex| index.writes[*at].write.change.is_delete();
    let mut deletes: Vec<WriteIndex> = (0..index.writes.len()).filter(is_delete).collect();
    deletes.retain(|delete| index.is_strictly_durable(*delete, strictness));
    deletes.sort_by_key(|delete| index.writes[*delete].entry.ended);
    let mut covered = Covered::new(index);
    deletes.into_iter().for_each(|delete| covered.add_ancestors(index, delete));
    covered
}

/// The writes that may have been removed, by a delete that did not fail, by a blind delete that may have read them, or by
/// expiry.
pub struct PossiblyDeleted(Covered);

impl PossiblyDeleted {
    pub fn new(index: &KeyIndex<'_>) -> PossiblyDeleted {
        let mut covered = Covered::new(index);
        let mut blindly_deleted = 0;
        let removing = |at: WriteIndex| Some((index.writes[at].removes_from()?, at));
        let mut removing: Vec<(u64, WriteIndex)> = (0..index.writes.len()).filter_map(removing).collect();
        // Go in time order, so that each write is stored with the first operation that may have removed it.
        removing.sort_unstable();
        for (_, at) in removing {
            let view = &index.writes[at];
            if view.expiry.is_some() {
                covered.add(index, at);
            } else {
                covered.add_ancestors(index, at);
            }
            let Some(until) = may_read_until(view.entry, view.write) else { continue };
            // Ancestors need no separate walk: they were invoked earlier, so this loop adds them too.
            while index.writes.get(blindly_deleted).is_some_and(|write| write.entry.invoked <= until) {
                covered.add_alone(blindly_deleted, at);
                blindly_deleted += 1;
            }
        }
        PossiblyDeleted(covered)
    }

    /// The first write that may have removed `write`.
    pub fn by(&self, write: WriteIndex) -> Option<WriteIndex> {
        self.0.by(write)
    }

    /// The time from which the write may be gone.
    pub fn from(&self, index: &KeyIndex<'_>, write: WriteIndex) -> Option<u64> {
        index.writes[self.by(write)?].removes_from()
    }
}

/// The latest time at which a blind delete (a delete without a context) may have read the values that it removes.
/// `u64::MAX` if an attempt may still be running, and `None` for any other kind of write.
pub fn may_read_until(entry: &Entry, write: &Write) -> Option<u64> {
    let has_ended = write.is_acknowledged() && write.attempts <= 1;
    let until = if has_ended { entry.ended } else { write.settled_by.unwrap_or(u64::MAX) };
    write.change.is_blind_delete().then_some(until)
}

/// Whether this is a blind delete whose end is unknown, so that it may have removed any write.
pub fn may_delete_anything(write: &IndexedWrite<'_>) -> bool {
    may_read_until(write.entry, write.write) == Some(u64::MAX)
}
