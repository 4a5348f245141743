//! Merges the attempts of a write into one operation: all attempts with the same request id are one write.

use std::collections::BTreeMap;

use starling_checker::{Operation, OperationKind, ValueId, Write, WriteOutcome};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;

use crate::recorder::Attempt;

/// Returns the operations in the order in which they ended.
pub(crate) fn merge_attempts(attempts: &[Attempt]) -> Vec<Operation> {
    // The value is part of the identity, because a test may reuse a request id for another value.
    let mut writes: BTreeMap<(ObjectKey, RequestId, Option<ValueId>), (Operation, Write)> = BTreeMap::new();
    let mut operations = Vec::new();
    for Attempt { request, operation } in attempts {
        match (&operation.kind, request) {
            (OperationKind::Write(write), Some(request)) => {
                let identity = (operation.key.clone(), *request, write.change.value());
                let attempt = (operation.clone(), write.clone());
                let merged = match writes.remove(&identity) {
                    Some(earlier) => merge(earlier, attempt),
                    None => attempt,
                };
                writes.insert(identity, merged);
            }
            (OperationKind::Write(_) | OperationKind::Read(_), _) => operations.push(operation.clone()),
        }
    }
    let with_write = |(operation, write)| Operation { kind: OperationKind::Write(write), ..operation };
    operations.extend(writes.into_values().map(with_write));
    operations.sort_by_key(|operation| operation.ended);
    operations
}

fn merge((first, earlier): (Operation, Write), (last, later): (Operation, Write)) -> (Operation, Write) {
    let (change, attempts) = (earlier.change, earlier.attempts.saturating_add(later.attempts));
    let applies_once = earlier.applies_once && later.applies_once;
    let decisive = if decides(&later.outcome, &earlier.outcome) { later } else { earlier };
    let operation = Operation { invoked: first.invoked.min(last.invoked), ended: first.ended.max(last.ended), ..first };
    (operation, Write { change, attempts, applies_once, ..decisive })
}

/// Whether the later attempt's outcome becomes the outcome of the whole write. One acknowledged attempt makes the write
/// acknowledged. A failed attempt does not override an earlier attempt that may have been applied.
fn decides(later: &WriteOutcome, earlier: &WriteOutcome) -> bool {
    match later {
        WriteOutcome::Acknowledged(_) => true,
        WriteOutcome::Unknown => !matches!(earlier, WriteOutcome::Acknowledged(_)),
        WriteOutcome::Failed => matches!(earlier, WriteOutcome::Failed),
    }
}

#[cfg(test)]
mod tests {
    use starling_checker::{Acknowledgement, Change, RequestedQuorum, Session};

    use super::*;

    fn attempt(invoked: u64, attempts: u32, outcome: WriteOutcome) -> Attempt {
        let quorum = RequestedQuorum { replicas: 2, primaries: 0, copies: 3 };
        let change = Change::Put { value: ValueId(1), context: None };
        let kind = OperationKind::Write(Write {
            change,
            quorum,
            attempts,
            settled_by: None,
            strict_read: None,
            is_conditional: false,
            applies_once: false,
            outcome,
        });
        let key = ObjectKey::new("carts".parse().unwrap(), "alice").unwrap();
        let operation = Operation { session: Session(1), key, invoked, ended: invoked + 10, kind };
        Attempt { request: Some(RequestId(1)), operation }
    }

    #[test]
    fn a_write_is_acknowledged_if_one_attempt_was_and_counts_all_attempts() {
        let acknowledged = WriteOutcome::Acknowledged(Acknowledgement::default());
        let (failed, unknown) = (WriteOutcome::Failed, WriteOutcome::Unknown);
        let attempts = [attempt(0, 0, failed), attempt(20, 1, acknowledged.clone()), attempt(40, u32::MAX, unknown)];
        let operations = merge_attempts(&attempts);
        let [Operation { invoked: 0, ended: 50, kind: OperationKind::Write(write), .. }] = &operations[..] else {
            panic!("{operations:?}");
        };
        assert_eq!((&write.outcome, write.attempts), (&acknowledged, u32::MAX));
    }

    #[test]
    fn a_failed_attempt_after_an_unknown_one_leaves_the_write_unknown() {
        let attempts = [attempt(0, 1, WriteOutcome::Unknown), attempt(20, 0, WriteOutcome::Failed)];
        let operations = merge_attempts(&attempts);
        assert!(matches!(
            &operations[0].kind,
            OperationKind::Write(Write { outcome: WriteOutcome::Unknown, attempts: 1, .. })
        ));
    }
}
