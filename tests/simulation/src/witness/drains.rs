//! Checks the answer "drained", on which a restore into a linked bucket relies.

use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;

use super::regions::RegionClaim;
use super::{Invariant, Witness};
use crate::excuse::Excuse;
use crate::kernel::time::SimTime;
use crate::names;

const LOST: Excuse = Excuse("write missing after a drain: a disk with the write is lost");
const GARBAGE: Excuse =
    Excuse("write missing after a drain: its key is deleted or expired, and its coordinator is no primary");

impl Witness {
    /// The links of this region have drained in both directions. The operator has asked for that at the time `began`.
    pub fn links_drained(&mut self, began: SimTime) {
        self.claim(RegionClaim::Drained { began });
    }

    pub(super) fn check_drain(&mut self, other: &Witness, began: SimTime) {
        if self.is_outdated || other.is_outdated {
            return;
        }
        self.count_check(Invariant::DrainsComplete);
        if let Some(missing) = self.write_missing_in(other, began).or_else(|| other.write_missing_in(self, began)) {
            self.report_violation(
                Invariant::DrainsComplete,
                format!("a drain from {began} s has ended, but {missing}"),
            );
        }
    }

    fn write_missing_in(&self, other: &Witness, before: SimTime) -> Option<String> {
        let mut earlier = self.acknowledgements.iter().take_while(|(at, ..)| *at < before);
        let (_, key, request) = earlier.find(|(_, key, request)| {
            !other.is_durable(key, *request)
                && !LOST.count_if(self.was_write_on_lost_disk(key, *request))
                && !GARBAGE.count_if(
                    self.has_garbage(key)
                        && other.lacks_on_a_primary(key)
                        && !self.is_held_by_coordinator(key, *request),
                )
        })?;
        let (write, region) = (self.ledger().label(*request), names::region(other.names.region()?));
        Some(format!("{write} of {} is not durable in region {region}", names::key(key)))
    }

    fn was_write_on_lost_disk(&self, key: &ObjectKey, request: RequestId) -> bool {
        let ledger = self.ledger();
        ledger.dots_of(key, request).is_some_and(|dots| !ledger.lost_by(key, &dots).is_empty())
    }

    fn is_held_by_coordinator(&self, key: &ObjectKey, request: RequestId) -> bool {
        let dots = self.ledger().dots_of(key, request).unwrap_or_default();
        let primaries = self.primaries(key);
        dots.iter().all(|dot| primaries.iter().any(|index| self.disks[*index].directory == dot.history.directory))
    }

    /// Only its coordinator brings such a key to a region that holds nothing (R33).
    fn has_garbage(&self, key: &ObjectKey) -> bool {
        self.disks.iter().filter_map(|disk| disk.record(key)).any(|record| record.object.gc_reason().is_some())
    }

    fn lacks_on_a_primary(&self, key: &ObjectKey) -> bool {
        self.primaries(key).into_iter().any(|index| self.disks[index].record(key).is_none())
    }
}
