//! Checks the removal of tombstones and expired values (R11): no node may still hold a value that they cover, because
//! that value could come back.

use std::collections::BTreeMap;

use starling_core::clock::{Clock, Dot};
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};
use starling_core::ring::{Epoch, Membership};
use starling_core::table_fence::key_prefix;
use starling_core::tombstone_gc::{GcPromise, skips_mark};
use starling_storage::inspect::{self, HeldRecord};
use starling_storage::{Batch, Space};

use super::{Invariant, RegionClaim, Witness};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::kernel::time;
use crate::names;

const CLOCKS_AHEAD: Excuse =
    Excuse("value removed before its expiry: the clocks of all primaries are ahead", Ceiling { percent: 5, times: 20 });
const HIDDEN_RETRY: Excuse = Excuse(
    "unexpired value left to GC: it is a hidden duplicate of a retried write",
    Ceiling { percent: 20, times: 50 },
);
const IN_TAIL: Excuse =
    Excuse("deleted value: the operator has sent it with a tail", Ceiling { percent: 55, times: 125 });
const ON_OLD_COPY: Excuse = Excuse(
    "deleted value has returned: an old copy that peers may have missed held it",
    Ceiling { percent: 5, times: 100 },
);

/// For each host and key, the objects that GC rounds may delete without a mark, each with the epoch of its round.
pub(super) type Unmarked = BTreeMap<(usize, ObjectKey), Vec<(Clock, Epoch)>>;

impl Witness {
    pub(super) fn note_gc_promises(&mut self, host: HostId, batch: &Batch) {
        for change in batch.changes().iter().filter(|change| change.space == Space::Meta) {
            let Some(value) = &change.value else { continue };
            let promise = inspect::gc_promise(&change.key, value).expect("nodes write valid promises");
            let Some(GcPromise { round, .. }) = promise else { continue };
            for (key, object) in round.tombstones.into_iter().filter(|(key, object)| skips_mark(key, object)) {
                self.unmarked.entry((host.0, key)).or_default().push((object.clock().clone(), round.id.epoch));
            }
        }
    }

    pub(super) fn note_purged_tables(&mut self, batch: &Batch) {
        for change in batch.changes().iter().filter(|change| change.space == Space::Meta) {
            let Some(value) = &change.value else { continue };
            let copy = inspect::table_copy(&change.key, value).expect("nodes write valid copies");
            self.purged_tables.extend(copy.into_iter().flat_map(|copy| copy.purged).map(key_prefix));
        }
    }

    pub(super) fn is_purged(&self, key: &ObjectKey) -> bool {
        self.purged_tables.iter().any(|prefix| key.key().starts_with(prefix))
    }

    /// The epoch of the GC round that may delete this record, if there is such a round.
    pub(super) fn epoch_of_gc(&self, host: HostId, record: &HeldRecord) -> Option<Epoch> {
        if let Some(round) = record.marked_by {
            return Some(round.epoch);
        }
        let key = &record.place.key;
        let promised = self.unmarked.get(&(host.0, key.clone()))?;
        let (_, epoch) = promised.iter().rfind(|(clock, _)| clock == record.object.clock())?;
        let node = self.names.identity(host).node;
        let is_primary_in =
            |epoch| self.ring_log.ring_at(epoch, host).is_some_and(|ring| ring.primaries(key).contains(node));
        let is_handed_off = !is_primary_in(None) && !record.hints_for.is_empty();
        (is_primary_in(Some(*epoch)) && !is_handed_off).then_some(*epoch)
    }

    pub(super) fn check_removed_tombstone(&mut self, host: HostId, key: &ObjectKey, removed: &HeldRecord) {
        if key.bucket().properties().uses_paxos() {
            self.strict_tombstone_removed(host, key, &removed.object);
        }
        self.count_check(Invariant::NoResurrection);
        let clock = removed.object.clock();
        self.timeline.copy_dropped(key, time::now());
        let early = self.removed_too_early(key, &removed.object);
        self.ledger().tombstone_removed(self.public_id(host.0), key, clock);
        self.removed_here.entry(key.clone()).or_default().merge(clock);
        self.claim(RegionClaim::Removed { key: key.clone(), tombstone: clock.clone() });
        for problem in early.into_iter().chain(self.nodes_not_ready(host, key, removed)) {
            let what = format!("{} removed the tombstone of {}, but {problem}", self.names.host(host), names::key(key));
            self.report_violation(Invariant::NoResurrection, what);
        }
    }

    /// Finds a removed value that had not expired yet. That is excused if the clocks of all primaries are ahead,
    /// because then they rightly agree that it has expired.
    fn removed_too_early(&self, key: &ObjectKey, removed: &Object) -> Option<String> {
        let has_correct_clock = self.primaries(key).iter().any(|primary| !self.clock_errors.ahead.contains(primary));
        let live = removed.siblings().iter().find(|sibling| self.is_live(key, removed, sibling))?;
        (!CLOCKS_AHEAD.count_if(!has_correct_clock)).then(|| format!("{} is live", self.names.dot(&live.dot)))
    }

    /// The nodes that should have blocked the removal: primaries that never had the tombstone, and members that hold a
    /// live value that it covers.
    fn nodes_not_ready(&self, host: HostId, key: &ObjectKey, removed: &HeldRecord) -> Vec<String> {
        let clock = removed.object.clock();
        let Some(ring) = self.ring_log.ring_at(self.epoch_of_gc(host, removed), host) else {
            return Vec::new();
        };
        let primaries = self.indexes(&ring.primaries(key).all());
        let mut problems = Vec::new();
        for (index, identity) in self.identities.iter().enumerate() {
            let membership = ring.membership_of(identity.node, identity.directory);
            let takes_part = matches!(membership, Membership::Member | Membership::Left);
            if !takes_part || self.rolled_back.contains(&index) {
                continue;
            }
            let (name, record) = (self.names.host(HostId(index)), self.disks[index].record(key));
            let has_had_it = self.has_removed_tombstone(index, key) || self.disks[index].covers(key, clock);
            if primaries.contains(&index) && !has_had_it {
                problems.push(format!("{name} has never had it"));
            }
            let older = record.and_then(|record| self.resurrectable(key, &record.object, clock));
            if let Some(older) = older {
                problems.push(format!("{name} still holds {}", self.names.dot(&older.dot)));
            }
        }
        problems
    }

    /// Checks that a synced object contains nothing that a removed tombstone has covered.
    pub(super) fn check_resurrection(&mut self, host: HostId, key: &ObjectKey, object: &Object) {
        let removed = self.removed_here.get(key).filter(|_| !self.is_expelled(host));
        let returned = removed.and_then(|removed| self.resurrectable(key, object, removed));
        if let Some(returned) = returned {
            let (dot, host) = (self.names.dot(&returned.dot), self.names.host(host));
            let what = format!("{dot} of {} was deleted, and has returned to {host}", names::key(key));
            self.report_violation(Invariant::NoResurrection, what);
        }
    }

    /// Finds a live sibling that the clock of a tombstone covers. Siblings from a disk rollback that may have gone
    /// undetected, or from a tail, are excused.
    pub(super) fn resurrectable<'a>(
        &self,
        key: &ObjectKey,
        object: &'a Object,
        tombstone: &Clock,
    ) -> Option<&'a Sibling> {
        let is_excused = |dot: &Dot| self.ledger().undetected_copies.get(key).is_some_and(|clock| clock.covers(dot));
        let is_in_tail = |dot: &Dot| self.ledger().in_tails.get(key).is_some_and(|clock| clock.covers(dot));
        let is_covered = |sibling: &&Sibling| self.is_live(key, object, sibling) && tombstone.covers(&sibling.dot);
        object.siblings().iter().filter(is_covered).find(|sibling| {
            !ON_OLD_COPY.count_if(is_excused(&sibling.dot)) && !IN_TAIL.count_if(is_in_tail(&sibling.dot))
        })
    }

    /// Whether the sibling is an unexpired value, and not a hidden duplicate of a repeated write.
    fn is_live(&self, key: &ObjectKey, object: &Object, sibling: &Sibling) -> bool {
        let is_duplicate = object.is_hidden_retry(sibling)
            && self.ledger().times_applied(key, sibling.request) > 1
            && !object.present(self.kind(key), time::wall()).contains(&sibling);
        sibling.is_live(time::wall()) && !HIDDEN_RETRY.count_if(is_duplicate)
    }

    pub(super) fn has_removed_tombstone(&self, index: usize, key: &ObjectKey) -> bool {
        self.ledger().has_removed_tombstone(self.public_id(index), key)
    }

    /// Whether a tombstone with this clock, or a later one, was removed. Such a tombstone may rightly be on a single
    /// primary: if the ring changes during the removal, a primary that has not deleted the tombstone yet restores it.
    pub(super) fn is_removed_tombstone(&self, key: &ObjectKey, clock: &Clock) -> bool {
        self.ledger().removed_tombstones(key).covers_all(clock)
    }
}
