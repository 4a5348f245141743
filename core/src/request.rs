//! Request ids make retries safe (R7): a write that is sent twice is one write.
//!
//! 1. A sibling carries the id of its request. When the sibling is superseded, a trace of the request moves to a ring
//!    buffer in the object, which keeps [`RING_SIZE`] traces.
//! 2. A coordinator that finds the id among the siblings or in the ring does not write again.
//! 3. Two replicas that coordinated the same request create two siblings with the same id. Readers see one of them.
//! 4. A write that is marked as a retry is remembered for longer (`request/receipts.rs`), because its first attempt may
//!    wait in a frozen node. Replicas log the receipts that the object drops (`object/late_attempts.rs`).
//! 5. All attempts of a write have the same [dated](RequestId::dated) id. The ring keeps its newest traces, and in its
//!    first slot the older trace with the latest date. So no dropped trace has a later date than the first slot, whatever
//!    the clocks show. A retry without a trace is new if its date is later. Otherwise the retry is refused (R66).
//!    A busy key would refuse many retries, so its replicas also keep its dropped ids in memory (`request/dropped.rs`).
//! 6. A retry with an undated id is never refused. Once the key has forgotten the write, such a retry is a new write.
//!
//! A write can supersede siblings that its coordinator never had, because its context comes from another replica. So
//! contexts carry traces too ([`crate::object::CausalContext`]). The ring buffer therefore depends on the clock alone:
//! it is chosen from the traces of the superseded dots that the clock covers. This keeps objects with equal clocks equal.

mod dropped;
mod encoding;
mod receipts;

use std::cmp::max_by_key;
use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

pub use self::dropped::DroppedRequests;
use self::receipts::Receipts;
pub use self::receipts::{MAX_RECEIPTS, RECEIPT_AGE};
use crate::codec;
use crate::hlc::Hlc;
use crate::ids::RequestId;
use crate::metadata::Metadata;
use crate::object::ValueOptions;
use crate::options::Options as _;
use crate::wall::WallTime;

/// Number of superseded requests that an object remembers. All but one of them are the newest.
pub const RING_SIZE: usize = 8;

/// A retry is refused if its id is dated more than this ahead of the cluster's time.
pub const MAX_DATE_AHEAD: Duration = Duration::from_mins(10);

/// A key is hot if all its newest traces are younger than this.
const HOT_WITHIN: Duration = Duration::from_secs(2);

/// Tells apart different writes with the same request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ValueHash(pub(crate) u64);

impl ValueHash {
    pub fn of_live(value: &[u8]) -> ValueHash {
        Self::tagged(1, &[value])
    }

    pub(crate) fn of_annotated(value: &[u8], metadata: &Metadata, options: &ValueOptions) -> ValueHash {
        // A zero byte separates the parts, because metadata contains none.
        if options.is_empty() {
            Self::tagged(2, &[metadata.as_bytes(), &[0], value])
        } else {
            Self::tagged(3, &[metadata.as_bytes(), &[0], &codec::encode_short(options), value])
        }
    }

    pub fn of_tombstone() -> ValueHash {
        Self::tagged(0, &[])
    }

    fn tagged(tag: u8, parts: &[&[u8]]) -> ValueHash {
        let mut hash = Xxh3Default::new();
        hash.update(&[tag]);
        parts.iter().for_each(|part| hash.update(part));
        ValueHash(hash.digest())
    }
}

/// What an object remembers of a request after its sibling was superseded. Ordered by age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestTrace {
    pub stamp: Hlc,
    pub request: RequestId,
    pub value_hash: ValueHash,
}

/// The superseded requests that an object remembers. The choice of traces does not depend on their order of arrival, so a
/// merge is commutative, associative and idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RequestRing {
    /// The oldest first.
    traces: Vec<RequestTrace>,
    receipts: Receipts,
}

/// A ring with more than [`RING_SIZE`] traces.
#[derive(Debug, thiserror::Error)]
#[error("a ring has {0} traces of requests, over the limit of {RING_SIZE}")]
pub struct InvalidRing(usize);

impl TryFrom<BTreeSet<RequestTrace>> for RequestRing {
    type Error = InvalidRing;

    fn try_from(traces: BTreeSet<RequestTrace>) -> Result<Self, InvalidRing> {
        Vec::from_iter(traces).try_into()
    }
}

impl TryFrom<Vec<RequestTrace>> for RequestRing {
    type Error = InvalidRing;

    fn try_from(mut traces: Vec<RequestTrace>) -> Result<Self, InvalidRing> {
        traces.sort_unstable();
        traces.dedup();
        if traces.len() <= RING_SIZE {
            Ok(RequestRing { traces, receipts: Receipts::default() })
        } else {
            Err(InvalidRing(traces.len()))
        }
    }
}

impl RequestRing {
    /// Records that a write was superseded.
    pub fn add(&mut self, trace: RequestTrace) {
        self.insert(trace);
        self.receipts.supersede(&trace);
        self.expire_receipts();
    }

    pub fn merge(&mut self, other: &RequestRing) {
        other.traces.iter().for_each(|trace| self.insert(*trace));
        self.receipts.merge(&other.receipts);
        self.expire_receipts();
    }

    /// The traces of a superseded request. A trace may occur twice.
    pub fn traces_of(&self, request: RequestId) -> impl Iterator<Item = &RequestTrace> {
        self.traces.iter().chain(self.receipts.superseded()).filter(move |trace| trace.request == request)
    }

    pub fn greatest_stamp(&self) -> Option<Hlc> {
        self.traces.last().map(|trace| trace.stamp)
    }

    /// No dropped trace has a later date than this. None if no dated trace was dropped.
    pub(crate) fn dropped_up_to(&self) -> Option<WallTime> {
        self.traces.first().filter(|_| self.traces.len() == RING_SIZE)?.request.date()
    }

    /// An upper bound on the timestamps of the receipts that were evicted for newer ones, and on the dates of the
    /// evicted receipts whose writes were replaced. None if the list is not full.
    pub(crate) fn crowded_out_until(&self) -> Option<WallTime> {
        let stamp = self.receipts.oldest_if_full()?.stamp.wall();
        // A date is later than its timestamp if the client's clock is ahead.
        let date = self.dropped_up_to().unwrap_or(stamp);
        Some(date.clamp(stamp, stamp.after(MAX_DATE_AHEAD)))
    }

    /// A timestamp far in the future is not recent, so that a wrong clock cannot make a key hot for long.
    pub(crate) fn is_hot(&self, now: WallTime) -> bool {
        let is_recent = |trace: &RequestTrace| Duration::from_millis(trace.stamp.millis().abs_diff(now.0)) < HOT_WITHIN;
        self.newest().len() == RING_SIZE - 1 && self.newest().iter().all(is_recent)
    }

    /// The traces that are kept for their age and not for their date, the oldest first.
    fn newest(&self) -> &[RequestTrace] {
        &self.traces[self.traces.len().saturating_sub(RING_SIZE - 1)..]
    }

    fn has_receipt(&self, trace: &RequestTrace) -> bool {
        self.receipts().any(|receipt| receipt == trace)
    }

    /// Records that the write with this trace was retried.
    pub(crate) fn add_receipt(&mut self, trace: RequestTrace) {
        self.receipts.add(trace);
        self.expire_receipts();
    }

    pub(crate) fn has_unmarked_receipt(&self, trace: RequestTrace) -> bool {
        self.receipts.has_unmarked(trace)
    }

    pub(crate) fn receipts(&self) -> impl Iterator<Item = &RequestTrace> {
        self.receipts.traces()
    }

    pub fn has_receipts(&self) -> bool {
        !self.receipts.is_empty()
    }

    pub fn drop_receipts(&mut self) {
        self.receipts = Receipts::default();
    }

    fn insert(&mut self, trace: RequestTrace) {
        let Err(at) = self.traces.binary_search(&trace) else { return };
        if self.traces.len() < RING_SIZE {
            return self.traces.insert(at, trace);
        }
        // Traces are replaced in place, so that a full ring needs no larger allocation.
        let mut older = trace;
        if at > 1 {
            older = std::mem::replace(&mut self.traces[1], trace);
            self.traces[1..at].rotate_left(1);
        }
        self.traces[0] = max_by_key(self.traces[0], older, |trace| (trace.request.date(), *trace));
    }

    fn expire_receipts(&mut self) {
        self.receipts.expire(self.greatest_stamp().unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(stamp: u64) -> RequestTrace {
        RequestTrace { stamp: Hlc(stamp), request: RequestId(u128::from(stamp)), value_hash: ValueHash::of_tombstone() }
    }

    #[test]
    fn the_ring_forgets_the_oldest_first() {
        let mut ring = RequestRing::default();
        for stamp in 0..20 {
            ring.add(trace(stamp));
        }
        assert!(ring.traces_of(RequestId(11)).next().is_none());
        assert!(ring.traces_of(RequestId(12)).next().is_some());
        ring.add(trace(3));
        assert!(ring.traces_of(RequestId(3)).next().is_none(), "older than all others");
    }

    #[test]
    fn a_trace_between_others_replaces_the_oldest_of_a_full_ring() {
        let mut ring = RequestRing::try_from([1, 3, 5, 7, 9, 11, 13, 15].map(trace).to_vec()).unwrap();
        [8, 4, 8, 2].into_iter().for_each(|stamp| ring.add(trace(stamp)));
        assert_eq!(ring.traces, [4, 5, 7, 8, 9, 11, 13, 15].map(trace));
    }

    proptest::proptest! {
        #[test]
        fn no_dropped_trace_has_a_later_date_than_the_ring_says_in_any_order_of_merges(
            writes in proptest::collection::vec((proptest::option::of(0..20_u64), 0..3_usize), 0..40),
        ) {
            let dated = |stamp, date: Option<u64>| match date {
                Some(date) => RequestTrace { request: RequestId::dated(WallTime(date), stamp), ..trace(stamp) },
                None => trace(stamp),
            };
            let traces: Vec<RequestTrace> = (0..).zip(&writes).map(|(stamp, (date, _))| dated(stamp, *date)).collect();
            let mut whole = RequestRing::default();
            let mut parts = [(); 3].map(|()| RequestRing::default());
            for (trace, (_, part)) in traces.iter().zip(&writes) {
                whole.add(*trace);
                parts[*part].add(*trace);
            }
            let mut merged = RequestRing::default();
            parts.iter().rev().for_each(|part| merged.merge(part));
            proptest::prop_assert_eq!(&merged, &whole);
            proptest::prop_assert!(traces.iter().rev().take(RING_SIZE - 1).all(|newest| whole.traces.contains(newest)));
            let dropped = traces.iter().filter(|trace| !whole.traces.contains(trace));
            proptest::prop_assert!(dropped.filter_map(|trace| trace.request.date()).max() <= whole.dropped_up_to());
        }
    }

    #[test]
    fn a_ring_with_too_many_traces_is_not_decoded() {
        let traces = |count| (0..count).map(trace).collect::<BTreeSet<_>>();
        assert!(RequestRing::try_from(traces(RING_SIZE as u64)).is_ok());
        assert!(RequestRing::try_from(traces(RING_SIZE as u64 + 1)).is_err());
    }

    fn remembered(ring: &RequestRing) -> Vec<u128> {
        (0..100).filter(|id| ring.traces_of(RequestId(*id)).next().is_some()).collect()
    }

    #[test]
    fn a_receipt_counts_once_its_write_is_superseded_and_lasts_for_a_day() {
        let mut ring = RequestRing::default();
        ring.add_receipt(trace(1));
        assert!(remembered(&ring).is_empty());
        [1, 2].into_iter().chain(100..200).for_each(|stamp| ring.add(trace(stamp)));
        let day = RECEIPT_AGE.as_millis() as u64;
        ring.add(trace(Hlc::from_millis(day).0));
        assert_eq!(remembered(&ring), [1]);
        ring.add(trace(Hlc::from_millis(day + 1).0));
        assert!(!ring.has_receipts());
    }

    #[test]
    fn a_merge_keeps_the_newest_receipts() {
        let mut rings = [RequestRing::default(), RequestRing::default()];
        for stamp in 0..50 {
            rings[stamp as usize % 2].add_receipt(trace(stamp));
            rings[stamp as usize % 2].add(trace(stamp));
        }
        let [mut even, odd] = rings;
        even.merge(&odd);
        assert_eq!(remembered(&even), (18..50).collect::<Vec<_>>());
    }

    #[test]
    fn the_encoding_of_receipts_is_frozen_and_is_no_list_of_traces() {
        let (mut ring, short) =
            (RequestRing::default(), |stamp| RequestTrace { value_hash: ValueHash(9), ..trace(stamp) });
        [5, 6].into_iter().for_each(|stamp| ring.add_receipt(short(stamp)));
        ring.add(short(5));
        let bytes = [0xfc, 0xff, 0xff, 0xff, 0xff, 1, 5, 5, 9, 2, 5, 5, 9, 1, 6, 6, 9, 0];
        assert_eq!(codec::encode(&ring), bytes);
        assert_eq!(codec::decode::<RequestRing>(&bytes, 100, "a ring").unwrap(), ring);
        assert!(codec::decode::<Vec<RequestTrace>>(&bytes, 100, "a list").is_err());
    }

    #[test]
    fn a_tombstone_is_not_an_empty_value() {
        assert_ne!(ValueHash::of_tombstone(), ValueHash::of_live(b""));
    }

    #[test]
    fn a_decoded_ring_has_each_trace_once_and_in_order() {
        assert_eq!(RequestRing::try_from([2, 1, 2].map(trace).to_vec()).unwrap().traces, [1, 2].map(trace));
    }
}
