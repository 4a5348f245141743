//! Lets an operator reopen the partitions that may have lost strict writes (R28, [`starling_core::strict::Losses`]).

use std::collections::BTreeSet;

use starling_core::layout::Layout;
use starling_core::name::ObjectKey;
use starling_core::ring::Phase;
use starling_core::token::Partition;
use starling_core::transaction::Obstacle;
use starling_proto::control::{ControlError, TransactionPart, UnfinishedTransactions};
use starling_storage::Store;

use crate::cluster::Cluster;
use crate::services::indexes::Indexes;
use crate::services::internal;

/// A list of unfinished transactions stops growing once it names this many keys.
const MAX_LISTED_KEYS: usize = 1000;
/// The search for these transactions stops after this many records.
const MAX_SEARCHED_KEYS: usize = 100_000;

/// Reopens the closed partitions of this node, and returns them.
///
/// # Errors
/// [`ControlError::Invalid`] while data still moves, because the extent of the loss is not known until then.
pub(crate) async fn reopen(cluster: &Cluster, indexes: &Indexes) -> Result<Vec<Partition>, ControlError> {
    let ring = cluster.serving_ring().map_err(|not| ControlError::Invalid(not.reason))?;
    if ring.phase() != Phase::Settled || cluster.store.rebuilding_count() > 0 {
        return Err(ControlError::Invalid(format!(
            "{} is still rebuilding, or the ring is changing: try again when `starling cluster status` shows neither",
            cluster.config.name
        )));
    }
    let closed = cluster.store.closed_partitions();
    if !closed.is_empty() {
        // The strict keys with the tables' entries may be lost. So this node fetches the newest copy of each entry
        // before the entry can change again.
        for member in ring.members().into_keys().filter(|member| *member != cluster.id()) {
            indexes.fetch_tables_from(member).await.map_err(|failure| {
                ControlError::Incomplete(format!("cannot read the tables of {}: it {failure}", cluster.name_of(member)))
            })?;
        }
        let reopened = cluster.store.change(Store::reopen_partitions).await;
        reopened.map_err(|error| ControlError::Internal(error.to_string()))?;
        tracing::warn!(partitions = closed.len(), "an operator has reopened partitions for strict keys");
    }
    Ok(closed.into_iter().collect())
}

/// The transactions that may be partial after the reopening: a closed partition may have lost their decision or an intent.
///
/// # Errors
/// The node does not serve, or cannot read its disk.
pub(crate) async fn unfinished_transactions(
    cluster: &Cluster,
    closed: &BTreeSet<Partition>,
) -> Result<UnfinishedTransactions, ControlError> {
    let ring = cluster.serving_ring().map_err(|not| ControlError::Invalid(not.reason))?;
    let (mut parts, mut after, mut searched, mut listed) = (Vec::new(), None, 0, 0);
    while searched < MAX_SEARCHED_KEYS {
        let page = cluster.store.unfinished(after).await.map_err(internal)?;
        let Some(last) = page.last() else { return Ok(UnfinishedTransactions { parts, more: false }) };
        after = Some(last.key.clone());
        searched += page.len();
        for copy in &page {
            for part in copy.obstacles.iter().filter_map(|obstacle| part_in(closed, ring.read(), &copy.key, obstacle)) {
                if listed >= MAX_LISTED_KEYS {
                    return Ok(UnfinishedTransactions { parts, more: true });
                }
                listed += part.keys.len();
                parts.push(part);
            }
        }
    }
    Ok(UnfinishedTransactions { parts, more: true })
}

/// None if neither `key` nor a key that its obstacle names is in a closed partition.
fn part_in(
    closed: &BTreeSet<Partition>,
    layout: &Layout,
    key: &ObjectKey,
    obstacle: &Obstacle,
) -> Option<TransactionPart> {
    let (is_commit, mut keys) = match obstacle {
        Obstacle::Intent(owner) => (false, vec![&owner.home]),
        Obstacle::Commit(commit) => (true, commit.intents.iter().map(|(key, _)| key).collect()),
    };
    keys.push(key);
    let is_involved = keys.iter().any(|key| closed.contains(&layout.partition_of(key)));
    keys.retain(|key| !key.bucket().is_internal());
    let keys = keys.into_iter().map(|key| (layout.partition_of(key), Some(key.clone())));
    is_involved.then(|| TransactionPart { attempt: obstacle.attempt(), is_commit, keys: keys.collect() })
}
