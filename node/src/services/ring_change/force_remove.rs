//! Removes members that are gone for good when no majority is left (R15).
//!
//! This is the last resort. All data that only the removed members hold counts as lost. If the removed members are in
//! fact alive and only cut off, they keep running, and there are two clusters. So the operator names each removed
//! member and the cluster id. Every remaining member has to agree, so that the removed side cannot count any of their
//! votes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use starling_core::change::Change;
use starling_core::ids::{ClusterId, NodeId};
use starling_core::layout::Layout;
use starling_core::name::NodeName;
use starling_core::paxos::Exclusion;
use starling_core::ring::{Epoch, LogDecree, Ring};
use starling_proto::call_within;
use starling_proto::control::{ControlError, ForceRemove, ForceRemoved, NodeStanding, Plan, call};

use crate::cluster::Cluster;
use crate::cluster::standing::IF_ALL_ARE_COPIES;
use crate::services::ring_change::current_ring;
use crate::services::{internal, invalid};
use crate::support::proposer::{LayoutProposer, PROPOSAL_TIMEOUT};

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Entries of the log that are read at once.
const LOG_PAGE: usize = 64;

/// The answer of a reachable node.
struct Report {
    node: NodeId,
    standing: NodeStanding,
    /// The nodes that it sees alive.
    alive: BTreeSet<NodeId>,
}

pub struct ForcedRemoval {
    cluster: Arc<Cluster>,
    proposer: Arc<LayoutProposer>,
}

impl ForcedRemoval {
    pub fn new(cluster: Arc<Cluster>, proposer: Arc<LayoutProposer>) -> Arc<ForcedRemoval> {
        Arc::new(ForcedRemoval { cluster, proposer })
    }

    /// The layout without these members.
    pub async fn plan(&self, dead: &BTreeSet<NodeName>) -> Result<Plan, ControlError> {
        let ring = current_ring(&self.cluster)?;
        // The new cluster id does not affect the plan.
        let decree = self.decree_without(&ring, dead, ClusterId(rand::random())).await?;
        let (after, dead_nodes) = layout_and_dead(decree)?;
        let changes = dead.iter().cloned().map(Change::Remove).collect();
        // The plan starts from the layout that reads use, which has all its copies. A newer layout may still lack some.
        Ok(Plan { changes, before: ring.read().as_ref().clone(), after, dead: dead_nodes })
    }

    /// Removes the members. If that was done before, returns its result.
    pub async fn remove(&self, request: ForceRemove) -> Result<ForceRemoved, ControlError> {
        let ForceRemove { dead, cluster } = request;
        let ring = current_ring(&self.cluster)?;
        if cluster != ring.cluster() {
            if ring.is_or_was_cluster(cluster)
                && let Some(forced) = self.removed_before(&dead, cluster).await?
            {
                return Ok(forced);
            }
            return Err(ControlError::Invalid(format!("this is cluster {}, and not {cluster}", ring.cluster())));
        }
        let decree = self.decree_without(&ring, &dead, ClusterId(rand::random())).await?;
        let chosen = self.proposer.propose(&ring, decree.clone(), Instant::now() + PROPOSAL_TIMEOUT).await?;
        // Paxos may have completed an earlier proposal instead. That is fine if it removes the same members.
        if chosen.entry.decree.excluded() != decree.excluded() {
            let epoch = chosen.entry.epoch;
            return Err(ControlError::Invalid(format!("another change was chosen first, entry {epoch} of the log")));
        }
        let (layout, _) = layout_and_dead(chosen.entry.decree)?;
        let (version, cluster) = (layout.version(), layout.cluster());
        tracing::warn!(%version, %cluster, removed = ?dead, "removed members by force, without a majority");
        Ok(ForceRemoved { version, cluster })
    }

    /// The result of an earlier removal of these members from the cluster with that id.
    async fn removed_before(
        &self,
        dead: &BTreeSet<NodeName>,
        cluster: ClusterId,
    ) -> Result<Option<ForceRemoved>, ControlError> {
        let mut ring: Option<Ring> = None;
        loop {
            let known = ring.as_ref().map_or(Epoch(0), Ring::epoch);
            let page = self.cluster.store.read(move |store| store.entries(known, LOG_PAGE)).await.map_err(internal)?;
            if page.is_empty() {
                return Ok(None);
            }
            for entry in page {
                let next = match (&ring, &entry.decree) {
                    (None, LogDecree::Begin { layout, .. }) => Ring::first(layout.clone()),
                    (None, _) => return Ok(None),
                    (Some(ring), _) => {
                        let layout = ring.layout_of_survivors(dead, &entry).filter(|_| ring.cluster() == cluster);
                        if let Some(layout) = layout {
                            return Ok(Some(ForceRemoved { version: layout.version(), cluster: layout.cluster() }));
                        }
                        ring.after(&entry)
                    }
                };
                ring = Some(next.map_err(internal)?);
            }
        }
    }

    /// The decree that removes the members, if all conditions are met.
    async fn decree_without(
        &self,
        ring: &Ring,
        dead: &BTreeSet<NodeName>,
        cluster: ClusterId,
    ) -> Result<LogDecree, ControlError> {
        let decree = ring.force_of(dead, cluster).map_err(invalid)?;
        let removed = decree.excluded().cloned().unwrap_or_default();
        let survivors = ring.survivors(&removed);
        if !survivors.contains(&self.cluster.id()) {
            return Err(ControlError::Invalid("this node is not a member: ask one that remains".to_owned()));
        }
        let members = ring.members().into_keys().filter(|node| *node != self.cluster.id());
        let asked = members.chain(ring.handing_off().keys().copied()).map(|node| self.ask_report(node));
        let reports: Vec<Report> = join_all(asked).await.into_iter().flatten().chain([self.own_report()]).collect();
        self.check_dead(ring, &removed, &reports)?;
        self.check_survivors(ring, &survivors, &reports)?;
        // A member that has voted for a forced removal takes part in no regular change afterwards. So a forced removal
        // that has begun has to be finished.
        let is_bound = self.cluster.store.read(|store| store.is_bound_by_force()).await.unwrap_or(false);
        if ring.has_majority_in(&survivors) && !is_bound {
            return Err(ControlError::Invalid(
                "the remaining members are a majority: use `starling cluster remove` and a commit, and the cluster keeps \
                 its id"
                    .to_owned(),
            ));
        }
        Ok(decree)
    }

    async fn ask_report(&self, node: NodeId) -> Option<Report> {
        let (control, _) = self.cluster.control_of(node).await?;
        let status = control.ask(call_within(STATUS_TIMEOUT), &call::status()).await.ok()?;
        let view = control.ask(call_within(STATUS_TIMEOUT), &call::cluster()).await.ok()?;
        let alive = view.peers.iter().filter(|peer| peer.alive).map(|peer| peer.node).collect();
        Some(Report { node, standing: status.standing, alive })
    }

    fn own_report(&self) -> Report {
        let alive = self.cluster.view().live().map(|peer| peer.node).collect();
        Report { node: self.cluster.id(), standing: self.cluster.standing(), alive }
    }

    /// # Errors
    /// Fails if a member to be removed answers, or another member sees it alive.
    fn check_dead(&self, ring: &Ring, removed: &BTreeSet<NodeId>, reports: &[Report]) -> Result<(), ControlError> {
        let is_alive = |node: &&NodeId| reports.iter().any(|by| by.node == **node || by.alive.contains(node));
        let alive = self.cluster.names_in(ring, removed.iter().filter(is_alive));
        if alive.is_empty() {
            return Ok(());
        }
        let alive = alive.join(", ");
        let is_excluded = |report: &Report| matches!(report.standing, NodeStanding::Excluded(_));
        let copies = if reports.iter().any(is_excluded) { format!(". {IF_ALL_ARE_COPIES}") } else { String::new() };
        Err(ControlError::Invalid(format!(
            "{alive} may be alive: only members that are gone for good can be removed{copies}"
        )))
    }

    /// # Errors
    /// Fails if some remaining members cannot agree, and names them.
    fn check_survivors(
        &self,
        ring: &Ring,
        survivors: &BTreeSet<NodeId>,
        reports: &[Report],
    ) -> Result<(), ControlError> {
        let answers: Vec<&Report> = reports.iter().filter(|report| survivors.contains(&report.node)).collect();
        let has_answered = |node: &NodeId| answers.iter().any(|report| report.node == *node);
        let silent = self.cluster.names_in(ring, survivors.iter().filter(|node| !has_answered(node)));
        if !silent.is_empty() {
            return Err(ControlError::Invalid(format!(
                "all remaining members have to agree, and {} cannot be reached: start them, or name those that are gone \
                 for good as well",
                silent.join(", ")
            )));
        }
        let idle = answers.iter().filter(|report| report.standing != NodeStanding::Serving).map(|report| &report.node);
        let idle = self.cluster.names_in(ring, idle);
        if !idle.is_empty() {
            return Err(ControlError::Invalid(format!(
                "{} cannot agree, because it does not serve (`starling node info` says why): repair it, or stop it and \
                 name it as well. {IF_ALL_ARE_COPIES}",
                idle.join(", ")
            )));
        }
        Ok(())
    }
}

fn layout_and_dead(decree: LogDecree) -> Result<(Layout, BTreeSet<NodeId>), ControlError> {
    match decree {
        LogDecree::Force { layout, dead } => Ok((layout, dead)),
        _ => Err(ControlError::Internal("a forced removal did not result in a layout".to_owned())),
    }
}
