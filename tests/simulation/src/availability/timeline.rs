//! The events of a run that its scenario does not determine, such as how long a node lacked its data, and which packets
//! were lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use starling_core::name::{BucketName, ObjectKey};
use starling_core::token::Partition;

use super::faults::RECOVERY;
use crate::kernel::network::{HostId, Link};
use crate::kernel::time::SimTime;
use crate::workload;

/// A packet that is lost three times holds up its connection for nearly this long.
const RETRANSMISSIONS: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub struct Timeline {
    /// From when until when any node has refused a bucket that a link had to fill.
    fills: BTreeMap<BucketName, (SimTime, SimTime)>,
    /// The first and the last time at which each node lacked data, after a lost or damaged disk.
    incomplete: BTreeMap<HostId, (SimTime, SimTime)>,
    /// The last time at which a node lacked a link that the operator creates late.
    unlinked_until: Option<SimTime>,
    /// The first and the last time at which each node held hints.
    hints: BTreeMap<HostId, (SimTime, SimTime)>,
    /// The times at which a node was still stopping. A node waits for its running calls, so it can stop after the
    /// injected fault has ended.
    stopping: Vec<(SimTime, HostId)>,
    closed: BTreeMap<Partition, SimTime>,
    /// When tombstone GC or a lost disk first took a copy of each key.
    dropped: BTreeMap<ObjectKey, SimTime>,
    /// For each key, when a disk has synced a conditional write beside a write from another region.
    foreign_rivals: BTreeMap<ObjectKey, Vec<SimTime>>,
    lost_packets: Vec<(SimTime, Link)>,
    /// When a disk has synced an intent, with the coordinator of that intent.
    intents: Vec<(SimTime, HostId)>,
}

/// Where a key was during a request.
#[derive(Debug, Clone)]
pub struct Placement {
    /// The primaries in each layout that was written.
    pub layouts: BTreeSet<Vec<HostId>>,
    /// The primaries of these and all earlier layouts. A client may still ask any of them first.
    pub known_primaries: BTreeSet<HostId>,
    /// The nodes that were members throughout.
    pub members: BTreeSet<HostId>,
    /// The members that were not leaving. Only these serve as fallbacks.
    pub staying: BTreeSet<HostId>,
    pub is_changing: bool,
    /// Whether reads have moved to another layout.
    pub has_switched: bool,
}

impl Timeline {
    pub fn bucket_filling(&mut self, bucket: &BucketName, now: SimTime) {
        self.fills.entry(bucket.clone()).or_insert((now, now)).1 = now;
    }

    pub fn was_filling(&self, bucket: &BucketName, during: &RangeInclusive<u64>) -> bool {
        self.fills.get(bucket).is_some_and(|(from, until)| from.0 <= *during.end() && *during.start() <= until.0)
    }

    pub fn link_missing(&mut self, now: SimTime) {
        self.unlinked_until = Some(now);
    }

    pub(super) fn lacked_link(&self, during: &RangeInclusive<u64>) -> bool {
        self.unlinked_until.is_some_and(|until| *during.start() <= (until + RECOVERY).0)
    }

    pub fn node_incomplete(&mut self, node: HostId, now: SimTime) {
        self.incomplete.entry(node).or_insert((now, now)).1 = now;
    }

    pub fn node_stopping(&mut self, node: HostId, now: SimTime) {
        self.stopping.push((now, node));
    }

    pub fn hints_held(&mut self, node: HostId, now: SimTime) {
        self.hints.entry(node).or_insert((now, now)).1 = now;
    }

    pub fn partition_closed(&mut self, partition: Partition, now: SimTime) {
        self.closed.entry(partition).or_insert(now);
    }

    pub fn copy_dropped(&mut self, key: &ObjectKey, now: SimTime) {
        self.dropped.entry(key.clone()).or_insert(now);
    }

    pub fn foreign_rival_met(&mut self, key: &ObjectKey, now: SimTime) {
        self.foreign_rivals.entry(key.clone()).or_default().push(now);
    }

    pub fn packet_lost(&mut self, link: Link, now: SimTime) {
        self.lost_packets.push((now, link));
    }

    pub fn intent_synced(&mut self, coordinator: HostId, now: SimTime) {
        self.intents.push((now, coordinator));
    }

    pub(super) fn may_hold_keys(&self, coordinator: HostId, during: &RangeInclusive<u64>) -> bool {
        let overlaps = |at: SimTime| at.0 <= *during.end() && *during.start() <= (at + workload::TRANSACTION_TIMEOUT).0;
        self.intents.iter().any(|(at, node)| *node == coordinator && overlaps(*at))
    }

    pub(super) fn is_any_closed(&self, at: u64) -> bool {
        self.closed.values().any(|since| since.0 <= at)
    }

    pub(super) fn incomplete_nodes(&self, during: &RangeInclusive<u64>) -> Vec<HostId> {
        nodes_during(&self.incomplete, during)
    }

    pub(super) fn stopping_nodes(&self, during: &RangeInclusive<u64>) -> impl Iterator<Item = HostId> {
        let first = self.stopping.partition_point(|(at, _)| (*at + RECOVERY).0 < *during.start());
        self.stopping[first..].iter().take_while(|(at, _)| at.0 <= *during.end()).map(|(_, node)| *node)
    }

    pub(super) fn hint_holders(&self, during: &RangeInclusive<u64>) -> Vec<HostId> {
        nodes_during(&self.hints, during)
    }

    pub(super) fn is_closed(&self, key: &ObjectKey, at: u64) -> bool {
        key.bucket().properties().uses_paxos()
            && self.closed.get(&workload::partition_of(key)).is_some_and(|since| since.0 <= at)
    }

    pub fn has_dropped(&self, key: &ObjectKey, by: u64) -> bool {
        self.dropped.get(key).is_some_and(|at| at.0 <= by)
    }

    pub(super) fn has_foreign_rival(&self, key: &ObjectKey, during: &RangeInclusive<u64>) -> bool {
        self.foreign_rivals.get(key).is_some_and(|times| times.iter().any(|at| during.contains(&at.0)))
    }

    /// How many losses between these hosts can have delayed a request.
    pub(super) fn lost_packets(&self, hosts: &BTreeSet<HostId>, during: &RangeInclusive<u64>) -> usize {
        self.losses(during).filter(|(from, to)| hosts.contains(from) && hosts.contains(to)).count()
    }

    pub(super) fn has_lost_packet(&self, during: &RangeInclusive<u64>) -> bool {
        self.losses(during).next().is_some()
    }

    pub(super) fn has_lost_wan_packet(&self, during: &RangeInclusive<u64>) -> bool {
        self.losses(during).any(|(from, _)| from.region().is_some())
    }

    fn losses(&self, during: &RangeInclusive<u64>) -> impl Iterator<Item = Link> {
        let first = self.lost_packets.partition_point(|(at, _)| (*at + RETRANSMISSIONS).0 < *during.start());
        self.lost_packets[first..].iter().take_while(|(at, _)| at.0 <= *during.end()).map(|(_, link)| *link)
    }
}

/// Each period lasts until the other nodes must have noticed its end.
fn nodes_during(periods: &BTreeMap<HostId, (SimTime, SimTime)>, during: &RangeInclusive<u64>) -> Vec<HostId> {
    let overlaps = |(from, to): (SimTime, SimTime)| from.0 <= *during.end() && *during.start() <= (to + RECOVERY).0;
    periods.iter().filter(|(_, period)| overlaps(**period)).map(|(node, _)| *node).collect()
}
