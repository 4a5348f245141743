//! Changes the rules of one bucket, and waits until the members have its rules and settings.
//!
//! A change of settings has three steps. [`BucketConfig::check_majority`] refuses it before anything is stored. Then
//! `bucket_settings.rs` stores it on this node, and [`BucketConfig::confirm_majority`] sends it to a majority.
//!
//! HTTP's properties and `overwriting.rs` call this service. The CLI and restores reach it through the control calls
//! `change_rules` and `sync_bucket`. The callers check permissions, and write the audit records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use starling_core::change::Change;
use starling_core::ids::NodeId;
use starling_core::layout::{BucketRules, LayoutVersion};
use starling_core::name::{BucketName, NodeName};
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Ring;
use starling_proto::control::{ControlError, SYNC_TIMEOUT};
use starling_proto::feed::LogEnd;
use starling_proto::hello::Class;
use starling_proto::trace::Trace;

use crate::cluster::Cluster;
use crate::local_store::store_failure;
use crate::services::ring_change::{check_may_have_rules, current_ring};
use crate::support::proposer::{LayoutProposer, PROPOSAL_TIMEOUT};

/// A member with a later epoch refuses the call. One layout change has three epochs, so allow three retries.
const CALLS_PER_MEMBER: usize = 4;
/// How long an exchange of settings waits for a member that seems down. Gossip may not know yet that the member has
/// started.
const GRACE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub struct BucketConfig {
    cluster: Arc<Cluster>,
    proposer: Arc<LayoutProposer>,
}

impl BucketConfig {
    pub fn new(cluster: Arc<Cluster>, proposer: Arc<LayoutProposer>) -> Arc<BucketConfig> {
        Arc::new(BucketConfig { cluster, proposer })
    }

    /// Commits only these rules, and leaves the staged changes as they are. Returns the new layout's version, or None
    /// if a competing entry of the layout log was chosen first.
    pub async fn change_rules(
        &self,
        bucket: BucketName,
        rules: BucketRules,
    ) -> Result<Option<LayoutVersion>, ControlError> {
        let ring = current_ring(&self.cluster)?;
        self.propose_rules(&ring, bucket, rules).await
    }

    /// Like [`BucketConfig::change_rules`], but only as the next entry after `ring`.
    pub async fn propose_rules(
        &self,
        ring: &Arc<Ring>,
        bucket: BucketName,
        rules: BucketRules,
    ) -> Result<Option<LayoutVersion>, ControlError> {
        check_may_have_rules(&bucket)?;
        let decree = ring.decree_of(&[Change::Bucket { bucket, rules }], &BTreeMap::new()).map_err(super::invalid)?;
        let chosen = self.proposer.propose(ring, decree, Instant::now() + PROPOSAL_TIMEOUT).await?;
        Ok(chosen.is_ours.then(|| LayoutVersion(ring.newest().version().0 + 1)))
    }

    /// Waits until the ring satisfies `is_reached`. The caller must set a timeout. Checks the store's ring, because the
    /// published ring can be older.
    pub async fn wait_for(&self, is_reached: impl Fn(&Ring) -> bool) {
        let mut rings = self.cluster.watch_ring();
        while !self.cluster.store.ring().is_some_and(|ring| is_reached(&ring)) {
            rings.changed().await.expect("the cluster holds the sender");
        }
    }

    /// Exchanges the layout log and the bucket's settings with each member that seems to run. Returns the members that have
    /// not confirmed the exchange within [`SYNC_TIMEOUT`].
    pub async fn sync_members(&self, bucket: &BucketName) -> Result<Vec<NodeName>, ControlError> {
        let ring = current_ring(&self.cluster)?;
        let mut members: Vec<_> =
            ring.members().into_iter().map(|(node, member)| (node, member.name.clone())).collect();
        members.retain(|(node, _)| *node != self.cluster.id() && self.cluster.is_available(*node));
        let syncs = members.into_iter().map(|(node, name)| async move {
            let has_confirmed = tokio::time::timeout(SYNC_TIMEOUT, self.sync_member(node, bucket)).await;
            (has_confirmed != Ok(true)).then_some(name)
        });
        Ok(join_all(syncs).await.into_iter().flatten().collect())
    }

    /// Call this before a change of settings. This node also learns every change that a majority has stored, so the new
    /// change replaces those changes even if this node's clock is behind.
    ///
    /// # Errors
    /// [`ControlError::Invalid`] if this node does not serve, or reaches no majority of the members.
    pub async fn check_majority(&self, bucket: &BucketName) -> Result<(), ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| ControlError::Invalid(not.reason))?;
        self.sync_majority(&ring, bucket).await.map_err(|silent| {
            ControlError::Invalid(format!(
                "the settings were not changed: {name} reaches no majority of the members, because {silent} did not \
                 answer. To change them only on the members that {name} reaches, run `starling bucket set` with \
                 --allow-minority, or send the properties with ?allow_minority=true",
                name = self.cluster.config.name
            ))
        })
    }

    /// Call this after a change of settings. Returns once a majority of the members has stored the bucket's settings.
    ///
    /// # Errors
    /// [`ControlError::Waiting`] if too few members have confirmed them.
    pub async fn confirm_majority(&self, bucket: &BucketName) -> Result<(), ControlError> {
        let ring = current_ring(&self.cluster)?;
        self.sync_majority(&ring, bucket).await.map_err(|silent| {
            let name = &self.cluster.config.name;
            ControlError::Waiting(format!(
                "{name} uses the new settings, but they may still be lost, because {silent} did not confirm them"
            ))
        })
    }

    /// Exchanges the bucket's settings until a majority has confirmed them. The error lists the members that have not.
    async fn sync_majority(&self, ring: &Ring, bucket: &BucketName) -> Result<(), String> {
        let mut confirmed = BTreeSet::from([self.cluster.id()]);
        let voters = ring.acceptors();
        let others = voters.difference(&confirmed).copied();
        let syncs = others.map(|node| async move { self.sync_with_retries(node, bucket).await.then_some(node) });
        let mut syncs: FuturesUnordered<_> = syncs.collect();
        while !ring.has_majority_in(&confirmed) {
            let Some(answer) = syncs.next().await else {
                return Err(names_of(ring, &(&voters - &confirmed)));
            };
            confirmed.extend(answer);
        }
        Ok(())
    }

    /// False after [`SYNC_TIMEOUT`], or after [`GRACE`] if the member seems down.
    async fn sync_with_retries(&self, node: NodeId, bucket: &BucketName) -> bool {
        let sync = async {
            while !self.sync_member(node, bucket).await {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        let patience = async {
            tokio::time::sleep(GRACE).await;
            if self.cluster.is_available(node) {
                tokio::time::sleep(SYNC_TIMEOUT.saturating_sub(GRACE)).await;
            }
        };
        tokio::select! {
            biased;
            () = sync => true,
            () = patience => false,
        }
    }

    async fn sync_member(&self, node: NodeId, bucket: &BucketName) -> bool {
        for _ in 0..CALLS_PER_MEMBER {
            let Err(failure) = self.exchange_settings(node, bucket).await else { return true };
            tracing::debug!(%node, %failure, "cannot exchange the settings of a bucket");
            if failure != Failure::Refused(Refusal::OtherLayout) || self.cluster.catch_up_with(node).await.is_err() {
                break;
            }
        }
        false
    }

    /// Before a member answers [`LogEnd`], it adopts the caller's epoch and merges the caller's settings.
    async fn exchange_settings(&self, node: NodeId, bucket: &BucketName) -> Result<(), Failure> {
        let link = self.cluster.links.get(node, Class::Peer).ok_or(Failure::Unreachable)?;
        let store = &self.cluster.store;
        let (epoch, own) = (self.cluster.serving_ring()?.epoch(), store.settings().only_of(|of| of == bucket));
        let ask = LogEnd { epoch, settings: own.clone(), bucket: Some(bucket.clone()) };
        let merged = link.log_end(ask, Trace::random(), SYNC_TIMEOUT).await?.settings;
        if merged != own {
            store.change(move |store| store.learn_settings(&merged)).await.map_err(store_failure)?;
        }
        Ok(())
    }
}

fn names_of(ring: &Ring, nodes: &BTreeSet<NodeId>) -> String {
    let members = ring.members().into_iter().filter(|(node, _)| nodes.contains(node));
    let mut names: Vec<&str> = members.map(|(_, member)| member.name.as_str()).collect();
    names.sort_unstable();
    names.join(", ")
}
