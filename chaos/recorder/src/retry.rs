use std::time::{Duration, Instant};

/// Interval between two attempts.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Repeats `attempt` until it succeeds or the deadline has passed.
///
/// # Errors
/// The error of the last attempt.
pub async fn retry_until<T, E, F>(deadline: Instant, mut attempt: impl FnMut() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}
