//! Checks what one region assumes about the disks of other regions (R30 to R32).

use std::sync::{Mutex, PoisonError};

use starling_core::clock::Clock;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::ring::Membership;
use starling_storage::Identity;

use super::{Invariant, Witness};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::kernel::time::SimTime;
use crate::names;

const OUTDATED: Excuse =
    Excuse("deleted value: it stays in a region that was unlinked or rolled back", Ceiling { percent: 40, times: 130 });

/// An action of one region that is correct only in certain states of the other regions.
pub enum RegionClaim {
    /// A write that has waited for this many regions was acknowledged.
    Durable { key: ObjectKey, request: RequestId, regions: usize },
    /// A node has removed a tombstone.
    Removed { key: ObjectKey, tombstone: Clock },
    /// A node of another region has sent an object to this region.
    Shipped { from: HostId, key: ObjectKey, object: Object },
    /// The writes that were acknowledged before this time have crossed all links.
    Drained { began: SimTime },
}

impl Witness {
    pub(super) fn claim(&mut self, claim: RegionClaim) {
        if self.names.region().is_some() {
            self.region_claims.push(claim);
        }
    }

    /// Runs after each tick. No message crosses the WAN within a tick, so the check cannot come too late.
    pub fn check_claims<'a>(&mut self, others: impl Iterator<Item = &'a Mutex<Witness>> + Clone) {
        for claim in std::mem::take(&mut self.region_claims) {
            let mut others = others.clone().map(|other| other.lock().unwrap_or_else(PoisonError::into_inner));
            match claim {
                RegionClaim::Drained { began } => others.for_each(|other| self.check_drain(&other, began)),
                RegionClaim::Durable { key, request, regions } => {
                    self.count_check(Invariant::RegionsMet);
                    let found = 1 + others.filter(|other| other.is_durable(&key, request)).count();
                    if found < regions {
                        let (key, write) = (names::key(&key), self.ledger().label(request));
                        let what = format!("{key}: {write} was acknowledged for {regions} regions, but is in {found}");
                        self.report_violation(Invariant::RegionsMet, what);
                    }
                }
                RegionClaim::Shipped { from, key, object } => {
                    self.count_check(Invariant::ShipmentsAllowed);
                    let source = others.find(|other| other.names.region() == from.region());
                    if source.is_some_and(|source| !source.may_be_from_primary(&key, object.clock())) {
                        let (key, from, object) = (names::key(&key), self.names.host(from), self.names.object(&object));
                        let what =
                            format!("{key}: {from} has shipped {object}, which no primary of its region has held");
                        self.report_violation(Invariant::ShipmentsAllowed, what);
                    }
                }
                RegionClaim::Removed { key, tombstone } => {
                    self.count_check(Invariant::DeletedInAllRegions);
                    if let Some(problem) = others.find_map(|other| other.outdated_primary(&key, &tombstone)) {
                        let what = format!("the tombstone of {} was removed, but {problem}", names::key(&key));
                        self.report_violation(Invariant::DeletedInAllRegions, what);
                    }
                }
            }
        }
    }

    /// Whether a write is on more than N/2 disks, where N is the number of the key's primaries.
    pub(super) fn is_durable(&self, key: &ObjectKey, request: RequestId) -> bool {
        self.holders(key, request).is_none_or(|holders| holders.len() > self.ring_log.min_primaries(key) / 2)
    }

    /// Finds a primary that could ship a value below the tombstone. A new or rebuilding primary may hold such a value
    /// for a while, because a hint can arrive before the tombstone is copied.
    fn outdated_primary(&self, key: &ObjectKey, tombstone: &Clock) -> Option<String> {
        let is_complete = |index: &usize| {
            !self.disks[*index].has_lost_a_disk()
                && self.ring_log.has_always_been_primary(self.identities[*index].node, key)
        };
        self.primaries(key).into_iter().filter(is_complete).find_map(|index| {
            let older = self.resurrectable(key, &self.disks[index].record(key)?.object, tombstone)?;
            let node = names::qualified(self.names.region(), self.names.host(HostId(index)));
            (!OUTDATED.count_if(self.is_outdated)).then(|| format!("{node} still holds {}", self.names.dot(&older.dot)))
        })
    }

    /// Checks a synced object against the tombstones that any region has removed. A deleted value is harmless only while
    /// a node of this region still knows of the delete.
    pub(super) fn check_arrival_after_removal(&mut self, host: HostId, key: &ObjectKey, object: &Object) {
        if self.names.region().is_none() || self.is_expelled(host) {
            return;
        }
        let removed = self.ledger().removed_tombstones(key);
        let Some(dot) = self.resurrectable(key, object, &removed).map(|sibling| sibling.dot) else { return };
        let deletes = |held: &Object| held.clock().covers(&dot) && held.siblings().iter().all(|kept| kept.dot != dot);
        if !self.disks.iter().filter_map(|disk| disk.record(key)).any(|record| deletes(&record.object))
            && !OUTDATED.count_if(self.is_outdated)
        {
            let (dot, key, host) = (self.names.dot(&dot), names::key(key), self.names.host(host));
            let what = format!("{dot} of {key} was deleted, and has reached {host} in a region without its tombstone");
            self.report_violation(Invariant::DeletedInAllRegions, what);
        }
    }

    /// Whether the node was removed while it was running. Such a node keeps deleted values, and must not pass them on.
    pub(super) fn is_expelled(&self, host: HostId) -> bool {
        let Identity { node, directory, .. } = self.identities[host.0];
        self.ring().is_some_and(|ring| matches!(ring.membership_of(node, directory), Membership::Removed))
    }
}
