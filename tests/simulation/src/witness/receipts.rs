//! Checks that a key remembers each retried write after that write is superseded (R38).

use std::collections::BTreeMap;

use starling_core::clock::Clock;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::request::{MAX_RECEIPTS, RECEIPT_AGE, RequestTrace};

/// Each receipt, with the clock of the first object that had it.
#[derive(Default)]
pub struct Retries(BTreeMap<ObjectKey, BTreeMap<RequestTrace, Clock>>);

impl Retries {
    pub fn contains(&self, key: &ObjectKey, attempt: &RequestTrace) -> bool {
        self.0.get(key).is_some_and(|receipts| receipts.contains_key(attempt))
    }

    /// Whether the request has had a receipt, which the object lacks.
    pub fn is_dropped(&self, key: &ObjectKey, request: RequestId, object: &Object) -> bool {
        let mut receipts = self.0.get(key).into_iter().flat_map(BTreeMap::keys);
        receipts.any(|receipt| receipt.request == request && object.receipts().all(|kept| kept != *receipt))
    }

    /// Returns a retry that the object has forgotten.
    pub fn forgotten_by(&mut self, key: &ObjectKey, object: &Object) -> Option<RequestId> {
        let receipts = self.0.entry(key.clone()).or_default();
        for receipt in object.receipts() {
            receipts.entry(receipt).or_insert_with(|| object.clock().clone());
        }
        let newest = object.greatest_stamp().filter(|_| receipts.len() <= MAX_RECEIPTS)?;
        receipts.iter().find_map(|(receipt, since)| {
            let must_remember = object.clock().covers_all(since) && newest.ahead_of(receipt.stamp) <= RECEIPT_AGE;
            (must_remember && object.traces_of(receipt.request).all(|trace| trace != *receipt))
                .then_some(receipt.request)
        })
    }
}
