//! Waiting for conditions, and the size of tests.

use std::env;
use std::time::{Duration, Instant};

use starling_client::{ClientError, Stored};
use starling_core::report::{Outcome, ReplicaReport};
use starling_recorder::retry_until;

/// Waits until `condition` holds. If it does not in time, the test fails with the last reason. `what` completes the
/// sentence "timed out waiting until …".
pub async fn eventually<T, F>(what: &str, condition: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, String>>,
{
    let held = retry_until(Instant::now() + wait_limit(), condition).await;
    held.unwrap_or_else(|reason| panic!("timed out waiting until {what}: {reason}"))
}

/// Checks that a write misses its quorum with this many acknowledgements of primaries, and returns its report.
///
/// A write whose quorum is impossible does not wait for slow replicas. So it is repeated until no replica is pending, and
/// `write` must always use the same request id.
pub async fn miss_write_quorum<W>(primaries: usize, write: impl Fn() -> W) -> Vec<ReplicaReport>
where
    W: IntoFuture<Output = Result<Stored, ClientError>>,
{
    eventually("the write has the outcome of each replica", || async {
        let outcome = write().await;
        let Err(ClientError::WriteQuorumNotMet { acknowledged, replicas, .. }) = outcome else {
            panic!("expected a missed write quorum, got {outcome:?}");
        };
        if replicas.iter().any(|replica| replica.outcome == Outcome::Pending) {
            return Err(format!("{replicas:?}"));
        }
        assert_eq!(acknowledged.primaries, primaries, "{replicas:?}");
        Ok(replicas)
    })
    .await
}

/// The timeout of [`eventually`]. Only a hang exceeds it.
pub(crate) fn wait_limit() -> Duration {
    short_or_soak(Duration::from_secs(90), Duration::from_secs(300))
}

/// Returns `short` in `make test`, and `soak` in `make soak`.
pub fn short_or_soak<T>(short: T, soak: T) -> T {
    if env::var_os("STARLING_SOAK").is_some() { soak } else { short }
}
