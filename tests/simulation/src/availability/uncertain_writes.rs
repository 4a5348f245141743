//! Decides when a write may end with `request_forgotten` or `concurrent_write`. Both need a cause.

use std::time::Duration;

use starling_core::request::RING_SIZE;

use super::faults::{Faults, has_just_lost_power};
use super::{Access, Circumstances, Failure, Placement, Request, first_of};
use crate::excuse::{Ceiling, Excuse};
use crate::server::REAP_AFTER;

pub(super) const OLD_RETRY: Excuse =
    Excuse("forgotten request: a fault has delayed its retry beyond reap_after", Ceiling { percent: 20, times: 5 });
pub(super) const BUSY_KEY: Excuse =
    Excuse("forgotten request: eight other writes have overtaken its retry", Ceiling { percent: 5, times: 3 });
pub(super) const PLAIN_RIVAL: Excuse =
    Excuse("concurrent write: a write without a condition has met it", Ceiling { percent: 50, times: 4 });
const FOREIGN_RIVAL: Excuse =
    Excuse("concurrent write: a write from another region has met it", Ceiling { percent: 10, times: 3 });
pub(super) const TWO_COORDINATORS: Excuse =
    Excuse("concurrent write: a fault or a ring change has hidden its rival", Ceiling { percent: 10, times: 3 });

/// A write reaches all healthy replicas within this time after its answer.
const REPLICATION: Duration = Duration::from_secs(1);

impl Circumstances<'_> {
    /// `all` are the requests of the same kind of client.
    pub fn excuse_of_uncertain(&self, request: &Request, placement: &Placement, all: &[Request]) -> Option<Excuse> {
        match request.failure? {
            Failure::Forgotten => self.excuse_of_forgotten(request, placement, all),
            Failure::Concurrent => {
                let has_plain_rival = rivals(request, all).any(|rival| rival.access != Access::AtFirstPrimary);
                first_of([
                    (PLAIN_RIVAL, has_plain_rival),
                    (TWO_COORDINATORS, self.was_disturbed(request, placement)),
                    (FOREIGN_RIVAL, self.timeline.has_foreign_rival(&request.key, &request.during)),
                ])
            }
            _ => None,
        }
    }

    /// Only a retry can be refused, and only a disturbance causes a retry. Some writes across regions are sent twice anyway.
    fn excuse_of_forgotten(&self, request: &Request, placement: &Placement, all: &[Request]) -> Option<Excuse> {
        let took = Duration::from_nanos(request.during.end() - request.during.start());
        let has_wrong_clock = !Faults::during(self.scenario, self.timeline, request).wrong_clocks.is_empty();
        let excuse = first_of([
            (OLD_RETRY, took >= REAP_AFTER || has_wrong_clock),
            (BUSY_KEY, rivals(request, all).count() >= RING_SIZE),
        ]);
        let is_sent_twice = matches!(request.access, Access::AcrossRegions { is_sent_twice: true, .. });
        excuse.filter(|_| is_sent_twice || self.was_disturbed(request, placement))
    }

    /// Whether an attempt may have failed, or nodes may have disagreed on the first primary.
    fn was_disturbed(&self, request: &Request, placement: &Placement) -> bool {
        let mut primaries = placement.known_primaries.iter();
        !Faults::during(self.scenario, self.timeline, request).is_empty()
            || placement.is_changing
            || placement.has_switched
            || request.direct.is_some_and(|node| !placement.members.contains(&node.local()))
            || primaries.any(|node| has_just_lost_power(self.scenario, *node, &request.during))
            || self.timeline.has_lost_packet(&request.during)
    }
}

/// The other writes of the key that were under way at the same time.
fn rivals<'a>(request: &'a Request, all: &'a [Request]) -> impl Iterator<Item = &'a Request> {
    all.iter().filter(move |other| {
        let replicated = other.during.end() + REPLICATION.as_nanos() as u64;
        let overlaps = other.during.start() <= request.during.end() && *request.during.start() <= replicated;
        let is_write = !matches!(other.access, Access::Read | Access::Scan);
        other.key == request.key && is_write && overlaps && !std::ptr::eq(*other, request)
    })
}
