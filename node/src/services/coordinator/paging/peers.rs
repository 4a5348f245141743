//! What this node believes about its peers when it plans a step.

use std::time::Instant;

use starling_core::ids::NodeId;
use starling_core::paging::Peers;
use starling_core::ring::Epoch;
use starling_proto::hello::Class;
use starling_proto::liveness::SILENCE;

use crate::cluster::Cluster;

impl Peers for Cluster {
    fn own(&self) -> NodeId {
        self.id()
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.is_available(node)
    }

    fn is_answering(&self, node: NodeId) -> bool {
        let link = self.links.get(node, Class::Peer);
        self.is_available(node) && link.is_none_or(|link| !link.is_silent() && !link.is_unanswered_for(SILENCE))
    }

    fn holders_of_hints_for(&self, primary: NodeId) -> Vec<NodeId> {
        Cluster::holders_of_hints_for(self, primary)
    }

    fn may_hold_unknown_hints(&self, node: NodeId) -> bool {
        Cluster::may_hold_unknown_hints(self, node)
    }

    fn last_epoch(&self, node: NodeId) -> Option<Epoch> {
        if node == self.id() {
            return self.store.ring().map(|ring| ring.epoch());
        }
        let announced = self.view().peer(node).and_then(|peer| peer.announcement.log);
        announced.map(|(epoch, _)| epoch).or_else(|| self.down_since.last_epoch(node))
    }

    fn rank(&self, nodes: &mut [NodeId]) {
        let now = Instant::now();
        self.rank_replicas(nodes, |node| {
            let is_late = self.links.get(node, Class::Peer).is_some_and(|link| link.ranges.silence().is_silent(now));
            (!self.is_answering(node), self.has_pending_hints(node), is_late)
        });
    }
}
