//! Leads requests away from nodes that the client reaches, but that are cut off from the other nodes or frozen with their zone.

use std::time::Instant;

use starling_core::layout::Member;

use super::Router;
use crate::attempt::PENALTY;
use crate::connection::lock;
use crate::retry::Retry;

impl Router {
    /// Avoids the nodes that have missed a quorum which the node at `via` has met. Otherwise a third of all requests would
    /// need a pause and a retry while a zone is cut off.
    pub(super) fn avoid_cut_off_nodes(&self, retry: &Retry, via: &str) {
        for address in retry.missed_by().iter().filter(|address| *address != via) {
            self.avoid(address, PENALTY);
        }
    }

    /// Nodes of one zone often fail together, and a request has no time to wait for each of them.
    pub(super) fn try_other_zones_first(&self, retry: &mut Retry, failed: &str) {
        let others = self.in_other_zones(failed);
        let nodes = lock(&self.nodes);
        let now = Instant::now();
        retry.try_first(|address| others.iter().any(|other| other == address) && !nodes.avoids(address, now));
    }

    /// The addresses of the members outside the zone of this member. Empty for an address that no member has.
    pub(super) fn in_other_zones(&self, address: &str) -> Vec<String> {
        let map = self.map.load();
        let members = map.layout().members();
        let Some(member) = members.iter().find(|member| map.address(member) == address) else { return Vec::new() };
        let is_elsewhere = |other: &&Member| other.zone != member.zone;
        members.iter().filter(is_elsewhere).map(|other| map.address(other)).collect()
    }
}
