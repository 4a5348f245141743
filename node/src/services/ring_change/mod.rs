//! Ring changes as operators make them: changes are staged on a node, planned, shown, and committed to the layout log.
//!
//! After the commit, `phases.rs` proposes the next phase when all members are ready, and [`streaming`] copies
//! partitions to their new primaries. [`init`] makes the first layout. [`force_remove`] removes members without a
//! majority. [`rejoin`] prepares a former member to join again.

pub mod force_remove;
pub mod init;
pub mod phases;
pub mod rejoin;
pub mod streaming;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::change::Change;
use starling_core::layout::{LayoutChecksum, Member};
use starling_core::name::{BucketName, NodeName};
use starling_core::ring::{LogDecree, Ring};
use starling_core::transition::Waiting;
use starling_gossip::Peer;
use starling_proto::call_within;
use starling_proto::control::{Committed, ControlError, Plan, Transition, call};
use starling_proto::hello::Features;
use tokio::sync::Mutex as AsyncMutex;

use crate::cluster::Cluster;
use crate::services::ring_change::phases::Phases;
use crate::services::ring_change::streaming::Streaming;
use crate::services::{internal, invalid};
use crate::support::proposer::{LayoutProposer, PROPOSAL_TIMEOUT};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_STAGED_CHANGES: usize = 1000;

pub struct RingChanges {
    cluster: Arc<Cluster>,
    proposer: Arc<LayoutProposer>,
    phases: Arc<Phases>,
    streaming: Arc<Streaming>,
    /// Held while staged changes are read and written.
    staging: AsyncMutex<()>,
}

impl RingChanges {
    pub fn new(
        cluster: Arc<Cluster>,
        proposer: Arc<LayoutProposer>,
        phases: Arc<Phases>,
        streaming: Arc<Streaming>,
    ) -> Arc<RingChanges> {
        Arc::new(RingChanges { cluster, proposer, phases, streaming, staging: AsyncMutex::new(()) })
    }

    /// Adds changes to the staged ones, if all of them together are possible.
    pub async fn stage(&self, changes: Vec<Change>) -> Result<Plan, ControlError> {
        let _one_at_a_time = self.staging.lock().await;
        let before = self.staged().await?;
        let staged = [before.clone(), changes].concat();
        if staged.len() > MAX_STAGED_CHANGES {
            return Err(ControlError::Invalid(format!("more than {MAX_STAGED_CHANGES} changes cannot be staged")));
        }
        let plan = match self.plan_of(staged.clone()).await {
            Err(ControlError::Invalid(reason)) => return Err(self.explain(reason, before).await),
            plan => plan?,
        };
        self.cluster.store.change(move |store| store.stage(&staged)).await.map_err(internal)?;
        Ok(plan)
    }

    /// Builds the error for a failed `stage`. If a ring change has invalidated changes that were staged earlier, the
    /// error names those changes as the cause.
    async fn explain(&self, reason: String, before: Vec<Change>) -> ControlError {
        let stale = if before.is_empty() { None } else { self.plan_of(before.clone()).await.err() };
        match stale {
            Some(ControlError::Invalid(stale)) => {
                let before: Vec<String> = before.iter().map(ToString::to_string).collect();
                ControlError::Invalid(format!(
                    "changes that were staged before are no longer possible ({}: {stale}): `starling cluster unstage` \
                     removes them",
                    before.join(", ")
                ))
            }
            _ => ControlError::Invalid(reason),
        }
    }

    pub async fn unstage(&self) -> Result<Vec<Change>, ControlError> {
        let _one_at_a_time = self.staging.lock().await;
        let staged = self.staged().await?;
        self.cluster.store.change(|store| store.stage(&[])).await.map_err(internal)?;
        Ok(staged)
    }

    /// None if nothing is staged.
    pub async fn plan(&self) -> Result<Option<Plan>, ControlError> {
        let staged = self.staged().await?;
        if staged.is_empty() { Ok(None) } else { self.plan_of(staged).await.map(Some) }
    }

    /// Proposes the plan that the operator has seen.
    pub async fn commit(&self, shown: LayoutChecksum) -> Result<Committed, ControlError> {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        let mut ring = current_ring(&self.cluster)?;
        let mut plan = self.plan().await?.ok_or_else(|| ControlError::Invalid("nothing is staged here".to_owned()))?;
        if plan.after.checksum() != shown {
            return Err(ControlError::Invalid(
                "the staged changes result in another plan now: look at it again with `starling cluster plan`"
                    .to_owned(),
            ));
        }
        loop {
            let version = plan.after.version();
            let decree = LogDecree::Begin { layout: plan.after, dead: plan.dead };
            let chosen = self.proposer.propose(&ring, decree, deadline).await?;
            if chosen.is_ours {
                self.unstage_committed(&plan.changes).await?;
                return Ok(Committed::Chosen(version));
            }
            // Another entry was chosen first. The plan may still be valid, for example if that entry only records that
            // a former member is empty.
            ring = current_ring(&self.cluster)?;
            match self.plan().await {
                Ok(Some(again)) if again.after.checksum() == shown && Instant::now() < deadline => plan = again,
                Ok(_) | Err(_) => return Ok(Committed::Other { epoch: chosen.entry.epoch }),
            }
        }
    }

    /// Removes the committed changes from the staged ones. Changes that were staged during the commit stay.
    async fn unstage_committed(&self, committed: &[Change]) -> Result<(), ControlError> {
        let _one_at_a_time = self.staging.lock().await;
        let staged = self.staged().await?;
        let Some(left) = staged.strip_prefix(committed).map(<[Change]>::to_vec) else { return Ok(()) };
        self.cluster.store.change(move |store| store.stage(&left)).await.map_err(internal)
    }

    /// The phase of the current ring change, and what it waits for.
    pub async fn transition(&self) -> Result<Transition, ControlError> {
        let ring = current_ring(&self.cluster)?;
        let progress = self.phases.progress_of(&ring).await;
        let waiting = ring.next_decree(&progress).err().map(|Waiting(waiting)| waiting).unwrap_or_default();
        Ok(Transition {
            epoch: ring.epoch(),
            phase: ring.phase(),
            read: ring.read().version(),
            newest: ring.newest().version(),
            waiting,
            pulled: self.streaming.pulls_done().await,
            held: self.cluster.store.hints().into_values().max().unwrap_or(0),
        })
    }

    async fn staged(&self) -> Result<Vec<Change>, ControlError> {
        self.cluster.store.read(|store| store.staged()).await.map_err(internal)
    }

    async fn plan_of(&self, changes: Vec<Change>) -> Result<Plan, ControlError> {
        let ring = current_ring(&self.cluster)?;
        let mut joining = BTreeMap::new();
        for change in &changes {
            check_change(change)?;
            if let Change::Join { name, .. } = change
                && ring.newest().member_named(name).is_none()
            {
                joining.extend(self.candidate_named(&ring, name).await?.map(|member| (name.clone(), member)));
            }
        }
        let LogDecree::Begin { layout, dead } = ring.decree_of(&changes, &joining).map_err(invalid)? else {
            return Err(ControlError::Internal("staged changes did not result in a layout".to_owned()));
        };
        let plan = Plan { changes, before: ring.newest().as_ref().clone(), after: layout, dead };
        self.check_dead(&ring, &plan)?;
        Ok(plan)
    }

    /// # Errors
    /// [`ControlError::Invalid`] if a node that the plan removes as dead is alive.
    fn check_dead(&self, ring: &Ring, plan: &Plan) -> Result<(), ControlError> {
        let members = ring.members();
        let mut dead = members.values().filter(|member| plan.dead.contains(&member.node));
        let is_alive = |node| self.cluster.is_available(node) || self.cluster.too_old_members().contains(&node);
        if let Some(member) = dead.find(|member| is_alive(member.node)) {
            return Err(ControlError::Invalid(format!(
                "`{0}` is alive: `starling cluster leave {0}` lets it go. If it was stopped just now, that is noticed in \
                 some seconds",
                member.name
            )));
        }
        let (view, leaving) = (self.cluster.view(), ring.handing_off());
        let mut leaving = leaving.iter().filter(|(node, _)| plan.dead.contains(node));
        if let Some((_, name)) = leaving.find(|(node, _)| view.is_alive(**node)) {
            return Err(ControlError::Invalid(format!(
                "`{name}` has left, is alive, and may hold the only copies of some data: wait until it has delivered \
                 them, as `starling cluster transfers` shows. If it never can, stop it first; that is noticed in some \
                 seconds"
            )));
        }
        Ok(())
    }

    /// The member that a joining node would be; none if gossip does not know it.
    async fn candidate_named(&self, ring: &Ring, name: &NodeName) -> Result<Option<Member>, ControlError> {
        let view = self.cluster.view();
        let is_new = |peer: &&Peer| peer.announcement.name == *name && peer.announcement.cluster.is_none();
        let new = view.live().filter(is_new).map(|peer| peer.announcement.address.as_str());
        // A node that already belongs to a cluster is asked too, because its refusal explains the problem.
        let any = || view.by_name(name).map(|peer| peer.announcement.address.as_str());
        let Some(address) = only_address(name, &new.collect())?.or_else(any) else { return Ok(None) };
        let is_too_old = |peer: &Peer| self.cluster.is_too_old_to_join(Features(peer.announcement.features));
        if view.live().filter(is_new).any(is_too_old) {
            return Err(invalid(format!(
                "{name} cannot serve this cluster's tables or transactions: upgrade it, and leave `allow_downgrade` off"
            )));
        }
        let control = self.cluster.control_of_named(name, address).await;
        let control = control.map_err(|error| ControlError::Invalid(format!("{name}: {error}")))?;
        let candidate = control.ask(call_within(CALL_TIMEOUT), &call::candidate(ring.cluster())).await;
        let candidate = candidate.map_err(|error| ControlError::Invalid(format!("{name} did not answer: {error}")))?;
        candidate.map(Some).map_err(|error| ControlError::Invalid(format!("{name}: {error}")))
    }
}

/// Keeps typed names out of the layout. Every client decodes the layout, and clients of protocol 1 cannot decode these names.
///
/// # Errors
/// [`ControlError::Invalid`] if the bucket is typed.
pub(super) fn check_may_have_rules(bucket: &BucketName) -> Result<(), ControlError> {
    let Some(reason) = bucket.properties().why_no_rules() else { return Ok(()) };
    Err(invalid(format!("bucket {} has no sibling mode and no replica count of its own: {reason}", bucket.label())))
}

fn check_change(change: &Change) -> Result<(), ControlError> {
    if let Change::Bucket { bucket, .. } = change { check_may_have_rules(bucket) } else { Ok(()) }
}

/// The address of the new node with this name, if there is one.
///
/// # Errors
/// [`ControlError::Invalid`] if there are several, because only one of them can join.
fn only_address<'a>(name: &NodeName, new: &BTreeSet<&'a str>) -> Result<Option<&'a str>, ControlError> {
    if new.len() > 1 {
        let addresses: Vec<&str> = new.iter().copied().collect();
        return Err(ControlError::Invalid(format!(
            "several new nodes are named `{name}`, at {}: stop the wrong ones, wait a few seconds, and try again",
            addresses.join(" and ")
        )));
    }
    Ok(new.first().copied())
}

/// # Errors
/// [`ControlError::Invalid`] if this node has no ring.
pub(super) fn current_ring(cluster: &Cluster) -> Result<Arc<Ring>, ControlError> {
    let none = || ControlError::Invalid(format!("{} does not belong to a cluster yet", cluster.config.name));
    cluster.store.ring().ok_or_else(none)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_new_nodes_with_one_name_none_joins() {
        let name: NodeName = "n5".parse().unwrap();
        assert_eq!(only_address(&name, &BTreeSet::new()), Ok(None));
        assert_eq!(only_address(&name, &BTreeSet::from(["a:1"])), Ok(Some("a:1")));
        let refused = only_address(&name, &BTreeSet::from(["a:1", "b:1"])).unwrap_err().to_string();
        assert!(refused.starts_with("several new nodes are named `n5`, at a:1 and b:1: "), "{refused}");
    }
}
