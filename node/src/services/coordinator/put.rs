//! The steps of a client's put or delete, in their order. HTTP and the native protocol both call [`Coordinator::put`].
//!
//! 1. **Validate** (`validate.rs`): check the limits and the context, and turn the TTL into an expiry time.
//! 2. **Read before the write** (here), if the write depends on what the key holds.
//! 3. **Route** (`route.rs`): choose the coordinator. If that is another node, forward the put to it.
//! 4. **Coordinate** (`coordinate.rs`): plan the write, and wait for its outcome. A retry reads a majority first (`retry.rs`).
//! 5. **Replicate** (`replicate.rs`): apply the write to this node's copy, and send the result to the other replicas.
//! 6. **Wait for other regions** (`regions.rs`), if the write asks for that.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::condition::Condition;
use starling_core::coordinate::is_forgotten;
use starling_core::expiry::ExpiryTime;
use starling_core::fault::{self, Fault};
use starling_core::kind::ValueKind;
use starling_core::object::{Object, Sibling};
use starling_core::report::Refusal;
use starling_core::wall::WallTime;
use starling_proto::data::{Expiry, GetRequest, PutReply, PutRequest, RequestError, Ttl};

use crate::services::coordinator::get::{Found, ReadFor};
use crate::services::coordinator::regions::RegionWait;
use crate::services::coordinator::response::{context_of, seen_by_writer};
use crate::services::coordinator::retry::{forgotten, mark_as_retry};
use crate::services::coordinator::route::{Origin, Route};
use crate::services::coordinator::typed::{is_ttl_ignored, removes, with_own_context};
use crate::services::coordinator::{Coordinator, Request};

/// When the present value of a key expires. [`Ttl::Keep`] gives this time to the new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PresentExpiry {
    NoValue,
    Never,
    At(WallTime),
}

impl PresentExpiry {
    /// The expiry of the sibling that lives longest.
    pub fn of(live: &[&Sibling]) -> PresentExpiry {
        match live.iter().map(|sibling| sibling.value.until()).max_by_key(|until| (until.is_none(), *until)) {
            None => PresentExpiry::NoValue,
            Some(None) => PresentExpiry::Never,
            Some(Some(until)) => PresentExpiry::At(until),
        }
    }

    /// The expiry with the extensions of a typed key.
    pub fn extended_in(self, object: &Object) -> PresentExpiry {
        match self {
            PresentExpiry::At(until) => PresentExpiry::At(object.effective_expiry(until)),
            PresentExpiry::NoValue | PresentExpiry::Never => self,
        }
    }
}

impl From<PresentExpiry> for Expiry {
    fn from(present: PresentExpiry) -> Expiry {
        match present {
            PresentExpiry::NoValue | PresentExpiry::Never => Expiry::Never,
            PresentExpiry::At(until) => Expiry::At(until),
        }
    }
}

impl Coordinator {
    /// Carries out a client's put or delete. A caller that has already read the key passes `present`, so that [`Ttl::Keep`]
    /// refers to the values that the caller has seen.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn put(
        self: Arc<Self>,
        mut request: Request,
        put: PutRequest,
        present: Option<PresentExpiry>,
    ) -> Result<PutReply, RequestError> {
        self.learn_settings(&mut request, || put.value.size()).await;
        let put = self.validate(put)?;
        let (began, deadline, bytes) = (Instant::now(), request.deadline, put.value.size());
        let wait = RegionWait::of(&put);
        let written = self.put_validated(request, put, present).await;
        self.writes.note(began.elapsed());
        match wait {
            Some(wait) => self.await_regions(wait, written?, bytes, deadline).boxed().await,
            None => written,
        }
    }

    /// Carries out a put that another node has validated and forwarded. Only a primary accepts it, so that no write is forwarded
    /// twice. The primary must have all data of the partition, because newer writes that it lacks would win over this one
    /// (R6, R8).
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn put_forwarded(
        self: Arc<Self>,
        mut request: Request,
        put: PutRequest,
    ) -> Result<PutReply, RequestError> {
        self.check_forwarded(&request, &put)?;
        self.learn_settings(&mut request, || put.value.size()).await;
        let put = self.mark_if_delayed(&request, put, self.cluster.end_of_recent_stall());
        self.route(&mut self.begin_route(Origin::Peer, request, put)?, None).await
    }

    pub(super) async fn put_validated(
        self: &Arc<Self>,
        request: Request,
        put: PutRequest,
        present: Option<PresentExpiry>,
    ) -> Result<PutReply, RequestError> {
        if put.key.bucket().properties().uses_paxos() {
            return self.strict_put(request, put).boxed().await;
        }
        let had_context = put.context.is_some();
        let put = self.mark_if_delayed(&request, put, self.cluster.end_of_recent_stall());
        let put = self.read_before_write(&request, put, present).await?;
        let mut route = self.begin_route(Origin::Client, request, put)?;
        let reply = self.route(&mut route, None).await;
        let reply = reply.map_err(|error| if had_context { error } else { with_own_context(error) })?;
        Ok(self.reply_to_origin(&route, reply))
    }

    /// Completes the coordinator's reply, if this node has received the put from the client.
    pub(super) fn reply_to_origin(&self, Route { origin, put, .. }: &Route, mut reply: PutReply) -> PutReply {
        if *origin == Origin::Peer {
            return reply;
        }
        reply.options.ttl_ignored = is_ttl_ignored(put, &reply);
        let expiry = match put.options.update {
            // Only the coordinator knows when the key expires after an update.
            Some(_) => reply.expiry,
            None if reply.repeated => Expiry::Unknown,
            None => put.value.until().map_or(Expiry::Never, Expiry::At),
        };
        PutReply { context: reply.context.map(|context| self.signer.sign(&put.key, context)), expiry, ..reply }
    }

    pub(super) fn check_forwarded(&self, request: &Request, put: &PutRequest) -> Result<(), RequestError> {
        if !request.ring.read().is_primary_of(&put.key, self.cluster.id()) {
            return Err(RequestError::Refused(Refusal::OtherLayout));
        }
        if self.cluster.store.may_lack_writes(&request.ring, &put.key) {
            return Err(RequestError::Refused(Refusal::Filling));
        }
        Ok(())
    }

    /// Completes a write that depends on what the key holds. Other writes need no read.
    async fn read_before_write(
        self: &Arc<Self>,
        request: &Request,
        mut put: PutRequest,
        present: Option<PresentExpiry>,
    ) -> Result<PutRequest, RequestError> {
        let seen = seen_by_writer(&request.ring, &put)?;
        if !needs_read(&put) {
            return Ok(put);
        }
        if put.ttl == Ttl::Keep {
            let present = match present {
                Some(present) => present,
                None => self.read_present_expiry(request, &put).await?,
            };
            put = self.keep_expiry(put, present)?;
        }
        if let Some(condition) = put.condition {
            let found = self.read_key_of(request, &put).await?;
            let (object, time) = (found.answer.object, self.cluster.expiry_time());
            let kind = ValueKind::of(found.ring.read(), &put.key);
            // A late first attempt would create a deleted key again. If its receipt may be gone, it is judged like a retry.
            if condition == Condition::Absent
                && object.may_have_crowded_out(put.request_id)
                && object.is_deleted(kind, time.now)
            {
                put.options.first_attempt = false;
            }
            // An earlier attempt that the key has forgotten could be what makes the condition fail.
            if self.remembered_since(&put, time.now).is_some_and(|since| is_forgotten(&object, put.request_id, since)) {
                return Err(forgotten());
            }
            let left = condition.before_write(put.identity(), &object, &seen, kind, time.now);
            let left = left.map_err(RequestError::ConditionNotMet)?;
            if left.is_none() {
                // The earlier attempt may have lost to a rival, so the retry keeps its condition for new verdicts (R65).
                if self.needs_verdicts(request, &put)? && !fault::is_on(Fault::RetryWinsCondition) {
                    put.options.is_retry = true;
                } else {
                    put.condition = None;
                }
            } else if condition == Condition::Absent {
                if object.siblings().iter().any(|sibling| time.doubts(sibling)) {
                    return Err(RequestError::Refused(Refusal::ClockDrift));
                }
                // Give the write a context that covers the expired siblings. Otherwise a key that is written again
                // after each expiry would collect them.
                let seen = object.seen_at(&time);
                put.context = (!object.is_unwritten()).then(|| context_of(&found.ring, &put.key, seen));
            }
        } else if put.context.is_none() && removes(&put) {
            put.context = self.context_to_delete(request, &mut put).await?;
        }
        Ok(put)
    }

    async fn read_present_expiry(
        self: &Arc<Self>,
        request: &Request,
        put: &PutRequest,
    ) -> Result<PresentExpiry, RequestError> {
        let found = self.read_key_of(request, put).await?;
        let kind = ValueKind::of(found.ring.read(), &put.key);
        let object = &found.answer.object;
        Ok(PresentExpiry::of(&object.present(kind, self.cluster.expiry_time().now)).extended_in(object))
    }

    /// A context that covers the siblings that exist now, including those that a wrong clock may hide.
    ///
    /// A repeated delete gets no context. Its coordinator may not have seen the first attempt, and a new context would
    /// then delete values that were written after that attempt (R7). Instead, a read with repair makes a quorum store
    /// the first attempt. If that read lacks the first attempt, no quorum has it, and the delete counts as new,
    /// unless it may only confirm that attempt (R20).
    ///
    /// A late first attempt would get a new context too. If the key may have dropped its receipt, it is judged like a retry.
    async fn context_to_delete(
        self: &Arc<Self>,
        request: &Request,
        put: &mut PutRequest,
    ) -> Result<Option<Bytes>, RequestError> {
        let mut found = self.read_key_of(request, put).await?;
        let kind = ValueKind::of(found.ring.read(), &put.key);
        if put.identity().is_repeated_in(&found.answer.object, kind) {
            let get = GetRequest { wait_for_repair: true, ..self.read_for(put) };
            found = Box::pin(Arc::clone(self).read(request.clone(), get)).await?;
            if put.identity().is_repeated_in(&found.answer.object, kind) {
                return Ok(None);
            }
        }
        if self.only_confirms_removal(request, put)? {
            return Err(forgotten());
        }
        let object = found.answer.object;
        if object.may_have_crowded_out(put.request_id) {
            mark_as_retry(put);
        }
        let time = ExpiryTime::agreed(self.cluster.expiry_time().now);
        let seen = kind.context(&object, &time);
        Ok((!object.is_unwritten()).then(|| context_of(&found.ring, &put.key, seen)))
    }

    pub(super) fn read_for(&self, put: &PutRequest) -> GetRequest {
        let pr = self.cluster.bucket_settings(&put.key).pr_of_write(put.pw);
        GetRequest { r: put.r, pr, ..GetRequest::new(put.key.clone()) }
    }

    async fn read_key_of(self: &Arc<Self>, request: &Request, put: &PutRequest) -> Result<Found, RequestError> {
        Box::pin(Arc::clone(self).read_as(ReadFor::Write, request.clone(), self.read_for(put))).await
    }
}

/// Whether the write depends on what the key holds.
pub(super) fn needs_read(put: &PutRequest) -> bool {
    put.ttl == Ttl::Keep || put.condition.is_some() || (put.context.is_none() && removes(put))
}
