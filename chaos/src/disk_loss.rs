//! Allows only one disk to be lost at a time. The next disk may be lost once all data is fully replicated again.

use std::sync::Arc;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_recorder::{Recorder, RecoveryCheck};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::ChaosError;
use crate::plan::NodeNumber;
use crate::test_cluster::TestCluster;

/// The pause between recovery checks, which put load on the nodes.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Holds the recovery check of the last lost disk until it succeeds.
#[derive(Clone, Default)]
pub struct DiskLossGate(Arc<Mutex<Option<RecoveryCheck>>>);

/// Permission for a node to lose its disk.
pub struct DiskLossPermit {
    recovery: OwnedMutexGuard<Option<RecoveryCheck>>,
    /// The node's id. It is read before the loss, because the node may leave the layout together with its disk.
    pub node_id: NodeId,
}

impl DiskLossPermit {
    /// Call this after the loss. No other disk may be lost until the recovery check succeeds.
    pub fn disk_was_lost(mut self, recorder: &Recorder) {
        *self.recovery = Some(recorder.recovery_check());
    }
}

impl DiskLossGate {
    /// Waits until all data has recovered from the previous loss.
    pub async fn acquire(&self, cluster: &TestCluster, node: NodeNumber) -> Result<DiskLossPermit, ChaosError> {
        loop {
            let recovery = Arc::clone(&self.0).lock_owned().await;
            if recovery.is_none() {
                return Ok(DiskLossPermit { recovery, node_id: cluster.node_id(node).await? });
            }
            drop(recovery);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Runs the recovery checks, forever. `has_strict_keys` says whether the workload depends on strict keys.
    pub async fn watch_recovery(&self, cluster: &TestCluster, has_strict_keys: bool) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let mut recovery = self.0.lock().await;
            if let Some(check) = recovery.as_mut()
                && let Ok((client, members)) = cluster.members().await
                && check.run_once(&client, &members).await
                && (!has_strict_keys || all_members_vote(cluster).await)
                && let Ok(true) = cluster.restore_other_data().await
            {
                *recovery = None;
            }
        }
    }
}

/// A node votes on strict keys only when it has all its data. Losing another disk before then would close partitions.
async fn all_members_vote(cluster: &TestCluster) -> bool {
    cluster.wait_until_healthy().await.is_ok()
        && cluster.wait_until_settled(cluster.newest_version().await).await.is_ok()
}
