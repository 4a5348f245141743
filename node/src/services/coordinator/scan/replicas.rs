//! Reads a step of a scan from all replicas of its partition: outlines first, and then the values that this node lacks.

use std::future::ready;
use std::ops::RangeInclusive;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::ids::NodeId;
use starling_core::name::{MAX_KEY_BYTES, ObjectKey};
use starling_core::object::Object;
use starling_core::paging::{Reach, Scope};
use starling_core::report::{Failure, Refusal};
use starling_core::token::Partition;
use starling_proto::peer::{List, ListReply};
use starling_storage::store::scans::{ScanStep, Scanned};

use super::ScanRead;
use super::copies::Copies;
use super::merge::Merge;
use super::read_ahead::MAX_KEYS_AHEAD;
use crate::services::coordinator::paging::{StepError, StepReply};
use crate::services::coordinator::{Coordinator, Request};

/// The most values that a step fetches from one replica. Outlines beyond them would be read in vain.
const MAX_FETCHED: usize = 128;

/// None if the coordinator's own records stand for the node's outlines.
impl StepReply for Option<ListReply> {}

impl ScanRead<'_> {
    pub(super) async fn merged_records(&mut self, step: &ScanStep) -> Result<Scanned, StepError> {
        if let Some(partitions) = self.ahead.wanted(step) {
            self.read_ahead(step, partitions).await;
        }
        if let Some(listed) = self.ahead.outlines(step) {
            let copies = self.copies_of(step, listed.iter().map(|(node, reply)| (*node, reply.keys.as_slice())));
            let scanned = self.fetch_values(step, Merge::new(Scanned::default(), listed, step.values), copies).await?;
            self.admit_first(&scanned)?;
            return Ok(scanned);
        }
        let (merge, copies) = self.merge_outlines(step).await?;
        let scanned = self.fetch_values(step, merge, copies).await?;
        self.ahead.note_step(step, &scanned);
        Ok(scanned)
    }

    async fn read_ahead(&mut self, step: &ScanStep, partitions: RangeInclusive<Partition>) {
        let node = self.node;
        let request = &self.request;
        let scope = node.scan_scope(request, step, partitions.clone());
        let list = list_of(request, step, MAX_KEYS_AHEAD);
        let Ok(replies) = node.gather_outlines(request, &scope, &mut self.state, &list).await else {
            return self.ahead.stop();
        };
        let mut listed: Vec<(NodeId, ListReply)> = replies.into_iter().map(|(ask, reply)| (ask.node, reply)).collect();
        // A value is fetched from the first node that has it.
        listed.sort_by_key(|(from, _)| *from != node.cluster.id());
        let partition_of = |key: &Bytes| {
            ObjectKey::new(step.bucket.clone(), key.clone()).ok().map(|key| request.ring.read().partition_of(&key))
        };
        self.ahead.fill(partitions, listed, partition_of);
    }

    async fn merge_outlines(&mut self, step: &ScanStep) -> Result<(Merge, Option<Copies>), StepError> {
        let node = self.node;
        let request = self.request.clone();
        let scope = node.scan_scope(&request, step, step.partition..=step.partition);
        let own_id = node.cluster.id();
        let hints = scope.hint_holders(&*node.cluster);
        // The trees are compared before the records are read, so the records are at least as new as the trees.
        let mut is_equal = hints.is_empty() && self.trees.are_equal(node, &request, step, &scope.coverage).await;
        let has_records = scope.coverage.is_primary(own_id, step.partition)
            || hints.values().any(|holders| holders.contains(&own_id));
        let mut own = None;
        if has_records {
            // After a failure, this node is asked for outlines like the others.
            own = node.cluster.store.scan_in(request.ring.epoch(), step.clone()).await.ok();
        }
        own.iter().try_for_each(|own| self.admit_first(own))?;
        if is_equal && self.waits_for_repair {
            // A write that has arrived since the comparison may be on this node alone.
            is_equal = self.trees.is_unchanged(node, &request, step.partition).await;
        }
        let has_own = own.is_some();
        let own = own.unwrap_or_default();
        let list = List { partitions: vec![step.partition], ..list_of(&request, step, outlines_wanted(step, &own)) };
        let gathered = node
            .gather(&request, &scope, &mut self.state, &|replica, ask, plan| {
                // The own records were read before the fallbacks have answered, so they may lack a hint that has moved (R56).
                let is_known = has_own && plan.hints().is_empty() && (is_equal || ask.node == own_id);
                if is_known {
                    ready(Ok(None)).boxed()
                } else {
                    replica.list(list.clone()).map(|reply| reply.map(Some)).boxed()
                }
            })
            .await;
        let replies = gathered.covered()?;
        let mut copies = None;
        if replies.iter().any(|(_, reply)| reply.is_some()) {
            let held = replies
                .iter()
                .map(|(ask, reply)| (ask.node, reply.as_ref().map_or(own.records.as_slice(), |reply| &reply.keys)));
            copies = self.copies_of(step, held);
        }
        let listed = replies.into_iter().filter_map(|(ask, reply)| Some((ask.node, reply?)));
        Ok((Merge::new(own, listed.collect(), step.values), copies))
    }

    /// None if the scan repairs nothing.
    fn copies_of<'r>(
        &self,
        step: &ScanStep,
        held: impl Iterator<Item = (NodeId, &'r [(Bytes, Object)])>,
    ) -> Option<Copies> {
        if !self.waits_for_repair {
            return None;
        }
        let layout = self.request.ring.read();
        let primaries: Vec<NodeId> = layout.primaries(step.partition, layout.replicas_of(&step.bucket)).collect();
        let mut copies = Copies::default();
        held.filter(|(node, _)| primaries.contains(node)).for_each(|(node, records)| copies.add(node, records));
        Some(copies)
    }

    async fn fetch_values(
        &mut self,
        step: &ScanStep,
        mut merge: Merge,
        copies: Option<Copies>,
    ) -> Result<Scanned, StepError> {
        for (node, keys) in merge.lacking(MAX_FETCHED) {
            let keys: Result<Vec<_>, _> =
                keys.into_iter().map(|key| ObjectKey::new(step.bucket.clone(), key)).collect();
            let keys = keys.map_err(|_| StepError::Lost(node, Failure::Refused(Refusal::Damaged)))?;
            let objects = self.node.replica(&self.request, node).fetch(keys, step.bytes).await;
            merge.add_values(objects.map_err(|failure| StepError::Lost(node, failure))?);
        }
        let differing = std::mem::take(&mut merge.differing);
        let mut scanned = merge.finish();
        let records = scanned.records.iter_mut().map(|(key, object)| (&*key, object));
        let differing = records.filter(|(key, _)| differing.contains(*key)).collect();
        self.node.drop_late_attempts(&self.request, &step.bucket, differing).await;
        if let Some(copies) = copies {
            self.repair_minority_states(step, &mut scanned, &copies).await?;
        }
        Ok(scanned)
    }

    /// Only the first record can exceed the bytes that the page has reserved.
    pub(super) fn admit_first(&mut self, scanned: &Scanned) -> Result<(), StepError> {
        let first = scanned.records.first().map_or(0, |(_, object)| object.weight());
        Ok(self.node.admission.enlarge_bulk(&mut self.admitted, first)?)
    }
}

impl Coordinator {
    fn scan_scope<'a>(
        &self,
        request: &'a Request,
        step: &ScanStep,
        partitions: RangeInclusive<Partition>,
    ) -> Scope<'a> {
        self.scope_of(&request.ring, &step.bucket, partitions, Reach::Listing)
    }
}

/// The listing has no partitions yet.
fn list_of(request: &Request, step: &ScanStep, limit: usize) -> List {
    let bucket = step.bucket.clone();
    let prefix = step.prefix.clone();
    List { epoch: request.ring.epoch(), bucket, partitions: Vec::new(), prefix, after: key_before(&step.from), limit }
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
