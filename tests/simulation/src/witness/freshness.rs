//! Checks that an answer contains what its quorum held when the request was sent.
//!
//! The checker notices a stale answer only after a strict write, and only if no delete excuses it. The witness knows what
//! each disk held, so it notices every replica that was counted but not merged.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::clock::Clock;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_proto::range::RangePage;
use starling_proto::scan::{ScanPage, ScanPosition, ScanRequest};
use starling_storage::MemoryDisk;

use super::messages::{QuorumIn, QuorumRequest};
use super::{Invariant, Witness};
use crate::kernel::time::{self, SimTime};
use crate::names;
use crate::workload::{self, Levels, MAJORITY};

/// A read of one key, with the clock that each disk had synced when the read was sent.
pub struct PendingRead {
    pub quorum: QuorumRequest,
    pub sent: SimTime,
    /// Leaves out what tombstone GC may remove. Also leaves out a disk whose writer has not seen the end of its sync
    /// yet, because that node may not read the batch (R4).
    held: BTreeMap<usize, Clock>,
}

impl Witness {
    pub(super) fn pending_read(&self, key: &ObjectKey, levels: Levels) -> PendingRead {
        let readable = self.disks.iter().enumerate().filter(|(index, _)| self.is_readable(*index));
        let held = readable.filter_map(|(index, disk)| {
            let object = &disk.record(key)?.object;
            object.gc_reason().is_none().then(|| (index, object.clock().clone()))
        });
        let quorum = QuorumRequest { key: key.clone(), levels, since: self.ring_log.lowest_epoch() };
        PendingRead { quorum, sent: time::now(), held: held.collect() }
    }

    /// Whether a node can read all that its disk has synced.
    pub(super) fn is_readable(&self, index: usize) -> bool {
        !self.originals.get(&index).is_some_and(MemoryDisk::hides_a_synced_batch)
    }

    /// A read for each stored key that the scan asks for.
    pub(super) fn pending_scan(&self, scan: &ScanRequest) -> Vec<PendingRead> {
        let is_wanted = |key: &&ObjectKey| {
            let position = position_of(key);
            let is_in_range = scan.from <= position && scan.last.is_none_or(|last| position.partition <= last);
            *key.bucket() == scan.bucket && key.key().starts_with(&scan.prefix) && is_in_range
        };
        self.stored_keys().into_iter().filter(is_wanted).map(|key| self.pending_read(key, MAJORITY)).collect()
    }

    /// A read for each stored key in the bucket of a range or a query.
    pub(super) fn pending_range(&self, bucket: &BucketName, levels: Levels) -> Vec<PendingRead> {
        let keys = self.stored_keys().into_iter().filter(|key| key.bucket() == bucket);
        keys.map(|key| self.pending_read(key, levels)).collect()
    }

    fn stored_keys(&self) -> BTreeSet<&ObjectKey> {
        self.disks.iter().flat_map(|disk| disk.records()).map(|record| &record.place.key).collect()
    }

    /// Checks a page with clocks. A key that the page leaves out has no clock, so it is not judged here.
    pub(super) fn check_fresh_range(&mut self, reads: &[PendingRead], page: &RangePage) {
        let all: BTreeSet<NodeId> = self.node_indexes.keys().copied().collect();
        for read in reads {
            for entry in page.entries.iter().filter(|entry| entry.key == *read.quorum.key.key()) {
                self.check_fresh(read, &all, &entry.clock.clone().unwrap_or_default());
            }
        }
    }

    /// Checks a page with clocks. A key that the page leaves out may be deleted, unless the scan asked for tombstones.
    pub(super) fn check_fresh_page(&mut self, reads: &[PendingRead], page: &ScanPage, has_tombstones: bool) {
        let all: BTreeSet<NodeId> = self.node_indexes.keys().copied().collect();
        for read in reads {
            let key = &read.quorum.key;
            match page.entries.iter().find(|entry| entry.key == *key.key()) {
                Some(entry) => self.check_fresh(read, &all, &entry.clock.clone().unwrap_or_default()),
                None if has_tombstones && page.next.as_ref().is_none_or(|next| position_of(key) < *next) => {
                    self.check_fresh(read, &all, &Clock::default());
                }
                None => {}
            }
        }
    }

    /// Checks that `answer` covers the copies of a quorum among `nodes`. A node that has since removed the record or lost
    /// its disk may have answered with less than it held.
    pub(super) fn check_fresh(&mut self, read: &PendingRead, nodes: &BTreeSet<NodeId>, answer: &Clock) {
        self.count_check(Invariant::QuorumMet);
        let is_missed = |index: &usize| {
            let has_removed = self.has_removed_since(*index, &read.quorum.key, read.sent);
            !has_removed && !answer.covers_all(&read.held[index])
        };
        let missed = self.nodes(&read.held.keys().copied().filter(is_missed).collect::<Vec<usize>>());
        if !missed.is_disjoint(nodes) && !self.is_met(&read.quorum, &(nodes - &missed), QuorumIn::ReadLayout) {
            let missed: Vec<String> = missed.intersection(nodes).map(|node| self.names.node(*node)).collect();
            let what = format!(
                "{}: a read or a page with {} returned {}, but {} had synced more before it began",
                names::key(&read.quorum.key),
                read.quorum.describe('r'),
                self.names.clock(answer),
                missed.join(" ")
            );
            self.report_violation(Invariant::QuorumMet, what);
        }
    }
}

fn position_of(key: &ObjectKey) -> ScanPosition {
    ScanPosition { partition: workload::partition_of(key), key: key.key().clone() }
}
