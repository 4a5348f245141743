//! The scenario of a large cluster. Its load, keys and partitions grow with its members, so each node has the same work at
//! every size.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::name::ObjectKey;

use super::{InjectedFault, Scenario, ScheduledFault, StrictRun};
use crate::kernel::network::{HostId, LinkQuality};
use crate::kernel::time::SimTime;
use crate::server::ZONES;
use crate::workload;

/// No scenario that is drawn from a seed has this many members.
pub const MIN_LARGE: usize = 10;
/// With more members, the nodes and clients would not fit into one subnet.
pub const MAX_LARGE: usize = 190;
const KEYS_PER_MEMBER: usize = 3;
const MEMBERS_PER_CLIENT: usize = 5;
/// The strict keys are the same at every size, so further clients would only add contention.
const STRICT_CLIENTS: usize = 2;
const OPERATIONS_PER_SECOND: usize = 10;

/// The parts of the run, in their order. Clients work in all phases but the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScalePhase {
    Idle,
    Load,
    Join,
    ZoneDown,
    ZoneBack,
}

impl ScalePhase {
    pub const ALL: [ScalePhase; 5] = [Self::Idle, Self::Load, Self::Join, Self::ZoneDown, Self::ZoneBack];

    pub fn start(self) -> SimTime {
        SimTime::from_start(Duration::from_secs(self.seconds().0))
    }

    pub fn duration(self) -> Duration {
        Duration::from_secs(self.seconds().1 - self.seconds().0)
    }

    pub fn end(self) -> SimTime {
        self.start() + self.duration()
    }

    fn seconds(self) -> (u64, u64) {
        match self {
            ScalePhase::Idle => (5, 7),
            ScalePhase::Load => (7, 11),
            ScalePhase::Join => (11, 16),
            ScalePhase::ZoneDown => (16, 21),
            ScalePhase::ZoneBack => (21, 26),
        }
    }
}

impl Scenario {
    pub fn large(seed: u64, members: usize) -> Scenario {
        let (nodes, clients) = (members + members / 10, members / MEMBERS_PER_CLIENT);
        let setup = ScalePhase::Load.start().since_start();
        let load = ScalePhase::ZoneBack.end().since_start() - setup;
        let operations = OPERATIONS_PER_SECOND * load.as_secs() as usize;
        let key = |number| ObjectKey::new(workload::bucket_name(workload::CARTS), format!("k{number}"));
        let mut keys: Vec<_> = (0..members * KEYS_PER_MEMBER).map(|number| key(number).expect("a valid key")).collect();
        keys.extend(workload::neighbours(&keys[0]));
        keys.extend(workload::strict_keys());
        let join = InjectedFault::MembershipChange { joins: (members..nodes).map(HostId).collect(), leaves: [].into() };
        let zone = (ZONES - 1..nodes).step_by(ZONES).map(HostId).collect();
        let outage = InjectedFault::PowerLoss { nodes: zone, unsynced_kept: 0.5 };
        let during = |number, phase: ScalePhase, fault| ScheduledFault {
            number,
            start: phase.start(),
            duration: phase.duration(),
            fault,
        };
        Scenario {
            seed,
            nodes,
            members,
            clients,
            operations,
            active_clients: clients,
            active_operations: operations,
            keys,
            strict: Some(StrictRun::Ordinary),
            region: None,
            max_siblings: 100,
            expiring_puts: 0.2,
            has_names: false,
            link_quality: LinkQuality::HEALTHY,
            setup,
            load,
            faults: vec![during(0, ScalePhase::Join, join), during(1, ScalePhase::ZoneDown, outage)],
        }
    }

    pub fn has_strict_client(&self, client: usize) -> bool {
        self.strict.is_some() && (!self.is_large() || client < STRICT_CLIENTS)
    }

    pub fn is_large(&self) -> bool {
        self.members >= MIN_LARGE
    }
}
