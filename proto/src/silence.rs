//! Waits until a node is [silent](starling_core::silence).

use std::time::{Duration, Instant};

use tokio::time::sleep;

/// If the caller itself was paused, the answers are in its sockets. It gets this time to read them.
const SECOND_LOOK: Duration = Duration::from_millis(2);
const CHECKS_PER_LIMIT: u32 = 4;

/// Waits for `limit`, and then until `check` has a result twice in a row. Run this beside a call that has a timeout.
pub async fn confirmed<T>(limit: Duration, check: impl Fn(Instant) -> Option<T>) -> T {
    sleep(limit).await;
    loop {
        if check(Instant::now()).is_some() {
            sleep(SECOND_LOOK).await;
            if let Some(result) = check(Instant::now()) {
                return result;
            }
        }
        sleep(SECOND_LOOK.max(limit / CHECKS_PER_LIMIT)).await;
    }
}
