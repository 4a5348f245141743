//! `NotSuperseded`, `Resurrected`, `DeleteUndone`: a write removes what it covers.

use std::collections::BTreeSet;

use crate::ancestry::{Ancestry, Covered};
use crate::assertion::Assertion::{DeleteUndone, NotSuperseded, Resurrected};
use crate::history::Entry;
use crate::key_index::{KeyIndex, WriteIndex};
use crate::report::Report;

/// Checks that no read and no final replica shows a write together with a write that covers it. Returns the superseded
/// writes that final replicas hold, so that [`check_final_state`] does not report them again.
pub fn check_shown_together(
    index: &KeyIndex<'_>,
    ancestry: &mut Ancestry,
    report: &mut Report<'_>,
) -> BTreeSet<WriteIndex> {
    for read in &index.reads {
        check_together(index, ancestry, index.shown_by(read), Some(read.entry), report);
    }
    let mut superseded = BTreeSet::new();
    for replica in index.replicas {
        superseded.extend(check_together(index, ancestry, &index.held_by(replica), None, report));
    }
    superseded
}

/// Checks that the final state holds no value that an acknowledged write covers, even if the covering write is gone
/// too. Call this only if the replicas have converged: a replica that lags holds old values, and `ReplicasDiffer`
/// reports that.
pub fn check_final_state(index: &KeyIndex<'_>, reported: &BTreeSet<WriteIndex>, report: &mut Report<'_>) {
    if index.replicas.is_empty() {
        return;
    }
    let covered_by = |deletes: bool| {
        let mut covered = Covered::new(index);
        let causes = (0..index.writes.len()).filter(|at| index.writes[*at].write.change.is_delete() == deletes);
        causes.filter(|at| index.is_durable(*at)).for_each(|at| covered.add_ancestors(index, at));
        covered
    };
    let held: BTreeSet<WriteIndex> = index.replicas.iter().flat_map(|replica| index.held_by(replica)).collect();
    for (assertion, covered) in [(DeleteUndone, covered_by(true)), (Resurrected, covered_by(false))] {
        report.tested(assertion, (0..index.writes.len()).filter(|at| covered.by(*at).is_some()).count());
        for write in held.iter().filter(|write| !reported.contains(write)) {
            let Some(cause) = covered.by(*write) else { continue };
            if index.may_come_back(*write) {
                report.excused(assertion);
                continue;
            }
            let (old, new) = (index.writes[*write].entry, index.writes[cause].entry);
            let what =
                || format!("the final state holds what {} wrote; {} had it in its context", old.number, new.number);
            report.violated(index, assertion, &[old, new], what);
        }
    }
}

/// `seen_by` is the read that showed the writes, or `None` for a final replica. Returns the superseded writes.
fn check_together(
    index: &KeyIndex<'_>,
    ancestry: &mut Ancestry,
    shown: &[WriteIndex],
    seen_by: Option<&Entry>,
    report: &mut Report<'_>,
) -> Vec<WriteIndex> {
    let mut superseded = Vec::new();
    for &old in shown {
        let Some(&new) = shown.iter().find(|new| **new != old && ancestry.covers(index, **new, old)) else { continue };
        if index.may_come_back(old) {
            report.excused(NotSuperseded);
            continue;
        }
        superseded.push(old);
        let (old, new) = (index.writes[old].entry, index.writes[new].entry);
        let culprits: Vec<&Entry> = [old, new].into_iter().chain(seen_by).collect();
        report.violated(index, NotSuperseded, &culprits, || {
            let observer = seen_by.map_or_else(|| "the final state".to_owned(), |read| format!("read {}", read.number));
            format!(
                "{observer} shows what {} wrote beside that of {}, which had it in its context",
                old.number, new.number
            )
        });
    }
    report.tested(NotSuperseded, if shown.len() > 1 { shown.len() } else { 0 });
    superseded
}
