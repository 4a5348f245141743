//! Reads a step of a scan from all replicas of its partition: outlines first, and then the values that this node lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use starling_core::codec;
use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_core::name::{MAX_KEY_BYTES, ObjectKey};
use starling_core::object::Object;
use starling_core::quorum::ReplicaCount;
use starling_core::report::{Failure, Refusal};
use starling_core::token::Partition;
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::hello::Class;
use starling_proto::peer::{Fetch, List, PeerClient};
use starling_storage::store::scans::{ScanStep, Scanned};
use xxhash_rust::xxh3::xxh3_64;

use super::merge::Merge;
use crate::cluster::link::peer_failure;
use crate::services::coordinator::listing::{
    FailedNodes, HintHolders, Part, Source, collect_answers, complete_primaries, covers, timeout,
};
use crate::services::coordinator::{Coordinator, Request};

/// The most values that a step fetches from one replica. Outlines beyond them would be read in vain.
const MAX_FETCHED: usize = 128;

/// The nodes that may have records of a partition.
pub(super) struct Sources {
    pub copies: ReplicaCount,
    pub primaries: BTreeSet<NodeId>,
    /// For each primary, the other nodes that may hold writes that it lacks.
    holders: HintHolders,
}

impl Sources {
    pub fn of(layout: &Layout, copies: ReplicaCount, partition: Partition, holders: &HintHolders) -> Sources {
        let primaries: BTreeSet<NodeId> = layout.primaries(partition, copies).collect();
        let others = |primary: &NodeId| Some((*primary, holders.get(primary)? - &primaries));
        Sources { copies, holders: primaries.iter().filter_map(others).collect(), primaries }
    }

    pub fn has_hints(&self) -> bool {
        self.holders.values().any(|holders| !holders.is_empty())
    }

    pub fn includes(&self, node: NodeId) -> bool {
        self.all().any(|source| source == node)
    }

    fn all(&self) -> impl Iterator<Item = NodeId> {
        self.primaries.iter().chain(self.holders.values().flatten()).copied()
    }
}

impl Coordinator {
    /// Merges the records of the other replicas with `own`, which is none if this node has no part in the partition. If a replica
    /// cannot send its values, the step is repeated without that replica.
    ///
    /// # Errors
    /// [`FailedNodes`] if the answers do not cover the partition.
    pub(super) async fn read_replicas(
        &self,
        request: &Request,
        step: &ScanStep,
        sources: &Sources,
        own: Option<Result<Scanned, Failure>>,
    ) -> Result<Scanned, FailedNodes> {
        let (own, mut failed) = match own.transpose() {
            Ok(own) => (own.unwrap_or_default(), FailedNodes::new()),
            Err(failure) => (Scanned::default(), FailedNodes::from([(self.cluster.id(), failure)])),
        };
        'step: loop {
            let mut merge = self.merge_outlines(request, step, sources, own.clone(), &failed).await?;
            for (node, keys) in merge.lacking(MAX_FETCHED) {
                match self.fetch_values(request, step, node, keys).await {
                    Ok(objects) => merge.add_values(objects),
                    Err(failure) => {
                        failed.insert(node, failure);
                        continue 'step;
                    }
                }
            }
            return Ok(merge.finish());
        }
    }

    async fn merge_outlines(
        &self,
        request: &Request,
        step: &ScanStep,
        sources: &Sources,
        own: Scanned,
        failed: &FailedNodes,
    ) -> Result<Merge, FailedNodes> {
        let is_covered = |nodes: &BTreeSet<NodeId>| covers(request.ring.read(), sources.copies, step.partition, nodes);
        let all: BTreeSet<NodeId> = sources.all().collect();
        // Unless they are needed, leave out the nodes that seem to be down. Each step would wait for them again.
        let up: BTreeSet<NodeId> =
            all.iter().copied().filter(|node| self.cluster.is_available(*node) && !failed.contains_key(node)).collect();
        let nodes = if is_covered(&complete_primaries(&up, &up, &sources.holders)) { up } else { all };
        let list = List {
            epoch: request.ring.epoch(),
            bucket: step.bucket.clone(),
            partitions: vec![step.partition],
            prefix: step.prefix.clone(),
            after: key_before(&step.from),
            limit: outlines_wanted(step, &own),
        };
        let ask = |node: NodeId| {
            let (list, part) =
                (list.clone(), if sources.primaries.contains(&node) { Part::Primary } else { Part::Hints });
            async move {
                let outlines = match failed.get(&node) {
                    Some(failure) => Err(*failure),
                    None if node == self.cluster.id() => Ok(None),
                    None => self.list_at(node, list, request).await.map(|outlines| Some((node, outlines))),
                };
                (Source { node, part }, outlines)
            }
        };
        let listed = collect_answers(nodes.into_iter().map(ask).collect(), &sources.holders, is_covered).await;
        let listed = listed.map_err(|now| failed.clone().into_iter().chain(now).collect::<FailedNodes>())?;
        Ok(Merge::new(own, listed.into_iter().flatten().collect(), step.values))
    }

    /// A replica's objects for the first of these keys, up to about the bytes of the step.
    async fn fetch_values(
        &self,
        request: &Request,
        step: &ScanStep,
        node: NodeId,
        keys: Vec<Bytes>,
    ) -> Result<Vec<(ObjectKey, Object)>, Failure> {
        let damaged = Failure::Refused(Refusal::Damaged);
        let keys = keys.into_iter().map(|key| ObjectKey::new(step.bucket.clone(), key).map_err(|_| damaged));
        let fetch = Fetch { epoch: request.ring.epoch(), keys: keys.collect::<Result<_, _>>()?, bytes: step.bytes };
        let link = self.cluster.links.get(node, Class::Bulk).ok_or(Failure::Unreachable)?;
        let call = |client: Arc<PeerClient>, context| async move { client.fetch(context, fetch.into()).await };
        let fetched = link.call(request.trace, timeout(request), call).await?.map_err(peer_failure)?;
        if xxh3_64(&fetched.objects) != fetched.checksum {
            return Err(damaged);
        }
        codec::decode(&fetched.objects, MAX_LARGE_BYTES, "copies of a peer").map_err(|_| damaged)
    }
}

/// How many outlines each replica is asked for. The step ends where this node's own records end.
fn outlines_wanted(step: &ScanStep, own: &Scanned) -> usize {
    match own.next {
        Some(_) => own.records.len() + 1,
        None if step.values => step.records.min(own.records.len() + MAX_FETCHED),
        None => step.records,
    }
}

/// The greatest possible key below `first`, because a listing begins *after* a key. None if there is no such key.
fn key_before(first: &[u8]) -> Option<Bytes> {
    let (last, start) = first.split_last()?;
    let mut before = start.to_vec();
    if let Some(lower) = last.checked_sub(1) {
        before.push(lower);
        before.resize(before.len().max(MAX_KEY_BYTES), u8::MAX);
    }
    Some(before.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_after_the_key_before_begins_exactly_at_the_key() {
        let longest = [&b"a"[..], &[0xff; MAX_KEY_BYTES - 1]].concat();
        let keys: [&[u8]; 7] = [b"\0", b"a", b"a\0", b"a\0\0", b"a\x01", &longest, b"b"];
        for first in keys.into_iter().chain([&b""[..]]) {
            let after = key_before(first);
            for key in keys {
                assert_eq!(after.as_deref().is_none_or(|after| key > after), key >= first, "{first:?}, {key:?}");
            }
        }
    }
}
