//! Which values a query or a complete range must find (R55, R56).
//!
//! In a sloppy bucket, an acknowledged value may be on only one primary, or on none. The rules start from what the disks held
//! when the page was requested. So they also cover writes with an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::{Object, Sibling};
use starling_core::quorum::Level;
use starling_core::ring::Epoch;
use starling_core::strict::Ballot;
use starling_core::wall::WallTime;
use starling_proto::range::{RangePage, RangeRequest};

use super::messages::{QuorumIn, QuorumRequest};
use super::{Invariant, QuorumSize, Witness};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::time::{self, SimTime};
use crate::names;
use crate::workload::{self, MAJORITY};

const LOST_DISK: Excuse =
    Excuse("missing match: a disk with its key was lost during the page", Ceiling { percent: 10, times: 5 });
const NEW_MODE: Excuse =
    Excuse("missing match: the sibling mode of its bucket has changed", Ceiling { percent: 10, times: 10 });
const RETRIED: Excuse = Excuse(
    "missing match: its write was applied twice, and one attempt can hide the other",
    Ceiling { percent: 10, times: 10 },
);

/// A bucket at the time when a call was sent.
pub struct BucketState {
    pub(super) sent: SimTime,
    since: Epoch,
    /// The readable copy of each key on each node.
    pub(super) copies: BTreeMap<ObjectKey, BTreeMap<usize, Object>>,
    pub(super) chosen: BTreeMap<ObjectKey, Ballot>,
}

/// The values that a page has to contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Promise {
    /// Those that every majority of the primaries held. Even a page that may be incomplete has these.
    Majority,
    /// In a sloppy bucket, also the values whose holders, including fallbacks, were enough for its write quorum.
    WriteQuorum,
}

impl Witness {
    pub(super) fn bucket_state(&self, bucket: &BucketName) -> BucketState {
        let mut copies: BTreeMap<ObjectKey, BTreeMap<usize, Object>> = BTreeMap::new();
        for (node, disk) in self.disks.iter().enumerate().filter(|(node, _)| self.is_readable(*node)) {
            for record in disk.records().filter(|record| record.place.key.bucket() == bucket) {
                copies.entry(record.place.key.clone()).or_default().insert(node, record.object.clone());
            }
        }
        BucketState { sent: time::now(), since: self.ring_log.lowest_epoch(), copies, chosen: self.chosen_in(bucket) }
    }

    /// A range delete deletes each key with the context of such a page. So the key's clock must cover each required value.
    pub(super) fn check_complete_range(&mut self, range: &RangeRequest, before: &BucketState, page: &RangePage) {
        self.check_warning(&range.bucket, page.options.may_be_incomplete == Some(true), range.options.allow_incomplete);
        let Ok((_, span)) = range.range.resolve(&range.bucket) else { return };
        let is_covered = |key: &&ObjectKey| {
            (&span.from..&span.until).contains(&key.key())
                && page.next.as_ref().is_none_or(|last| span.direction.order(key.key(), last).is_le())
                && page.options.may_be_incomplete == Some(false)
        };
        for key in before.copies.keys().filter(is_covered) {
            let clock =
                page.entries.iter().find(|entry| entry.key == *key.key()).and_then(|entry| entry.clock.as_ref());
            for (value, excuse) in self.required_values(key, before, Promise::WriteQuorum) {
                let is_missing = !clock.is_some_and(|clock| clock.covers(&value.dot));
                if let Some(excuse) = excuse {
                    excuse.count_if(is_missing);
                    continue;
                }
                self.count_check(Invariant::AllMatchesReturned);
                if is_missing {
                    let (key, value) = (names::key(key), self.ledger().label(value.request));
                    let what = format!(
                        "a complete range misses {value} of {key} without a warning, but a write quorum had it"
                    );
                    self.report_violation(Invariant::AllMatchesReturned, what);
                }
            }
        }
    }

    /// A page may say that it is incomplete only if its request allows that, or its bucket is sloppy.
    pub(super) fn check_warning(&mut self, bucket: &BucketName, may_be_incomplete: bool, is_allowed: bool) {
        self.count_check(Invariant::AllMatchesReturned);
        if may_be_incomplete && !is_allowed && !workload::has_sloppy_buckets() {
            let what = format!("a page of {bucket} may be incomplete, and is not refused");
            self.report_violation(Invariant::AllMatchesReturned, what);
        }
    }

    /// The values that a plain key has had since the call was sent, each with the reason why a page may miss it.
    pub(super) fn required_values(
        &self,
        key: &ObjectKey,
        before: &BucketState,
        promise: Promise,
    ) -> Vec<(Sibling, Option<Excuse>)> {
        let mut merged = Object::default();
        self.disks.iter().filter_map(|disk| disk.record(key)).for_each(|record| merged.merge(&record.object));
        // The value must be visible whether or not a reader takes its siblings for expired.
        let unexpired = merged.present(self.kind(key), WallTime(0));
        let visible = merged.present(self.kind(key), time::wall().after(self.expiry_error())).into_iter();
        let required =
            visible.filter(|value| unexpired.contains(value) && self.is_promised(key, value, before, promise));
        required.map(|value| (value.clone(), self.excuse_of_missing(key, value, before.sent))).collect()
    }

    fn is_promised(&self, key: &ObjectKey, value: &Sibling, before: &BucketState, promise: Promise) -> bool {
        let has_value = |index: usize| before.copies[key].get(&index).is_some_and(|copy| copy.has(&value.dot));
        let (holders, lacking): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            self.node_indexes.keys().copied().partition(|node| has_value(self.node_indexes[node]));
        let majority = QuorumRequest { key: key.clone(), levels: MAJORITY, since: before.since };
        // The coordinator may use any of these rings.
        let is_write_quorum = workload::has_sloppy_buckets()
            && self.ring_log.rings_since(before.since).all(|ring| {
                let is_known =
                    |node: &NodeId| ring.members().contains_key(node) || ring.handing_off().contains_key(node);
                let counting = holders.iter().filter(|node| is_known(node) && !ring.is_dead(**node)).count();
                counting >= QuorumSize::of(Level::Quorum, Level::Default, ring.primaries(key).read().len()).replicas
            });
        !self.is_met(&majority, &lacking, QuorumIn::ReadLayout) || (promise == Promise::WriteQuorum && is_write_quorum)
    }

    fn excuse_of_missing(&self, key: &ObjectKey, value: &Sibling, sent: SimTime) -> Option<Excuse> {
        let excuses = [
            (LOST_DISK, self.last_lost_copies.get(key).is_some_and(|at| *at >= sent)),
            (NEW_MODE, self.fixed_kind(key).is_none()),
            (RETRIED, self.times_applied(key, value.request) > 1),
        ];
        excuses.into_iter().find_map(|(excuse, holds)| holds.then_some(excuse))
    }
}
