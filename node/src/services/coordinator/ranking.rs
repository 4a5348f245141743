//! Which nodes a range or a query asks first, and when it asks the others.

use std::time::{Duration, Instant};

use starling_core::ids::NodeId;
use starling_proto::hello::Class;
use starling_proto::liveness::SILENCE;

use crate::runtime::latency::Latency;
use crate::services::coordinator::{Coordinator, MAX_HEDGE_DELAY, Request};

impl Coordinator {
    /// The best node comes first. Among equals, that is this node, followed by the next higher ids. So the calls of a
    /// node share one connection, while all nodes get the same load.
    pub(super) fn ranked(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        let (cluster, now) = (&self.cluster, Instant::now());
        nodes.sort_by_cached_key(|node| {
            let is_late =
                cluster.links.get(*node, Class::Peer).is_some_and(|link| link.ranges.silence().is_silent(now));
            (!self.is_answering(*node), cluster.has_pending_hints(*node), is_late, node.0.wrapping_sub(cluster.id().0))
        });
        nodes
    }

    pub(super) fn is_answering(&self, node: NodeId) -> bool {
        let link = self.cluster.links.get(node, Class::Peer);
        self.cluster.is_available(node) && link.is_none_or(|link| !link.is_silent() && !link.is_unanswered_for(SILENCE))
    }

    /// After this time, a node is slow.
    pub(super) fn patience_for_page(&self, request: &Request, nodes: &[NodeId]) -> Duration {
        let links = nodes.iter().filter_map(|node| self.cluster.links.get(*node, Class::Peer));
        let usual = links.map(|link| link.ranges.latency.slow_after()).max().unwrap_or(Latency::LEAST);
        let longest = MAX_HEDGE_DELAY.min(request.time_left() / 2);
        if self.hedges.earn() { usual.min(longest) } else { longest }
    }
}
