//! Prepares the coordinator of a write for a retry. [`starling_core::request`] has the rules by which the key judges it.

use std::sync::Arc;

use starling_core::coordinate::WriteRefused;
use starling_core::datatype::UpdateAttempt;
use starling_core::fault::{self, Fault};
use starling_core::quorum::Level;
use starling_core::request::MAX_DATE_AHEAD;
use starling_core::wall::WallTime;
use starling_proto::data::{Effect, GetRequest, PutRequest, RequestError};
use starling_proto::strict::REQUEST_FORGOTTEN;

use crate::services::coordinator::get::ReadFor;
use crate::services::coordinator::{Coordinator, Request};

impl Coordinator {
    /// [`Mutation::remembered_since`](starling_core::coordinate::Mutation::remembered_since) for this attempt.
    pub(crate) fn remembered_since(&self, put: &PutRequest, now: WallTime) -> Option<WallTime> {
        let is_judged = put.is_marked() && put.request_id.date().is_some() && self.cluster.has_primary_quorums();
        is_judged.then(|| now.before(self.cluster.config.reap_after))
    }

    /// Marks a first attempt as a retry if it has waited for this node during a stall. Its client has probably retried it
    /// elsewhere, and this node has missed the receipt.
    pub(super) fn mark_if_delayed(
        &self,
        request: &Request,
        mut put: PutRequest,
        stall_ended: Option<WallTime>,
    ) -> PutRequest {
        let Some(stall_ended) = stall_ended else { return put };
        if put.request_id.date().is_some_and(|date| date < stall_ended) && !fault::is_on(Fault::TrustDelayedAttempt) {
            // A retry has to read a majority. A write with a lower quorum stays unmarked, or it would need a majority
            // after every stall.
            let copies = request.ring.read().replicas_of(put.key.bucket());
            if self.write_quorum(request, &put).is_ok_and(|quorum| quorum.has_majority_of(copies)) {
                mark_as_retry(&mut put);
            }
        }
        put
    }

    /// Refuses the retry of a plain write whose id is dated far ahead. Once the key had dropped its receipt, a late
    /// first attempt would look like a new write (R38).
    pub(super) fn check_date_of_retry(&self, put: &PutRequest, now: WallTime) -> Result<(), RequestError> {
        let is_judged = self.remembered_since(put, now).is_some() && put.key.bucket().properties().has_siblings();
        if !is_judged || put.request_id.date() <= Some(now.after(MAX_DATE_AHEAD)) {
            return Ok(());
        }
        let message = format!(
            "the request id is dated over {} minutes ahead of the cluster's time, so the write was not repeated: correct \
             the client's clock, and read the key",
            MAX_DATE_AHEAD.as_secs() / 60
        );
        Err(RequestError::other(REQUEST_FORGOTTEN, Effect::OutcomeUnknown, message))
    }

    /// Whether the write could take effect twice if this node's copy lacks an earlier attempt. A plain write with an undated
    /// id needs no read, because its receipt hides all attempts but one.
    pub(super) fn must_look_for_attempts(&self, put: &PutRequest) -> bool {
        let is_judged = put.is_marked() && (put.request_id.date().is_some() || put.condition.is_some());
        let may_repeat_update = put.options.keeps_receipt && put.options.update.is_some();
        (is_judged || may_repeat_update) && !put.options.receipt_only && self.cluster.has_primary_quorums()
    }

    /// Merges the copies of a majority into this node's copy, which then knows of every acknowledged write that has replaced
    /// an earlier attempt (R66). A sloppy write must work without a majority, so it is judged on this node's copy alone.
    pub(super) async fn look_for_attempts(
        self: &Arc<Self>,
        request: &Request,
        put: &PutRequest,
    ) -> Result<(), RequestError> {
        if self.is_sloppy(request, put)? || fault::is_on(Fault::JudgeRetryOnOwnCopy) {
            return Ok(());
        }
        let get = GetRequest { r: Level::Quorum, pr: Level::Quorum, ..GetRequest::new(put.key.clone()) };
        let found = Arc::clone(self).read_as(ReadFor::Write, request.clone(), get).await?.answer.object;
        let own = self.own_copy(request, &put.key).await?;
        if own.clock().covers_all(found.clock()) {
            return Ok(());
        }
        self.catch_up(request, put.key.clone(), found).await
    }

    /// Whether this removal or delete of a typed key may only confirm an earlier attempt (R20). Without a context, each
    /// attempt reads a context of its own. So if this retry were acknowledged, a delayed first attempt could remove
    /// later additions.
    pub(crate) fn only_confirms_removal(&self, request: &Request, put: &PutRequest) -> Result<bool, RequestError> {
        let reads_context = put.key.bucket().properties().has_entries() && put.context.is_none();
        // An explicit confirmation has an error of its own.
        let may_apply = put.options.update != Some(UpdateAttempt::Confirm);
        let is_retry = self.remembered_since(put, self.cluster.expiry_time().now).is_some();
        Ok(reads_context && may_apply && is_retry && !self.prefers_availability(request, put)?)
    }

    /// Whether the user has asked that the write succeeds while the node with its first attempt is out of reach.
    pub(super) fn prefers_availability(&self, request: &Request, put: &PutRequest) -> Result<bool, RequestError> {
        Ok(put.options.is_failover || self.is_sloppy(request, put)?)
    }

    /// Whether fallbacks count for the write, and it needs no majority of the primaries.
    fn is_sloppy(&self, request: &Request, put: &PutRequest) -> Result<bool, RequestError> {
        let quorum = self.write_quorum(request, put)?;
        Ok(quorum.is_sloppy() && !quorum.has_majority_of(request.ring.read().replicas_of(put.key.bucket())))
    }
}

/// Conditional writes and updates of typed keys stay unmarked, because they are not retried while their first primary
/// is silent. Strict keys have their own memory of requests.
pub(super) fn mark_as_retry(put: &mut PutRequest) {
    let bucket = put.key.bucket().properties();
    if put.condition.is_none() && !bucket.has_entries() && !bucket.uses_paxos() {
        put.options.first_attempt = false;
    }
}

pub(super) fn forgotten() -> RequestError {
    RequestError::other(REQUEST_FORGOTTEN, Effect::OutcomeUnknown, WriteRefused::Forgotten.to_string())
}
