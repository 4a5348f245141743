//! `ConditionMetTwice`: of the puts that are conditional on one state of a key, a majority acknowledges at most one.
//!
//! So the acknowledged conditional puts of a key form a chain, in which each put covers the one before it. A client can have
//! seen only a put that had begun, so the chain is in order of invocation. A removal may break the chain: a put can then
//! find the key empty.

use std::collections::BTreeMap;

use crate::ancestry::Ancestry;
use crate::assertion::Assertion::ConditionMetTwice;
use crate::checks::deletes::PossiblyDeleted;
use crate::key_index::{IndexedWrite, KeyIndex, Strictness, WriteIndex};
use crate::report::Report;

pub fn check(index: &KeyIndex<'_>, ancestry: &mut Ancestry, report: &mut Report<'_>) {
    let winners = winners(index);
    if winners.len() < 2 {
        return;
    }
    let deleted = PossiblyDeleted::new(index);
    let may_be_gone = |write: WriteIndex, before: WriteIndex| {
        deleted.from(index, write).is_some_and(|from| from <= index.writes[before].entry.ended)
    };
    for &[earlier, later] in winners.array_windows() {
        report.tested(ConditionMetTwice, 1);
        if !(ancestry.covers(index, later, earlier) || may_be_gone(earlier, later) || may_be_gone(later, earlier)) {
            report_rivals(index, earlier, later, report);
        }
    }
}

/// Contexts do not tell which values of a last-write-wins key are gone. So only puts with the same context are compared, and
/// only until the key may have been removed.
pub fn check_last_write_wins(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    let removed = index.writes.iter().filter_map(IndexedWrite::removes_from).min();
    let is_before_removal = |write: &WriteIndex| removed.is_none_or(|from| index.writes[*write].entry.ended < from);
    let mut by_context = BTreeMap::new();
    for write in winners(index).into_iter().filter(is_before_removal) {
        report.tested(ConditionMetTwice, 1);
        if let Some(rival) = by_context.insert(index.context_of(write), write) {
            report_rivals(index, rival, write, report);
        }
    }
}

/// The conditional puts that a majority of the primaries has acknowledged, and has not lost with its disks.
fn winners(index: &KeyIndex<'_>) -> Vec<WriteIndex> {
    let is_winner = |at: &WriteIndex| {
        let write = index.writes[*at].write;
        write.is_conditional
            && !write.change.is_delete()
            && write.quorum.has_majority()
            && index.is_strictly_durable(*at, Strictness::of_majority(write.quorum.copies))
    };
    (0..index.writes.len()).filter(is_winner).collect()
}

fn report_rivals(index: &KeyIndex<'_>, earlier: WriteIndex, later: WriteIndex, report: &mut Report<'_>) {
    let earlier = index.writes[earlier].entry;
    let later = index.writes[later].entry;
    report.violated(index, ConditionMetTwice, &[earlier, later], || {
        let (earlier, later) = (earlier.number, later.number);
        format!("the conditional writes {earlier} and {later} were both acknowledged, and neither had seen the other")
    });
}
