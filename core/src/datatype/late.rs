//! Late attempts of a put of a whole value (R38).
//!
//! A retry applies such a put, so a cut-off replica can hold a second copy of each entry. Readers must not see that copy
//! once the retry's entry has been removed. A key keeps too few traces for a large value, but one receipt stands for
//! them all: the receipt has the timestamp of one attempt, and each entry that this attempt lacks has been removed.

use std::collections::BTreeSet;

use super::entry::EntryHash;
use crate::fault::{self, Fault};
use crate::ids::RequestId;
use crate::object::{Object, Sibling};
use crate::request::RequestTrace;

/// Recognises the entries of a late attempt whose counterparts, from the attempt with the receipt, have been removed.
pub(crate) struct LateEntries {
    receipts: Vec<RequestTrace>,
    /// The entries that remain of the attempts with a receipt.
    remaining: BTreeSet<RequestTrace>,
}

impl LateEntries {
    /// The object's clock must cover the attempts of the `receipts`.
    pub fn new(object: &Object, receipts: impl Iterator<Item = RequestTrace>) -> LateEntries {
        let receipts: Vec<RequestTrace> = receipts.filter(|_| !fault::is_on(Fault::ForgetRetries)).collect();
        let has_receipt = |entry: &&Sibling| {
            receipts.iter().any(|receipt| (receipt.request, receipt.stamp) == (entry.request, entry.stamp))
        };
        let as_addition =
            |entry: &Sibling| RequestTrace { value_hash: EntryHash(entry.value_hash).of_addition(), ..entry.trace() };
        let remaining = object.siblings().iter().filter(has_receipt).map(as_addition).collect();
        LateEntries { receipts, remaining }
    }

    pub fn contains(&self, entry: &Sibling) -> bool {
        self.receipts.iter().any(|receipt| {
            receipt.request == entry.request
                && EntryHash(entry.value_hash).may_be_hidden_by(receipt.value_hash)
                && !self.remaining.contains(&RequestTrace { stamp: receipt.stamp, ..entry.trace() })
        })
    }
}

/// The requests to look up in the log of dropped receipts, after a merge has changed a typed key. A key can have thousands
/// of old entries. So a request is included only if the merge has added one of its entries, or may have removed another
/// of its entries or its receipt.
pub fn possibly_late_requests(before: &Object, after: &Object) -> BTreeSet<RequestId> {
    // A replica that gets its first copy, as in a rebuild, has logged nothing for the key.
    if before.is_unwritten() {
        return BTreeSet::new();
    }
    let horizon = after.receipt_horizon();
    let is_old = |entry: &&Sibling| entry.began_by(horizon);
    let removed = before.siblings().iter().filter(is_old).filter(|entry| !after.has(&entry.dot));
    let changed: BTreeSet<RequestId> =
        removed.map(Sibling::trace).chain(before.receipts()).map(|trace| trace.request).collect();
    let is_affected = |entry: &&Sibling| !before.has(&entry.dot) || changed.contains(&entry.request);
    after.siblings().iter().filter(is_old).filter(is_affected).map(|entry| entry.request).collect()
}
