//! `ValueNobodyWrote`, `FailedWriteVisible`, `ExpiredShown` and `ShownTwice`: checks of single values in reads and final
//! replicas.

use std::collections::BTreeSet;

use crate::assertion::Assertion::{ExpiredShown, FailedWriteVisible, ShownTwice, ValueNobodyWrote};
use crate::history::{Entry, Expiry};
use crate::key_index::KeyIndex;
use crate::operation::{ValueId, Write};
use crate::report::Report;

pub fn check(index: &KeyIndex<'_>, report: &mut Report<'_>) {
    let could_be_visible = |write: &Write| write.is_failed() && write.change.value().is_some();
    report.tested(FailedWriteVisible, index.writes.iter().filter(|view| could_be_visible(view.write)).count());
    let mut reported = BTreeSet::new();
    for read in &index.reads {
        check_values(index, &read.found.values, Some(read.entry), &mut reported, report);
        check_once(index, &read.found.values, Some(read.entry), report);
    }
    for replica in index.replicas {
        let values = replica.holds.iter().flat_map(|copy| copy.values.iter().copied());
        let values: Vec<ValueId> = values.collect();
        check_values(index, &values, None, &mut reported, report);
        check_once(index, &values, None, report);
    }
}

/// `seen_by` is the read that showed the values, or `None` for a final replica. `reported` holds the failed writes that
/// were already reported, so that each is reported only once.
fn check_values(
    index: &KeyIndex<'_>,
    values: &[ValueId],
    seen_by: Option<&Entry>,
    reported: &mut BTreeSet<ValueId>,
    report: &mut Report<'_>,
) {
    report.tested(ValueNobodyWrote, values.len());
    for value in values {
        let writer = index.writer_of(*value).map(|writer| &index.writes[writer]);
        let Some(writer) = writer else {
            let value = report.value_name(*value);
            let what = || format!("{} shows {value}, which nobody wrote to this key", observer(seen_by));
            report.violated(index, ValueNobodyWrote, seen_by.as_slice(), what);
            continue;
        };
        let culprits: Vec<&Entry> = [writer.entry].into_iter().chain(seen_by).collect();
        if seen_by.is_some_and(|read| read.ended < writer.entry.invoked) {
            let value = report.value_name(*value);
            let what =
                || format!("{} shows {value} before {} began to write it", observer(seen_by), writer.entry.number);
            report.violated(index, ValueNobodyWrote, &culprits, what);
        }
        if let Some(Expiry { latest, .. }) = writer.expiry {
            report.tested(ExpiredShown, 1);
            if seen_by.map_or(index.end.at, |read| read.invoked) > latest {
                let value = report.value_name(*value);
                let what =
                    || format!("{} shows {value}, which had expired for everybody by {latest}", observer(seen_by));
                report.violated(index, ExpiredShown, &culprits, what);
            }
        }
        if writer.write.is_failed() && reported.insert(*value) {
            let value = report.value_name(*value);
            let what =
                || format!("{} shows {value}, but write {} was not done", observer(seen_by), writer.entry.number);
            report.violated(index, FailedWriteVisible, &culprits, what);
        }
    }
}

/// Checks that no value is shown twice. A write that two coordinators applied has two dots, but reads must still show
/// it once.
fn check_once(index: &KeyIndex<'_>, values: &[ValueId], seen_by: Option<&Entry>, report: &mut Report<'_>) {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    for same in sorted.chunk_by(|value, next| value == next) {
        let value = same[0];
        let writer = index.writer_of(value).map(|writer| &index.writes[writer]);
        // An increment is recorded with one attempt, however often it was sent.
        let may_be_repeated =
            index.key.bucket().properties().has_entries() || writer.is_some_and(|writer| writer.write.attempts > 1);
        report.tested(ShownTwice, usize::from(may_be_repeated || same.len() > 1));
        if same.len() > 1 {
            let culprits: Vec<&Entry> = writer.map(|writer| writer.entry).into_iter().chain(seen_by).collect();
            let value = report.value_name(value);
            let what = || format!("{} shows {value} {} times", observer(seen_by), same.len());
            report.violated(index, ShownTwice, &culprits, what);
        }
    }
}

fn observer(seen_by: Option<&Entry>) -> String {
    seen_by.map_or_else(|| "the final state".to_owned(), |read| format!("read {}", read.number))
}
