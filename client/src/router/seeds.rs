//! Sends requests to the seeds while the members cannot be reached under their names.
//!
//! After a rolling restart, cached DNS answers can point all names to old addresses. A seed such as a Kubernetes Service
//! still leads to a member, and any member serves any key. An attempt at a seed follows the same rules as any other retry.
//! The probes of `recovery.rs` bring the requests back to the members.

use std::net::SocketAddr;
use std::time::Instant;

use starling_core::report::Refusal;
use starling_proto::data::RequestError;

use super::{Router, Target};
use crate::attempt::AttemptError;
use crate::connection::lock;
use crate::retry::Retry;

impl Router {
    /// Records a failed attempt. A seed is tried right after an unreachable member, because a request has no time to wait
    /// for every stale address.
    pub(super) fn note_failure(&self, retry: &mut Retry, target: &Target, address: String, error: AttemptError) {
        // Only a failed dial suggests a stale name. After an unanswered call, the seed may lead to the same faulty node.
        let is_unreachable = !matches!(error, AttemptError::Unknown(_)) && lock(&self.nodes).is_unreachable(&address);
        let seeds =
            if is_unreachable && !matches!(target, Target::Node(_)) { self.fallback_seeds() } else { Vec::new() };
        let is_seed = seeds.contains(&address);
        if matches!(target, Target::AnyNode) && lock(&self.nodes).is_unreachable(&address) {
            self.try_other_zones_first(retry, &address);
        }
        retry.failed(address, error);
        if let Some(seed) = seeds.into_iter().next().filter(|_| !is_seed) {
            retry.fall_back_to(seed);
        }
    }

    /// The best seed comes first. Empty unless some member is unreachable, and no open connection leads to a member
    /// that serves.
    pub(super) fn fallback_seeds(&self) -> Vec<String> {
        let (members, now) = (self.map.load().addresses(), Instant::now());
        let nodes = lock(&self.nodes);
        let serves = |member: &String| !nodes.avoids(member, now) && self.pool.established(member).is_some();
        if members.iter().any(serves) || !members.iter().any(|member| nodes.is_unreachable(member)) {
            return Vec::new();
        }
        let mut seeds = self.non_member_seeds();
        seeds.sort_by_key(|seed| nodes.avoids(seed, now));
        // The seeds were first dialled before the cluster was known, and one of them may belong to another cluster.
        seeds.iter().for_each(|seed| self.pool.remove_if(seed, |open| open.cluster.is_none()));
        seeds
    }

    /// Closes the connection to a seed whose node does not serve, so that a load balancer chooses a node again.
    pub(super) fn disconnect_seed_on_error(&self, error: &RequestError, address: &str) {
        if matches!(error, RequestError::NotServing(_) | RequestError::Refused(Refusal::Stopping))
            && self.non_member_seeds().iter().any(|seed| seed == address)
        {
            self.pool.remove_if(address, |_| true);
        }
    }

    /// The seeds that are not the address of a member. Empty if no member has a DNS name: `refresh.rs` finds new IP addresses.
    pub(super) fn non_member_seeds(&self) -> Vec<String> {
        let members = self.map.load().addresses();
        if !self.has_own_map() || members.iter().all(|member| member.parse::<SocketAddr>().is_ok()) {
            return Vec::new();
        }
        self.seeds.iter().filter(|seed| !members.contains(seed)).cloned().collect()
    }
}
