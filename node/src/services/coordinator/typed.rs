//! What requests for counters, sets and maps need beyond the steps of plain requests. [`starling_core::datatype`] has the rules.

use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::datatype::{
    TypedWrite, Update, UpdateAttempt, drops_entries, is_ttl_applied, lacks_value, must_read_first,
};
use starling_core::expiry::ExpiryTime;
use starling_core::fault::{self, Fault};
use starling_core::get::Answer;
use starling_core::ids::NodeId;
use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::quorum::{Level, Quorum};
use starling_core::report::{Refusal, Role};
use starling_core::wall::WallTime;
use starling_proto::data::{
    Effect, Expiry, GetRequest, PutReply, PutRequest, RequestError, STALE_CONTEXT, Ttl, UNSEEN_CONTEXT,
};
use starling_storage::StoreError;

use crate::services::coordinator::get::ReadFor;
use crate::services::coordinator::route::{Attempt, attempt_of};
use crate::services::coordinator::{Coordinator, Request, invalid};

/// An optional read before an update gets the request's remaining time, divided by this number.
const READ_TIMEOUT_DIVISOR: u32 = 4;

/// Whether a request has already brought this node's copy of its key up to date.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnCopy {
    Unchecked,
    CaughtUp,
}

/// This node's copy of a typed key, before a write.
#[derive(Default)]
pub(super) struct PreparedCopy {
    pub weight: usize,
    /// For [`TypedWrite::current_at`].
    pub current_at: Option<WallTime>,
    /// The error of a read that the write cannot do without.
    pub failure: Option<RequestError>,
}

/// Checks a put whose value already has its expiry time.
pub(super) fn check_extension(put: &PutRequest) -> Result<(), RequestError> {
    if !put.options.extends_ttl {
        return Ok(());
    }
    if put.options.update.is_none() {
        return Err(invalid("only an update of a counter, a set or a map can extend a TTL"));
    }
    if put.value.until().is_none() {
        return Err(invalid(
            "there is no TTL to extend by: give the update a duration, or set a default with `starling bucket set --type TYPE --ttl`",
        ));
    }
    Ok(())
}

impl Coordinator {
    /// Catches up before an update, if this node's copy may lack the key's expiry time, or has expired entries to drop (R37).
    ///
    /// An update that needs a majority treats a key as new only after a majority has answered. Any other update goes on
    /// even if too few replicas answer, and then keeps the expired entries. A put of a whole value reads only to drop
    /// such entries.
    pub(super) async fn prepare_own_copy(
        self: &Arc<Self>,
        request: &Request,
        put: &PutRequest,
        own_copy: OwnCopy,
    ) -> Result<PreparedCopy, RequestError> {
        let own = self.own_copy(request, &put.key).await?;
        let unread = PreparedCopy { weight: own.weight(), ..PreparedCopy::default() };
        if own_copy == OwnCopy::CaughtUp || put.options.update == Some(UpdateAttempt::Confirm) || put.is_delete() {
            return Ok(unread);
        }
        let now = self.cluster.expiry_time().now;
        let drops_at = |time| drops_entries(&own, now, put.value.until(), time);
        let droppable_at =
            drops_at(now).then(|| self.arrived_by(request, &put.key, now)).filter(|time| drops_at(*time));
        let is_update = put.options.update.is_some();
        let may_lack_ttl = is_update && must_read_first(&own, now, self.cluster.has_pending_hints(self.cluster.id()));
        if droppable_at.is_none() && !may_lack_ttl {
            return Ok(unread);
        }
        let copies = request.ring.read().replicas_of(put.key.bucket());
        let needs_majority = self.write_quorum(request, put)?.has_majority_of(copies);
        let needs_read = is_update && needs_majority && lacks_value(&own, now);
        let own_clock = own.clock().clone();
        drop(own);

        let time_left = if needs_read { request.time_left() } else { request.time_left() / READ_TIMEOUT_DIVISOR };
        let timed = Request { deadline: Instant::now() + time_left, ..request.clone() };
        let pr = if needs_majority { Level::Quorum } else { Level::One };
        let get = GetRequest { r: Level::Quorum, pr, ..GetRequest::new(put.key.clone()) };
        let answer = match Box::pin(Arc::clone(self).read_as(ReadFor::Write, timed, get)).await {
            Ok(found) => found.answer,
            Err(overloaded @ RequestError::Refused(Refusal::Overloaded)) => return Err(overloaded),
            Err(error) => return Ok(PreparedCopy { failure: needs_read.then_some(error), ..unread }),
        };
        let majority = Quorum::of_read(Level::Quorum, Level::Quorum, copies).map_err(invalid)?;
        let current_at = droppable_at.filter(|_| majority.is_met(answer.counted) && answer.left_out.is_empty());
        let weight = unread.weight.max(answer.object.weight());
        if !own_clock.covers_all(answer.object.clock()) {
            self.catch_up(request, put.key.clone(), answer.object).await?;
        }
        Ok(PreparedCopy { weight, current_at, failure: None })
    }

    /// Returns the time up to which a majority read that begins `now` sees the writes of all regions.
    fn arrived_by(&self, request: &Request, key: &ObjectKey, now: WallTime) -> WallTime {
        if request.ring.mesh().buckets.include(key.bucket()) { self.remotes.arrived_by().min(now) } else { now }
    }

    /// A copy that cannot be read counts as empty here, because the write then meets the same error.
    pub(super) async fn own_copy(&self, request: &Request, key: &ObjectKey) -> Result<Object, RequestError> {
        let _admitted = self.admission.admit(0)?;
        let own = self.cluster.store.read_copy(request.ring.epoch(), key.clone()).await;
        Ok(own.ok().and_then(|(_, object)| object).unwrap_or_default())
    }

    /// If this node has refused a removal because its copy is behind the context, it catches up and tries again (R21). It reads at
    /// the request's quorum first, so that a silent primary delays only the removals that need its copy. Across regions,
    /// the read of all primaries begins at the same time, which saves a trip.
    pub(super) async fn retry_if_behind(
        self: &Arc<Self>,
        request: &Request,
        put: &PutRequest,
        own: Attempt,
    ) -> Attempt {
        if !is_behind(&own) {
            return own;
        }
        let read = |r, pr| {
            let get = GetRequest { r, pr, ..GetRequest::new(put.key.clone()) };
            Arc::clone(self).read_as(ReadFor::Write, request.clone(), get).map(|found| Some(found.ok()?.answer)).boxed()
        };
        let primaries = request.ring.read().primaries_of(&put.key);
        let mut read_of_all = read(Level::All, Level::All);
        if !self.trip_to_all(request, &put.key).is_zero() && primaries.iter().all(|node| self.is_responsive(*node)) {
            // A task lets the read finish even if it is not needed. Otherwise its peers would seem silent.
            read_of_all = self.cluster.tasks.spawn_for_request(read_of_all).map(|read| read.ok().flatten()).boxed();
        }
        let catch_up_with = |read| self.retry_after(read, request, put, &own);
        let retried = async {
            catch_up_with(read(put.r, self.read_for(put).pr)).await?;
            let answer = catch_up_with(read_of_all).await?;
            let holders = primaries.iter().flat_map(|primary| self.cluster.holders_of_hints_for(*primary));
            let holders: Vec<NodeId> = holders.collect();
            // A hint may have the missing writes.
            if !holders.iter().all(|holder| answer.has_merged(*holder)) {
                return ControlFlow::Break(own.clone());
            }
            // A holder may have handed its hint off after the primary's answer, and before its own.
            if !holders.is_empty() {
                catch_up_with(read(Level::All, Level::All)).await?;
            }
            ControlFlow::Continue(())
        };
        retried.await.break_value().unwrap_or_else(|| {
            // Most likely, tombstone GC has removed the key since the read. No retry could succeed then.
            let message = "the context covers writes that no primary has: read the key again".to_owned();
            attempt_of(Err(RequestError::other(STALE_CONTEXT, Effect::NothingDone, message)))
        })
    }

    /// Catches up with the result of `read`, and tries the put again. Continues if this node's copy is still behind.
    /// The answer then has only its reports.
    async fn retry_after(
        self: &Arc<Self>,
        read: BoxFuture<'_, Option<Answer>>,
        request: &Request,
        put: &PutRequest,
        refused: &Attempt,
    ) -> ControlFlow<Attempt, Answer> {
        let Some(mut answer) = read.await else { return ControlFlow::Break(refused.clone()) };
        if self.catch_up(request, put.key.clone(), mem::take(&mut answer.object)).await.is_err() {
            return ControlFlow::Break(refused.clone());
        }
        let attempt = attempt_of(self.coordinate(request.clone(), put.clone(), OwnCopy::CaughtUp).await);
        if is_behind(&attempt) { ControlFlow::Continue(answer) } else { ControlFlow::Break(attempt) }
    }

    /// Merges the result of a read into this node's copy.
    pub(super) async fn catch_up(&self, request: &Request, key: ObjectKey, object: Object) -> Result<(), RequestError> {
        // If tombstone GC has just removed the key, the store would refuse even an empty merge.
        if object.is_unwritten() {
            return Ok(());
        }
        let (epoch, layout) = (request.ring.epoch(), request.ring.read());
        let role = match request.ring.primaries(&key).all() {
            primaries if primaries.contains(&self.cluster.id()) => Role::Primary,
            primaries => Role::Fallback { stands_in_for: primaries[0] },
        };
        let fence = request.fences.over(epoch, layout.partition_of(&key));
        self.cluster.store.merge(epoch, fence, key, object, role).await.map_err(|error| match error {
            StoreError::Refused(refusal) => RequestError::Refused(refusal),
            StoreError::Damaged(_) | StoreError::Unknown | StoreError::Write(_) => {
                RequestError::Refused(Refusal::Damaged)
            }
        })
    }
}

fn is_behind((_, result): &Attempt) -> bool {
    matches!(result, Err(RequestError::Other(other)) if other.kind == UNSEEN_CONTEXT)
}

/// The error for a put whose context this node has read. A retry reads a new context, so it may succeed.
pub(super) fn with_own_context(error: RequestError) -> RequestError {
    match error {
        RequestError::Other(other) if other.kind == STALE_CONTEXT => RequestError::Refused(Refusal::BeingReaped),
        error => error,
    }
}

/// What a put means for a typed key. None if the key is plain.
pub(super) fn typed_write(put: &PutRequest, time: ExpiryTime) -> Result<Option<Box<TypedWrite>>, RequestError> {
    match (put.key.bucket().properties().data_type(), put.options.update) {
        (None, None) => Ok(None),
        (None, Some(_)) => {
            let types = BucketType::choices(|row| row.has_entries());
            Err(invalid(format!("an update needs a bucket of the type {types}")))
        }
        (Some(_), _) if put.condition.is_some() => Err(invalid("counters, sets and maps have no conditional writes")),
        (Some(data_type), attempt) => {
            let write = TypedWrite::new(data_type, &put.value, attempt, time).map_err(invalid)?;
            Ok(Some(Box::new(write.extending_ttl(put.options.extends_ttl))))
        }
    }
}

/// Whether an update has asked for a TTL that the key does not have.
pub(super) fn is_ttl_ignored(put: &PutRequest, reply: &PutReply) -> bool {
    let has_asked = put.options.extends_ttl || matches!(put.ttl, Ttl::For(_) | Ttl::Never);
    if put.options.update.is_none() || !has_asked || reply.siblings == 0 {
        return false;
    }
    let expires = if let Expiry::At(expires) = reply.expiry { Some(expires) } else { None };
    !is_ttl_applied(put.value.until(), expires, put.options.extends_ttl || reply.repeated)
}

/// Whether the put is a delete, or an update that removes something.
pub(super) fn removes(put: &PutRequest) -> bool {
    let update = put.options.update.and_then(|_| Update::decode(put.value.bytes()?).ok());
    put.is_delete() || update.is_some_and(|update| update.has_removals() && !fault::is_on(Fault::RemoveWithoutRead))
}
