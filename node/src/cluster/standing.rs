//! Whether this node may serve, and why not.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Membership, Ring};
use starling_proto::control::NodeStanding;
use starling_proto::data::RequestError;
use starling_proto::peer::PeerError;
use starling_storage::{Health, Identity};

use crate::cluster::Cluster;

/// Advice for a cluster that was restored from old copies and has no majority left.
pub const IF_ALL_ARE_COPIES: &str = "If the members were started from copies of their directories, `starling cluster \
                                     restore-copies` continues with their data as a new cluster, and its option \
                                     `--without` leaves out a member that has no copy";

/// Why a node does not serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotServing {
    pub refusal: Refusal,
    pub reason: String,
}

impl NotServing {
    pub fn new(refusal: Refusal, reason: impl Into<String>) -> NotServing {
        NotServing { refusal, reason: reason.into() }
    }

    fn uninitialised(cluster: &Cluster) -> NotServing {
        let next = if cluster.sees_cluster() {
            format!("its peers do: `starling cluster join {}` lets it join them", cluster.config.name)
        } else {
            "make one with `starling cluster init`".to_owned()
        };
        NotServing::new(Refusal::NotAMember, format!("it does not belong to a cluster yet; {next}"))
    }
}

/// Explains why a node with an old copy of its directory does not serve, and how to fix that.
pub fn old_copy(reason: &str) -> String {
    format!(
        "{reason}. It starts empty as soon as a majority of the members serves, unless other members have lost data too. {IF_ALL_ARE_COPIES}"
    )
}

impl From<NotServing> for RequestError {
    fn from(not: NotServing) -> RequestError {
        RequestError::NotServing(not.reason)
    }
}

impl From<NotServing> for Failure {
    fn from(not: NotServing) -> Failure {
        Failure::Refused(not.refusal)
    }
}

impl From<NotServing> for PeerError {
    fn from(not: NotServing) -> PeerError {
        PeerError::Refused(not.refusal)
    }
}

impl Cluster {
    pub fn standing(&self) -> NodeStanding {
        if self.tasks.draining.is_cancelled() {
            return NodeStanding::Stopping;
        }
        match self.store.current_health() {
            Health::Failed { reason } | Health::OutOfSpace { reason } => return NodeStanding::Failed(reason),
            Health::Retired { reason } => {
                return NodeStanding::Excluded(old_copy(&reason));
            }
            Health::Serving => {}
        }
        match (&*self.excluded.borrow(), self.store.ring()) {
            (Some(reason), _) => NodeStanding::Excluded(reason.clone()),
            (None, None) => NodeStanding::Uninitialised,
            (None, Some(ring)) => self.standing_in(&ring),
        }
    }

    fn standing_in(&self, ring: &Ring) -> NodeStanding {
        let Identity { node, directory, name } = self.store.identity();
        let cluster = ring.cluster();
        match ring.membership_of(*node, *directory) {
            Membership::Member => NodeStanding::Serving,
            Membership::Left => NodeStanding::Left,
            Membership::Removed => NodeStanding::Excluded(format!(
                "`{name}` was removed from cluster {cluster}; to join again it needs an empty data directory"
            )),
            Membership::OtherDirectory(registered) => {
                let view = self.view();
                let other = view.peer(*node).filter(|peer| peer.alive && peer.announcement.run.directory == registered);
                let at = other.map(|peer| format!(", at {}", peer.announcement.address.as_str())).unwrap_or_default();
                NodeStanding::Excluded(format!(
                    "in cluster {cluster}, `{name}` has directory {registered}{at}, and this is directory {directory}. If \
                     the other one was started by mistake, `starling node replace-disk {}` gives this node its place \
                     back, with its data. If not, stop this node",
                    self.config.advertise
                ))
            }
            Membership::Stranger => NodeStanding::Excluded(format!("cluster {cluster} has no member `{name}`")),
        }
    }

    /// The ring that this node uses to serve requests.
    ///
    /// # Errors
    /// Why it does not serve.
    pub fn serving_ring(&self) -> Result<Arc<Ring>, NotServing> {
        match self.standing() {
            NodeStanding::Serving if !*self.introduced.borrow() => {
                Err(NotServing::new(Refusal::NotAMember, "it is still connecting to its peers"))
            }
            NodeStanding::Serving => self.store.ring().ok_or_else(|| NotServing::uninitialised(self)),
            NodeStanding::Uninitialised => Err(NotServing::uninitialised(self)),
            NodeStanding::Left => Err(NotServing::new(Refusal::NotAMember, "it has left the cluster")),
            NodeStanding::Excluded(reason) => Err(NotServing::new(Refusal::NotAMember, reason)),
            NodeStanding::Failed(reason) => Err(NotServing::new(Refusal::StorageFailed, reason)),
            NodeStanding::Stopping => Err(NotServing::new(Refusal::Stopping, "it is shutting down")),
        }
    }

    /// The ring that this node uses for hinted handoff. Handoff continues after the node has left the cluster.
    ///
    /// # Errors
    /// Why the node may not hand off hints.
    pub fn ring_for_handoff(&self) -> Result<Arc<Ring>, NotServing> {
        match self.standing() {
            NodeStanding::Left => self.store.ring().ok_or_else(|| NotServing::uninitialised(self)),
            NodeStanding::Uninitialised
            | NodeStanding::Serving
            | NodeStanding::Excluded(_)
            | NodeStanding::Failed(_)
            | NodeStanding::Stopping => self.serving_ring(),
        }
    }

    /// Whether a peer or a seed belongs to a cluster. If so, this node is about to join that cluster, or was a member
    /// of it. A peer that is down counts too, because its cluster still exists.
    pub fn sees_cluster(&self) -> bool {
        self.seeds_have_cluster.load(Ordering::Relaxed)
            || self.view().peers.values().any(|peer| peer.announcement.cluster.is_some())
    }

    /// From now on this node does not serve, and says why.
    pub fn exclude(&self, reason: String) {
        self.excluded.send_replace(Some(reason));
    }

    /// Undoes [`Cluster::exclude`].
    pub fn readmit(&self) {
        self.excluded.send_replace(None);
    }

    /// Called once the peers have had the time to check this run (R3).
    pub(super) fn allow_serving(&self) {
        self.introduced.send_replace(true);
        if self.standing() == NodeStanding::Serving {
            tracing::info!(cluster = ?self.store.cluster(), "serving");
        }
    }
}
