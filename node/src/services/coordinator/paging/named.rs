//! Reads plain keys from the nodes that have named them in a step (R55).
//!
//! A quorum read can leave out the only reachable node that has a key. Read a fallback's copy before the quorum read, because
//! handoff may move that copy to the primaries. Read a primary's copy afterwards, if the quorum read has left it out. Never read
//! a strict key this way, because a single copy may hold a state that Paxos has not chosen (R25).

use std::collections::BTreeMap;

use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::paging::Purpose;

use super::StepError;
use crate::services::coordinator::{Coordinator, Request};

impl Coordinator {
    /// For the first of the `wanted` keys, and at least for one, the merged copies of that key's nodes.
    pub(in crate::services::coordinator) async fn read_named(
        &self,
        request: &Request,
        wanted: Vec<(ObjectKey, Vec<NodeId>)>,
    ) -> Result<Vec<Option<Object>>, StepError> {
        let mut by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, (_, nodes)) in wanted.iter().enumerate().filter(|_| !fault::is_on(Fault::DropNamedKey)) {
            nodes.iter().for_each(|node| by_node.entry(*node).or_default().push(index));
        }
        let mut merged: Vec<Option<Object>> = vec![None; wanted.len()];
        for (node, mut asked) in by_node {
            asked.retain(|index| *index < merged.len());
            if asked.is_empty() {
                continue;
            }
            let keys = asked.iter().map(|index| wanted[*index].0.clone()).collect();
            let copies = Box::pin(self.replica(request, node, Purpose::Fallback).copies(keys)).await;
            let copies = copies.map_err(|failure| StepError::Lost(node, failure))?;
            merged.truncate(asked.get(copies.len()).copied().unwrap_or(usize::MAX));
            for (index, copy) in asked.into_iter().zip(copies).filter_map(|(index, copy)| Some((index, copy?))) {
                merged[index].get_or_insert_default().merge(&copy);
            }
        }
        Ok(merged)
    }
}
