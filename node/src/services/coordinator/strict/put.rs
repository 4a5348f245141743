//! Translates a client's put into a strict write, and the outcome into the reply.

use std::sync::Arc;
use std::time::Instant;

use starling_core::condition::{Condition, ConditionNotMet};
use starling_core::coordinate::WriteRefused;
use starling_core::datatype::is_ttl_applied;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::strict::{
    Applied, Attempt, Change, ClaimRefused, MAX_VERSIONS, Outcome, Precondition, Register, Version, Write, retry_window,
};
use starling_proto::data::{Effect, Expiry, PutReply, PutReplyOptions, PutRequest, RequestError, Ttl};
use starling_proto::strict::{
    Command, Decided, Decision, LOCK_HELD, LOCK_LOST, NOT_A_NUMBER, OUT_OF_BOUNDS, REQUEST_FORGOTTEN, REQUEST_MISDATED,
};

use super::{Absence, key_busy, majority, tally, unexpected_decision};
use crate::services::coordinator::put::PresentExpiry;
use crate::services::coordinator::response::{context_of, seen_by_writer};
use crate::services::coordinator::restores::applied_before_restore;
use crate::services::coordinator::table_items::no_such_table;
use crate::services::coordinator::{Coordinator, Request, invalid};

/// A value and its receipts have to fit into one message between nodes, whatever `max_value_size` allows.
const MAX_VALUE_BYTES: usize = 16 << 20;

impl Coordinator {
    /// Carries out a validated put. In a table, its key is an item key.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) async fn strict_put(
        self: &Arc<Self>,
        request: Request,
        put: PutRequest,
    ) -> Result<PutReply, RequestError> {
        let began = Instant::now();
        let mapping = self.key_mapping(&request, put.key.bucket()).await?;
        mapping.table().map_or(Ok(()), |table| self.check_write_is_for(table, began))?;
        let (put, write) = self.strict_write(&request, mapping.check_put(put)?)?;
        let stored = mapping.stored_key(&put.key)?;
        let quorum = majority(&request.ring, &stored);
        let command = Command::Write(Box::new(write));
        let Decided { decision, replicas } = self.run_command(&request, stored.clone(), command).await?;
        // The write may have been applied, so a failed read of the catalog must not say that nothing was done.
        let unknown = |_: RequestError| RequestError::WriteOutcomeUnknown {
            quorum,
            acknowledged: tally(&[]),
            replicas: Vec::new(),
        };
        if !mapping.is_current(self, &request).await.map_err(unknown)? {
            return Err(no_such_table(put.key.bucket()));
        }
        let Decision::Write(Applied { outcome, repeated, until }) = decision else {
            return Err(unexpected_decision());
        };
        let (version, number) = self.result_of(outcome, &put)?;
        if repeated && !put.options.first_attempt {
            Box::pin(self.check_no_restore_since(&request, &stored, put.request_id)).await?;
        }
        let asks_for_ttl = put.options.operation.is_some() && matches!(put.ttl, Ttl::For(_) | Ttl::Never);
        let ttl_ignored = asks_for_ttl && !is_ttl_applied(put.value.until(), until, repeated);
        Ok(PutReply {
            siblings: usize::from(version != Version::ABSENT),
            context: Some(self.signer.sign(&put.key, context_of(&request.ring, &put.key, version.context()))),
            // The receipt of a first attempt comes from an earlier round of the same attempt.
            repeated: repeated && !put.options.first_attempt,
            expiry: if repeated { Expiry::Unknown } else { until.map_or(Expiry::Never, Expiry::At) },
            quorum,
            acknowledged: tally(&replicas),
            replicas,
            options: PutReplyOptions { number, ttl_ignored, ..PutReplyOptions::default() },
        })
    }

    /// Translates a validated put. Also returns the put, which now has its expiry time.
    pub(crate) fn strict_write(
        &self,
        request: &Request,
        mut put: PutRequest,
    ) -> Result<(PutRequest, Write), RequestError> {
        if put.ttl == Ttl::Keep {
            put = self.keep_expiry(put, PresentExpiry::NoValue)?;
        }
        let of_bucket =
            self.cluster.store.bucket_settings(&put.key).max_object_size.filter(|_| !put.options.exceeds_limits);
        let (bytes, limit) = (put.value.size(), of_bucket.unwrap_or(usize::MAX).min(MAX_VALUE_BYTES));
        if bytes > limit {
            return Err(invalid(format!("the value has {bytes} bytes, over this strict bucket's limit of {limit}")));
        }
        let (date, attempt) = match put.request_id.date() {
            Some(date) => (date, if put.options.first_attempt { Attempt::First } else { Attempt::Retry }),
            None => (self.cluster.expiry_time().now, Attempt::First),
        };
        let (precondition, change) = (precondition(request, &put)?, change(&put)?);
        let write = Write { request: put.request_id, date, attempt, precondition, change };
        Ok((put, write))
    }

    /// Fails for the repetition of a write that a restore may have undone.
    async fn check_no_restore_since(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
        id: RequestId,
    ) -> Result<(), RequestError> {
        let Some(restored) = self.cluster.store.settings().restored_at(key.bucket()) else { return Ok(()) };
        let mut date = id.date();
        if date.is_none() {
            let read = self.read_chosen(request, key, Absence::Unfenced).await;
            date = read.ok().and_then(|(object, _)| Register::date_of_receipt(&object, id));
        }
        let earliest = self.cluster.expiry_time().now.before(retry_window(self.cluster.config.reap_after));
        if date.unwrap_or(earliest) > restored {
            return Ok(());
        }
        Err(applied_before_restore())
    }

    fn result_of(&self, outcome: Outcome, put: &PutRequest) -> Result<(Version, Option<i64>), RequestError> {
        let refused = |kind, message: &str| RequestError::other(kind, Effect::NothingDone, message.to_owned());
        Err(match outcome {
            Outcome::Done { version, number } => return Ok((version, number)),
            Outcome::ConditionNotMet => RequestError::ConditionNotMet(ConditionNotMet {
                condition: put.condition.unwrap_or(Condition::Unchanged),
            }),
            Outcome::OutOfBounds => refused(OUT_OF_BOUNDS, "the sum would be out of bounds"),
            Outcome::NotANumber => refused(NOT_A_NUMBER, "the key's value is not a decimal integer of 64 bits"),
            Outcome::LockHeld => refused(LOCK_HELD, "the lock is held"),
            Outcome::LockLost => refused(LOCK_LOST, "this token does not hold the lock"),
            Outcome::Blocked => key_busy(),
            // Only a program can be inapplicable, so a receipt with that outcome belongs to another write.
            Outcome::Reused | Outcome::Inapplicable => self.claim_error(ClaimRefused::Reused, put.request_id),
            Outcome::Misdated => self.claim_error(ClaimRefused::Misdated, put.request_id),
            Outcome::Forgotten => self.claim_error(ClaimRefused::Forgotten, put.request_id),
        })
    }

    pub(crate) fn claim_error(&self, refused: ClaimRefused, request: RequestId) -> RequestError {
        let window = retry_window(self.cluster.config.reap_after).as_secs();
        match refused {
            ClaimRefused::Reused => invalid(WriteRefused::RequestReused(request)),
            ClaimRefused::Misdated => RequestError::other(
                REQUEST_MISDATED,
                Effect::NothingDone,
                format!(
                    "the date in the request id is too far from the cluster's time (the limit is {window} s, and \
                     less for a key that is written often): check the client's clock"
                ),
            ),
            ClaimRefused::Forgotten => RequestError::other(
                REQUEST_FORGOTTEN,
                Effect::OutcomeUnknown,
                "the key does not remember whether an earlier attempt of this write was applied: read the key"
                    .to_owned(),
            ),
        }
    }
}

fn precondition(request: &Request, put: &PutRequest) -> Result<Precondition, RequestError> {
    let mut precondition = put.options.precondition.as_deref().cloned().unwrap_or_default();
    if precondition.versions() > MAX_VERSIONS {
        return Err(invalid(format!("the condition names more than {MAX_VERSIONS} versions")));
    }
    match put.effective_condition() {
        Some(Condition::Absent) => precondition.require(Version::ABSENT),
        Some(Condition::Unchanged) => precondition.require(Version::seen_in(&seen_by_writer(&request.ring, put)?)),
        None => {}
    }
    Ok(precondition)
}

fn change(put: &PutRequest) -> Result<Change, RequestError> {
    let change = match put.options.operation.as_deref() {
        _ if put.options.update.is_some() => return Err(invalid("a strict bucket has no counters, sets or maps")),
        Some(operation) => Change::Apply { operation: operation.clone(), until: put.value.until() },
        None if put.ttl == Ttl::Keep => Change::SetKeepingExpiry(put.value.clone()),
        None => Change::Set(put.value.clone()),
    };
    change.check(put.key.bucket().bucket_type()).map(|()| change).map_err(invalid)
}
