//! Checks each synced record and the hash tree over it.

use std::collections::BTreeSet;

use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};
use starling_core::token::Partition;
use starling_storage::inspect::HeldRecord;

use super::{Invariant, Witness};
use crate::kernel::network::HostId;
use crate::kernel::time;
use crate::names;

impl Witness {
    pub(super) fn check_record(
        &mut self,
        host: HostId,
        key: &ObjectKey,
        before: Option<&HeldRecord>,
        after: &HeldRecord,
    ) {
        if key.bucket().properties().uses_paxos() {
            self.strict_record_synced(host, before, after);
        }
        let new_siblings = self.new_siblings(host, key, before, after);
        for sibling in &new_siblings {
            self.check_history_is_open(key, &sibling.dot);
            self.check_typed_write(host, key, sibling, after.object.clock());
            self.check_retry(host, key, sibling);
            self.coordinators.entry(sibling.request).or_insert((host, time::now()));
            if !self.ledger().add(key, sibling, &after.object) {
                let what = format!("{}: no client has requested {}", names::key(key), self.names.dot(&sibling.dot));
                self.report_violation(Invariant::ClocksWithinHistory, what);
            }
        }
        self.record_syncs.push((host, time::now()));
        self.ledger().stored(key, after.object.clock());
        if self.names.region().is_some() {
            self.shipments.synced.entry((host, key.clone())).or_default().merge(after.object.clock());
            self.note_foreign_rival(key, before, &after.object);
        }
        if let Some(own) = &after.own_counter {
            self.ledger().own_counter_synced(self.disks[host.0].directory, own);
        }
        if let Some(before) = before {
            self.check_extension(key, &before.object, &after.object, &new_siblings);
            self.note_dropped_retries(key, &before.object, &after.object);
            self.note_rivals(host, key, &before.object, &after.object);
            self.check_progress(host, key, &before.object, &after.object);
            if self.fixed_kind(key) == Some(ValueKind::LastWriteWins) {
                self.check_last_write_wins(host, key, &before.object, &after.object, &new_siblings);
            }
        }
        self.ledger().late_attempts_dropped(key, &after.object);
        self.check_object(key, &after.object, &format!("the disk of {}", self.names.host(host)));
        self.check_resurrection(host, key, &after.object);
        self.check_arrival_after_removal(host, key, &after.object);
    }

    /// Notes a conditional write that is stored beside a write from another region, so that neither has seen the other.
    fn note_foreign_rival(&mut self, key: &ObjectKey, before: Option<&HeldRecord>, after: &Object) {
        let is_new = |sibling: &&Sibling| before.is_none_or(|before| !before.object.clock().covers(&sibling.dot));
        let is_conditional = |sibling: &Sibling| self.conditional_writes.contains_key(&sibling.request);
        let is_foreign =
            |sibling: &Sibling| self.disks.iter().all(|disk| disk.directory != sibling.dot.history.directory);
        if after.siblings().iter().filter(is_new).any(is_conditional) && after.siblings().iter().any(is_foreign) {
            self.timeline.foreign_rival_met(key, time::now());
        }
    }

    /// The siblings that this node has written itself, as their coordinator.
    fn new_siblings(
        &self,
        host: HostId,
        key: &ObjectKey,
        before: Option<&HeldRecord>,
        after: &HeldRecord,
    ) -> Vec<Sibling> {
        let directory = self.disks[host.0].directory;
        let is_new = |sibling: &&Sibling| {
            let dot = &sibling.dot;
            // A dot that was sent before its sync still counts as new when it is synced. The exception is a dot that a
            // crash has lost and a peer has sent back.
            let is_synced_now = dot.counter > self.ledger().synced(&dot.history)
                && after.own_counter.is_some_and(|own| own.birth == dot.history.birth);
            let is_known = before.is_some_and(|before| before.object.clock().covers(dot))
                || (self.ledger().knows(key, dot) && !is_synced_now);
            dot.history.directory == directory && !is_known
        };
        after.object.siblings().iter().filter(is_new).cloned().collect()
    }

    /// Tombstone GC drops the hidden retries of a deleted key in a linked bucket, without a write of a client (R32).
    fn note_dropped_retries(&mut self, key: &ObjectKey, before: &Object, after: &Object) {
        let is_linked = self.ring().is_some_and(|ring| ring.mesh().buckets.include(key.bucket()));
        let is_dropped = |sibling: &&Sibling| before.is_hidden_retry(sibling) && !after.has(&sibling.dot);
        if is_linked && before.gc_reason().is_some() {
            before.siblings().iter().filter(is_dropped).for_each(|retry| self.ledger().retry_dropped(key, &retry.dot));
        }
    }

    /// Checks that the clock of a record never goes backwards.
    fn check_progress(&mut self, host: HostId, key: &ObjectKey, before: &Object, after: &Object) {
        if !after.clock().covers_all(before.clock()) {
            let (from, to) = (self.names.clock(before.clock()), self.names.clock(after.clock()));
            let what = format!("{} on {} went back from {from} to {to}", names::key(key), self.names.host(host));
            self.report_violation(Invariant::NoSiblingLost, what);
        }
    }

    /// Checks that a new write replaces everything that its coordinator held, and has a later timestamp (R6). A write that may
    /// be a late attempt replaces only what its writer has seen (R38).
    fn check_last_write_wins(
        &mut self,
        host: HostId,
        key: &ObjectKey,
        before: &Object,
        after: &Object,
        new_siblings: &[Sibling],
    ) {
        let greatest = before.greatest_stamp();
        let all_replaced = before.siblings().iter().all(|old| after.siblings().iter().all(|new| new.dot != old.dot));
        for sibling in new_siblings {
            let is_later = greatest.is_none_or(|greatest| sibling.stamp > greatest);
            if !is_later || !(all_replaced || before.may_be_late(sibling.request)) {
                let what = format!(
                    "{}: {} has not replaced what {} held, or its timestamp is not later",
                    names::key(key),
                    self.names.dot(&sibling.dot),
                    self.names.host(host)
                );
                self.report_violation(Invariant::NoSiblingLost, what);
            }
        }
    }

    /// Checks an object on a disk or in a message.
    pub(super) fn check_object(&mut self, key: &ObjectKey, object: &Object, at: &str) {
        if key.bucket().properties().uses_paxos() {
            return self.check_strict_object(key, object);
        }
        if let Some((_, ttl)) = self.typed_ttl.as_ref().filter(|(expiring, _)| expiring == key) {
            self.check_typed_expiry(key, object, *ttl);
        }
        self.count_check(Invariant::OneValuePerDot);
        self.count_check(Invariant::NoSiblingLost);
        self.count_check(Invariant::ClocksWithinHistory);
        let mut violations = self.ledger().violations(key, object);
        if let Some(request) = self.ledger().retries.forgotten_by(key, object) {
            let what = format!("the retry {} is forgotten, so a late attempt can return", names::request(request));
            violations.push((Invariant::NoResurrection, what));
        }
        for (invariant, what) in violations {
            self.report_violation(invariant, format!("{} on {at}: {what}", names::key(key)));
        }
    }

    pub(super) fn check_trees(&mut self, host: HostId, changed: &BTreeSet<ObjectKey>) {
        let Some(partitions) = self.ring().map(|ring| ring.read().partitions()) else { return };
        let changed: BTreeSet<Partition> = changed.iter().map(|key| partitions.place(key)).collect();
        for partition in changed {
            self.count_check(Invariant::HashTreesConsistent);
            if !self.disks[host.0].has_correct_tree(partition, partitions) {
                let what = format!(
                    "{}: the hash tree of partition {partition} is not that of its records",
                    self.names.host(host)
                );
                self.report_violation(Invariant::HashTreesConsistent, what);
            }
        }
    }
}
