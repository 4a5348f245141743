//! Prepares a former member to join again.
//!
//! The layout log never admits a node id a second time. So the node restarts with a new id and an empty store.

use starling_core::ids::{DirectoryId, NodeId};
use starling_proto::control::{ControlError, NodeStanding};
use starling_storage::Identity;

use crate::cluster::Cluster;
use crate::services::disk_recovery::{DiskReplacement, RestartAs};
use crate::services::invalid;

/// # Errors
/// [`ControlError::Invalid`] unless the layout log says that this node has left and holds nothing.
pub fn start_as_new_node(cluster: &Cluster, disks: &DiskReplacement) -> Result<(), ControlError> {
    let name = cluster.store.identity().name.clone();
    let is_empty = cluster.store.ring().is_some_and(|ring| !ring.handing_off().contains_key(&cluster.id()));
    if cluster.standing() != NodeStanding::Left || !is_empty {
        return Err(invalid(format!("{name} keeps its store, because it has not left and handed off all its data")));
    }
    tracing::warn!("restarting as a new node, in order to join again");
    let identity = Identity { name, node: NodeId(rand::random()), directory: DirectoryId(rand::random()) };
    disks.restart_as(RestartAs::NewNode(identity));
    Ok(())
}
