//! Writes and merges of plain and typed keys, with the [log of dropped receipts](crate::receipt_log).

use starling_core::coordinate::Mutation;
use starling_core::datatype::possibly_late_requests;
use starling_core::ids::{Birth, RequestId};
use starling_core::object::{DroppedReceipt, Object};
use starling_core::request::RequestTrace;

use super::{RecordBatch, Slot};
use crate::error::StoreError;

impl RecordBatch<'_> {
    /// Makes a change, and logs each receipt of the record or of the `incoming` object that the record lacks afterwards.
    ///
    /// # Errors
    /// The error of the change.
    pub fn logging_receipts<T>(
        &mut self,
        at: Slot,
        incoming: Option<&Object>,
        change: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let known: Vec<RequestTrace> =
            self.object_with_receipts(at).into_iter().chain(incoming).flat_map(Object::receipts).collect();
        let answer = change(self)?;
        if let Some(after) = self.object_with_receipts(at).filter(|_| !known.is_empty()).cloned() {
            let kept: Vec<RequestTrace> = after.receipts().collect();
            for trace in known.into_iter().filter(|trace| kept.binary_search(trace).is_err()) {
                self.receipts.add(DroppedReceipt { trace, clock: after.clock().clone() });
            }
        }
        Ok(answer)
    }

    /// Whether only the log remembers that this write has been carried out.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn is_late_attempt(&self, at: Slot, write: &Mutation) -> Result<bool, StoreError> {
        let (Some(object), Some(date)) = (self.object_with_receipts(at), write.request.date()) else {
            return Ok(false);
        };
        if Some(date) > object.receipt_horizon() || object.traces_of(write.request).next().is_some() {
            return Ok(false);
        }
        let logged = self.receipts.find(write.request)?;
        Ok(logged.iter().any(|receipt| receipt.is_of(write.request, write.receipt_hash(), object)))
    }

    /// Merges `incoming`, and then supersedes the siblings that the log shows to be attempts of replaced writes.
    ///
    /// # Errors
    /// The error of the merge. Or the log cannot be read, or the record cannot be changed.
    pub fn merging_without_late_attempts(
        &mut self,
        at: Slot,
        incoming: &Object,
        merge: impl FnOnce(&mut Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let has_entries = self.records[at.0].name.bucket().properties().has_entries();
        let typed_before = self.object_with_receipts(at).filter(|_| has_entries).cloned();
        self.logging_receipts(at, Some(incoming), merge)?;
        let Some(after) = self.object_with_receipts(at) else { return Ok(()) };
        let requests: Vec<RequestId> = match &typed_before {
            Some(before) => possibly_late_requests(before, after).into_iter().collect(),
            None => after.possibly_late_siblings().map(|sibling| sibling.request).collect(),
        };
        let mut logged = Vec::new();
        for request in requests {
            logged.extend(self.receipts.find(request)?);
        }
        if logged.is_empty() {
            return Ok(());
        }
        self.write(at, |replica, batch| replica.drop_late_attempts(batch, &logged, Birth(rand::random())))
    }

    /// None for a strict key, which remembers requests without receipts.
    fn object_with_receipts(&self, Slot(at): Slot) -> Option<&Object> {
        let loaded = &self.records[at];
        let replica = loaded.replica.as_ref().ok()?;
        (!loaded.name.bucket().properties().uses_paxos()).then(|| replica.object())
    }
}
