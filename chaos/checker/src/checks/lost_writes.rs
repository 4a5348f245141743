//! `AcknowledgedWriteLost`: at the end, each acknowledged write is either present or covered by a later write.
//!
//! The check starts from the values that the final replicas hold, from every delete that may have been applied, and
//! from every value that has expired, and marks everything that these cover. A later writer has read each marked write.
//! So a marked write was applied, whatever its outcome, and the writes that it covers may be gone. Reads do not show
//! tombstones, so every delete counts as applied. If a delete was not applied, the check may miss a violation, but it
//! never reports a false one.

use crate::ancestry::Covered;
use crate::assertion::Assertion::AcknowledgedWriteLost;
use crate::checks::deletes::{may_delete_anything, may_read_until};
use crate::key_index::{KeyIndex, WriteIndex};
use crate::report::Report;

pub fn check(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    let mut explained = explained_writes(index);
    // Go from newest to oldest, because one lost write also explains why the older writes that it covers are missing.
    for write in (0..index.writes.len()).rev() {
        let view = &index.writes[write];
        if view.write.change.is_delete() || !view.write.is_acknowledged() {
            continue;
        }
        report.tested(AcknowledgedWriteLost, 1);
        if let Some(by) = explained.by(write) {
            if by != write && may_delete_anything(&index.writes[by]) {
                report.excused(AcknowledgedWriteLost);
            }
            continue;
        }
        explained.add(index, write);
        if index.is_lost_with_disks(write, view.write.quorum.replicas) {
            report.excused(AcknowledgedWriteLost);
            continue;
        }
        let number = view.entry.number;
        let what = || format!("write {number} is not there in the end, nor anything that had it in its context");
        report.violated(index, AcknowledgedWriteLost, &[view.entry], what);
    }
}

/// The writes that are present at the end, or may rightly be gone.
fn explained_writes(index: &KeyIndex<'_>) -> Covered {
    let mut explained = Covered::new(index);
    for held in index.replicas.iter().flat_map(|replica| index.held_by(replica)) {
        explained.add(index, held);
    }
    let removing = index.writes.iter().enumerate().filter(|(_, view)| view.may_have_removed(index.end));
    let mut last_blind_delete: Option<(u64, WriteIndex)> = None;
    for (at, view) in removing {
        explained.add(index, at);
        last_blind_delete = last_blind_delete.max(may_read_until(view.entry, view.write).map(|until| (until, at)));
    }
    if let Some((until, delete)) = last_blind_delete {
        let readable = index.writes.iter().take_while(|view| view.entry.invoked <= until).count();
        (0..readable).for_each(|write| explained.add_alone(write, delete));
    }
    explained
}
