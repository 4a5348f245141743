//! Reads plain keys from the nodes that have named them in a step (R55).
//!
//! A quorum read can leave out the only reachable node that has a key. Read a fallback's copy before the quorum read, because
//! handoff may move that copy to the primaries. Read a primary's copy afterwards, if the quorum read has left it out. Never read
//! a strict key this way, because a single copy may hold a state that Paxos has not chosen (R25).

use std::collections::BTreeMap;

use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;

use super::StepError;
use crate::services::coordinator::{Coordinator, Request};

/// Each node may send a full reply, so this number bounds the memory of a read.
const NODES_AT_ONCE: usize = 4;

impl Coordinator {
    /// Returns the merged copies of each key. If a node's reply reaches its size limit, the result has only the first
    /// keys, but at least one.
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
        if by_node.is_empty() {
            return Ok(merged);
        }
        let read = |(node, asked): (NodeId, Vec<usize>)| {
            let keys = asked.iter().map(|index| wanted[*index].0.clone()).collect();
            self.replica(request, node).copies(keys).map(move |copies| (node, asked, copies)).boxed()
        };
        let reads: Vec<_> = by_node.into_iter().map(read).collect();
        let mut reads = stream::iter(reads).buffer_unordered(NODES_AT_ONCE);
        while let Some((node, asked, copies)) = reads.next().await {
            let copies = copies.map_err(|failure| StepError::Lost(node, failure))?;
            merged.truncate(asked.get(copies.len()).copied().unwrap_or(usize::MAX));
            for (index, copy) in asked.into_iter().zip(copies).filter_map(|(index, copy)| Some((index, copy?))) {
                merged.get_mut(index).into_iter().for_each(|object| object.get_or_insert_default().merge(&copy));
            }
        }
        Ok(merged)
    }
}
