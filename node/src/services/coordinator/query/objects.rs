//! Reads the merged objects of a query's candidates.
//!
//! A get asks only nearby fallbacks, and does not wait for a slow one. That would drop a candidate that exists only as a
//! hint. So the hinted copies are read separately. They are read first, because handoff may move them to the primaries.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt as _;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_core::report::Failure;
use starling_proto::bulk::Results;
use starling_proto::data::GetRequest;
use starling_proto::hello::Class;
use starling_proto::peer::{Content, Read};
use tokio::time::timeout;

use super::{QueryRead, StepError};
use crate::local_store::store_failure;
use crate::services::coordinator::get::Found;

impl QueryRead<'_> {
    /// Reads one or more keys from the start of `keys`. `answered` are the nodes that have sent their entries.
    pub(super) async fn read_objects(
        &self,
        keys: &[ObjectKey],
        answered: &BTreeSet<NodeId>,
    ) -> Result<Results<Found>, StepError> {
        let mut hinted: Vec<Option<Object>> = vec![None; keys.len()];
        for holder in answered.iter().filter(|node| self.holders.values().any(|holders| holders.contains(node))) {
            let added = self.add_hints(*holder, keys, &mut hinted).boxed().await;
            added.map_err(|failure| StepError::Uncovered([(*holder, failure)].into()))?;
        }
        let (node, request) = (Arc::clone(self.node), self.request.clone());
        let get = |key: &ObjectKey| GetRequest { r: Level::Quorum, pr: Level::Quorum, ..GetRequest::new(key.clone()) };
        let mut reads = match &keys[..hinted.len()] {
            [only] => vec![node.read(request, get(only)).await],
            keys => node.get_many(request, keys.iter().map(get).collect()).boxed().await?,
        };
        for (found, hint) in reads.iter_mut().zip(hinted).filter_map(|(found, hint)| found.as_mut().ok().zip(hint)) {
            found.answer.object.merge(&hint);
        }
        Ok(reads)
    }

    /// Merges one node's hints into `hinted`. If the node's reply is full, truncates `hinted` at the first unread key.
    async fn add_hints(
        &self,
        holder: NodeId,
        keys: &[ObjectKey],
        hinted: &mut Vec<Option<Object>>,
    ) -> Result<(), Failure> {
        let asked: Vec<usize> = (0..hinted.len()).filter(|at| self.may_hold_hint(holder, &keys[*at])).collect();
        if asked.is_empty() {
            return Ok(());
        }
        let copies = self.read_copies(holder, asked.iter().map(|at| keys[*at].clone()).collect()).await?;
        hinted.truncate(asked.get(copies.len()).copied().unwrap_or(usize::MAX));
        for (at, copy) in asked.into_iter().zip(copies).filter_map(|(at, copy)| Some((at, copy?))) {
            hinted[at].get_or_insert_default().merge(&copy);
        }
        Ok(())
    }

    fn may_hold_hint(&self, holder: NodeId, key: &ObjectKey) -> bool {
        let primaries = self.request.ring.read().primaries_of(key);
        // Strict keys are excluded, because a single copy may hold a state that Paxos has not chosen.
        !key.bucket().properties().uses_paxos()
            && !primaries.contains(&holder)
            && primaries.iter().filter_map(|primary| self.holders.get(primary)).any(|holders| holders.contains(&holder))
    }

    async fn read_copies(&self, node: NodeId, keys: Vec<ObjectKey>) -> Result<Vec<Option<Object>>, Failure> {
        let (cluster, epoch, limit) = (&self.node.cluster, self.request.ring.epoch(), self.time_for_call());
        if node == cluster.id() {
            let copies = timeout(limit, cluster.store.read_copies(epoch, keys)).await.map_err(|_| Failure::NoAnswer)?;
            return copies
                .and_then(|copies| copies.into_iter().map(|copy| Ok(copy?.1)).collect())
                .map_err(store_failure);
        }
        let link = cluster.links.get(node, Class::Peer).ok_or(Failure::Unreachable)?;
        let reads = keys.into_iter().map(|key| Read { epoch, key, digest_only: false }).collect();
        let replies = link.read_many(reads, self.request.trace, limit).await?;
        replies.into_iter().map(|reply| Ok(reply?.content.and_then(Content::into_object))).collect()
    }
}
