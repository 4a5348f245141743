//! The write path on one replica: the coordinator applies a client's write to its own copy of the key. This is the only
//! step that creates versions (Dynamo, section 4.4).
//!
//! [`coordinate`] works as follows:
//!
//! 1. A request that the object remembers is a retry, and changes no sibling (R7). It may add a receipt (R38).
//!    A request that asks only for a receipt always ends here. A retry that the object may have forgotten is refused (R66).
//! 2. If a clock has dots that this replica cannot have minted, the data directory was copied, and the write is refused (R3).
//! 3. The condition of a conditional write has to hold on this copy.
//! 4. The write gets the next dot of this replica (R2), and a timestamp greater than all that it supersedes (R6).
//! 5. The new sibling replaces the siblings that the writer's context covers. The [`ValueKind`] can widen this: a
//!    last-write-wins write replaces all siblings that the coordinator holds (R6), unless it may be a late attempt (R38).
//! 6. The limits on siblings and object size are checked (R14).
//!
//! A write of a counter, a set or a map takes the same steps, with the rules of [`crate::datatype`].
//!
//! The function is pure. The store can therefore apply the writes of a batch one after another to the record in memory,
//! and make the result durable once (R4).

use crate::condition::{Condition, ConditionNotMet};
use crate::datatype::{self, TypedWrite, UpdateRefused};
use crate::dot_generator::{DirectoryCopied, DotGenerator, OwnCounter};
use crate::fault::{self, Fault};
use crate::hlc::Hlc;
use crate::ids::{Birth, RequestId};
use crate::kind::ValueKind;
use crate::object::{CausalContext, Object, Sibling, Value};
use crate::request::ValueHash;
use crate::settings::MAX_SIBLINGS;
use crate::wall::WallTime;

/// A client's write as the coordinator's store applies it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    pub value: Value,
    /// What the writer has seen, according to its context. Empty if the write has no context.
    pub seen: CausalContext,
    pub request: RequestId,
    /// Checked on the coordinator's copy.
    pub condition: Option<Condition>,
    pub kind: ValueKind,
    /// What `value` means, if the key is typed.
    pub typed: Option<Box<TypedWrite>>,
    /// The highest limits that a bucket can have apply, instead of the bucket's own limits.
    pub exceeds_limits: bool,
    /// Another attempt of the write may still be under way or may follow, so the key keeps a receipt (R38).
    pub is_retry: bool,
    /// Set if an earlier attempt with this dated id may have been applied (R66). Tombstone GC may have removed all traces
    /// of a write with a date before this time.
    pub remembered_since: Option<WallTime>,
    /// Adds no sibling. Succeeds only if the plain key has or gets a receipt of an earlier attempt. If the key has
    /// forgotten that attempt, `seen` must cover the attempt's dot and have its trace.
    pub receipt_only: bool,
    /// The time of the write, according to [`crate::expiry::ExpiryTime`].
    pub wall: Hlc,
    /// A random id for the new history, if one has to begin.
    pub fresh_birth: Birth,
}

impl Mutation {
    /// The hash in a receipt of this write.
    pub fn receipt_hash(&self) -> ValueHash {
        let hash = self.value.hash();
        if self.typed.is_some() { datatype::receipt_hash(hash) } else { hash }
    }

    /// Refuses a retry of which the object has no trace, unless the retry is certainly new (R66).
    pub(crate) fn check_remembered(&self, object: &Object) -> Result<(), WriteRefused> {
        let is_forgotten = self.remembered_since.is_some_and(|since| is_forgotten(object, self.request, since));
        if is_forgotten { Err(WriteRefused::Forgotten) } else { Ok(()) }
    }
}

/// Whether the object has no trace of a dated request that it may have carried out. See [`Mutation::remembered_since`].
pub fn is_forgotten(object: &Object, request: RequestId, remembered_since: WallTime) -> bool {
    let is_old = request.date().is_some_and(|date| date < remembered_since);
    let is_forgotten = object.may_have_forgotten(request) || (is_old && object.traces_of(request).next().is_none());
    is_forgotten && !fault::is_on(Fault::ApplyForgottenRetry)
}

/// Upper limit of [`ObjectLimits::bytes`]. Even the merge of seven objects of this size, one from each replica, fits
/// into one message.
pub const MAX_OBJECT_BYTES: usize = 64 << 20;

/// How much one key may hold before a client's write is refused (R14). Merges between replicas have no limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectLimits {
    /// Number of siblings, including tombstones and those that readers do not see.
    pub siblings: usize,
    /// Bytes of user data in all siblings.
    pub bytes: usize,
}

const HIGHEST_LIMITS: ObjectLimits = ObjectLimits { siblings: MAX_SIBLINGS, bytes: MAX_OBJECT_BYTES };

/// What a write has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coordinated {
    /// The object has a new sibling.
    Minted,
    /// No sibling has changed, because an earlier attempt of the write was carried out.
    Repeated,
}

/// Why a write was refused. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteRefused {
    #[error("request {0} was used before, for a different value: give each write an id of its own")]
    RequestReused(RequestId),
    #[error("no receipt was stored: the key does not remember this write, or the node cannot store receipts now")]
    NoReceipt,
    #[error(
        "the key cannot tell whether an earlier attempt of this write was applied, so the write was not repeated: read the key"
    )]
    Forgotten,
    #[error("the key would have {siblings} siblings, over the limit of {limit}: read it and write a resolution")]
    TooManySiblings { siblings: usize, limit: usize },
    #[error(
        "the key would hold {bytes} bytes in its siblings, over the limit of {limit}: resolve the siblings, write a smaller \
         value, or raise `max_object_size`"
    )]
    TooLarge { bytes: usize, limit: usize },
    #[error(transparent)]
    ConditionNotMet(#[from] ConditionNotMet),
    #[error(transparent)]
    DirectoryCopied(#[from] DirectoryCopied),
    #[error(transparent)]
    Update(#[from] UpdateRefused),
}

/// Applies `write` to the object and to this replica's own counter. Both change only if the result is
/// [`Coordinated::Minted`], or if a retry adds a receipt.
///
/// # Errors
/// [`WriteRefused`], with nothing changed.
pub fn coordinate(
    object: &mut Object,
    own_counter: &mut Option<OwnCounter>,
    write: Mutation,
    minter: &DotGenerator,
    limits: &ObjectLimits,
) -> Result<Coordinated, WriteRefused> {
    let limits = if write.exceeds_limits { &HIGHEST_LIMITS } else { limits };
    if let Some(typed) = &write.typed {
        return datatype::apply(object, own_counter, (&write, typed), minter, limits);
    }
    if is_repeated(object, &write)? || write.receipt_only {
        let value_hash = write.value.hash();
        if write.is_retry {
            minter.check(own_counter.as_ref(), object.clock())?;
            let (dot, next_counter) = minter.mint(*own_counter, write.fresh_birth);
            if let Some(after) = object.with_late_receipt(write.request, value_hash, &write.seen, dot) {
                (*object, *own_counter) = (after, Some(next_counter));
            }
        }
        if write.receipt_only && !object.has_receipt_of(write.request, value_hash) {
            return Err(WriteRefused::NoReceipt);
        }
        return Ok(Coordinated::Repeated);
    }
    write.check_remembered(object)?;
    check_write(object, own_counter.as_ref(), &write, minter)?;

    let (dot, next_counter) = minter.mint(*own_counter, write.fresh_birth);
    let (stamp, value_hash) = (next_stamp(object, &write), write.value.hash());
    let sibling = Sibling { dot, stamp, request: write.request, value_hash, value: write.value };
    let trace = sibling.trace();
    let may_be_dropped = write.kind == ValueKind::LastWriteWins && !write.is_retry && object.may_be_late(write.request);
    let may_exceed_limits = may_be_dropped && sibling.value.size() <= limits.bytes;
    let mut after = object.clone();
    if may_be_dropped {
        add_possibly_late(&mut after, &write.seen, sibling, limits);
    } else {
        after.supersede(&write.kind.superseded(object, write.seen), sibling);
    }
    if write.is_retry {
        after.add_receipt(trace);
    }
    check_limits(object, &after, if may_exceed_limits { &HIGHEST_LIMITS } else { limits })?;
    if fault::is_on(Fault::ExpireByWriting) {
        after.forget_expired(write.wall.wall());
    }

    *object = after;
    *own_counter = Some(next_counter);
    Ok(Coordinated::Minted)
}

/// Whether the object remembers the request.
///
/// # Errors
/// [`WriteRefused::RequestReused`] if the remembered request had a different value.
fn is_repeated(object: &Object, write: &Mutation) -> Result<bool, WriteRefused> {
    let mut traces = object.traces_of(write.request).peekable();
    if traces.peek().is_none() {
        return Ok(false);
    }
    let value_hash = write.value.hash();
    let is_same = traces.any(|trace| trace.value_hash == value_hash) || fault::is_on(Fault::AcceptReusedRequest);
    if is_same { Ok(true) } else { Err(WriteRefused::RequestReused(write.request)) }
}

/// Checks that the directory was not copied (R3), and that the write's condition holds.
pub(crate) fn check_write(
    object: &Object,
    own_counter: Option<&OwnCounter>,
    write: &Mutation,
    minter: &DotGenerator,
) -> Result<(), WriteRefused> {
    minter.check(own_counter, object.clock())?;
    minter.check(own_counter, &write.seen.clock)?;
    if let Some(condition) = write.condition {
        condition.check(object, &write.seen, write.kind, write.wall.wall())?;
    }
    Ok(())
}

/// A timestamp above everything that the coordinator or the writer has seen.
pub(crate) fn next_stamp(object: &Object, write: &Mutation) -> Hlc {
    let seen = object.greatest_stamp().max(write.seen.requests.greatest_stamp());
    Hlc::next(write.wall, if fault::is_on(Fault::WallStampOnly) { None } else { seen })
}

/// Adds a last-write-wins write that other replicas may drop as a late attempt (R38). So the values that its writer has
/// not seen stay. If the key is full, only the values whose writes began later stay, so that the writes of a client
/// whose clock is behind do not pile up.
fn add_possibly_late(object: &mut Object, seen: &CausalContext, sibling: Sibling, limits: &ObjectLimits) {
    let (dot, request) = (sibling.dot, sibling.request);
    object.supersede(seen, sibling);
    if object.siblings().len() > limits.siblings || object.value_bytes() > limits.bytes {
        object.replace(|other| other.dot != dot && !other.began_after(request), std::iter::empty());
    }
}

/// A write that reduces the number of siblings or bytes is accepted even above the limits, so conflicts can always be
/// resolved.
fn check_limits(before: &Object, after: &Object, limits: &ObjectLimits) -> Result<(), WriteRefused> {
    let siblings = after.siblings().len();
    if siblings > limits.siblings && siblings > before.siblings().len() {
        return Err(WriteRefused::TooManySiblings { siblings, limit: limits.siblings });
    }
    let bytes = after.value_bytes();
    if bytes > limits.bytes && bytes > before.value_bytes() {
        return Err(WriteRefused::TooLarge { bytes, limit: limits.bytes });
    }
    Ok(())
}
