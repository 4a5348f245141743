//! Asks the nodes for a step of a query.
//!
//! As in a listing, each partition needs a majority of its primaries, and a primary counts only together with the nodes
//! that hold its hints. A node counts only once it has built the index (R40).

use std::collections::BTreeSet;
use std::time::Instant;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use starling_core::completeness::WriteQuorums;
use starling_core::ids::NodeId;
use starling_core::index::EntryPage;
use starling_core::range::Span;
use starling_core::report::{Failure, Refusal};
use starling_proto::data::{Effect, RequestError};
use starling_proto::hello::Class;
use starling_proto::index::{INDEX_BUILDING, NodeEntries, ReadIndex};
use tokio::time::{sleep_until, timeout};

use super::{QueryRead, StepError};
use crate::local_store::store_failure;
use crate::services::coordinator::listing::{FailedNodes, complete_primaries, covers, covers_ring};
use crate::support::telemetry::labels::LegCall;

pub(super) struct Candidates {
    pub page: EntryPage,
    /// The nodes whose entries the page has.
    pub answered: BTreeSet<NodeId>,
    pub may_be_incomplete: bool,
}

#[derive(Default)]
struct Replies {
    pages: Vec<EntryPage>,
    /// The nodes that have sent a page.
    answered: BTreeSet<NodeId>,
    /// The nodes that have sent a page and lack none of their keys. Only these nodes count as primaries.
    complete: BTreeSet<NodeId>,
    building: BTreeSet<NodeId>,
    failed: FailedNodes,
}

impl QueryRead<'_> {
    /// At first, skips as many nodes as a partition can lose and still have a majority. The skipped nodes are asked if
    /// another node fails or is slow.
    pub(super) async fn read_candidates(&self, span: Span, limit: usize) -> Result<Candidates, StepError> {
        let QueryRead { node, request, query, partition, .. } = *self;
        let read = ReadIndex {
            epoch: request.ring.epoch(),
            bucket: query.bucket.clone(),
            index: self.index.id,
            partition,
            span,
            limit,
        };
        let (nodes, copies) = (self.ranked_nodes(), request.ring.read().replicas_of(&query.bucket));
        let (first, mut spare) = nodes.split_at(nodes.len() - (copies.get() - usize::from(copies.majority())));
        let ask = |to: NodeId| self.ask(to, read.clone()).map(move |reply| (to, reply));
        let mut calls: FuturesUnordered<_> = first.iter().copied().map(ask).collect();
        let (slow_at, mut replies) = (Instant::now() + node.patience_for_page(request, first), Replies::default());
        loop {
            let needs_spare = tokio::select! {
                biased;
                next = calls.next() => match next {
                    Some((from, reply)) => !self.note(&mut replies, from, reply)?,
                    None if spare.is_empty() => return Err(self.uncovered(replies)),
                    None => true,
                },
                () = sleep_until(slow_at.into()), if !spare.is_empty() => {
                    node.note_hedges(spare.len());
                    true
                }
            };
            if self.is_covered(&replies.complete, &replies.answered) {
                let may_be_incomplete =
                    self.may_hide_writes(nodes.iter().filter(|node| !replies.answered.contains(node)));
                // Wait for further replies only if they can make the result complete. If only nodes that are still
                // building the index may hide writes, the query is refused.
                if !may_be_incomplete || self.may_hide_writes(replies.unreachable()) {
                    let page = EntryPage::merge(replies.pages, read.span.direction);
                    return Ok(Candidates { page, answered: replies.answered, may_be_incomplete });
                }
            }
            if needs_spare {
                calls.extend(std::mem::take(&mut spare).iter().copied().map(ask));
            }
        }
    }

    /// All members, or the holders of a group's hints followed by the group's primaries.
    fn ranked_nodes(&self) -> Vec<NodeId> {
        let layout = self.request.ring.read();
        let Some(partition) = self.partition else {
            return self.node.ranked(layout.members().iter().map(|member| member.node).collect());
        };
        let primaries = self.node.ranked(layout.primaries(partition, layout.replicas_of(&self.query.bucket)).collect());
        let holders = primaries.iter().filter_map(|primary| self.holders.get(primary)).flatten().copied();
        let holders: BTreeSet<NodeId> = holders.filter(|holder| !primaries.contains(holder)).collect();
        holders.into_iter().chain(primaries).collect()
    }

    async fn ask(&self, node: NodeId, read: ReadIndex) -> Result<NodeEntries, Failure> {
        let (cluster, request) = (&self.node.cluster, self.request);
        let leg = self.node.telemetry.leg(request.trace, LegCall::Read, node);
        let limit = self.time_for_call();
        let reply = if node == cluster.id() {
            let own = timeout(limit, cluster.store.index_page(read)).await;
            own.map_or(Err(Failure::NoAnswer), |page| page.map_err(store_failure))
        } else if let Some(link) = cluster.links.get(node, Class::Peer) {
            link.read_index(read, leg.trace(), limit).await
        } else {
            Err(Failure::Unreachable)
        };
        leg.end(reply.as_ref().err().copied());
        reply.inspect_err(|failure| cluster.note_failure(node, *failure))
    }

    /// Returns whether the node counts as a primary.
    fn note(
        &self,
        replies: &mut Replies,
        from: NodeId,
        reply: Result<NodeEntries, Failure>,
    ) -> Result<bool, StepError> {
        match reply {
            Ok(NodeEntries::Complete(page)) => {
                replies.add(from, page);
                replies.complete.insert(from);
            }
            Ok(NodeEntries::Partial(page)) => {
                replies.add(from, page);
                replies.failed.insert(from, Failure::Refused(Refusal::Filling));
            }
            Ok(NodeEntries::Unknown(theirs)) if theirs >= *self.node.cluster.store.catalog().of(&self.query.bucket) => {
                return Err(StepError::Outdated(theirs));
            }
            Ok(NodeEntries::Building | NodeEntries::Unknown(_)) => drop(replies.building.insert(from)),
            Err(failure) => drop(replies.failed.insert(from, failure)),
        }
        Ok(replies.complete.contains(&from))
    }

    fn is_covered(&self, as_primary: &BTreeSet<NodeId>, with_hints: &BTreeSet<NodeId>) -> bool {
        let (layout, nodes) = (self.request.ring.read(), complete_primaries(as_primary, with_hints, self.holders));
        let copies = layout.replicas_of(&self.query.bucket);
        self.partition.map_or_else(|| covers_ring(layout, copies, &nodes), |only| covers(layout, copies, only, &nodes))
    }

    /// Whether these nodes, together with the members that are known to be down, could have acknowledged a write.
    fn may_hide_writes<'a>(&self, silent: impl Iterator<Item = &'a NodeId>) -> bool {
        let (ring, mut unread) = (&self.request.ring, self.node.unread_nodes(self.request));
        unread.extend(silent.filter(|node| !ring.is_dead(**node)));
        let partitions = self.partition.map_or(WriteQuorums::ALL_PARTITIONS, |only| only..=only);
        let settings = self.node.cluster.store.settings();
        WriteQuorums::of_bucket(ring.read(), &settings, &self.query.bucket, partitions).may_hide_writes(&unread)
    }

    fn uncovered(&self, Replies { answered, complete, building, failed, .. }: Replies) -> StepError {
        if !self.is_covered(&(&complete | &building), &(&answered | &building)) {
            return StepError::Uncovered(failed);
        }
        let (index, nodes) = (&self.index.name, self.node.cluster.names_in(&self.request.ring, &building).join(", "));
        let message =
            format!("the index `{index}` is still being built on {nodes}: `starling index list` shows the progress");
        RequestError::other(INDEX_BUILDING, Effect::NothingDone, message).into()
    }
}

impl Replies {
    fn add(&mut self, from: NodeId, page: EntryPage) {
        self.pages.push(page);
        self.answered.insert(from);
    }

    fn unreachable(&self) -> impl Iterator<Item = &NodeId> {
        self.failed.keys().filter(|node| !self.answered.contains(node))
    }
}
