//! Asks the nodes for the index entries of a step.

use futures::FutureExt as _;
use starling_core::ids::NodeId;
use starling_core::index::{EntryPage, Term};
use starling_core::paging::{Coverage, HintHolders, Outcome, PageState, Reach, Uncovered};
use starling_core::range::{Direction, Span};
use starling_proto::data::{Effect, RequestError};
use starling_proto::index::{INDEX_BUILDING, MarkedEntries, NodeEntries, ReadIndex};

use super::{Candidate, QueryError, QueryRead};
use crate::services::coordinator::paging::{Gathered, StepError, StepReply};

pub(super) struct Candidates {
    pub page: EntryPage,
    /// What each node has sent. A node can appear twice, as a fallback and as a primary.
    pub sent: Vec<Sent>,
    pub hints: HintHolders,
}

pub(super) struct Sent {
    pub node: NodeId,
    page: EntryPage,
    /// The markers of the keys whose terms the node's index cannot hold.
    pub unindexed: EntryPage,
}

impl Candidates {
    pub fn has_markers(&self) -> bool {
        self.sent.iter().any(|sent| !sent.unindexed.entries.is_empty())
    }
}

impl Sent {
    pub fn names(&self, candidate: &Candidate, direction: Direction) -> bool {
        self.page.contains(&candidate.entry, direction) || self.marks(candidate)
    }

    pub fn marks(&self, candidate: &Candidate) -> bool {
        !self.unindexed.entries.is_empty()
            && self.unindexed.contains(&Term::UNINDEXED.entry(candidate.key.key()), Direction::Ascending)
    }
}

impl StepReply for MarkedEntries {
    fn outcome(&self) -> Outcome {
        match self.body {
            NodeEntries::Complete(_) => Outcome::Complete,
            NodeEntries::Partial(_) => Outcome::Partial,
            NodeEntries::Building | NodeEntries::Unknown(_) => Outcome::Building,
        }
    }
}

impl QueryRead<'_> {
    pub(super) async fn read_candidates(
        &self,
        span: Span,
        limit: usize,
        state: &mut PageState,
    ) -> Result<Candidates, QueryError> {
        let QueryRead { node, request, query, partition, .. } = *self;
        let store = &node.cluster.store;
        let bucket = &query.bucket;
        let read = ReadIndex {
            epoch: request.ring.epoch(),
            bucket: bucket.clone(),
            index: self.index.id,
            partition,
            span,
            limit,
        };
        let partitions = partition.map_or(Coverage::ALL_PARTITIONS, |only| only..=only);
        let scope = node.scope_of(&request.ring, bucket, partitions, Reach::Query);
        let Gathered { replies, hints, result } =
            node.gather(request, &scope, state, &|replica, _, _| replica.index_entries(read.clone()).boxed()).await;
        let mut sent = Vec::new();
        for (ask, MarkedEntries { body, options }) in replies {
            match body {
                NodeEntries::Complete(page) | NodeEntries::Partial(page) => {
                    sent.push(Sent { node: ask.node, page, unindexed: options.unindexed });
                }
                NodeEntries::Unknown(theirs) if theirs >= *store.catalog().of(bucket) => {
                    return Err(QueryError::Outdated(theirs));
                }
                NodeEntries::Building | NodeEntries::Unknown(_) => {}
            }
        }
        result.map_err(|uncovered| self.error_of(uncovered))?;
        let page = EntryPage::merge(sent.iter().map(|sent| &sent.page), read.span.direction);
        Ok(Candidates { page, sent, hints })
    }

    fn error_of(&self, uncovered: Uncovered) -> StepError {
        if uncovered.building.is_empty() {
            return StepError::Uncovered(uncovered);
        }
        let nodes = self.node.cluster.names_in(&self.request.ring, &uncovered.building).join(", ");
        let index = &self.index.name;
        let message =
            format!("the index `{index}` is still being built on {nodes}: `starling index list` shows the progress");
        RequestError::other(INDEX_BUILDING, Effect::NothingDone, message).into()
    }
}
