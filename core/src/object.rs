//! An object: what a replica stores for a key, that is, its siblings and its clock.
//!
//! Objects are dotted version vector sets (Preguiça et al., "Dotted Version Vectors", 2010; Almeida et al., "Scalable
//! and Accurate Causality Tracking for Eventually Consistent Stores", 2014). The clock covers the dots of all writes
//! that the object has seen. A dot that is covered and belongs to no sibling was superseded, or has only added a
//! [receipt](crate::request). The merge follows from this:
//!
//! 1. If both objects have a sibling, it stays.
//! 2. If only one object has a sibling, the other object's clock decides. If that clock covers the sibling's dot, the
//!    sibling was superseded and is dropped. Otherwise it stays.
//!
//! A sibling can have an expiry time (R12). Readers compare it with the time of day ([`crate::expiry`]). Expiry does
//! not change the stored object, so replicas whose wall clocks differ hold the same objects. Once all siblings have
//! expired, the object is deleted like a tombstone ([`crate::tombstone_gc`]).

mod encoding;
mod extension;
mod late_attempts;
mod value;

use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use smallvec::SmallVec;

pub use self::encoding::BorrowedObject;
pub use self::extension::TtlExtension;
pub use self::late_attempts::DroppedReceipt;
pub use self::value::{LiveValue, Value, ValueOptions};
use crate::clock::{Clock, Dot};
#[doc(hidden)]
pub use crate::compat::{Passing, Seen};
use crate::datatype::SeenTotal;
use crate::expiry::ExpiryTime;
use crate::fault::{self, Fault};
use crate::hlc::Hlc;
use crate::ids::RequestId;
pub use crate::kind::SiblingMode;
use crate::kind::ValueKind;
use crate::metadata::InvalidMetadata;
use crate::options::InvalidOption;
use crate::request::{RequestRing, RequestTrace, ValueHash};
use crate::wall::WallTime;

/// A sibling takes at most this many bytes besides its user data, in memory or in a message.
pub const SIBLING_OVERHEAD: usize = 128;

/// One of the concurrent versions of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    pub dot: Dot,
    pub stamp: Hlc,
    pub request: RequestId,
    pub value_hash: ValueHash,
    pub value: Value,
}

impl Sibling {
    /// Whether this is a value that has not reached its own expiry time. A [`TtlExtension`] can keep it alive for longer.
    pub fn is_live(&self, now: WallTime) -> bool {
        !self.is_tombstone() && self.value.until().is_none_or(|until| now < until)
    }

    pub fn is_tombstone(&self) -> bool {
        matches!(self.value, Value::Tombstone)
    }

    /// Whether this is a tombstone or the reset of a counter.
    pub fn is_removal(&self) -> bool {
        self.is_tombstone() || self.value.until() == Some(Value::NEVER_LIVE)
    }

    pub fn trace(&self) -> RequestTrace {
        RequestTrace { stamp: self.stamp, request: self.request, value_hash: self.value_hash }
    }
}

/// Why an object can be deleted for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GcReason {
    /// The object has only tombstones. `since` is the timestamp of the last write.
    Deleted { since: Hlc },
    /// The object's last value expires at this time.
    Expires { at: WallTime },
}

/// What a reader has seen of an object. The reader's next write supersedes these versions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CausalContext {
    pub clock: Clock,
    /// The most recent requests that the clock covers, including the requests of siblings.
    pub requests: RequestRing,
    /// The totals of the counters in a typed key.
    pub totals: Vec<SeenTotal>,
}

impl From<Clock> for CausalContext {
    fn from(clock: Clock) -> CausalContext {
        CausalContext { clock, ..CausalContext::default() }
    }
}

impl CausalContext {
    pub fn merge(&mut self, other: &CausalContext) {
        self.clock.merge(&other.clock);
        self.requests.merge(&other.requests);
    }
}

/// The state of one key on one replica. Replicas send each other whole objects.
///
/// Clones share their memory until one of them changes, because a write hands the same object to its store and to each replica.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(try_from = "ObjectParts")]
pub struct Object(Arc<ObjectParts>);

/// The encoded fields of an object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct ObjectParts {
    clock: Clock,
    /// Ascending by dot. Most objects have exactly one sibling.
    #[serde(deserialize_with = "crate::codec::short_list")]
    siblings: SmallVec<Sibling, 1>,
    requests: RequestRing,
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

/// Why a decoded object is invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidObject {
    #[error("an object's siblings are out of order")]
    Order,
    #[error("an object's clock does not cover its sibling {0}")]
    Uncovered(Dot),
    #[error(transparent)]
    Metadata(#[from] InvalidMetadata),
    #[error(transparent)]
    Option(#[from] InvalidOption),
}

impl TryFrom<ObjectParts> for Object {
    type Error = InvalidObject;

    /// A merge relies on sorted siblings and on a clock that covers them. Otherwise it would lose writes or bring them back.
    fn try_from(parts: ObjectParts) -> Result<Self, InvalidObject> {
        if !parts.siblings.is_sorted_by(|one, next| one.dot < next.dot) {
            return Err(InvalidObject::Order);
        }
        let uncovered = |sibling: &&Sibling| sibling.dot.counter == 0 || !parts.clock.covers(&sibling.dot);
        match parts.siblings.iter().find(uncovered) {
            Some(sibling) => Err(InvalidObject::Uncovered(sibling.dot)),
            None => Ok(Object(Arc::new(parts))),
        }
    }
}

impl Object {
    pub fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// All siblings by dot, including tombstones and those that readers do not see.
    pub fn siblings(&self) -> &[Sibling] {
        &self.0.siblings
    }

    /// Whether the key was never written.
    pub fn is_unwritten(&self) -> bool {
        self.0.clock.is_empty()
    }

    /// Bytes of user data in all siblings.
    pub fn value_bytes(&self) -> usize {
        self.siblings().iter().map(|sibling| sibling.value.size()).sum()
    }

    /// The bytes that count in pages, bulks and memory budgets. A typed key can have thousands of siblings with hardly any user
    /// data. The overhead of the first sibling is left out, because the limits on the number of keys cover it.
    pub fn weight(&self) -> usize {
        self.value_bytes() + self.siblings().len().saturating_sub(1) * SIBLING_OVERHEAD
    }

    pub fn greatest_stamp(&self) -> Option<Hlc> {
        let of_siblings = self.siblings().iter().map(|sibling| sibling.stamp).max();
        of_siblings.max(self.0.requests.greatest_stamp())
    }

    /// Adds everything that `other` knows. Commutative, associative and idempotent; it never fails (R14).
    pub fn merge(&mut self, other: &Object) {
        if fault::is_on(Fault::LastArrivalWins) {
            other.clone_into(self);
            return;
        }
        let ObjectParts { clock, siblings, requests } = self.parts_mut();
        siblings.retain(|s| other.has(&s.dot) || !other.clock().covers(&s.dot));
        siblings.extend(other.siblings().iter().filter(|s| !clock.covers(&s.dot)).cloned());
        siblings.sort_by_key(|sibling| sibling.dot);
        clock.merge(other.clock());
        // A sibling that was dropped above needs no new request trace: the object that superseded the sibling already
        // has the trace in its request ring.
        requests.merge(&other.0.requests);
    }

    /// What a reader of the whole object has seen.
    pub fn seen(&self) -> CausalContext {
        self.seen_up_to(self.0.clock.clone())
    }

    /// What a reader has seen at this time. The result leaves out values that may be hidden only because this node's
    /// clock is wrong. It also leaves out later siblings of the same history, because a clock has no gaps. The result
    /// is empty if a sibling that is left out has an unmarked receipt.
    pub fn seen_at(&self, time: &ExpiryTime) -> CausalContext {
        let (mut clock, time) = (self.0.clock.clone(), time.for_siblings_of(self));
        self.siblings().iter().filter(|sibling| time.doubts(sibling)).for_each(|hidden| clock.remove_from(&hidden.dot));
        self.seen_up_to(clock)
    }

    /// Whether [`Object::seen_at`] covers all live siblings.
    pub fn is_fully_seen_at(&self, time: &ExpiryTime) -> bool {
        if time.is_confirmed() {
            return true;
        }
        let seen = self.seen_at(time).clock;
        let now = time.for_siblings_of(self).now;
        self.siblings().iter().filter(|sibling| sibling.is_live(now)).all(|sibling| seen.covers(&sibling.dot))
    }

    fn seen_up_to(&self, clock: Clock) -> CausalContext {
        let mut requests = self.0.requests.clone();
        for sibling in self.siblings() {
            if clock.covers(&sibling.dot) {
                requests.add(sibling.trace());
            } else if requests.has_unmarked_receipt(sibling.trace()) {
                // A replica that got the receipt without its sibling would take the sibling for superseded. Leaving only
                // the receipt out is wrong too, because the clock may cover the receipt's own dot.
                return CausalContext::default();
            }
        }
        CausalContext { clock, requests, totals: Vec::new() }
    }

    /// Replaces the siblings that `seen` covers with a new sibling. The caller has minted the new sibling's dot for
    /// this object.
    pub(crate) fn supersede(&mut self, seen: &CausalContext, sibling: Sibling) {
        let ObjectParts { clock, siblings, requests } = self.parts_mut();
        siblings.iter().filter(|old| seen.clock.covers(&old.dot)).for_each(|old| requests.add(old.trace()));
        siblings.retain(|old| !seen.clock.covers(&old.dot));
        requests.merge(&seen.requests);
        clock.merge(&seen.clock);
        clock.advance(sibling.dot.history, sibling.dot.counter);
        siblings.push(sibling);
        siblings.sort_by_key(|sibling| sibling.dot);
    }

    /// Drops single siblings, and adds others. The change has to take at least one dot, which the caller has minted for this
    /// object.
    pub(crate) fn replace(&mut self, is_dropped: impl Fn(&Sibling) -> bool, added: impl Iterator<Item = Sibling>) {
        let ObjectParts { clock, siblings, requests } = self.parts_mut();
        siblings.iter().filter(|old| is_dropped(old)).for_each(|old| requests.add(old.trace()));
        siblings.retain(|old| !is_dropped(old));
        siblings.extend(added.inspect(|new| clock.advance(new.dot.history, new.dot.counter)));
        siblings.sort_by_key(|sibling| sibling.dot);
    }

    /// What the object remembers of a request. There are several traces if several replicas coordinated it.
    pub fn traces_of(&self, request: RequestId) -> impl Iterator<Item = RequestTrace> {
        let live = self.siblings().iter().filter(move |sibling| sibling.request == request).map(Sibling::trace);
        let all = live.chain(self.superseded_traces_of(request));
        all.filter(|_| !fault::is_on(Fault::ForgetRequests))
    }

    pub(crate) fn requests(&self) -> &RequestRing {
        &self.0.requests
    }

    /// Whether the object has no trace of this dated request, but may have dropped one (R66).
    pub fn may_have_forgotten(&self, request: RequestId) -> bool {
        let is_in_doubt = request.date().is_some_and(|date| Some(date) <= self.0.requests.dropped_up_to());
        is_in_doubt && self.traces_of(request).next().is_none()
    }

    /// Whether the key is written several times a second.
    pub fn is_hot(&self, now: WallTime) -> bool {
        self.0.requests.is_hot(now)
    }

    /// The traces of the request's superseded attempts. A trace may occur more than once.
    fn superseded_traces_of(&self, request: RequestId) -> impl Iterator<Item = RequestTrace> {
        let without_sibling = self.receipts().filter(move |receipt| {
            receipt.request == request
                && self.siblings().iter().all(|sibling| sibling.trace() != *receipt)
                && !fault::is_on(Fault::ForgetRetries)
        });
        self.0.requests.traces_of(request).copied().chain(without_sibling)
    }

    /// The siblings that a reader sees at time `now`, by dot. Empty if the key was never written, was deleted, or has
    /// expired.
    pub fn present(&self, kind: impl Into<ValueKind>, now: WallTime) -> Vec<&Sibling> {
        kind.into().visible(self, now)
    }

    /// Whether the key was written and has no value now. A reader of such a key gets a context, which its next write
    /// should carry.
    pub fn is_deleted(&self, kind: impl Into<ValueKind>, now: WallTime) -> bool {
        !self.is_unwritten() && self.present(kind, now).is_empty()
    }

    /// Whether all siblings are tombstones.
    pub fn is_tombstone(&self) -> bool {
        matches!(self.gc_reason(), Some(GcReason::Deleted { .. }))
    }

    /// Why the object can be deleted for good; none if it has a value that does not expire, or was never written.
    pub fn gc_reason(&self) -> Option<GcReason> {
        let (mut expires, mut has_hidden_retry) = (None, false);
        for sibling in self.siblings() {
            if !sibling.value.is_permanent() {
                expires = expires.max(sibling.value.until());
            } else if self.is_hidden_retry(sibling) {
                has_hidden_retry = true;
            } else {
                return None;
            }
        }
        let last = self.greatest_stamp()?;
        // A round of GC carries no values, so resets and hidden retries are removed like values that expired with the
        // last write.
        if has_hidden_retry || expires == Some(Value::NEVER_LIVE) {
            expires = expires.max(Some(last.wall()));
        }
        Some(expires.map_or(GcReason::Deleted { since: last }, |at| GcReason::Expires { at }))
    }

    /// Whether the sibling is a leftover attempt of a replaced write, and is hidden in both sibling modes.
    ///
    /// The write must have a receipt. Earlier releases have indexed objects without receipts by their [`GcReason`], so
    /// that reason must not change.
    pub fn is_hidden_retry(&self, sibling: &Sibling) -> bool {
        self.has_receipt_of(sibling.request, sibling.value_hash)
            && !sibling.is_tombstone()
            && self.has_replaced(sibling)
            && self.present(ValueKind::LastWriteWins, WallTime(0)).iter().all(|winner| winner.dot != sibling.dot)
    }

    /// The deleted or expired object without its [hidden retries](Object::is_hidden_retry) that have no TTL. None if it has
    /// no such retry. The change takes `dot`, because replicas compare only clocks. It adds no tombstone, which could
    /// win over a concurrent last-write-wins write.
    pub fn without_hidden_retries(&self, dot: Dot) -> Option<Object> {
        // In an object with a reason for GC, every permanent value is a hidden retry.
        let is_retry = |sibling: &Sibling| sibling.value.is_permanent();
        if self.gc_reason().is_none() || !self.siblings().iter().any(is_retry) {
            return None;
        }
        let mut after = self.clone();
        after.replace(is_retry, std::iter::empty());
        after.parts_mut().clock.advance(dot.history, dot.counter);
        Some(after)
    }

    /// The object without its values: enough to compare replicas and to list keys.
    pub fn outline(&self) -> Object {
        let mut outline = self.clone();
        for sibling in &mut outline.parts_mut().siblings {
            sibling.value = sibling.value.outline();
        }
        outline
    }

    /// Whether any sibling has a value at time `now`. If this is false for every copy of a key, it is also false for
    /// their merge.
    pub fn may_be_present(&self, now: WallTime) -> bool {
        self.siblings().iter().any(|sibling| sibling.is_live(now))
    }

    /// Whether a later writer has already replaced another attempt of the sibling's write (R7).
    pub fn has_replaced(&self, sibling: &Sibling) -> bool {
        self.superseded_traces_of(sibling.request).any(|trace| trace.value_hash == sibling.value_hash)
    }

    /// Whether the object has [receipts of retries](crate::request).
    pub fn has_receipts(&self) -> bool {
        self.0.requests.has_receipts()
    }

    pub fn receipts(&self) -> impl Iterator<Item = RequestTrace> {
        self.0.requests.receipts().copied()
    }

    pub(crate) fn has_receipt_of(&self, request: RequestId, value_hash: ValueHash) -> bool {
        self.receipts().any(|receipt| (receipt.request, receipt.value_hash) == (request, value_hash))
    }

    pub fn drop_receipts(&mut self) {
        if self.has_receipts() {
            self.parts_mut().requests.drop_receipts();
        }
    }

    pub(crate) fn add_receipt(&mut self, retry: RequestTrace) {
        self.parts_mut().requests.add_receipt(retry);
    }

    /// The object with this receipt, which takes `dot`. None if the write already has a receipt, or is too old for one.
    pub(crate) fn with_receipt(&self, receipt: RequestTrace, dot: Dot) -> Option<Object> {
        if self.has_receipt_of(receipt.request, receipt.value_hash) {
            return None;
        }
        let mut after = self.clone();
        after.add_receipt(receipt);
        after.parts_mut().clock.advance(dot.history, dot.counter);
        after.has_receipt_of(receipt.request, receipt.value_hash).then_some(after)
    }

    /// The object with a receipt for an earlier attempt of this write. The receipt takes `dot`, because replicas
    /// compare only clocks. None if the write already has a receipt, is too old for one, or is neither remembered nor
    /// proven superseded by `seen`.
    pub(crate) fn with_late_receipt(
        &self,
        request: RequestId,
        value_hash: ValueHash,
        seen: &CausalContext,
        dot: Dot,
    ) -> Option<Object> {
        let is_same = |trace: &RequestTrace| trace.value_hash == value_hash;
        let forgotten = self.forgotten_traces_of(request, seen).filter(is_same).min();
        // Last-write-wins orders a write by its earliest attempt.
        let mut after = self.with_receipt(self.traces_of(request).filter(is_same).min().or(forgotten)?, dot)?;
        let requests = &mut after.parts_mut().requests;
        // Mark the receipt if the write is already superseded.
        self.superseded_traces_of(request).filter(is_same).chain(forgotten).for_each(|trace| requests.add(trace));
        after.has_receipt_of(request, value_hash).then_some(after)
    }

    /// The traces in `seen` of a request that this object has superseded and forgotten. An object that does not cover
    /// `seen` may only have missed the write, and a receipt would then hide an acknowledged value.
    fn forgotten_traces_of(&self, request: RequestId, seen: &CausalContext) -> impl Iterator<Item = RequestTrace> {
        let is_covered = !seen.clock.is_empty() && self.clock().covers_all(&seen.clock);
        let is_forgotten = is_covered && self.traces_of(request).next().is_none();
        seen.requests
            .traces_of(request)
            .copied()
            .filter(move |_| is_forgotten || fault::is_on(Fault::ReceiptWithoutProof))
    }

    /// The most recent requests whose siblings were superseded.
    pub(crate) fn superseded_requests(&self) -> &RequestRing {
        &self.0.requests
    }

    /// Among the siblings that are attempts of the same write as `of`, returns the one that expires last. Leaves out
    /// [late attempts](Object::restarts_ttl).
    pub(crate) fn longest_lived_attempt<'a>(&'a self, of: &'a Sibling) -> &'a Sibling {
        let is_attempt = |s: &&Sibling| (s.request, s.value_hash) == (of.request, of.value_hash);
        let lifetime = |s: &Sibling| (s.value.until().is_none(), s.value.until());
        let attempts = self.siblings().iter().filter(is_attempt).filter(|s| !self.restarts_ttl(s));
        attempts.max_by_key(|s| (lifetime(s), s.dot)).unwrap_or(of)
    }

    /// Whether another attempt of the sibling's write has a receipt, and expires earlier. The sibling may then have
    /// waited in a frozen node, and must not bring the expired value back (R38).
    pub(crate) fn restarts_ttl(&self, sibling: &Sibling) -> bool {
        let Some(until) = sibling.value.until() else { return false };
        self.receipts()
            .filter(|receipt| (receipt.request, receipt.value_hash) == (sibling.request, sibling.value_hash))
            .filter_map(|receipt| self.siblings().iter().find(|attempt| attempt.trace() == receipt)?.value.until())
            .any(|other| other < until)
    }

    /// The object to send to another replica. It is an exact copy, unless a deliberate fault is on.
    pub fn as_sent(&self) -> Object {
        let mut sent = self.clone();
        if fault::is_on(Fault::ClockAheadOfSiblings) && sent.siblings().len() > 1 {
            sent.parts_mut().siblings.remove(0);
        }
        sent
    }

    /// The mistake of [`Fault::ExpireByWriting`]: deletes what has expired by the coordinator's clock.
    pub(crate) fn forget_expired(&mut self, now: WallTime) {
        self.parts_mut().siblings.retain(|sibling| sibling.is_live(now) || sibling.is_tombstone());
    }

    fn parts_mut(&mut self) -> &mut ObjectParts {
        Arc::make_mut(&mut self.0)
    }

    /// Whether a sibling has this dot.
    pub fn has(&self, dot: &Dot) -> bool {
        self.0.siblings.binary_search_by_key(dot, |sibling| sibling.dot).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::History;
    use crate::codec;
    use crate::ids::{Birth, DirectoryId};

    fn sibling(counter: u64) -> Sibling {
        let history = History { directory: DirectoryId(1), birth: Birth(1) };
        let value = Value::live("v".into());
        let dot = Dot { history, counter };
        Sibling { dot, stamp: Hlc(1), request: RequestId(counter.into()), value_hash: value.hash(), value }
    }

    fn decoded(clock: &[(History, u64)], siblings: &[Sibling]) -> Result<Object, codec::DecodeError> {
        let counters: std::collections::BTreeMap<_, _> = clock.iter().copied().collect();
        codec::decode(&codec::encode(&(counters, siblings, RequestRing::default())), 1 << 20, "an object")
    }

    #[test]
    fn an_object_with_unsorted_or_uncovered_siblings_is_not_decoded() {
        let history = sibling(1).dot.history;
        let good = decoded(&[(history, 2)], &[sibling(1), sibling(2)]);
        assert_eq!(good.unwrap().siblings().len(), 2);
        assert!(decoded(&[(history, 2)], &[sibling(2), sibling(1)]).is_err(), "out of order");
        assert!(decoded(&[(history, 2)], &[sibling(1), sibling(1)]).is_err(), "twice");
        assert!(decoded(&[(history, 1)], &[sibling(2)]).is_err(), "not covered");
        assert!(decoded(&[(history, 1)], &[sibling(0)]).is_err(), "a dot of 0");
        assert!(decoded(&[(history, 0)], &[]).is_err(), "a clock with a counter of 0");
    }
}
