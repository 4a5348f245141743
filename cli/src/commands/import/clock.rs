//! Asks the cluster for its time before an import.

use std::time::Duration;

use starling_admin::clock::ClusterClock;
use starling_admin::probe::STATUS_LIMIT;

use crate::args::Global;
use crate::connect::member::MemberConnection;
use crate::output::{Failure, Intent, Out};

/// Attempts to ask a node for the time.
const ATTEMPTS: u32 = 4;
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// # Errors
/// No node has answered.
pub async fn read(global: &Global, out: &Out) -> Result<ClusterClock, Failure> {
    let clock = repeat(PAUSE, || ask(global)).await.map_err(|failure| {
        Failure::new(failure.kind, format!("this import needs the time of the cluster: {}", failure.message))
            .hint("`starling cluster status` shows which nodes are up; then run the same command again")
    })?;
    if let Some(warning) = clock.warning() {
        out.warn(warning);
    }
    Ok(clock)
}

/// Retries transient failures, up to `ATTEMPTS` attempts in all.
async fn repeat<T>(pause: Duration, ask: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 1..ATTEMPTS {
        match ask().await {
            Err(failure) if failure.kind.is_transient() => tokio::time::sleep(pause).await,
            answer => return answer,
        }
    }
    ask().await
}

async fn ask(global: &Global) -> Result<ClusterClock, Failure> {
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    ClusterClock::read(&member.control).await.map_err(|error| member.failure(error.into_details(), Intent::Read))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::output::Kind;

    /// The answer to the last attempt, and the number of attempts, if the first ones fail.
    async fn attempts(failures: u32, kind: Kind) -> (Result<(), Kind>, u32) {
        let asked = Cell::new(0);
        let answer = repeat(Duration::ZERO, async || {
            asked.set(asked.get() + 1);
            if asked.get() > failures { Ok(()) } else { Err(Failure::new(kind, "no answer")) }
        });
        (answer.await.map_err(|failure| failure.kind), asked.get())
    }

    #[tokio::test]
    async fn a_node_without_an_answer_is_asked_again_a_few_times() {
        assert_eq!(attempts(2, Kind::Unreachable).await, (Ok(()), 3));
        assert_eq!(attempts(u32::MAX, Kind::Unreachable).await, (Err(Kind::Unreachable), ATTEMPTS));
        assert_eq!(attempts(1, Kind::Usage).await, (Err(Kind::Usage), 1));
    }
}
