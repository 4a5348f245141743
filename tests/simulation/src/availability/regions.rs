//! Decides which writes across regions must succeed.
//!
//! The last attempt of such a write is a direct write in the region of its node. It depends on the links and on the other
//! regions only if it waits for them.

use super::faults::{Faults, has_link_fault};
use super::{Access, Circumstances, Failure, Placement, Request, first_of};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::kernel::time::SimTime;

const UNLINKED: Excuse =
    Excuse("failed write across regions: a region was unlinked or rolled back", Ceiling { percent: 70, times: 4 });
const LINK_FAULT: Excuse =
    Excuse("failed write across regions: it waits for a cut, slow or paused link", Ceiling { percent: 70, times: 3 });
const WAN_LOSS: Excuse =
    Excuse("failed write across regions: lost packets between regions", Ceiling { percent: 20, times: 5 });
pub(super) const OTHER_REGION: Excuse =
    Excuse("failed write across regions: it waits for a region with a fault", Ceiling { percent: 20, times: 10 });

/// Why a request of a client in region `home` may fail. `None` if it must succeed. `regions` has the placement of the
/// request's key in each region.
pub fn excuse(request: &Request, home: usize, regions: &[(Circumstances<'_>, Placement)]) -> Option<Excuse> {
    let target = request.direct.and_then(HostId::region).unwrap_or(home);
    let (circumstances, placement) = &regions[target];
    let Access::AcrossRegions { waits, .. } = request.access else { return circumstances.excuse(request, placement) };
    let local = Request { direct: request.direct.map(HostId::local), is_repeated: false, ..request.clone() };
    let (all, during) = (|| regions.iter().map(|(region, _)| region), &request.during);
    let needs_link = waits || request.failure == Some(Failure::UnlinkedContext);
    circumstances.excuse(&local, placement).or(first_of([
        (UNLINKED, needs_link && all().any(|region| region.scenario.may_be_unlinked_at(SimTime(*during.end())))),
        (
            LINK_FAULT,
            waits && all().any(|region| has_link_fault(region.scenario, during) || region.timeline.lacked_link(during)),
        ),
        (WAN_LOSS, (waits || target != home) && all().any(|region| region.timeline.has_lost_wan_packet(during))),
        (OTHER_REGION, waits && regions.iter().any(|(region, placement)| may_refuse(region, &local, placement))),
    ]))
}

/// Any node can be the gateway, so any faulty node counts. The gateway needs a majority of the primaries.
fn may_refuse(region: &Circumstances<'_>, request: &Request, placement: &Placement) -> bool {
    let at_gateway = Request { direct: None, access: Access::ReadThenWrite, ..request.clone() };
    !Faults::during(region.scenario, region.timeline, request).is_empty()
        || region.excuse(&at_gateway, placement).is_some()
}
