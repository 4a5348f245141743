//! Checks that a key remembers each retried write after that write is superseded (R38).

use std::collections::BTreeMap;

use starling_core::clock::Dot;
use starling_core::hlc::Hlc;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::request::{MAX_RECEIPTS, RECEIPT_AGE};

/// The siblings that have got a receipt.
#[derive(Default)]
pub struct Retries(BTreeMap<ObjectKey, BTreeMap<Dot, Option<(RequestId, Hlc)>>>);

impl Retries {
    /// Returns a retry that the object has superseded and forgotten.
    pub fn forgotten_by(&mut self, key: &ObjectKey, object: &Object) -> Option<Dot> {
        let dots = self.0.entry(key.clone()).or_default();
        for sibling in object.siblings() {
            // The witness first sees a sibling in the object of its coordinator.
            dots.entry(sibling.dot)
                .or_insert_with(|| object.has_receipt_of(sibling).then_some((sibling.request, sibling.stamp)));
        }
        let mut retries = dots.iter().filter_map(|(dot, retry)| Some((*dot, (*retry)?)));
        let newest = object.greatest_stamp().filter(|_| retries.clone().count() <= MAX_RECEIPTS)?;
        retries.find_map(|(dot, (request, stamp))| {
            let is_superseded = object.clock().covers(&dot) && !object.has(&dot);
            let live = object.siblings().iter().filter(|sibling| sibling.request == request).count();
            let is_forgotten = object.traces_of(request).count() <= live;
            (is_superseded && is_forgotten && newest.ahead_of(stamp) <= RECEIPT_AGE).then_some(dot)
        })
    }
}
