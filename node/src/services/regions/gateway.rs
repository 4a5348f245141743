//! Serves the calls of another region, by passing them on to the primaries of this region.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use starling_core::codec;
use starling_core::get::ReplicaState;
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::layout::MAX_MEMBERS;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::region::{
    Findings, Holding, LinkStanding, Patterns, Profile, Question, RegionId, Ticket, Undelivered, delivery, is_current,
};
use starling_core::report::{Failure, Refusal, Role};
use starling_core::ring::Ring;
use starling_core::rollback::{Audit, Watermark, WatermarkCheck};
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcFence;
use starling_core::tree::{Branch, Sum};
use starling_proto::bulk::MAX_BULK_KEYS;
use starling_proto::peer::{Content, Store};
use starling_proto::region::{Heartbeat, Packed, RegionError, Shipment, Terms};
use starling_proto::rollback::Audited;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::Cluster;
use crate::support::admission::{Admission, AdmittedBulk};
use crate::support::region::packing::unpack;
use crate::support::region::survey::ask_members;
use crate::support::region::{Outcome, Version, members};
use crate::support::security::{Caller, Security};

/// One call of a region that is or was linked, and has the permission for the shared buckets.
pub struct Gateway {
    cluster: Arc<Cluster>,
    ring: Arc<Ring>,
    buckets: Patterns,
    standing: LinkStanding,
}

impl Gateway {
    pub fn open(
        cluster: &Arc<Cluster>,
        security: &Security,
        caller: &Caller,
        from: RegionId,
    ) -> Result<Gateway, RegionError> {
        let ring = cluster.serving_ring();
        let buckets =
            ring.as_ref().ok().and_then(|ring| ring.mesh().shared_with(from.origin).cloned()).unwrap_or_default();
        security.authorize_replication(caller, &buckets).map_err(|denied| RegionError::Denied(denied.message))?;
        let ring = ring.map_err(|not| unavailable(not.reason))?;
        match ring.mesh().standing_of(from) {
            LinkStanding::Unknown => Err(RegionError::NotLinked),
            standing => Ok(Gateway { cluster: Arc::clone(cluster), ring, buckets, standing }),
        }
    }

    /// Fails on a node that is cut off from its region, so that the caller tries another gateway.
    pub fn heartbeat(self, security: &Security, known: Option<u64>) -> Result<Heartbeat, RegionError> {
        let Gateway { cluster, ring, buckets, standing } = self;
        if !is_current(&ring, &ring.acceptors().into_iter().filter(|node| cluster.is_available(*node)).collect()) {
            return Err(unavailable("most of its nodes are down, or run on old copies of their disks"));
        }
        let ticket = Ticket { epoch: ring.epoch(), fences: cluster.store.fences().all(ring.epoch()) };
        let context_keys =
            if standing == LinkStanding::Unlinked { Vec::new() } else { security.context_keys_for_regions() };
        let terms = Terms { standing, profile: Profile::of(&ring, &buckets), ticket, context_keys };
        let checksum = xxh3_64(&codec::encode(&terms));
        Ok(Heartbeat { wall: cluster.store.wall(), news: (known != Some(checksum)).then_some((checksum, terms)) })
    }

    pub async fn receive(self, admission: &Admission, shipment: Shipment) -> Result<Vec<Outcome>, RegionError> {
        if !(shipment.is_tail && self.standing == LinkStanding::Unlinked) {
            RegionError::check(self.standing)?;
        }
        let admitted = admission.admit_bulk(shipment.objects.bytes).map_err(|_| unavailable("it is overloaded"))?;
        let objects: Vec<(ObjectKey, GcFence, Object)> = unpack(&self.cluster.store, shipment.objects).await?;
        let (epoch, fences) = (self.ring.epoch(), self.cluster.store.fences());
        if shipment.epoch != epoch {
            return Ok(vec![Err(Undelivered::Receiver(Failure::Refused(Refusal::OtherLayout))); objects.len()]);
        }
        let copy = |(key, fence, object): (ObjectKey, GcFence, Object)| {
            let gc_fence = Ticket::capped_fence(fence, fences.over(epoch, self.ring.read().partition_of(&key)));
            Store { epoch, key, object, role: Role::Primary, gc_fence }
        };
        Ok(self.replicate(objects.into_iter().map(copy).collect(), Arc::new(admitted)).await)
    }

    pub async fn holdings(self, admission: &Admission, versions: Packed) -> Result<Vec<Holding>, RegionError> {
        let _admitted = admission.admit_bulk(versions.bytes).map_err(|_| unavailable("it is overloaded"))?;
        let versions: Vec<Version> = unpack(&self.cluster.store, versions).await?;
        let primaries: Vec<_> =
            versions.iter().map(|(key, _)| self.if_shared(key, self.ring.read().primaries_of(key))).collect();
        let read = |(node, positions): (NodeId, Vec<usize>)| {
            let keys: Vec<_> = positions.iter().map(|at| versions[*at].0.clone()).collect();
            let (cluster, epoch) = (&self.cluster, self.ring.epoch());
            async move { positions.into_iter().zip(members::read(cluster, (node, epoch), &keys, true).await) }
        };
        let mut copies = vec![Vec::new(); versions.len()];
        for (at, copy) in join_all(by_node(&primaries).into_iter().map(read)).await.into_iter().flatten() {
            let copy = copy.ok().filter(|copy| copy.content.is_some() || copy.state == ReplicaState::Complete);
            copies[at].extend(
                copy.map(|copy| Holding::of_copy(copy.content.and_then(Content::into_clock).as_ref(), &versions[at].1)),
            );
        }
        Ok(copies.iter().zip(&primaries).map(|(copies, nodes)| Holding::of_majority(copies, nodes.len())).collect())
    }

    pub async fn sums(self, branches: Vec<Branch>) -> Result<Vec<Option<Sum>>, RegionError> {
        self.check_question(branches.len(), branches.iter().map(|branch| branch.partition))?;
        let comparer =
            |branch: &Branch| Vec::from_iter(members::comparer_of(&self.cluster, &self.ring, branch.partition));
        let comparers: Vec<_> = branches.iter().map(comparer).collect();
        let read = |(node, positions): (NodeId, Vec<usize>)| {
            let asked = positions.iter().map(|at| branches[*at]).collect();
            let sums = members::sums(&self.cluster, Arc::clone(&self.ring), node, asked);
            async move { positions.into_iter().zip(sums.await.unwrap_or_default()) }
        };
        let mut sums = vec![None; branches.len()];
        for (at, sum) in join_all(by_node(&comparers).into_iter().map(read)).await.into_iter().flatten() {
            sums[at] = sum;
        }
        Ok(sums)
    }

    pub async fn survey(self, question: Question) -> Result<Findings, RegionError> {
        self.check_question(question.tombstones.len(), [question.partition].into_iter())?;
        ask_members(&self.cluster, &self.ring, question)
            .await
            .map_err(|failure| unavailable(format!("a member {failure}")))
    }

    /// Also answers while the link is paused, so that the watermarks stay current.
    pub async fn audit(
        self,
        from: RegionId,
        seen: &[Watermark],
        directories: &BTreeSet<DirectoryId>,
    ) -> Result<Audited, RegionError> {
        if seen.len().max(directories.len()) > 2 * MAX_MEMBERS {
            return Err(RegionError::Invalid(format!("an audit takes at most {} directories", 2 * MAX_MEMBERS)));
        }
        let checks = members::check_watermarks(&self.cluster, &self.ring, seen).await;
        let present = checks.values().filter_map(|check| match check {
            WatermarkCheck::Kept(present) => *present,
            WatermarkCheck::Lost => None,
        });
        let of_caller = self.cluster.store.region_record(from.origin).only_of(directories);
        Ok(Audited { audit: Audit::of(&self.ring, seen, &checks), present: present.collect(), of_caller })
    }

    /// Returns when each object has its majority, or cannot get one. The slower primaries still get their copies.
    async fn replicate(&self, mut copies: Vec<Store>, admitted: Arc<AdmittedBulk>) -> Vec<Outcome> {
        if !self.cluster.config.retry_receipts {
            copies.iter_mut().for_each(|copy| copy.object.drop_receipts());
        }
        let primaries: Vec<_> = copies.iter().map(|copy| self.ring.primaries(&copy.key)).collect();
        let targets = copies.iter().zip(&primaries).map(|(copy, of)| self.if_shared(&copy.key, of.all()));
        let targets: Vec<_> = targets.collect();
        let mut stores = FuturesUnordered::new();
        for (node, positions) in by_node(&targets) {
            let (cluster, admitted) = (Arc::clone(&self.cluster), Arc::clone(&admitted));
            let copies = positions.iter().map(|at| copies[*at].clone()).collect();
            stores.push(self.cluster.tasks.spawn_for_request(async move {
                let _admitted = admitted;
                (node, positions, members::store(&cluster, node, copies).await)
            }));
        }
        let mut outcomes: Vec<_> =
            targets.iter().map(|nodes| nodes.is_empty().then_some(Err(Undelivered::Mismatch))).collect();
        let mut answers = vec![Vec::new(); copies.len()];
        while outcomes.contains(&None)
            && let Some(Ok((node, positions, stored))) = stores.next().await
        {
            for (at, answer) in positions.into_iter().zip(stored) {
                answers[at].push((node, answer));
                outcomes[at] = delivery(&primaries[at], &answers[at]);
            }
        }
        outcomes.into_iter().map(|outcome| outcome.unwrap_or(Err(Undelivered::Receiver(Failure::NoAnswer)))).collect()
    }

    /// No node is asked about a key that the caller may not replicate.
    fn if_shared(&self, key: &ObjectKey, nodes: Vec<NodeId>) -> Vec<NodeId> {
        if self.buckets.include(key.bucket()) { nodes } else { Vec::new() }
    }

    fn check_question(&self, items: usize, mut partitions: impl Iterator<Item = Partition>) -> Result<(), RegionError> {
        RegionError::check(self.standing)?;
        let count = self.ring.read().partitions().get();
        if items > MAX_BULK_KEYS || partitions.any(|partition| u32::from(partition.0) >= count) {
            return Err(RegionError::Invalid(format!(
                "a call takes at most {MAX_BULK_KEYS} items, of partitions below {count}"
            )));
        }
        Ok(())
    }
}

/// The error is shown in the calling region.
pub(super) fn unavailable(reason: impl Display) -> RegionError {
    RegionError::Unavailable(format!("the other region cannot answer: {reason}"))
}

/// For each node, the positions of the lists that name it.
fn by_node(lists: &[Vec<NodeId>]) -> BTreeMap<NodeId, Vec<usize>> {
    let mut positions: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (at, nodes) in lists.iter().enumerate() {
        nodes.iter().for_each(|node| positions.entry(*node).or_default().push(at));
    }
    positions
}
