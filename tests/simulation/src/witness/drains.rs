//! Checks the answer "drained", on which a restore into a linked bucket relies.

use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;

use super::regions::RegionClaim;
use super::{Invariant, Witness};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::time::SimTime;
use crate::names;

const LOST: Excuse =
    Excuse("write missing after a drain: a disk with the write is lost", Ceiling { percent: 20, times: 10 });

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
            !other.is_durable(key, *request) && !LOST.count_if(self.was_write_on_lost_disk(key, *request))
        })?;
        let (write, region) = (self.ledger().label(*request), names::region(other.names.region()?));
        Some(format!("{write} of {} is not durable in region {region}", names::key(key)))
    }

    fn was_write_on_lost_disk(&self, key: &ObjectKey, request: RequestId) -> bool {
        let ledger = self.ledger();
        ledger.dots_of(key, request).is_some_and(|dots| !ledger.lost_by(key, &dots).is_empty())
    }
}
