//! Last-write-wins buckets: `SeveralWinners`, and weaker forms of `AcknowledgedWriteLost` and `StaleRead`.
//!
//! A write covers everything that its coordinator held, so contexts do not tell which writes may be gone. Two promises
//! remain: a key has at most one value, and it has a value if it was written and nothing was deleted or has expired.
//!
//! The check does not assert that a later write wins. Timestamps come from wall clocks, and a coordinator that does not hold
//! the earlier write may have a clock that is behind.

use crate::assertion::Assertion::{AcknowledgedWriteLost, SeveralWinners, StaleRead};
use crate::checks::Scope;
use crate::checks::completions::Completions;
use crate::history::Entry;
use crate::key_index::{IndexedWrite, KeyIndex, WriteIndex};
use crate::report::Report;

pub fn check(index: &KeyIndex<'_>, scope: Scope, report: &mut Report<'_>) {
    check_single_value(index, report);
    check_some_value(index, scope, report);
}

/// Checks that a key which was written has a value. This holds in both sibling modes.
pub fn check_some_value(index: &KeyIndex<'_>, scope: Scope, report: &mut Report<'_>) {
    check_reads(index, report);
    if scope == Scope::ReadsAndFinalState {
        check_final_state(index, report);
    }
}

fn check_single_value(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    let replicas = index.replicas.iter().filter_map(|replica| replica.holds.as_ref());
    let by_replicas = replicas.map(|copy| (copy.values.len(), None));
    let by_reads = index.reads.iter().map(|read| (read.found.values.len(), Some(read.entry)));
    for (values, seen_by) in by_reads.chain(by_replicas) {
        report.tested(SeveralWinners, 1);
        if values > 1 {
            report.violated(index, SeveralWinners, seen_by.as_slice(), || format!("{values} values are shown at once"));
        }
    }
}

/// Checks that a strict read after a put shows a value, unless the value may have been deleted or have expired.
fn check_reads(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    let first_removal = index.writes.iter().filter_map(IndexedWrite::removes_from).min();
    for strictness in index.strictnesses() {
        let strict = |at: &WriteIndex| is_put(&index.writes[*at]) && index.is_strictly_durable(*at, strictness);
        let puts = (0..index.writes.len()).filter(strict).map(|at| (index.writes[at].entry, ()));
        let mut completions = Completions::new(puts.collect());
        let mut last: Option<&Entry> = None;
        for read in index.reads_of(strictness) {
            last = completions.newly_ended_before(read.entry).last().map(|(entry, ())| entry).or(last);
            let before = completions.ended_at_invocation(read.entry).last().map(|(entry, ())| entry).or(last);
            let Some(put) = before.filter(|_| first_removal.is_none_or(|from| read.entry.ended < from)) else {
                continue;
            };
            report.tested(StaleRead, 1);
            if read.found.values.is_empty() {
                let (number, put_number) = (read.entry.number, put.number);
                let what =
                    || format!("read {number} shows nothing, though {put_number} was written and nothing deleted");
                report.violated(index, StaleRead, &[put, read.entry], what);
            }
        }
    }
}

fn check_final_state(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    let acknowledged = |at: &WriteIndex| is_put(&index.writes[*at]) && index.writes[*at].write.is_acknowledged();
    let Some(last) = (0..index.writes.len()).rfind(acknowledged) else { return };
    report.tested(AcknowledgedWriteLost, 1);
    let holds_any = index.replicas.iter().any(|replica| !index.held_by(replica).is_empty());
    if holds_any || index.writes.iter().any(|view| view.may_have_removed(index.end)) {
        return;
    }
    // Excuse the key if any write was lost with its disks, because that write may have been the winner.
    let is_lost_with_disks = |at: WriteIndex| index.is_lost_with_disks(at, index.writes[at].write.quorum.replicas);
    if (0..index.writes.len()).any(is_lost_with_disks) {
        return report.excused(AcknowledgedWriteLost);
    }
    let culprit = index.writes[last].entry;
    report.violated(index, AcknowledgedWriteLost, &[culprit], || {
        format!("nothing is left, though {} was acknowledged", culprit.number)
    });
}

fn is_put(view: &IndexedWrite<'_>) -> bool {
    !view.write.change.is_delete()
}
