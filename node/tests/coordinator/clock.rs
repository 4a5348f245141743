//! Helpers that measure and advance tokio's paused clock.

use std::time::{Duration, Instant};

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The output of a future, and how many milliseconds it took.
pub async fn timed<T>(future: impl Future<Output = T>) -> (T, u128) {
    let began = Instant::now();
    (future.await, began.elapsed().as_millis())
}

/// Lets all background work of earlier requests end.
pub async fn settle() {
    tokio::time::sleep(Duration::from_secs(10)).await;
}
