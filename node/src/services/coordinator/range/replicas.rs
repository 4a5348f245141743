//! Asks the replicas of a group for a step of a range.
//!
//! A page also says which keys do not exist, and only a primary can say that. So only primaries count towards the quorum.
//! The fallbacks that hold hints are asked as well, and are awaited until they are slow, as in a get.

use std::collections::BTreeSet;
use std::time::Instant;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use starling_core::get::FALLBACKS_PER_PRIMARY;
use starling_core::ids::NodeId;
use starling_core::quorum::Tally;
use starling_core::range::{Detail, ReplicaPage, Reply};
use starling_core::report::{Failure, Outcome, Repair, ReplicaReport, Role};
use starling_proto::data::RequestError;
use starling_proto::hello::Class;
use starling_proto::range::ReadRange;
use tokio::time::{sleep_until, timeout};

use super::RangeRead;
use crate::local_store::store_failure;
use crate::support::telemetry::labels::LegCall;

impl RangeRead<'_> {
    /// Asks only as many primaries as the quorum needs. The others are asked if a primary fails or is slow.
    ///
    /// # Errors
    /// [`RequestError::ReadQuorumNotMet`].
    pub(super) async fn ask_replicas(&self, read: &ReadRange) -> Result<Vec<Reply>, RequestError> {
        let (began, primaries) =
            (Instant::now(), self.node.ranked(self.request.ring.read().primaries_of(&self.get.key)));
        let needed = self.quorum.replicas().max(self.quorum.primaries());
        let (first, mut spare) = primaries.split_at(needed.min(primaries.len()));
        let asked = [first, &self.hint_holders(&primaries)].concat();
        let ask = |node, detail| self.ask(node, ReadRange { detail, ..read.clone() }).map(move |page| (node, page));
        let detail_of = |node| if node == primaries[0] { read.detail } else { Detail::Nothing };
        let mut calls: FuturesUnordered<_> = asked.iter().map(|node| ask(*node, detail_of(*node))).collect();
        let (slow_at, mut is_slow) = (began + self.node.patience_for_page(self.request, &asked), false);
        let (mut replies, mut failed, mut counted) = (Vec::new(), Vec::new(), Tally::default());
        while !calls.is_empty() && (counted.primaries < needed || !is_slow) {
            tokio::select! {
                biased;
                Some((node, page)) = calls.next() => match (page, primaries.contains(&node)) {
                    (Ok(page), is_primary) => {
                        counted.primaries += usize::from(is_primary);
                        replies.push(Reply { node, is_primary, page });
                    }
                    (Err(failure), true) => failed.push(report(node, failure, began)),
                    (Err(_), false) => {}
                },
                () = sleep_until(slow_at.into()), if !is_slow => is_slow = true,
            }
            if counted.primaries < needed && (is_slow || !failed.is_empty()) {
                if failed.is_empty() {
                    self.node.note_hedges(spare.len());
                }
                // These primaries send objects too, because the first primary may be the one that is slow or has
                // failed.
                calls.extend(std::mem::take(&mut spare).iter().map(|node| ask(*node, read.detail)));
            }
        }
        if counted.primaries < needed {
            self.node.counters.quorums_missed.add(1);
            return Err(RequestError::ReadQuorumNotMet { quorum: self.quorum, counted, replicas: failed });
        }
        Ok(replies)
    }

    /// The nearby fallbacks that may hold writes which a primary lacks.
    fn hint_holders(&self, primaries: &[NodeId]) -> Vec<NodeId> {
        let holders: BTreeSet<NodeId> =
            primaries.iter().flat_map(|primary| self.node.cluster.holders_of_hints_for(*primary)).collect();
        if holders.is_empty() || self.is_strict() {
            return Vec::new();
        }
        let preference = self.request.ring.preference(&self.get.key);
        let fallbacks = preference.reads().fallbacks().iter().copied().filter(|node| self.node.is_answering(*node));
        fallbacks.take(FALLBACKS_PER_PRIMARY * primaries.len()).filter(|node| holders.contains(node)).collect()
    }

    async fn ask(&self, node: NodeId, read: ReadRange) -> Result<ReplicaPage, Failure> {
        let (cluster, request) = (&self.node.cluster, self.request);
        let leg = self.node.telemetry.leg(request.trace, LegCall::Read, node);
        let limit = request.time_left().min(cluster.config.replica_timeout);
        let page = if node == cluster.id() {
            let own = timeout(limit, cluster.store.range_page(&request.ring, read)).await;
            own.map_or(Err(Failure::NoAnswer), |page| page.map_err(store_failure))
        } else if let Some(link) = cluster.links.get(node, Class::Peer) {
            link.read_range(read, leg.trace(), limit).await
        } else {
            Err(Failure::Unreachable)
        };
        leg.end(page.as_ref().err().copied());
        page.inspect_err(|failure| cluster.note_failure(node, *failure))
    }
}

fn report(node: NodeId, failure: Failure, began: Instant) -> ReplicaReport {
    let (outcome, took) = (Outcome::Failed(failure), began.elapsed());
    ReplicaReport { node, role: Role::Primary, hedge: false, outcome, took, repair: Repair::NotNeeded }
}
