//! Waiting for conditions, and the size of tests.

use std::env;
use std::time::{Duration, Instant};

use starling_client::{ClientError, Stored};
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

/// Checks that a write was refused before anything was stored, and returns the message. The nodes must have noticed that
/// the primaries are down: see [`Cluster::kill_noticed`](crate::Cluster::kill_noticed).
pub fn assert_too_few_primaries(outcome: Result<Stored, ClientError>) -> String {
    let error = outcome.expect_err("too few primaries are up");
    let message = error.to_string();
    assert!(matches!(error, ClientError::Unavailable { .. }) && message.contains("too few primaries"), "{error:?}");
    message
}

/// The timeout of [`eventually`]. Only a hang exceeds it.
pub(crate) fn wait_limit() -> Duration {
    short_or_soak(Duration::from_secs(90), Duration::from_secs(300))
}

/// Returns `short` in `make test`, and `soak` in `make soak`.
pub fn short_or_soak<T>(short: T, soak: T) -> T {
    if env::var_os("STARLING_SOAK").is_some() { soak } else { short }
}
