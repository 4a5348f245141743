//! Objects and contexts in the form that clients see.

use bytes::Bytes;
use starling_core::context::{Context, InvalidContext};
use starling_core::expiry::ExpiryTime;
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::{CausalContext, Object, Sibling};
use starling_core::options::NoOptions;
use starling_core::report::Refusal;
use starling_core::ring::Ring;
use starling_core::token::Token;
use starling_core::wall::WallTime;
use starling_proto::data::{GetReply, GetReplyOptions, PutRequest, RequestError, SiblingView};

use crate::cluster::capacity::Capacity;
use crate::support::security::{ContextSigner, without_signature};

/// The reply that shows an object to a reader at that time. The caller adds what the replicas did.
///
/// # Errors
/// [`Refusal::TooLarge`] if it does not fit a message of `max_bytes`, or the error of [`check_context_covers`].
pub fn reply_to_get(
    ring: &Ring,
    key: &ObjectKey,
    object: &Object,
    time: &ExpiryTime,
    max_bytes: usize,
    signer: &ContextSigner,
) -> Result<GetReply, RequestError> {
    if !Capacity::of_client(max_bytes).takes(key, object) {
        return Err(RequestError::Refused(Refusal::TooLarge));
    }
    check_context_covers(object, time)?;
    let kind = ValueKind::of(ring.read(), key);
    let adds_up_puts = key.bucket().properties().data_type().is_some_and(|of| of.adds_up_puts(object, time.now));
    Ok(GetReply {
        siblings: views(kind, object, &object.present(kind, time.now), time.now),
        context: has_context(key, object).then(|| signer.sign(key, context_of(ring, key, kind.context(object, time)))),
        deleted: object.is_deleted(kind, time.now),
        clock: object.clock().clone(),
        options: GetReplyOptions { adds_up_puts },
        ..GetReply::default()
    })
}

/// Checks that a reader's context would cover all values that the reader sees (R12).
///
/// # Errors
/// [`Refusal::ClockDrift`] if this node has compared no clocks, and cannot cover a live value without one that it hides.
pub fn check_context_covers(object: &Object, time: &ExpiryTime) -> Result<(), RequestError> {
    if object.is_fully_seen_at(time) { Ok(()) } else { Err(RequestError::Refused(Refusal::ClockDrift)) }
}

/// Whether a read returns a context. A missing strict key has a context, so that the write after the read is conditional.
pub fn has_context(key: &ObjectKey, object: &Object) -> bool {
    !object.is_unwritten() || key.bucket().properties().context_is_condition()
}

/// The siblings that a client gets for the `live` siblings of an object.
pub fn views(kind: ValueKind, object: &Object, live: &[&Sibling], now: WallTime) -> Vec<SiblingView> {
    match kind.combined(object, now) {
        Some(combined) => vec![view_of(&combined)],
        None => live.iter().copied().map(view_of).collect(),
    }
}

pub fn view_of(sibling: &Sibling) -> SiblingView {
    SiblingView {
        value: sibling.value.bytes().cloned().unwrap_or_default(),
        dot: sibling.dot,
        stamp: sibling.stamp,
        expires: sibling.value.until(),
        metadata: sibling.value.metadata().cloned().unwrap_or_default(),
        options: NoOptions {},
    }
}

/// The context for a client that has read a key: `seen` is what the read showed. The context is not signed yet.
pub fn context_of(ring: &Ring, key: &ObjectKey, seen: CausalContext) -> Bytes {
    Context::new(ring.origin(), Token::of(key), seen).encode()
}

/// What the writer had seen, according to its context. Empty if the put has no context.
///
/// # Errors
/// [`RequestError::Invalid`] if the context is damaged, from another key, or from a cluster that has never shared the
/// bucket (R5).
pub fn seen_by_writer(ring: &Ring, put: &PutRequest) -> Result<CausalContext, RequestError> {
    let invalid = |error: InvalidContext| RequestError::Invalid(error.to_string());
    match &put.context {
        None => Ok(CausalContext::default()),
        Some(bytes) => {
            let context = Context::decode(without_signature(bytes)).map_err(invalid)?;
            context.seen_in_mesh(ring.origin(), ring.mesh(), &put.key).map_err(invalid)
        }
    }
}
