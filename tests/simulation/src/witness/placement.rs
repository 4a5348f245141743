//! Tells which nodes were responsible for a key at a given time.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::ring::Phase;

use super::Witness;
use crate::availability::Placement;
use crate::kernel::network::HostId;

/// A coordinator may use a ring for this long after another node has adopted the next one.
const GOSSIP_DELAY: Duration = Duration::from_secs(2);

impl Witness {
    pub fn is_member(&self, host: HostId) -> bool {
        self.ring().is_some_and(|ring| ring.is_member(self.identities[host.0].node))
    }

    /// `during` is in nanoseconds since the start of the run.
    pub fn placement(&self, key: &ObjectKey, during: &RangeInclusive<u64>) -> Placement {
        let hosts = |nodes: &Vec<NodeId>| self.indexes(nodes).into_iter().map(HostId).collect::<Vec<_>>();
        let in_use = during.start().saturating_sub(GOSSIP_DELAY.as_nanos() as u64)..=*during.end();
        let (rings, so_far) = (self.ring_log.rings_during(&in_use), self.ring_log.rings_during(&(0..=*during.end())));
        let mut layouts = BTreeSet::new();
        for ring in &rings {
            layouts.extend(ring.primaries(key).written().iter().map(hosts));
        }
        let members = self.node_indexes.iter().filter(|(node, _)| rings.iter().all(|ring| ring.is_member(**node)));
        let staying =
            members.clone().filter(|(node, _)| rings.iter().all(|ring| ring.newest().member(**node).is_some()));
        Placement {
            layouts,
            known_primaries: so_far.iter().flat_map(|ring| hosts(&ring.primaries(key).all())).collect(),
            members: members.map(|(_, index)| HostId(*index)).collect(),
            staying: staying.map(|(_, index)| HostId(*index)).collect(),
            is_changing: rings.iter().any(|ring| ring.phase() != Phase::Settled),
            has_switched: rings.iter().any(|ring| ring.read().version() != rings[0].read().version()),
        }
    }
}
