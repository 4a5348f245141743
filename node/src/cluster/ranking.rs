//! The order in which this node asks replicas, and how far away they are.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::distance::rounded;
use starling_core::ids::NodeId;
use starling_proto::hello::Class;
use starling_proto::zone_delays::ZoneDelays;

use crate::cluster::Cluster;
use crate::cluster::link::Link;

impl Cluster {
    /// Zero for this node, and within a region.
    pub fn distance_to(&self, node: NodeId) -> Duration {
        self.links.get(node, Class::Peer).map_or(Duration::ZERO, |link| link.distance())
    }

    /// Like [`Cluster::distance_to`], but also before pings have confirmed the distance.
    pub fn distance_at_most(&self, node: NodeId) -> Duration {
        self.links.get(node, Class::Peer).map_or(Duration::ZERO, |link| link.distance_at_most())
    }

    /// Sorts replicas by the caller's doubts about them, and then by distance. Among equals, this node comes first,
    /// followed by the next higher ids. So the calls for many keys go to the same peer and share their system calls,
    /// while all nodes still get the same load.
    pub fn rank_replicas<D: Ord>(&self, nodes: &mut [NodeId], doubts: impl Fn(NodeId) -> D) {
        nodes.sort_by_cached_key(|node| (doubts(*node), self.distance_to(*node), node.0.wrapping_sub(self.id().0)));
    }

    /// None unless a member has this address.
    pub fn injected_round_trip(&self, delays: ZoneDelays, address: &str) -> Option<Duration> {
        let ring = self.store.ring()?;
        let member = ring.members().into_values().find(|member| member.address == address)?;
        Some(delays.round_trip(self.config.zone.as_str(), member.zone.as_str()))
    }

    /// Leaves out the peers whose first answers were slow, until pings have confirmed their distance.
    pub fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let confirmed = |link: &Link| link.round_trip().filter(|took| rounded(*took) == link.distance());
        self.links.all(Class::Peer).iter().filter_map(|link| Some((link.node, confirmed(link)?))).collect()
    }
}
