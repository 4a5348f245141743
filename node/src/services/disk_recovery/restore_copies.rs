//! `cluster restore-copies`: copies of all data directories continue as a new cluster
//! ([`starling_core::restoration`]).
//!
//! 1. The node that is asked collects the state and the layout log of every member, and makes the log of the new cluster.
//! 2. It sends that log to every copy. Each copy stores the log and changes nothing else yet.
//! 3. It restarts as a member of the new cluster, with all its data and a new directory id. The other copies follow as
//!    soon as they see the new cluster by gossip.
//!
//! A restoration that stops before step 3 has changed nothing, and the same command repeats it. After step 3, every
//! copy finishes by itself, even across a restart. The old data stays in `db.old`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::restoration::{CopyState, check_copies, log_of_copies};
use starling_core::ring::{Epoch, LogEntry, Ring};
use starling_gossip::View;
use starling_proto::call_within;
use starling_proto::control::{ControlError, NodeStanding, RestoreCopies, RestoredCopies, call};
use starling_storage::Identity;

use crate::cluster::Cluster;
use crate::services::disk_recovery::{DiskReplacement, RestartAs};
use crate::services::{internal, invalid};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Restoration {
    cluster: Arc<Cluster>,
    disks: Arc<DiskReplacement>,
}

/// What the members say.
struct Reports {
    states: BTreeMap<NodeId, CopyState>,
    logs: Vec<Vec<LogEntry>>,
}

impl Restoration {
    pub fn new(cluster: Arc<Cluster>, disks: Arc<DiskReplacement>) -> Arc<Restoration> {
        Arc::new(Restoration { cluster, disks })
    }

    /// Lets all copies continue as a new cluster. This node restarts soon after its answer.
    ///
    /// # Errors
    /// [`ControlError::Invalid`] if this is not possible or not necessary, or if a copy could not be prepared. Nothing has
    /// changed then.
    pub async fn restore(&self, request: RestoreCopies) -> Result<RestoredCopies, ControlError> {
        let RestoreCopies { cluster, without } = request;
        let own = self.own_log().await?;
        let ring = ring_of(&own)?;
        if ring.cluster() != cluster {
            return Err(ControlError::Invalid(format!("this is cluster {}, and not {cluster}", ring.cluster())));
        }
        let Reports { states, logs } = self.ask_members(&ring, own).await;
        let ring = newest_ring(&logs, cluster).unwrap_or(ring);
        let copies = check_copies(&ring, &states, &without).map_err(invalid)?;
        let directories = copies.iter().map(|node| (*node, DirectoryId(rand::random()))).collect();
        let log = log_of_copies(&ring, ClusterId(rand::random()), &directories).map_err(internal)?;
        self.prepare_all(&ring, &copies, &log).await?;
        let restored = ring_of(&log)?.cluster();
        tracing::warn!(%cluster, %restored, "an operator restores all members from copies, as a new cluster");
        self.continue_with(&log)?;
        let name = |node: &NodeId| ring.members().get(node).map(|member| member.name.clone());
        Ok(RestoredCopies { cluster: restored, members: copies.iter().filter_map(name).collect() })
    }

    /// Stores the layout log with which this copy will continue.
    ///
    /// # Errors
    /// [`ControlError::Invalid`] if this node does not need a restoration, or has no room for a second copy of its
    /// data.
    pub async fn prepare(&self, log: Vec<LogEntry>) -> Result<(), ControlError> {
        let (ring, own) = (ring_of(&log)?, self.cluster.store.identity());
        if !ring.is_member(own.node) || self.cluster.store.cluster().is_none_or(|ours| ours == ring.cluster()) {
            return Err(ControlError::Invalid(format!("this is no copy of the directory of `{}`", own.name)));
        }
        self.disks.check_space().map_err(invalid)?;
        self.cluster.store.change(move |store| store.note_restored_log(&log)).await.map_err(internal)
    }

    /// Waits until another copy has continued as the new cluster, and follows it.
    pub async fn follow(self: Arc<Self>) {
        let mut gossip = self.cluster.watch_gossip();
        loop {
            let view = Arc::clone(&gossip.borrow_and_update());
            // The disk is read only if gossip shows another cluster.
            if self.sees_other_cluster(&view)
                && let Ok(Some(log)) = self.cluster.store.read(|store| store.restored_log()).await
                && let Ok(ring) = ring_of(&log)
                && view.live().any(|peer| peer.announcement.cluster == Some(ring.cluster()))
                && self.continue_with(&log).is_ok()
            {
                return;
            }
            if gossip.changed().await.is_err() {
                return;
            }
        }
    }

    fn sees_other_cluster(&self, view: &View) -> bool {
        let own = self.cluster.store.cluster();
        own.is_some() && view.live().any(|peer| peer.announcement.cluster.is_some_and(|other| Some(other) != own))
    }

    /// Restarts with the directory that the log registers for this node.
    fn continue_with(&self, log: &[LogEntry]) -> Result<(), ControlError> {
        let own = self.cluster.store.identity().clone();
        let directory = ring_of(log)?.directory_of(own.node).filter(|directory| *directory != own.directory);
        let directory = directory.ok_or_else(|| ControlError::Internal("the new log lacks this node".to_owned()))?;
        self.disks.restart_as(RestartAs::SalvagedDirectory(Identity { directory, ..own }));
        Ok(())
    }

    async fn own_log(&self) -> Result<Vec<LogEntry>, ControlError> {
        self.cluster.store.read(|store| store.entries(Epoch(0), usize::MAX)).await.map_err(internal)
    }

    /// Asks each member of this ring. Copies that were made later may know of further members, which count as
    /// unavailable.
    async fn ask_members(&self, ring: &Ring, own: Vec<LogEntry>) -> Reports {
        let others = ring.members().into_keys().filter(|node| *node != self.cluster.id());
        let asked = others.map(|node| async move {
            let (control, _) = self.cluster.control_of(node).await?;
            let status = control.ask(call_within(CALL_TIMEOUT), &call::status()).await.ok()?;
            // The new log has to be longer than the log of every copy (R23).
            let log = self.cluster.fetch_log(&status.address, Epoch(0)).await.ok()?;
            Some((node, copy_state(&status.standing, status.conditions().rebuilding_partitions > 0), log))
        });
        let own_state = copy_state(&self.cluster.standing(), self.cluster.store.rebuilding_count() > 0);
        let mut reports = Reports { states: [(self.cluster.id(), own_state)].into(), logs: vec![own] };
        for (node, state, log) in join_all(asked).await.into_iter().flatten() {
            reports.states.insert(node, state);
            reports.logs.push(log);
        }
        reports
    }

    /// # Errors
    /// [`ControlError::Invalid`] names the copies that are not ready.
    async fn prepare_all(&self, ring: &Ring, copies: &BTreeSet<NodeId>, log: &[LogEntry]) -> Result<(), ControlError> {
        let members = ring.members();
        let name = |node: &NodeId| members.get(node).map_or_else(|| node.to_string(), |member| member.name.to_string());
        let prepared = copies.iter().map(|node| async move {
            let done = if *node == self.cluster.id() {
                self.prepare(log.to_vec()).await.map_err(|error| error.to_string())
            } else {
                self.prepare_at(*node, log).await
            };
            done.err().map(|reason| (*node, reason))
        });
        let failed: Vec<(NodeId, String)> = join_all(prepared).await.into_iter().flatten().collect();
        if failed.is_empty() {
            return Ok(());
        }
        let failed: Vec<String> = failed.iter().map(|(node, reason)| format!("{}: {reason}", name(node))).collect();
        Err(ControlError::Invalid(format!("nothing was done, because not every copy is ready: {}", failed.join("; "))))
    }

    async fn prepare_at(&self, node: NodeId, log: &[LogEntry]) -> Result<(), String> {
        let (control, _) = self.cluster.control_of(node).await.ok_or("it cannot be reached")?;
        let prepared = control.ask(call_within(CALL_TIMEOUT), &call::prepare_restored(log.to_vec())).await;
        prepared.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

fn copy_state(standing: &NodeStanding, is_rebuilding: bool) -> CopyState {
    match standing {
        NodeStanding::Serving if is_rebuilding => CopyState::Rebuilding,
        NodeStanding::Serving => CopyState::Serving,
        NodeStanding::Excluded(_) => CopyState::Excluded,
        NodeStanding::Uninitialised | NodeStanding::Failed(_) | NodeStanding::Stopping | NodeStanding::Left => {
            CopyState::Unavailable
        }
    }
}

/// The copies were made at different times, so some logs are longer than others.
fn newest_ring(logs: &[Vec<LogEntry>], cluster: ClusterId) -> Option<Ring> {
    let rings = logs.iter().filter_map(|log| Ring::of_log(log).ok()).filter(|ring| ring.is_or_was_cluster(cluster));
    rings.max_by_key(Ring::epoch)
}

fn ring_of(log: &[LogEntry]) -> Result<Ring, ControlError> {
    Ring::of_log(log).map_err(|error| ControlError::Invalid(format!("the layout log cannot be used: {error}")))
}
