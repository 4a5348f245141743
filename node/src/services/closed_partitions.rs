//! Lets an operator reopen the partitions that may have lost strict writes (R28, [`starling_core::strict::Losses`]).

use starling_core::ring::Phase;
use starling_core::token::Partition;
use starling_proto::control::ControlError;
use starling_storage::Store;

use crate::cluster::Cluster;

/// Reopens the closed partitions of this node, and returns them.
///
/// # Errors
/// [`ControlError::Invalid`] while data still moves, because the extent of the loss is not known until then.
pub(crate) async fn reopen(cluster: &Cluster) -> Result<Vec<Partition>, ControlError> {
    let ring = cluster.serving_ring().map_err(|not| ControlError::Invalid(not.reason))?;
    if ring.phase() != Phase::Settled || cluster.store.rebuilding_count() > 0 {
        return Err(ControlError::Invalid(format!(
            "{} is still rebuilding, or the ring is changing: try again when `starling cluster status` shows neither",
            cluster.config.name
        )));
    }
    let closed = cluster.store.closed_partitions();
    if !closed.is_empty() {
        let reopened = cluster.store.change(Store::reopen_partitions).await;
        reopened.map_err(|error| ControlError::Internal(error.to_string()))?;
        tracing::warn!(partitions = closed.len(), "an operator has reopened partitions for strict keys");
    }
    Ok(closed.into_iter().collect())
}
