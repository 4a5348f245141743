//! Repeats a step of a long transfer that tombstone GC has overtaken (R11).
//!
//! While GC drains a backlog, a partition's fence rises every few seconds. A transfer that started over each time would
//! never end.

use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::report::{Failure, Refusal};

use crate::cluster::Cluster;

const RETRIES: usize = 3;
/// The time in which this node fetches the peer's fence.
const PAUSE: Duration = Duration::from_millis(100);

/// Each attempt of `step` has to read the fence and the objects again.
pub(crate) async fn retry_with_new_fence<F>(
    cluster: &Cluster,
    peer: NodeId,
    mut step: impl FnMut() -> F,
) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    for _ in 0..RETRIES {
        match step().await {
            Err(Failure::Refused(Refusal::Reaped)) => cluster.suspect(peer),
            result => return result,
        }
        tokio::time::sleep(PAUSE).await;
    }
    step().await
}
