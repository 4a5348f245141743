//! Carries out a [`Survey`] (R32): as the leader of a GC round, as the gateway of a region, and as one of its members.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use starling_core::codec;
use starling_core::ids::{ClusterId, NodeId};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::region::{Findings, Holding, Question, Survey};
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Ring;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcRole, RoundId};
use starling_proto::control::call;
use starling_proto::region::Inspect;
use starling_storage::{Store, StoreError};

use super::{LinkFailure, Purpose, Remote, Remotes, Version, members};
use crate::cluster::Cluster;
use crate::local_store::{LocalStore, store_failure};

/// A smaller question is never split, because each call can cost all members of the other region a sync.
const MIN_SURVEY_BYTES: usize = 16 << 10;

impl Remotes {
    /// Leaves out the tombstones of linked buckets that may not be removed yet.
    pub async fn keep_cleared(
        &self,
        cluster: &Cluster,
        ring: &Ring,
        partition: Partition,
        tombstones: &mut BTreeMap<ObjectKey, Object>,
    ) {
        let is_linked = |key: &ObjectKey| ring.mesh().buckets.include(key.bucket());
        let linked = tombstones.iter().filter(|(key, tombstone)| is_linked(key) && Survey::can_clear(tombstone));
        let linked = linked.map(|(key, tombstone)| (key.clone(), tombstone.clock().clone())).collect();
        let cleared = self.lead(cluster, ring, Survey::new(partition, ring.linked_clusters(), linked)).await;
        tombstones.retain(|key, _| !is_linked(key) || cleared.contains(key));
    }

    async fn lead(&self, cluster: &Cluster, ring: &Ring, mut survey: Survey) -> BTreeSet<ObjectKey> {
        let are_all_up = self.all().iter().all(|remote| remote.session(Purpose::Replication).is_ok());
        while let Some(questions) = survey.questions().filter(|_| are_all_up) {
            let ask = |(region, question)| async move {
                let findings = self.ask_region(cluster, ring, region, question).await;
                Some((
                    region,
                    findings.inspect_err(|failure| tracing::debug!(%region, %failure, "a survey has failed")).ok()?,
                ))
            };
            let answers = join_all(questions.into_iter().map(ask)).await;
            survey.hear(&answers.into_iter().flatten().collect());
        }
        survey.cleared()
    }

    async fn ask_region(
        &self,
        cluster: &Cluster,
        ring: &Ring,
        region: ClusterId,
        question: Question,
    ) -> Result<Findings, LinkFailure> {
        if region == ring.cluster() {
            return ask_members(cluster, ring, question).await.map_err(LinkFailure::Local);
        }
        let remote =
            self.all().iter().find(|remote| remote.id.cluster == region).cloned().ok_or(LinkFailure::Connecting)?;
        remote.survey(question).await
    }
}

impl Remote {
    /// Asks in several calls if the question is too large for the link. The answer for each key stands by itself.
    async fn survey(&self, mut question: Question) -> Result<Findings, LinkFailure> {
        let session = self.session(Purpose::Replication)?;
        let calls = codec::encode(&question).len().div_ceil(self.largest_call(&session).max(MIN_SURVEY_BYTES));
        let tombstones = std::mem::take(&mut question.tombstones);
        let mut parts = tombstones.chunks(tombstones.len().div_ceil(calls).max(1));
        let ask = |tombstones: Vec<Version>| {
            self.ask(&session, call::link_survey(session.own, Question { tombstones, ..question.clone() }))
        };
        let mut findings = ask(parts.next().unwrap_or_default().to_vec()).await?;
        for part in parts {
            let further = ask(part.to_vec()).await?;
            if (further.epoch, &further.regions) != (findings.epoch, &findings.regions) {
                return Err(LinkFailure::Connection("the ring of the other region has changed".to_owned()));
            }
            findings.holdings.extend(further.holdings);
        }
        Ok(findings)
    }
}

/// Answers for this region. Like a GC round, that takes a settled ring and all members.
pub async fn ask_members(cluster: &Cluster, ring: &Ring, question: Question) -> Result<Findings, Failure> {
    if !ring.allows_tombstone_gc() {
        return Err(Failure::Refused(Refusal::OtherLayout));
    }
    let Question { partition, tombstones, raises_fence } = question;
    let fence = if raises_fence { Some(raise_fence(cluster, ring, partition).await?) } else { None };
    let request = Inspect { epoch: ring.epoch(), partition, fence, tombstones };
    let nodes: Vec<NodeId> = ring.members().into_keys().collect();
    let answers = try_join_all(nodes.into_iter().map(|node| ask_member(cluster, ring, node, request.clone()))).await?;
    let holding = |at: usize| {
        let members: Option<Vec<_>> = answers.iter().map(|answer| answer.get(at).copied()).collect();
        members.map_or(Holding::Other, |members| Holding::of_region(&members))
    };
    let holdings = (0..request.tombstones.len()).map(holding).collect();
    Ok(Findings { epoch: ring.epoch(), regions: ring.linked_clusters(), holdings })
}

/// Answers for this node. A key that is not linked here, or cannot be read, is an objection.
pub async fn inspect(store: &LocalStore, ring: &Ring, request: Inspect) -> Result<Vec<(GcRole, Holding)>, StoreError> {
    let Inspect { epoch, partition, fence, tombstones } = request;
    if let Some(GcFence(number)) = fence {
        store.change(move |store| store.note_round_over(RoundId { epoch, partition, number })).await?;
    }
    store.wait_for_writers().await;
    let roles: Vec<GcRole> = tombstones.iter().map(|(key, _)| store.gc_role(ring, key)).collect();
    let linked = ring.mesh().buckets.clone();
    let look = move |store: &Store| {
        let holding = |(key, clock): Version| match store.get(&key) {
            Ok(held) if linked.include(key.bucket()) => Holding::of_copy(held.as_ref().map(Object::clock), &clock),
            Ok(_) | Err(_) => Holding::Other,
        };
        Ok(roles.into_iter().zip(tombstones.into_iter().map(holding)).collect())
    };
    store.read_in(epoch, look).await
}

/// Only the leader of a partition's rounds knows which fence is free.
async fn raise_fence(cluster: &Cluster, ring: &Ring, partition: Partition) -> Result<GcFence, Failure> {
    let epoch = ring.epoch();
    match ring.gc_leader(partition) {
        own if own == cluster.id() => {
            cluster.store.change(move |store| store.skip_round(epoch, partition)).await.map_err(store_failure)
        }
        leader => {
            let request = (epoch, partition).into();
            members::call(cluster, leader, |client, context| async move { client.raise_fence(context, request).await })
                .await
        }
    }
}

async fn ask_member(
    cluster: &Cluster,
    ring: &Ring,
    node: NodeId,
    request: Inspect,
) -> Result<Vec<(GcRole, Holding)>, Failure> {
    if node == cluster.id() {
        return inspect(&cluster.store, ring, request).await.map_err(store_failure);
    }
    members::call(cluster, node, |client, context| async move { client.inspect(context, request.into()).await }).await
}
